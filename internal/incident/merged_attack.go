package incident

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MergedAttack is one attack, merged from all reports that describe it. It has the state of the
// most urgent report, and forms one row in a list of attacks.
type MergedAttack struct {
	Listed
	Mitigations []record.MitigationID
	Detectors   []string
	// Prepared is the report that contains prepared rules, which an operator can start: the
	// detector's proposal or, in observe mode, its signatures. It is nil if there is none.
	Prepared *SignalRecord
	// Reports lists the attack's reports that are not stale, most urgent first.
	Reports []*SignalRecord
	// Harmless is true if the traffic may be legitimate, is small relative to the line, and causes
	// no measured harm.
	Harmless bool
	// Harm is the harm check's finding for the customer, or nil if there is none.
	Harm *pb.Harm

	// startableReports lists the reports that have prepared rules and no mitigation.
	startableReports []*SignalRecord
	// dismissed is true if an operator has marked the attack's incident as not an attack.
	dismissed bool
	// bystander is true for an attack on a link that is not the cause of the customer's harm. See
	// flagLinkAttacksNotCausingHarm.
	bystander bool
	// lingers is true if this entry is not a real attack, but represents harm that outlasts a
	// reported attack.
	lingers bool
}

// mergeAttacks returns one MergedAttack for each group of reports about the same attack. For large
// attacks in state Observed, it sets the field Hit both in the result and in the given reports.
func mergeAttacks(s *policy.State, all []Listed) []MergedAttack {
	reports := make([]*SignalRecord, len(all))
	for i := range all {
		reports[i] = all[i].SignalRecord
	}
	groups := groupReportsByAttack(reports, false)
	merged := make([]MergedAttack, len(groups))
	rows := make([]Listed, len(groups))
	for g, group := range groups {
		var members []*Listed
		for _, i := range withoutStaleReports(reports, group) {
			members = append(members, &all[i])
		}
		merged[g] = mergeReports(s, members)
		rows[g] = merged[g].Listed
	}
	markLargeObservedAttacks(s, rows)
	for g, group := range groups {
		merged[g].Hit = rows[g].Hit
		for _, i := range group {
			largeObserved := rows[g].Hit && rows[g].State == Observed
			all[i].Hit = all[i].Hit || (largeObserved && all[i].unmitigatedRate() > 0)
		}
	}
	return merged
}

// mergeReports combines the reports of one attack. The result has the status of the most urgent
// report, and the targets, period and rates of all of them.
func mergeReports(s *policy.State, members []*Listed) MergedAttack {
	slices.SortFunc(members, func(a, b *Listed) int {
		return cmp.Or(cmp.Compare(a.urgencyRank(), b.urgencyRank()), cmp.Compare(a.PartOf, b.PartOf), a.First.Compare(b.First),
			cmp.Compare(a.Source, b.Source), cmp.Compare(a.ID, b.ID))
	})
	out := MergedAttack{Listed: *members[0]}
	for _, l := range members {
		out.Reports = append(out.Reports, l.SignalRecord)
		out.Detectors = append(out.Detectors, l.Source)
		out.CutOffBy = cmp.Or(out.CutOffBy, l.CutOffBy)
		if l.Mitigation != 0 {
			out.Mitigations = append(out.Mitigations, l.Mitigation)
		}
		if !l.hasStartableRules(s) {
			continue
		}
		out.startableReports = append(out.startableReports, l.SignalRecord)
		if out.Prepared == nil && l.ruleCanHelp(s) {
			out.Prepared = l.SignalRecord
		}
	}
	slices.Sort(out.Detectors)
	slices.Sort(out.Mitigations)
	out.Detectors = slices.Compact(out.Detectors)
	out.Mitigations = slices.Compact(out.Mitigations)
	if len(members) == 1 {
		return out
	}

	combined := *members[0].SignalRecord
	var targets []netip.Prefix
	for _, l := range members {
		combined.NeedsPerson = combined.NeedsPerson || l.NeedsPerson
		if l.Measured.After(combined.Measured) {
			combined.Measured = l.Measured
		}
		targets = append(targets, l.Targets...)
		combined.Peak = max(combined.Peak, l.Peak)
		if l.First.Before(combined.First) {
			combined.First = l.First
		}
		if l.Last.After(combined.Last) {
			combined.Last = l.Last
		}
		if l.TargetCount > len(l.Targets) {
			combined.TargetCount = max(combined.TargetCount, l.TargetCount)
		}
		if l.Effect.Bits >= 0 {
			out.Inbound = max(out.Inbound, l.Effect.Bits)
		}
	}
	targets = space.Outermost(targets)
	combined.Targets = targets[:min(len(targets), MaxTargets)]
	if len(targets) < MaxTargets {
		combined.TargetCount = 0 // A wider prefix has replaced the targets that were not listed.
	}
	combined.TargetCount = max(combined.TargetCount, len(targets))
	combined.Bits, combined.Packets = TotalRate(out.Reports)
	combined.Peak = max(combined.Peak, combined.Bits)
	if out.Effect.Bits < 0 {
		out.Inbound = max(out.Inbound, combined.Bits)
	}
	out.SignalRecord = &combined
	return out
}

// urgencyRank returns the sort key for the reports of one attack, lowest for the most urgent.
// Observed reports sort last, so that they do not hide the mitigation of another report.
func (l *Listed) urgencyRank() int {
	if l.Effect.Harms && l.State > Awaiting {
		return slices.Index(statesByUrgency(), Unproven)
	}
	return slices.Index(statesByUrgency(), l.State)
}

func statesByUrgency() []State { return []State{Open, Awaiting, Unproven, Held, Observed} }

// hasStartableRules reports whether the report has prepared rules that an operator may start, and
// no mitigation yet.
func (l *Listed) hasStartableRules(s *policy.State) bool {
	m, known := s.Mitigation(l.Mitigation)
	mitigated := known && m.Phase != record.Over
	protected := l.Link.IsValid() || l.TargetsInfrastructure() || l.Customer == ""
	hasRules := l.Proposal != nil || len(l.Signatures) > 0
	excepted := l.Why.Code == reason.Excepted
	return hasRules && !mitigated && !protected && !excepted
}

// TargetsInfrastructure reports whether the attack targets the network's own protected infrastructure
// addresses. A flood on unassigned space counts as well, because no customer is its victim.
func (a *SignalRecord) TargetsInfrastructure() bool {
	unassignedFlood := a.TargetsUnassignedSpace() && !a.Doubtful
	return a.ObservedInfrastructure || a.Verdict.Reason.Code == reason.Infrastructure || unassignedFlood
}

// TargetsUnassignedSpace reports whether the attack targets unassigned addresses of the network's aggregates.
func (a *SignalRecord) TargetsUnassignedSpace() bool { return a.Customer == record.UnassignedID }

// IsObservedAttackOnProtectedSpace reports whether a detector in observe mode is sure of an attack on a link or
// on infrastructure. These addresses get no rule in any mode, so such an attack needs an operator
// in observe mode too.
func (a *SignalRecord) IsObservedAttackOnProtectedSpace() bool {
	protected := a.Link.IsValid() || a.TargetsInfrastructure()
	return a.ObserveMode && !a.Doubtful && protected
}

// UnassignedID is the customer ID that the API reports for attacks on unassigned space.
const UnassignedID = string(record.UnassignedID)
