package incident

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MergedAttack is one attack, however many reports are about it. It has the state of the report that needs the most attention.
type MergedAttack struct {
	Listed
	Mitigations []policy.MitigationID
	Detectors   []string
	// Prepared is the report whose proposal, or in observe mode whose signatures, an operator can start; nil: none.
	Prepared *SignalRecord
	Reports  []*SignalRecord // those that are up to date, the most urgent first
	// Harmless says that the traffic may be legitimate, is small for the line, and does no measured harm.
	Harmless bool
	Harm     *pb.Harm // the finding about its customer; nil: none

	unstarted []*SignalRecord // those with prepared rules and no mitigation
	dismissed bool            // a person has marked its incident as not an attack
	bystander bool            // see markBystanders
	lingers   bool            // it stands for a harm that outlasts a reported attack, and is no attack of its own
}

// merge makes one row of each attack, and sets Hit in the rows and the reports of those that are large and only observed.
func merge(s *policy.State, all []Listed) []MergedAttack {
	reports := make([]*SignalRecord, len(all))
	for i := range all {
		reports[i] = all[i].SignalRecord
	}
	groups := sameAttacks(reports, false)
	merged := make([]MergedAttack, len(groups))
	rows := make([]Listed, len(groups))
	for g, group := range groups {
		var members []*Listed
		for _, i := range upToDate(reports, group) {
			members = append(members, &all[i])
		}
		merged[g] = mergeReports(s, members)
		rows[g] = merged[g].Listed
	}
	markObserved(s, rows)
	for g, group := range groups {
		merged[g].Hit = rows[g].Hit
		for _, i := range group {
			largeObserved := rows[g].Hit && rows[g].State == Observed
			all[i].Hit = all[i].Hit || (largeObserved && all[i].observedLoad() > 0)
		}
	}
	return merged
}

func mergeReports(s *policy.State, members []*Listed) MergedAttack {
	slices.SortFunc(members, func(a, b *Listed) int {
		return cmp.Or(cmp.Compare(a.urgency(), b.urgency()), cmp.Compare(a.PartOf, b.PartOf), a.First.Compare(b.First),
			cmp.Compare(a.Source, b.Source), cmp.Compare(a.ID, b.ID))
	})
	out := MergedAttack{Listed: *members[0]}
	for _, l := range members {
		out.Reports = append(out.Reports, l.SignalRecord)
		out.Detectors = append(out.Detectors, l.Source)
		if l.Mitigation != 0 {
			out.Mitigations = append(out.Mitigations, l.Mitigation)
		}
		if !l.startable(s) {
			continue
		}
		out.unstarted = append(out.unstarted, l.SignalRecord)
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

	whole := *members[0].SignalRecord
	var targets []netip.Prefix
	for _, l := range members {
		whole.NeedsPerson = whole.NeedsPerson || l.NeedsPerson
		if l.Measured.After(whole.Measured) {
			whole.Measured = l.Measured
		}
		targets = append(targets, l.Targets...)
		whole.Peak = max(whole.Peak, l.Peak)
		if l.First.Before(whole.First) {
			whole.First = l.First
		}
		if l.Last.After(whole.Last) {
			whole.Last = l.Last
		}
		if l.TargetCount > len(l.Targets) {
			whole.TargetCount = max(whole.TargetCount, l.TargetCount)
		}
		if l.Effect.Bits >= 0 {
			out.Inbound = max(out.Inbound, l.Effect.Bits)
		}
	}
	targets = space.Outermost(targets)
	whole.Targets = targets[:min(len(targets), MaxTargets)]
	if len(targets) < MaxTargets {
		whole.TargetCount = 0 // a wider target has taken the place of those that were not listed
	}
	whole.TargetCount = max(whole.TargetCount, len(targets))
	whole.Bits, whole.Packets = Total(out.Reports)
	whole.Peak = max(whole.Peak, whole.Bits)
	if out.Effect.Bits < 0 {
		out.Inbound = max(out.Inbound, whole.Bits)
	}
	out.SignalRecord = &whole
	return out
}

// urgency orders the reports of one attack: a report that is only observed does not hide the mitigation of another.
func (l *Listed) urgency() int {
	if l.Effect.Harms && l.State > Awaiting {
		return slices.Index(byUrgency(), Unproven)
	}
	return slices.Index(byUrgency(), l.State)
}

func byUrgency() []State { return []State{Open, Awaiting, Unproven, Held, Observed} }

// startable reports whether the report has rules that an operator may start, and no mitigation.
func (l *Listed) startable(s *policy.State) bool {
	m, known := s.Mitigation(l.Mitigation)
	answered := known && m.Phase != policy.Over
	protected := l.Link.IsValid() || l.Infrastructure() || l.Customer == ""
	hasRules := l.Proposal != nil || len(l.Signatures) > 0
	excepted := l.Why.Code == reason.Excepted
	return hasRules && !answered && !protected && !excepted
}

// Infrastructure reports whether the target is the network's own protected space.
func (a *SignalRecord) Infrastructure() bool {
	return a.ObservedInfrastructure || a.Verdict.Reason.Code == reason.Infrastructure
}

// ObservedOnProtected reports whether observe mode has found an attack on a link or on infrastructure. These get no rule in any mode,
// so they need a person in this one too.
func (a *SignalRecord) ObservedOnProtected() bool {
	protected := a.Link.IsValid() || a.Infrastructure()
	return a.ObserveMode && !a.Doubtful && protected
}
