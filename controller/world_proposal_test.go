package controller

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	proposalPolicy       = "proposal"
	proposedDiscardQuiet = 15 * time.Second
	onlyAsProposed       = "only what was proposed is announced"
)

// addProposals raises the cluster to the highest level, and adds a high-priority policy that
// requires a proposal.
func (w *world) addProposals() {
	w.submitAndWait(&decide.FinalizeRequest{Level: policy.LevelMax})
	w.applyDocuments(&inventory.Policy{Name: proposalPolicy, Priority: 99, Require: inventory.RequireProposal, Quiet: w.quiet(), Lifetime: w.lifetime()})
}

// propose marks the signals of every second attack as inseparable, and adds a random proposal to
// them.
func (w *world) propose(v *view, s *attack.Signal) {
	if slices.Index(w.attacks, v.of)%2 == 1 {
		return
	}
	r := w.r
	family := familyOf(s.Targets[0])
	p := &attack.Proposal{
		LimitBitsPerSecond: pick(r, 0, 1e8, 1e8, 1e8, 1e9),
		IngressRouters:     r.IntN(3),
		DeliveredWith:      pick(r, 0.9, 0.9, 0.9, 0.9, 0.1),
		DeliveredWithout:   0.2,
	}
	for i := range pick(r, 1, 1, 3) {
		m := flowspec.Match{Family: family, Components: []flowspec.Component{flowspec.Proto(attack.ProtoUDP)}}
		if i > 0 { // perhaps protected, or overlapping another detector's
			m.Components = slices.Insert(m.Components, 0, flowspec.Source(narrower(r, region(family), 2, 8)))
		} else {
			m.Components = append(m.Components, flowspec.Ports(flowspec.DestinationPort, flowspec.Range{Lo: pick[uint64](r, 400, 443), Hi: 500}))
		}
		p.Matches = append(p.Matches, m)
	}
	s.Inseparable = true
	s.Proposal = p
	s.Doubtful = r.IntN(12) == 0
	s.RenewOnly = r.IntN(12) == 0
}

// checkMatchesProposal checks a mitigation that a signal with a proposal started. The proposal must
// improve delivery, and the rules must stay within its matches and its rate limit.
func (w *world) checkMatchesProposal(s *attack.Signal, v record.Verdict, m *record.Mitigation) error {
	p := s.Proposal
	if p == nil || v.Reason.Code != reason.Mitigated {
		return nil
	}
	if s.Doubtful || s.RenewOnly {
		return broken(onlyAsProposed, "M%d began for %q of %s, which is doubtful or may only renew", m.ID, s.AttackID, s.Source)
	}
	if m.Policy != proposalPolicy {
		return nil // a diversion
	}
	w.count["proposal announced"]++
	if p.DeliveredWith <= p.DeliveredWithout {
		return broken(onlyAsProposed, "M%d was started for a proposal that does not improve delivery", m.ID)
	}
	passed := 0.0
	for i := range m.Rules {
		rule := &m.Rules[i]
		dst, _ := rule.Match.Destination()
		if !slices.ContainsFunc(p.Matches, rule.Match.Inside) || !within([]netip.Prefix{dst}, s.Targets) {
			return broken(onlyAsProposed, "M%d has the rule %s, want it within the proposed matches %v and the targets %v", m.ID, rule, p.Matches, s.Targets)
		}
		passed += 8 * rateLimitOf(rule)
	}
	const tolerance = 1.05 // an existing limit this close to the proposal is kept
	if passed > tolerance*p.LimitBitsPerSecond || (passed == 0) != (p.LimitBitsPerSecond == 0) {
		return broken(onlyAsProposed, "M%d allows %v bit/s on each router, but the proposal is %v", m.ID, passed, p.LimitBitsPerSecond)
	}
	return nil
}

// TestPropertyInvariantsHoldWithProposedRules checks the invariants in simulations whose signals
// carry proposals. It runs several seeds from -world.first on, or only -world.seed.
func TestPropertyInvariantsHoldWithProposedRules(t *testing.T) {
	first := flagValue[uint64](flagFirst)
	worlds := uint64(6)
	if testing.Short() {
		worlds = 2
	}
	if seed := flagValue[uint64](flagSeed); seed != 0 {
		first = seed
		worlds = 1
	}
	total := map[string]int{}
	for seed := first; seed < first+worlds; seed++ {
		w, err := runWorld(seed, 0, faults{proposals: true})
		if err != nil {
			t.Errorf("seed %d, step %d: %v\n\n%s", seed, w.steps, err, w.story(30))
		}
		for k, n := range w.count {
			total[k] += n
		}
	}
	for _, k := range []string{"proposal announced", "doubtful", "nothing_to_renew", "no_safe_rule"} {
		if worlds > 1 && total[k] == 0 {
			t.Errorf("event %q never occurred in the simulations, want at least once", k)
		}
	}
}

// TestPropertySimulationDetectsUnproposedRules falsifies signals with proposals before the leader
// receives them, and checks that the simulation detects the rules that were not proposed.
func TestPropertySimulationDetectsUnproposedRules(t *testing.T) {
	for name, spoil := range map[string]func(*attack.Signal){
		"the Doubtful flag is lost":  func(s *attack.Signal) { s.Doubtful = false },
		"the RenewOnly flag is lost": func(s *attack.Signal) { s.RenewOnly = false },
		"a limit becomes a discard": func(s *attack.Signal) {
			if s.Proposal != nil {
				discard := *s.Proposal
				discard.LimitBitsPerSecond = 0
				s.Proposal = &discard
			}
		},
	} {
		t.Run(name, func(t *testing.T) { expectViolation(t, onlyAsProposed, faults{proposals: true, signal: spoil}) })
	}
}
