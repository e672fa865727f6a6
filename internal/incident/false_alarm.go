package incident

import (
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// NewFalseAlarms returns the mitigations of an incident that were withdrawn as legitimate, and that it does not record as such yet.
func NewFalseAlarms(s *policy.State, in *pb.Incident) []*policy.Mitigation {
	var out []*policy.Mitigation
	for _, id := range in.GetMitigations() {
		m, ok := s.Mitigation(mitigationID(id))
		if !ok || !m.FalseAlarm || slices.Contains(in.GetFalseAlarms(), id) {
			continue
		}
		reusedAfterRestore := string(m.Customer) != in.GetCustomer() || in.GetEnded() != nil && m.Created.Sub(in.GetEnded().AsTime()) > Step
		if !reusedAfterRestore {
			out = append(out, m)
		}
	}
	return out
}

// AddFalseAlarm records such a mitigation. It marks the incident if none of its attacks is left.
func AddFalseAlarm(in *pb.Incident, attacks []*pb.AttackSummary, m *policy.Mitigation) {
	in.FalseAlarms = union(in.GetFalseAlarms(), mitigationText(m.ID))
	if !slices.ContainsFunc(attacks, func(s *pb.AttackSummary) bool {
		return !intersects(s.GetAttack().GetMitigations(), in.GetFalseAlarms())
	}) {
		in.Mark = laterMark(in.GetMark(), &pb.IncidentMark{NotAnAttack: true, By: string(m.EndedBy), At: timestamppb.New(m.EndedAt), Reason: m.EndNote})
	}
}

func (r *record) noteFalseAlarms(s *policy.State) {
	for _, m := range NewFalseAlarms(s, r.brief) {
		AddFalseAlarm(r.brief, r.summaries(), m)
		r.markedPeak = r.brief.GetPeakBitsPerSecond()
		r.urgent = true
	}
}

// MarkedByHand reports whether the mark of a stored incident was set directly, and not by withdrawing a mitigation.
func MarkedByHand(in *pb.Incident) bool {
	return in.GetMark().GetNotAnAttack() && len(in.GetFalseAlarms()) == 0
}

// keepMarkedDuplicate keeps an incident listed if its mark does not apply to the one that it duplicates.
func keepMarkedDuplicate(in *pb.Incident) {
	if MarkedByHand(in) {
		in.DuplicateOf = ""
	}
}

// EndsFalseAlarm reports whether a mark says that a new attack followed legitimate traffic. Earlier versions also ended a mark when
// the marked traffic itself turned out to be an attack.
func EndsFalseAlarm(mark *pb.IncidentMark) bool {
	return mark.GetBy() == Automatic && citesNewAttack(mark)
}

// FalseAlarmCount returns how many false alarms an incident has beside its real attacks.
func FalseAlarmCount(in *pb.Incident) int {
	if EndsFalseAlarm(in.GetMark()) {
		return max(len(in.GetFalseAlarms()), 1)
	}
	return len(in.GetFalseAlarms())
}

// markedEarlier reports whether an attack falls under a mark that a later attack has ended.
func markedEarlier(in *pb.Incident, a *pb.Attack) bool {
	return in.GetMark().GetBy() == Automatic && compareTimes(a.GetFirstReported(), in.GetMark().GetAt()) < 0
}

// discountFalseAlarms takes legitimate traffic out of the peak of an incident that has real attacks too. Of other incidents, the mark says all.
func discountFalseAlarms(in *pb.Incident, attacks []*pb.AttackSummary) {
	if FalseAlarmCount(in) == 0 {
		return
	}
	// Earlier versions also ended a mark when the marked report changed its vector. That peak must stay.
	endedByNewAttack := slices.ContainsFunc(attacks, func(s *pb.AttackSummary) bool {
		return compareTimes(s.GetAttack().GetFirstReported(), in.GetMark().GetAt()) == 0
	})
	var peaks []float64
	for _, s := range attacks {
		a := s.GetAttack()
		justified := slices.ContainsFunc(a.GetMitigations(), func(id string) bool { return !slices.Contains(in.GetFalseAlarms(), id) })
		unmitigated := len(a.GetMitigations()) == 0 && a.GetWhyCode() != string(reason.Excepted)
		marked := endedByNewAttack && markedEarlier(in, a)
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
	in.PeakPacketsPerSecond = 0 // it is not recorded for each attack
}

// WithholdLegitimate removes the addresses that may have sent the legitimate traffic of an incident, which is the same or another one.
func WithholdLegitimate(from, judged *pb.Incident) {
	sources := from.GetSources()
	before := len(sources.GetSources())
	if before == 0 {
		return
	}
	if from.GetMark().GetNotAnAttack() {
		sources.Sources = nil
	}
	senders := map[string]bool{}
	for _, s := range judged.GetAttacks() {
		if !legitimate(judged, s.GetAttack()) {
			continue
		}
		for _, in := range []*pb.Incident{from, judged} {
			fits := senderOf(s, judged, Prefixes(in.GetTargets()))
			for _, source := range in.GetSources().GetSources() {
				senders[source.GetAddress()] = senders[source.GetAddress()] || fits(source)
			}
		}
	}
	sources.Sources = slices.DeleteFunc(sources.GetSources(), func(s *pb.SampledSource) bool { return senders[s.GetAddress()] })
	sources.Withheld += uint32(before - len(sources.GetSources()))
}

func legitimate(in *pb.Incident, a *pb.Attack) bool {
	mark := in.GetMark()
	undone := mark != nil && mark.GetBy() != Automatic && !mark.GetNotAnAttack()
	excepted := a.GetWhyCode() == string(reason.Excepted) && !undone
	falseAlarm := intersects(a.GetMitigations(), in.GetFalseAlarms())
	marked := mark.GetNotAnAttack() || markedEarlier(in, a)
	return marked || excepted || falseAlarm
}

// senderOf returns a test of whether a source fits the time, the targets and the vector of an attack. The source may have sent to
// any of the sampled prefixes.
func senderOf(s *pb.AttackSummary, in *pb.Incident, sampled []netip.Prefix) func(*pb.SampledSource) bool {
	const icmp, icmpV6 = 1, 58
	a := s.GetAttack()
	targets := Prefixes(a.GetTargets())
	if int(a.GetTargetCount()) > len(targets) {
		targets = Prefixes(in.GetTargets())
	}
	targetSampled := impact.Overlap(targets, sampled)
	vector, _ := attack.InfoOf(attack.Vector(a.GetVector())) // an unknown vector fits all packets
	return func(source *pb.SampledSource) bool {
		tooEarly := a.GetFirstReported().AsTime().Sub(source.GetLastSeen().AsTime()) > time.Minute // the time to detect it
		tooLate := s.GetEnded() != nil && compareTimes(source.GetFirstSeen(), s.GetEnded()) > 0
		destination, _ := netip.ParseAddr(source.GetDestination()) // an invalid address is in no prefix
		onTarget := targetSampled && source.GetOtherDestinations() ||
			slices.ContainsFunc(targets, func(p netip.Prefix) bool { return p.Contains(destination) })
		protocol := uint8(source.GetProtocol())
		if protocol == icmpV6 {
			protocol = icmp
		}
		sameProtocol := len(vector.Protocols) == 0 || slices.Contains(vector.Protocols, protocol)
		port := uint64(source.GetSourcePort()) // 0 in a fragment
		anyPort := len(vector.SourcePorts) == 0 || port == 0 || source.GetOtherSourcePorts()
		samePort := anyPort || slices.ContainsFunc(vector.SourcePorts, func(r flowspec.Range) bool { return r.Lo <= port && port <= r.Hi })
		inPeriod := !tooEarly && !tooLate
		return inPeriod && onTarget && sameProtocol && samePort
	}
}
