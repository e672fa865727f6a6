package policy

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// maxProposedLimit caps a proposed rate limit, in bits per second, so that a rule can encode it. It
// is higher than the capacity of any circuit.
const maxProposedLimit = 1e14

// ProposedActionFor returns the action that sig proposes for the given router groups: a discard or
// a rate limit. A limit is divided among the enforcing routers, because each router polices
// independently.
func ProposedActionFor(s *State, sig *attack.Signal, groups []string) attack.Action {
	p := sig.Proposal
	if p.LimitBitsPerSecond == 0 {
		return attack.Action{Kind: attack.Discard}
	}
	routers, clients := s.Enforcing(s.Receivers(&Mitigation{Targets: sig.Targets, Groups: groups}))
	policers := max(routers+clients, 1)
	if p.IngressRouters > 0 {
		policers = min(policers, p.IngressRouters)
	}
	return attack.Action{Kind: attack.RateLimit, Rate: RoundLimit(min(p.LimitBitsPerSecond, maxProposedLimit) / float64(policers))}
}

// ProposedAction returns the action that sig proposes when it is applied to all router groups.
func (s *State) ProposedAction(sig *attack.Signal) attack.Action {
	return ProposedActionFor(s, sig, nil)
}

// RoundLimit rounds a rate in bits per second down to three significant digits, with a minimum of 8
// kbit/s, and returns it in bytes per second.
func RoundLimit(bits float64) flowspec.BytesPerSecond {
	bits = max(math.Round(bits), 8000)
	unit := math.Pow10(int(math.Log10(bits)) - 2)
	return flowspec.BytesPerSecond(math.Floor(bits/unit) * unit / 8)
}
