package policy

import (
	"iter"

	"github.com/tidegate/tidegate/policy/inventory"
)

// Ask is the former name of PendingApproval.
//
// Deprecated: Use [PendingApproval].
type Ask = PendingApproval

// Order is the former name of PendingRequest.
//
// Deprecated: Use [PendingRequest].
type Order = PendingRequest

// Effect is the former name of RequestScope.
//
// Deprecated: Use [RequestScope].
type Effect = RequestScope

// Tried is the former name of Precomputed.
//
// Deprecated: Use [Precomputed].
type Tried = Precomputed

// Try is the former name of Precompute.
//
// Deprecated: Use [State.Precompute].
func (s *State) Try(changes []Change) (*Precomputed, error) { return s.Precompute(changes) }

// Hearers is the former name of Receivers.
//
// Deprecated: Use [State.Receivers].
func (s *State) Hearers(m *Mitigation) []string { return s.Receivers(m) }

// Holders is the former name of RuleTables.
//
// Deprecated: Use [State.RuleTables].
func (s *State) Holders() iter.Seq[*inventory.Router] { return s.RuleTables() }
