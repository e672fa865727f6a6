package guard

import "errors"

// These errors are wrapped by the errors of the safety checks. Test for them with errors.Is.
// ErrGuardToothless means that the guard, the final safety check on routes, failed its self-test.
var (
	ErrConfig         = errors.New("invalid speaker configuration")
	ErrInvalidSet     = errors.New("invalid rule set")
	ErrGuardToothless = errors.New("the speaker's safety check failed its self-test")
)
