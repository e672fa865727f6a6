package policy

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// highestLimit is above any circuit, in bits per second. It keeps a proposed limit within what a rule can carry.
const highestLimit = 1e14

// ProposedActionFor is the proposed discard, or the proposed limit for one router: each polices on its own.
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
	return attack.Action{Kind: attack.RateLimit, Rate: RoundLimit(min(p.LimitBitsPerSecond, highestLimit) / float64(policers))}
}

// ProposedAction returns what a policy for all routers would do with the proposal of a signal.
func (s *State) ProposedAction(sig *attack.Signal) attack.Action {
	return ProposedActionFor(s, sig, nil)
}

// RoundLimit rounds bits per second down to three significant digits.
func RoundLimit(bits float64) flowspec.BytesPerSecond {
	bits = max(math.Round(bits), 8000)
	unit := math.Pow10(int(math.Log10(bits)) - 2)
	return flowspec.BytesPerSecond(math.Floor(bits/unit) * unit / 8)
}
