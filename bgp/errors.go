package bgp

import "errors"

// These errors are wrapped by the errors of New, Set and Run. Test for them with errors.Is.
// ErrGuardToothless means that the guard, the final safety check on routes, failed its self-test.
var (
	ErrConfig         = errors.New("invalid speaker configuration")
	ErrUnset          = errors.New("rule set has no revision")
	ErrStale          = errors.New("rule set is older than the current one")
	ErrInvalidSet     = errors.New("invalid rule set")
	ErrAlreadyRan     = errors.New("speaker has already run")
	ErrStopped        = errors.New("speaker has stopped")
	ErrGuardToothless = errors.New("the speaker's safety check failed its self-test")
)
