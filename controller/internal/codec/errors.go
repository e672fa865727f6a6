package codec

import "errors"

// Errors in encoding or decoding log entries and snapshots.
var (
	// ErrTooLarge means that a log entry or a snapshot record exceeds its size limit.
	ErrTooLarge = errors.New("too large for one raft log entry")
	// ErrCorrupt means that data from the disk or from another node is damaged.
	ErrCorrupt = errors.New("corrupt")
	// ErrUnknownRecord means that an entry or a record has a type, field, value or level that this
	// version does not know.
	ErrUnknownRecord = errors.New("not known to this version")
)
