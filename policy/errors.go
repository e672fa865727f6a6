package policy

import "errors"

// These errors are returned by Apply and Restore. They do not describe invalid user input, which is
// reported as a Violation or a Reason.
var (
	// ErrOrder means that an entry or a record arrived out of order.
	ErrOrder = errors.New("out of order")
	// ErrUnknownChange means that this version does not know the type of a change or record.
	ErrUnknownChange = errors.New("unknown kind of change")
	// ErrBadChange means that a change is invalid: no version of Decide could have produced it.
	ErrBadChange = errors.New("invalid change")
	// ErrIncomplete means that the records do not form a complete State.
	ErrIncomplete = errors.New("records are incomplete")
)
