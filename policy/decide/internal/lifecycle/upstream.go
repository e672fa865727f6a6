package lifecycle

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// MinAttackShare is the fraction of a circuit's traffic that all attacks together must reach to
	// justify asking the provider for help. For blackholes it applies only if the circuit would
	// stay full without the attacks. For offloads it is a fraction of the circuit's capacity.
	MinAttackShare = 0.05
	// loadSettleTime is how long a blackhole route needs to reach the provider and show in the
	// measured load. An earlier measurement cannot show whether another address must be blackholed.
	loadSettleTime = 5 * time.Second
)

// FullCircuit describes the transit circuits to one upstream while they are saturated.
type FullCircuit struct {
	record.LinkLoad
	Provider *inventory.Upstream
	// remainingRate is Rate minus the attacks that a recent escalation or offload is expected to
	// remove.
	remainingRate flowspec.BytesPerSecond
	// ordinaryTraffic is the refusal of any blackhole if the load is mostly not attack traffic, and
	// zero otherwise.
	ordinaryTraffic reason.Reason
	// unrelieved is the refusal to blackhole a further address if earlier blackholes did not reduce
	// the load, and zero otherwise.
	unrelieved reason.Reason
}

// fullCircuits returns the saturated circuits, keyed by upstream name. If several sources measure
// an upstream, the highest load counts, because each may miss some traffic. attackRate is an upper
// bound on the total rate of all attacks, or 0 if unknown.
func fullCircuits(s *policy.State, loads []record.LinkLoad, attackRate flowspec.BytesPerSecond, now time.Time) map[string]*FullCircuit {
	full := map[string]*FullCircuit{}
	for _, l := range loads {
		was := full[l.Upstream]
		u, _ := s.Upstream(l.Upstream)
		if now.Sub(l.At) > record.LoadFreshness || !s.Fills(l) {
			continue
		}
		hasHigherLoad := was != nil && was.Rate >= l.Rate
		if hasHigherLoad || LoadSourceQuarantined(s, l, now) {
			continue
		}
		if l.At.Add(-l.Over).Before(s.LastAsked(l.Upstream).Add(loadSettleTime)) {
			continue
		}
		u = l.Present(u)
		link := &FullCircuit{LinkLoad: l, Provider: u, remainingRate: l.Rate - expectedRelief(s, l), unrelieved: s.Unrelieved(l)}
		if 0 < attackRate && attackRate < MinAttackShare*l.Rate && l.Rate-attackRate >= record.FullShare*u.Capacity {
			link.ordinaryTraffic = reason.LinkNotFull.Textf("at %s the attacks were at most %s of the %s that arrived from %s: without them the circuit would have stayed full; "+
				"start a manual mitigation if it helps", now.UTC().Format(time.RFC3339), record.RoundMeasured(attackRate), record.RoundMeasured(l.Rate), l.Upstream)
		}
		full[l.Upstream] = link
	}
	return full
}

// LoadSourceQuarantined reports whether the detector that measured the load is quarantined, in
// which case the load is ignored.
func LoadSourceQuarantined(s *policy.State, l record.LinkLoad, now time.Time) bool {
	_, quarantined := s.Quarantined(strings.TrimPrefix(l.Source, "detector/"), now)
	return quarantined
}

// circuitsWithoutBlackhole returns the circuits whose upstream has not yet been asked to discard all of
// the traffic that m blackholes.
func circuitsWithoutBlackhole(s *policy.State, circuits []*FullCircuit, m *record.Mitigation) []*FullCircuit {
	return slices.DeleteFunc(slices.Clone(circuits), func(l *FullCircuit) bool {
		return !slices.ContainsFunc(m.Rules, func(rule flowspec.Rule) bool {
			at, _ := rule.Match.Destination()
			return !slices.ContainsFunc(s.Claims(wanted.UpstreamKey(at)), func(o record.Claim) bool { return o.Mitigation.AsksAllOf(m, l.Upstream) })
		})
	})
}

// FullUpstreams returns the sorted names of the upstreams whose circuits are saturated in the given
// measurements. Escalation steps may automatically request blackholing from these upstreams.
func FullUpstreams(s *policy.State, loads []record.LinkLoad, now time.Time) []string {
	return withoutRPKIOrigin(s, slices.Sorted(maps.Keys(fullCircuits(s, loads, 0, now))))
}

