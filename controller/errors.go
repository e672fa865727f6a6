package controller

import (
	"errors"
	"fmt"

	"github.com/tidegate/tidegate/controller/internal/codec"
)

// These errors can be tested with errors.Is. A refused request is not an error; it is reported in
// Outcome.Decision.Verdict.
var (
	// ErrOutcomeUnknown means that leadership was lost, the node stopped or the context ended while
	// a write was in progress. The write may or may not have been applied. Repeating it with the
	// same request ID gives a definite result.
	ErrOutcomeUnknown = errors.New("outcome unknown: repeat the request with the same request id")
	// ErrNotApplied means that the write was definitely not applied and may be retried.
	ErrNotApplied = errors.New("not applied: try again")
	// ErrOverloaded means that the write was not applied because too many writes are queued.
	ErrOverloaded = errors.New("too many writes are waiting: try again")
	// ErrStopped means that this node no longer decides or serves linearizable reads. Status
	// reports the reason.
	ErrStopped = errors.New("node is stopped")
	// ErrLocked means that another process is using the data directory.
	ErrLocked = errors.New("another process uses this data directory")
	// ErrStalled means that this node, as leader, could neither commit nor step down, for example
	// because its disk hangs.
	ErrStalled = errors.New("the leader makes no progress; check whether its disk hangs")
	// ErrTooLarge means that a log entry would exceed the size limit.
	ErrTooLarge = codec.ErrTooLarge
	// ErrCorrupt means that data read from disk or received from another node is damaged.
	ErrCorrupt = codec.ErrCorrupt
	// ErrUnknownRecord means that an entry or a record has a type, field, value or level that this
	// version does not know.
	ErrUnknownRecord = codec.ErrUnknownRecord
)

// NotLeaderError is returned for a request that only the leader can handle. It identifies the
// leader if one is known.
type NotLeaderError struct {
	Leader Member
	Known  bool // false if no leader is known
}

// Error implements error.
func (e *NotLeaderError) Error() string {
	if !e.Known {
		return "not the leader, and no leader is known"
	}
	return fmt.Sprintf("not the leader; the leader is %q at %s", e.Leader.ID, e.Leader.APIAddress)
}
