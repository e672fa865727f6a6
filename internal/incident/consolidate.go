package incident

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// endOfTime returns a placeholder end time for an ongoing incident or attack. In a merge, it makes
// the ongoing state win over any saved state.
func endOfTime() *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: math.MaxUint32} }

// Consolidate merges the in-memory and the stored copy of an incident into the form that users see,
// in which each event, attack and source appears once. It takes ownership of both arguments. Either
// may be nil.
func Consolidate(live, stored *pb.Incident) *pb.Incident {
	out := cmp.Or(live, stored)
	if out == nil {
		return nil
	}
	if live != nil && stored != nil {
		out = mergeLiveIncident(live, stored)
	}
	deduplicateEventsAndAttacks(out)
	deduplicateSources(out.GetSources())
	detachDuplicateIfMarked(out)
	out.Mark = effectiveMark(out)
	excludeFalseAlarmsFromPeak(out, out.GetAttacks())
	return out
}

// mergeLiveIncident merges the in-memory copy of an incident (the argument live) with a stored
// copy. Unlike mergeIncidents, it accepts a live copy that is still ongoing, and the result is then
// ongoing too. It takes ownership of the live copy.
func mergeLiveIncident(live, stored *pb.Incident) *pb.Incident {
	replaceEndTimes(live, nil, endOfTime())
	out := mergeIncidents(live, stored)
	replaceEndTimes(out, endOfTime(), nil)
	if out.GetEnded() == nil {
		out.Group = live.GetGroup()
		out.Harm = cmp.Or(live.GetHarm(), out.GetHarm())
	}
	return out
}

func replaceEndTimes(in *pb.Incident, from, to *timestamppb.Timestamp) {
	if proto.Equal(in.GetEnded(), from) {
		in.Ended = to
	}
	for _, s := range in.GetAttacks() {
		if proto.Equal(s.GetEnded(), from) {
			s.Ended = to
		}
	}
}

// deduplicateEventsAndAttacks combines the versions of each event and attack that different nodes
// have recorded. Versions are matched by similarity, so the result depends on the order of merging.
// This step therefore cannot be part of MergeEntries, which must be associative.
func deduplicateEventsAndAttacks(in *pb.Incident) {
	replaceEndTimes(in, nil, endOfTime())
	in.Timeline = deduplicateEvents(in.GetTimeline())
	in.Attacks = deduplicateAttacks(in.GetAttacks())
	replaceEndTimes(in, endOfTime(), nil)
}

// deduplicateEvents drops each event that repeats the previous event on the same topic within one
// Step. Such repetitions arise because each node timestamps events by its own ticks.
func deduplicateEvents(all []*pb.IncidentEvent) []*pb.IncidentEvent {
	var out []*pb.IncidentEvent
	latest := map[string]*pb.IncidentEvent{}
	for _, e := range all {
		topic := e.GetText() + e.GetDetail()
		switch e.GetWhat() {
		case "attack":
			topic = textWithoutRate(e)
		case "need", "relief":
			topic = "need"
		case "ended", "resumed":
			topic = "ended"
		}
		previous := latest[topic]
		same := previous != nil && (e.GetWhat() == "attack" || e.GetText() == previous.GetText())
		// A node that joins late logs need and creation events again, however much time has passed.
		lasting := topic == "need" || isCreationEvent(e)
		if same && (lasting || e.GetAt().AsTime().Sub(previous.GetAt().AsTime()) < Step) {
			continue
		}
		if e.GetWhat() == "ended" {
			delete(latest, "need")
		}
		latest[topic] = e
		out = append(out, e)
	}
	return trimEvents(out, keptFirstEvents, maxEvents)
}

// deduplicateAttacks merges the summaries that describe the same attack. It keeps at most
// maxListLength attacks, preferring ongoing and large ones.
func deduplicateAttacks(all []*pb.AttackSummary) []*pb.AttackSummary {
	var out []*pb.AttackSummary
	latestFirst := func(a, b *pb.AttackSummary) int { return compareTimes(b.GetEnded(), a.GetEnded()) }
	ordered := slices.SortedStableFunc(slices.Values(all), latestFirst)
	versions := newUnionFind(len(ordered))
	byOrigin := map[string]int{}
	for i, s := range ordered {
		if j, known := byOrigin[summaryOriginID(s)]; known {
			versions.join(i, j)
		} else if j := slices.IndexFunc(ordered[:i], func(later *pb.AttackSummary) bool { return continuesAttack(later, s) }); j >= 0 {
			versions.join(i, j)
		}
		byOrigin[summaryOriginID(s)] = i
	}
	groups := versions.groups()
	if len(groups) == len(all) && len(all) <= maxListLength {
		return all
	}
	for _, group := range groups {
		out = append(out, mergeSummaryVersions(ordered, group))
	}
	slices.SortStableFunc(out, func(a, b *pb.AttackSummary) int {
		running := compareBools(proto.Equal(b.GetEnded(), endOfTime()), proto.Equal(a.GetEnded(), endOfTime()))
		return cmp.Or(running, cmp.Compare(b.GetAttack().GetPeakBitsPerSecond(), a.GetAttack().GetPeakBitsPerSecond()))
	})
	out = out[:min(len(out), maxListLength)]
	slices.SortStableFunc(out, compareStarts)
	return out
}

// continuesAttack reports whether two summaries describe the same attack. The summary named later
// must be the one that ended last. It must also cover all targets of the earlier summary, because
// an attack's targets determine who may see its traffic.
func continuesAttack(later, earlier *pb.AttackSummary) bool {
	a := later.GetAttack()
	b := earlier.GetAttack()
	if compareTimes(a.GetFirstReported(), earlier.GetEnded()) > 0 {
		return false
	}
	if a.GetSource() == b.GetSource() && a.GetAttackId() == b.GetAttackId() {
		return space.Covered(ParsePrefixes(b.GetTargets()), space.Fewest(ParsePrefixes(a.GetTargets())))
	}
	return a.GetVector() == b.GetVector() && slices.Equal(a.GetTargets(), b.GetTargets())
}

// mergeSummaryVersions merges the summaries whose indexes are listed in the argument group. The
// merged chart uses flow samples as far as they reach, and rates reported by detectors only after
// that.
func mergeSummaryVersions(all []*pb.AttackSummary, group []int) *pb.AttackSummary {
	var sampledUntil time.Time
	for _, i := range group {
		chart := all[i].GetTraffic()
		if end := pointTime(chart, len(chart.GetPoints())); chart.GetEstimated() && end.After(sampledUntil) {
			sampledUntil = end
		}
	}
	out := all[group[0]]
	for _, i := range group {
		chart := all[i].GetTraffic()
		for p, point := range chart.GetPoints() {
			if !chart.GetEstimated() && pointTime(chart, p).Before(sampledUntil) {
				point.Reset()
			}
		}
		out = mergeMessages(out, all[i], summaryMergeRules())
	}
	return out
}

func pointTime(chart *pb.GetTrafficResponse, point int) time.Time {
	return chart.GetStart().AsTime().Add(time.Duration(point) * chart.GetStep().AsDuration())
}