// withoutRPKIOrigin returns the upstreams, except those that drop RPKI-invalid blackhole routes.
func withoutRPKIOrigin(s *policy.State, upstreams []string) []string {
	return slices.DeleteFunc(slices.Clone(upstreams), func(name string) bool {
		u, known := s.Upstream(name)
		return known && u.RPKI == inventory.RPKIOrigin
	})
}

// nextStepUpstreams returns the providers in the next escalation step of m that can still be used.
// A full circuit to an unusable provider does not justify blackholing at the others.
func nextStepUpstreams(m *record.Mitigation, s *policy.State) []string {
	if len(m.NextAsks()) == 0 {
		return nil
	}
	if m.DivertsNext() {
		return s.AwaitedCircuits(m)
	}
	return record.ProvidersOf(draft.WithUsableUpstreams(m, s, m.Ladder[m.NextStepIndex()].Action))
}

// LargestFirst compares attack reports by descending rate, and then by mitigation ID.
func LargestFirst(a, b record.AttackReport) int {
	return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.ID, b.ID))
}

// circuitsStillFull returns the circuits to the given upstreams that remain saturated after the
// relief expected from recent steps. It also returns a refusal if a saturated circuit does not
// justify a blackhole. addsAddress specifies whether the step would blackhole an additional
// address.
func circuitsStillFull(circuits map[string]*FullCircuit, upstreams []string, addsAddress bool) (out []*FullCircuit, refusal reason.Reason) {
	for _, name := range upstreams {
		switch l := circuits[name]; {
		case l == nil:
		case l.ordinaryTraffic.Code != "":
			refusal = l.ordinaryTraffic
		case addsAddress && l.unrelieved.Code != "":
			refusal = l.unrelieved
		case l.remainingRate >= record.FullShare*l.Provider.Capacity:
			out = append(out, l)
		}
	}
	return out, refusal
}

// circuitsToRelieve returns the full circuits that justify the next upstream step of m, or a
// refusal. It omits circuits whose provider has only just received the FlowSpec rules of m. Traffic
// that may be legitimate is blackholed only by a step that requires approval.
func circuitsToRelieve(circuits map[string]*FullCircuit, upstreams []string, m *record.Mitigation, r record.AttackReport, now time.Time) ([]*FullCircuit, reason.Reason) {
	full, refusal := circuitsStillFull(circuits, upstreams, m.Ladder[m.NextStepIndex()].Action.GivesUp() && !inUpstreamProbe(m, now))
	full = slices.DeleteFunc(full, func(l *FullCircuit) bool { return OffloadStillSettling(m, l.LinkLoad) })
	automatic := m.Ladder[m.NextStepIndex()].Mode != inventory.ModeApprove
	if len(full) > 0 && r.MayBeLegitimate && automatic {
		return nil, reason.LowConfidence.Textf("the traffic may be a legitimate flash crowd or bulk transfer, so policies do not blackhole it: " +
			"ask the provider for a rate limit, or blackhole manually")
	}
	return full, refusal
}

// subtractAttack subtracts an attack's rate from the remaining load of each circuit. If the rate is
// unknown (0), the circuits count as relieved until the next measurement.
func subtractAttack(circuits []*FullCircuit, attack flowspec.BytesPerSecond) {
	for _, l := range circuits {
		l.remainingRate -= attack
		if attack == 0 {
			l.remainingRate = 0
		}
	}
}

// String describes the circuit's load and the source of the measurement.
func (l *FullCircuit) String() string {
	return fmt.Sprintf("%s of %s (%.0f %%) arrive from %s, as measured by %s", record.RoundMeasured(l.Rate), l.Provider.Capacity, 100*l.Rate/l.Provider.Capacity, l.Upstream, l.Source)
}

// upstreamRequestText explains why m requests blackholing from upstreams, which traffic is
// discarded, and who benefits.
func upstreamRequestText(m *record.Mitigation, s *policy.State, full []*FullCircuit) string {
	saved := fmt.Sprintf("the other addresses of customer %s", m.Customer)
	if n := s.CustomerCount() - 1; n > 0 {
		saved = "up to " + format.Plural(n, "other customer")
	}
	portion := "part of the traffic that"
	if slices.ContainsFunc(full, func(l *FullCircuit) bool {
		return l.Provider.Effect == inventory.EffectFull && slices.Contains(m.Action.Upstream(), l.Upstream)
	}) {
		portion = "the traffic that"
	}
	return fmt.Sprintf("%s; %s is sent to %s of customer %s is discarded there, to protect %s",
		reason.List(full, (*FullCircuit).String), portion, space.List(m.Cut.Pieces), m.Customer, saved)
}

