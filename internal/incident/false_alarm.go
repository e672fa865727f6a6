package incident

import (
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// UnrecordedFalseAlarms returns the incident's mitigations that were withdrawn as false alarms, but that
// the incident does not list as false alarms yet.
func UnrecordedFalseAlarms(s *policy.State, in *pb.Incident) []*record.Mitigation {
	var out []*record.Mitigation
	for _, id := range in.GetMitigations() {
		m, ok := s.Mitigation(parseMitigationID(id))
		if !ok || !m.FalseAlarm || slices.Contains(in.GetFalseAlarms(), id) {
			continue
		}
		createdLater := in.GetEnded() != nil && m.Created.Sub(lastActiveInLog(in)) > Step
		reusedAfterRestore := string(m.Customer) != in.GetCustomer() || createdLater
		if !reusedAfterRestore {
			out = append(out, m)
		}
	}
	return out
}

// AddFalseAlarm records m as a false alarm of the incident. If every attack then belongs to a false
// alarm, it marks the incident as not an attack.
func AddFalseAlarm(in *pb.Incident, attacks []*pb.AttackSummary, m *record.Mitigation) {
	in.FalseAlarms = appendUnique(in.GetFalseAlarms(), formatMitigationID(m.ID))
	if !slices.ContainsFunc(attacks, func(s *pb.AttackSummary) bool {
		return !intersects(s.GetAttack().GetMitigations(), in.GetFalseAlarms())
	}) {
		in.Mark = laterMark(in.GetMark(), &pb.IncidentMark{NotAnAttack: true, By: string(m.EndedBy), At: timestamppb.New(m.EndedAt), Reason: m.EndNote})
	}
}

func (r *incidentRecord) recordFalseAlarms(s *policy.State) {
	for _, m := range UnrecordedFalseAlarms(s, r.overview) {
		AddFalseAlarm(r.overview, r.attackSummaries(), m)
		r.markedPeak = r.overview.GetPeakBitsPerSecond()
		r.needsPromptSave = true
		r.share = shareNow
	}
}

// MarkedByHand reports whether a stored incident was marked as not an attack directly, and not by
// withdrawing a mitigation as a false alarm.
func MarkedByHand(in *pb.Incident) bool {
	return in.GetMark().GetNotAnAttack() && len(in.GetFalseAlarms()) == 0
}

// detachDuplicateIfMarked clears DuplicateOf if the incident was marked by hand. The incident then
// stays listed, because its mark does not apply to the incident that it duplicates.
func detachDuplicateIfMarked(in *pb.Incident) {
	if MarkedByHand(in) {
		in.DuplicateOf = ""
	}
}

// EndsFalseAlarm reports whether the mark was set automatically, to end an operator's "not an
// attack" mark when a new attack began. It also checks the mark's reason, because earlier versions
// set an automatic mark in a second case too: when the marked traffic itself turned out to be an
// attack.
func EndsFalseAlarm(mark *pb.IncidentMark) bool {
	return mark.GetBy() == Automatic && citesNewAttack(mark)
}

// FalseAlarmCount returns the number of false alarms in an incident that also has real attacks.
func FalseAlarmCount(in *pb.Incident) int {
	if EndsFalseAlarm(in.GetMark()) {
		return max(len(in.GetFalseAlarms()), 1)
	}
	return len(in.GetFalseAlarms())
}

// predatesAutomaticMark reports whether the attack began before tidegate automatically ended the
// incident's "not an attack" mark. The operator's mark still applies to such an attack.
func predatesAutomaticMark(in *pb.Incident, a *pb.Attack) bool {
	return in.GetMark().GetBy() == Automatic && compareTimes(a.GetFirstReported(), in.GetMark().GetAt()) < 0
}

// excludeFalseAlarmsFromPeak recomputes the peak rate of an incident that has both false alarms and
// real attacks, from the real attacks alone. If there is no real attack, or the whole incident is
// marked, it clears the list of false alarms instead.
func excludeFalseAlarmsFromPeak(in *pb.Incident, attacks []*pb.AttackSummary) {
	if FalseAlarmCount(in) == 0 {
		return
	}
	// Earlier versions also ended a "not an attack" mark when the marked report changed its vector.
	// Such a report is a real attack, so its peak rate must be kept.
	endedByNewAttack := slices.ContainsFunc(attacks, func(s *pb.AttackSummary) bool {
		return compareTimes(s.GetAttack().GetFirstReported(), in.GetMark().GetAt()) == 0
	})
	var peaks []float64
	for _, s := range attacks {
		a := s.GetAttack()
		justified := slices.ContainsFunc(a.GetMitigations(), func(id string) bool { return !slices.Contains(in.GetFalseAlarms(), id) })
		unmitigated := len(a.GetMitigations()) == 0 && a.GetWhyCode() != string(reason.Excepted)
		marked := endedByNewAttack && predatesAutomaticMark(in, a)
		if (justified || unmitigated) && !marked {
			peaks = append(peaks, a.GetPeakBitsPerSecond())
		}
	}
	if len(peaks) == 0 || in.GetMark().GetNotAnAttack() {
		in.FalseAlarms = nil
		return
	}
	if len(peaks) == len(attacks) {
		return
	}
	in.PeakBitsPerSecond = slices.Max(peaks)
	// The packet rate is not recorded per attack, so it cannot be recomputed.
	in.PeakPacketsPerSecond = 0
}

// RemoveLegitimateSources removes the likely senders of legitimate traffic from the sampled sources of
// the first incident. The second incident records which traffic counts as legitimate. The two
// arguments may be the same incident.
func RemoveLegitimateSources(from, marked *pb.Incident) {
	sources := from.GetSources()
	before := len(sources.GetSources())
	if before == 0 {
		return
	}
	if from.GetMark().GetNotAnAttack() {
		sources.Sources = nil
	}
	senders := map[string]bool{}
	for _, s := range marked.GetAttacks() {
		if !isLegitimateAttack(marked, s.GetAttack()) {
			continue
		}
		for _, in := range []*pb.Incident{from, marked} {
			fits := senderMatcher(s, marked, ParsePrefixes(in.GetTargets()))
			for _, source := range in.GetSources().GetSources() {
				senders[source.GetAddress()] = senders[source.GetAddress()] || fits(source)
			}
		}
	}
	sources.Sources = slices.DeleteFunc(sources.GetSources(), func(s *pb.SampledSource) bool { return senders[s.GetAddress()] })
	sources.Withheld += uint32(before - len(sources.GetSources()))
}

// isLegitimateAttack reports whether a reported attack counts as legitimate traffic, because of a
// "not an attack" mark, an exception, or a mitigation that was withdrawn as a false alarm.
func isLegitimateAttack(in *pb.Incident, a *pb.Attack) bool {
	mark := in.GetMark()
	undone := mark != nil && mark.GetBy() != Automatic && !mark.GetNotAnAttack()
	excepted := a.GetWhyCode() == string(reason.Excepted) && !undone
	falseAlarm := intersects(a.GetMitigations(), in.GetFalseAlarms())
	marked := mark.GetNotAnAttack() || predatesAutomaticMark(in, a)
	return marked || excepted || falseAlarm
}

// senderMatcher returns a predicate that reports whether a sampled source matches the period, the
// targets and the vector of the summarized attack. The argument sampled lists the prefixes whose
// traffic was sampled. A source with several destinations may have sent to any of them.
func senderMatcher(s *pb.AttackSummary, in *pb.Incident, sampled []netip.Prefix) func(*pb.SampledSource) bool {
	const icmp, icmpV6 = 1, 58
	a := s.GetAttack()
	targets := ParsePrefixes(a.GetTargets())
	if int(a.GetTargetCount()) > len(targets) {
		targets = ParsePrefixes(in.GetTargets())
	}
	targetSampled := impact.Overlap(targets, sampled)
	// An unknown vector matches all packets.
	vector, _ := attack.InfoOf(attack.Vector(a.GetVector()))
	return func(source *pb.SampledSource) bool {
		// Detection may take up to a minute.
		tooEarly := a.GetFirstReported().AsTime().Sub(source.GetLastSeen().AsTime()) > time.Minute
		tooLate := s.GetEnded() != nil && compareTimes(source.GetFirstSeen(), s.GetEnded()) > 0
		// An invalid address matches no prefix.
		destination, _ := netip.ParseAddr(source.GetDestination())
		onTarget := targetSampled && source.GetOtherDestinations() ||
			slices.ContainsFunc(targets, func(p netip.Prefix) bool { return p.Contains(destination) })
		protocol := uint8(source.GetProtocol())
		if protocol == icmpV6 {
			protocol = icmp
		}
		sameProtocol := len(vector.Protocols) == 0 || slices.Contains(vector.Protocols, protocol)
		port := uint64(source.GetSourcePort()) // 0 for a fragment
		anyPort := len(vector.SourcePorts) == 0 || port == 0 || source.GetOtherSourcePorts()
		samePort := anyPort || slices.ContainsFunc(vector.SourcePorts, func(r flowspec.Range) bool { return r.Lo <= port && port <= r.Hi })
		inPeriod := !tooEarly && !tooLate
		return inPeriod && onTarget && sameProtocol && samePort
	}
}
