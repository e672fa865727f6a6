package bgp

import "errors"

// These errors are wrapped by the errors of New, Set and Run. Test for them with errors.Is.
// ErrGuardToothless means that the guard, the final safety check on routes, failed its self-test.
var (
	ErrConfig         = errors.New("speaker configuration is not usable")
	ErrUnset          = errors.New("set has no revision")
	ErrStale          = errors.New("set is older than the one in force")
	ErrInvalidSet     = errors.New("set is not valid")
	ErrAlreadyRan     = errors.New("speaker has already run")
	ErrStopped        = errors.New("speaker has stopped")
	ErrGuardToothless = errors.New("guard lets a synthetic violation pass")
)
