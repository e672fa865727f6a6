package policy

import (
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// Change is one modification of the State that is recorded in the raft log. Changes record the
// results of decisions, never their inputs, so that newer code replays an old log to the same
// State.
type Change interface {
	// applyTo applies the change to s in place, as part of the log entry e.
	applyTo(s *State, e Entry) error
}

// PutDocument adds or replaces a document.
type PutDocument struct{ Document inventory.Document }

// DeleteDocument removes a document.
type DeleteDocument struct{ Ref inventory.DocumentRef }

// PutMitigation adds a mitigation, or replaces its whole record.
type PutMitigation struct{ Mitigation *record.Mitigation }

// EndMitigation ends a mitigation that has not ended yet. It omits all data that the State already
// has, so that ten thousand of these changes fit into one raft log entry. State.Apply derives the
// final record from the stored one, and sets EndedAt to the entry's time.
type EndMitigation struct {
	ID    record.MitigationID
	Cause record.EndCause
	By    record.Principal // defaults to Entry.By
	Note  string           // defaults to Entry.Reason
}

// PutAttack adds or replaces the record of an attack.
type PutAttack struct{ Attack record.Attack }

// Result is the stored response to a write request, which is returned again if the request is
// repeated. At most MaxResults results are kept, each for 24 hours as measured by the times of the
// log entries.
type Result struct {
	RequestID RequestID
	By        record.Principal
	// Digest is the hash of the request. A different request with the same ID is refused.
	Digest  [32]byte
	Index   record.Index // index of the write's log entry
	At      time.Time
	Verdict record.Verdict
	// Mitigations lists the mitigations that the write started, changed or ended.
	Mitigations []record.MitigationID
}

// PutResult stores the response to a write. State.Apply sets Index and At.
type PutResult struct{ Result Result }

// PutLease records that a leader with a quorum was alive at the entry's time.
type PutLease struct{}
