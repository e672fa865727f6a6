// Package policy is the replicated state: the records (Mitigation, Attack, Verdict), the Changes that the log holds, and the
// immutable State that every node gets by applying the same Changes with State.Apply. Documents and signals are in its
// sub-packages. The leader alone decides which Changes there are, in package decide, which this package must not import.
//
// Everything in it is a function of its arguments: no clock, no I/O, no goroutine, no randomness. Nothing that comes out of a
// State is ever changed.
package policy

import (
	"time"

	"github.com/tidegate/tidegate/policy/ident"
)

// Index is the position of an entry in the replicated log.
type Index uint64

// Principal is who asks: the name from the certificate, in the form role/name, e.g. "operator/alice", or of a customer
// customer/CUSTOMER/NAME.
type Principal = ident.Principal

// RequestID is chosen by the caller of a write, so that a repetition is answered and not done twice.
type RequestID string

// Entry is the head of a log entry: what State.Apply knows besides the changes.
type Entry struct {
	Index     Index
	At        time.Time // leader's time, UTC, never before the entry before
	By        Principal
	Reason    string
	RequestID RequestID // empty for what the leader does by itself
	// Digest is the SHA-256 of the item's octets in the log; zero while a decision is only tried. It is what the audit
	// chain holds on to.
	Digest [32]byte
	// Precomputed is what the first changes come to, if that is at hand; nil if not. It makes State.Apply quicker and changes nothing.
	Precomputed *Precomputed
	// Tried is ignored, which changes no result.
	//
	// Deprecated: Set Precomputed.
	Tried *Precomputed
}
