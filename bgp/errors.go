package bgp

import "errors"

// These errors are wrapped by the errors of Set and Run. Test for them with errors.Is.
var (
	ErrUnset      = errors.New("rule set has no revision")
	ErrStale      = errors.New("rule set is older than the current one")
	ErrAlreadyRan = errors.New("speaker has already run")
	ErrStopped    = errors.New("speaker has stopped")
)
