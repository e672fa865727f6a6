// Package policy defines the replicated state of the cluster and the changes that modify it.
//
// A State is an immutable view of all replicated data: the documents, Mitigations, Attacks and
// other records. The raft log holds Changes, and every node reaches the same State by applying them
// with State.Apply. State.Wanted derives the routes that a BGP speaker must announce. State.Records
// and Restore convert a State to and from the records of a snapshot.
//
// Package controller applies the log, and package api and the monitors read the State. Records,
// documents and signals are defined in the sub-packages record, inventory and attack. Only the
// leader creates Changes, using package decide, which this package must not import.
//
// The package is deterministic: it uses no clock, I/O, goroutines or randomness. Values obtained
// from a State must not be modified.
package policy

import (
	"time"

	"github.com/tidegate/tidegate/policy/record"
)

// RequestID is an idempotency key chosen by the caller of a write. A repeated request gets the
// stored response and is not executed again.
type RequestID string

// Entry holds the metadata of a log item, which State.Apply needs in addition to the changes.
type Entry struct {
	Index record.Index
	// At is the leader's time in UTC. It is never earlier than that of the previous entry.
	At        time.Time
	By        record.Principal
	Reason    string
	RequestID RequestID // empty for the leader's own actions
	// Digest is the SHA-256 hash of the item's bytes in the log, and is included in the audit
	// chain. It is zero when changes are applied only tentatively, outside the log.
	Digest [32]byte
	// Precomputed optionally holds the result of applying the first changes of the item (see
	// State.Precompute). It speeds up State.Apply without affecting the result.
	Precomputed *Precomputed
	// Outbound is the deciding node's latest check for traffic from unassigned addresses, or nil if
	// it has none. Only decide.Decide reads it.
	Outbound *record.OutboundCheck
}