// circuitWaitReason returns a reason stating that the next escalation step of m waits for a full
// circuit. It returns the zero Reason if that step involves no upstream.
func circuitWaitReason(m *record.Mitigation, s *policy.State) reason.Reason {
	var full []string
	for _, name := range nextStepUpstreams(m, s) {
		switch u, ok := s.Upstream(name); {
		case !ok:
			full = append(full, fmt.Sprintf("never for %s, which has no Upstream document any more", name))
		case u.RPKI == inventory.RPKIOrigin && !m.DivertsNext():
			full = append(full, fmt.Sprintf("never for %s, which drops blackhole routes that are RPKI-invalid", name))
		case u.Capacity <= 0:
			full = append(full, fmt.Sprintf("for %s, whose document states no capacity, only by the speed that its routers report", name))
		default:
			full = append(full, fmt.Sprintf("%s or more from %s", record.RoundMeasured(record.FullShare*u.Capacity), name))
		}
	}
	if len(full) == 0 {
		return reason.Reason{}
	}
	to := m.NextStepIndex()
	return reason.LinkNotFull.Textf("step %d (%s) waits until the circuit is full: %s", to+1, m.Ladder[to].Action, strings.Join(full, ", or "))
}

// DraftDiversionStep returns the draft of the manual mitigation that carries out the escalation step
// of m with the given index. It refuses the step if the targets are already diverted.
func DraftDiversionStep(m *record.Mitigation, s *policy.State, step int, e policy.Entry) (*draft.Draft, reason.Reason) {
	request := &StartRequest{Targets: m.Targets, Action: m.Ladder[step].Action}
	p, refusal := DraftFromRequest(s, request, record.MatchAll(space.FamilyOf(m.Targets[0])), nil, e)
	if refusal.Code != "" {
		return nil, refusal
	}
	for other := range s.ActiveOf(p.Customer.ID) {
		if other.Action == p.Action && space.Covered(p.Targets, other.Targets) {
			return nil, reason.AlreadyActive.Textf("M%d already diverts %s", other.ID, space.List(p.Targets))
		}
	}
	p.Reason.Text = fmt.Sprintf("step %d of M%d (policy %s)", step+1, m.ID, m.Policy)
	if e.Reason != "" {
		p.Reason.Text += ": " + e.Reason
	}
	return p, reason.Reason{}
}

// requestDiversion returns a copy of m that asks for approval of the escalation step with the given
// index, or nil and the refusal. The argument full lists the circuits that justify the diversion.
func requestDiversion(m *record.Mitigation, s *policy.State, step int, full []*FullCircuit, e policy.Entry) (*record.Mitigation, reason.Reason) {
	action := m.Ladder[step].Action
	p, refusal := DraftDiversionStep(m, s, step, e)
	if refusal.Code == "" && m.Awaits.Kind != "" { // A mitigation has one approval request at a time.
		refusal = reason.AwaitsApproval.Textf("an earlier request (%s) still awaits approval", m.Asked())
	}
	if refusal.Code != "" {
		return nil, refusal.Code.Textf("step %d (%s): %s", step+1, action, refusal.Text)
	}
	reasons := []string{fmt.Sprintf("policy %s asks to divert all traffic to %s through %s for %s", m.Policy, space.List(p.Targets), action.Upstreams, reason.Span(p.Lifetime))}
	reasons = append(reasons, record.DiversionROACaution)
	for _, circuit := range full {
		reasons = append(reasons, circuit.String())
	}
	cp := *m
	cp.Blocked = reason.Reason{}
	RequestApproval(&cp, record.PendingApproval{Kind: record.AskStep, Step: step, Why: inventory.Needed(reasons)}, s.Safeguards(), e)
	return &cp, reason.Reason{}
}

// OffloadStillSettling reports whether the load was measured too soon after m was offloaded to its
// upstream to show the effect.
func OffloadStillSettling(m *record.Mitigation, l record.LinkLoad) bool {
	o, ok := m.OffloadTo(l.Upstream)
	return ok && !o.Lifted && l.At.Add(-l.Over).Before(o.Since.Add(record.OffloadSettles))
}

// expectedRelief returns the rate that recently offloaded rules are still expected to remove from
// the load.
func expectedRelief(s *policy.State, l record.LinkLoad) (relief flowspec.BytesPerSecond) {
	for m := range s.Offloaded() {
		if OffloadStillSettling(m, l) {
			o, _ := m.OffloadTo(l.Upstream)
			relief += o.Relief
		}
	}
	return relief
}
