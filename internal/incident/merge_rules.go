package incident

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// storedVersions is the factor by which a stored incident may exceed the limits on events, attacks
// and sources. It leaves space for the versions that three nodes have recorded.
const storedVersions = 3

// incidentMergeRules returns the merge rules for all fields of an incident. A field that describes
// the latest state belongs in the rule for "ended". A field that only grows needs its own
// preferGreatest rule. Values must never be added up, because two copies may cover the same time.
func incidentMergeRules() []mergeRule[*pb.Incident] {
	type m = *pb.Incident
	return []mergeRule[m]{
		preferLeast[m]("id kind customer link"),
		preferLeast[m]("group"),
		preferLeast[m]("duplicate_of"),
		preferLeast[m]("began"),
		preferLeast[m]("first_reported"),
		preferLeast[m]("mitigated"),
		preferGreatest[m]("ended state why_code why need bits_per_second observe_mode infrastructure customer_name " +
			"status assessment quiet_since paged_for back undelivered upstream circuit page_hold worst_attack_unmitigated last_active_in_log"),
		{"harmed_for unknown_for", mergeHarmDurations},
		{"harm_periods", mergeHarmPeriods},
		preferGreatest[m]("cut_off"),
		preferGreatest[m]("undelivered_until"),
		preferGreatest[m]("harmed_under_rules"),
		preferGreatest[m]("followed"),
		preferGreatest[m]("peak_bits_per_second"),
		preferGreatest[m]("peak_packets_per_second"),
		unionOfStrings[m]("targets"),
		unionOfStrings[m]("vectors"),
		unionOfStrings[m]("detectors"),
		unionOfStrings[m]("mitigations"),
		unionOfStrings[m]("false_alarms"),
		{"mark", func(a, b m) m { return &pb.Incident{Mark: laterMark(a.GetMark(), b.GetMark())} }},
		{"harm", func(a, b m) m { return pickGreater(a, b, compareHarms(a.GetHarm(), b.GetHarm())) }},
		{"timeline", func(a, b m) m { return &pb.Incident{Timeline: mergeEvents(a.GetTimeline(), b.GetTimeline())} }},
		{"traffic", func(a, b m) m { return &pb.Incident{Traffic: mergeCharts(a.GetTraffic(), b.GetTraffic())} }},
		{"series", func(a, b m) m { return &pb.Incident{Series: mergeSeries(a.GetSeries(), b.GetSeries())} }},
		{"attacks", func(a, b m) m { return &pb.Incident{Attacks: mergeAttackSummaries(a.GetAttacks(), b.GetAttacks())} }},
		{"sources", func(a, b m) m { return &pb.Incident{Sources: mergeSources(a.GetSources(), b.GetSources())} }},
	}
}

// mergeHarmDurations keeps the longer harm, and the greater sum of harmed and unknown time. Separate
// maxima would count a period twice if one node saw harm in it and another had no evidence.
func mergeHarmDurations(a, b *pb.Incident) *pb.Incident {
	harmed := max(a.GetHarmedFor().AsDuration(), b.GetHarmedFor().AsDuration())
	out := &pb.Incident{}
	if a.GetHarmedFor() != nil || b.GetHarmedFor() != nil {
		out.HarmedFor = durationpb.New(harmed)
	}
	if a.GetUnknownFor() != nil || b.GetUnknownFor() != nil {
		out.UnknownFor = durationpb.New(max(harmedOrUnknownFor(a), harmedOrUnknownFor(b)) - harmed)
	}
	return out
}

func summaryMergeRules() []mergeRule[*pb.AttackSummary] {
	type m = *pb.AttackSummary
	return []mergeRule[m]{
		preferLeast[m]("origin"),
		preferLeast[m]("attack.first_reported"),
		preferLeast[m]("attack.incident"),
		preferGreatest[m]("attack.peak_bits_per_second"),
		unionOfStrings[m]("attack.mitigations"),
		preferGreatest[m]("ended attack capacity_bits_per_second actions"),
		preferGreatest[m]("sampled composition services usual_bits_per_second missing"),
		{"traffic", func(a, b m) m { return &pb.AttackSummary{Traffic: mergeCharts(a.GetTraffic(), b.GetTraffic())} }},
	}
}

// mitigationMergeRules returns the merge rules for a mitigation history. They keep the maxima of
// both records. Means cannot be merged, so they come from the record with more steps.
func mitigationMergeRules() []mergeRule[*pb.MitigationHistory] {
	type m = *pb.MitigationHistory
	return []mergeRule[m]{
		preferLeast[m]("mitigation created"),
		preferGreatest[m]("traffic.summary.peak_bits_per_second traffic.summary.peak_at"),
		preferGreatest[m]("traffic.summary.peak_packets_per_second"),
		preferGreatest[m]("traffic.summary.legitimate_lost_share"),
		preferGreatest[m]("traffic.summary.service_lost_share traffic.summary.service"),
		preferGreatest[m]("traffic.summary.doubtful_bits_per_second"),
		preferGreatest[m]("traffic.summary.leaked"),
		preferGreatest[m]("traffic.summary.harmed"),
		preferGreatest[m]("steps last arrived sampled traffic"),
	}
}

// MergeEntries merges two records of the same incident or mitigation into a new entry. The merge is
// commutative, associative and idempotent.
func MergeEntries(a, b *pb.HistoryEntry) *pb.HistoryEntry {
	if a.GetIncident() != nil {
		return NewHistoryEntry(mergeIncidents(a.GetIncident(), b.GetIncident()))
	}
	merged := mergeMessages(a.GetMitigation(), b.GetMitigation(), mitigationMergeRules())
	return &pb.HistoryEntry{Entry: &pb.HistoryEntry_Mitigation{Mitigation: proto.CloneOf(merged)}}
}

// mergeIncidents merges two copies of an incident into a new message, whose targets, vectors and
// detectors are in order of first appearance.
func mergeIncidents(a, b *pb.Incident) *pb.Incident {
	out := mergeMessages(a, b, incidentMergeRules())
	if out == a {
		return proto.CloneOf(a)
	}
	for _, names := range [][]string{out.GetTargets(), out.GetVectors(), out.GetDetectors()} {
		appeared := map[string]time.Time{}
		for _, name := range names {
			appeared[name] = firstAppearance(out, name)
		}
		slices.SortStableFunc(names, func(x, y string) int { return appeared[x].Compare(appeared[y]) })
	}
	return out
}

// firstAppearance returns the time at which a target, vector or detector first appeared in an
// incident. It returns endOfTime if no event or attack mentions the name.
func firstAppearance(in *pb.Incident, name string) time.Time {
	if i := indexOfMention(in.GetTimeline(), name); i >= 0 {
		return in.GetTimeline()[i].GetAt().AsTime()
	}
	for _, s := range in.GetAttacks() {
		if a := s.GetAttack(); slices.Contains(a.GetTargets(), name) || slices.Contains(a.GetDetectors(), name) {
			// Sort after the target that the attack's event mentions.
			return a.GetFirstReported().AsTime().Add(time.Nanosecond)
		}
	}
	return endOfTime().AsTime()
}

// unionOfStrings returns a rule that merges a repeated string field without duplicates. Shorter
// strings sort first, so that M9 precedes M10.
func unionOfStrings[M proto.Message](path string) mergeRule[M] {
	listIn := func(m M) protoreflect.List {
		holder, field := locateField(m, path)
		return holder.Mutable(field).List()
	}
	return mergeRule[M]{path, func(a, b M) M {
		proto.Merge(a, b)
		list := listIn(a)
		var names []string
		for i := range list.Len() {
			names = append(names, list.Get(i).String())
		}
		slices.SortFunc(names, func(x, y string) int { return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y)) })
		list.Truncate(0)
		for _, name := range appendUnique(nil, names...) {
			list.Append(protoreflect.ValueOfString(name))
		}
		return a
	}}
}

func laterMark(a, b *pb.IncidentMark) *pb.IncidentMark {
	return pickGreater(a, b, cmp.Or(compareBools(a != nil, b != nil), compareTimes(a.GetAt(), b.GetAt())))
}

// compareHarms orders findings of the harm check. A proven harm ranks above an unverified finding.
// Ties go to the later finding, and then to the one with the higher rate.
func compareHarms(a, b *pb.Harm) int {
	return cmp.Or(
		compareBools(a != nil, b != nil),
		compareBools(!IsUnverified(a), !IsUnverified(b)),
		compareTimes(a.GetSince(), b.GetSince()),
		cmp.Compare(a.GetUnusualBitsPerSecond(), b.GetUnusualBitsPerSecond()),
	)
}

func mergeEvents(a, b []*pb.IncidentEvent) []*pb.IncidentEvent {
	causeFirst := []string{"resumed", "load", "attack", "mitigation", "provider", "need", "relief", "ended"}
	compareKeys := func(x, y *pb.IncidentEvent) int {
		return cmp.Or(
			compareTimes(x.GetAt(), y.GetAt()),
			cmp.Compare(slices.Index(causeFirst, x.GetWhat()), slices.Index(causeFirst, y.GetWhat())),
			compareBools(isCreationEvent(y), isCreationEvent(x)),
			cmp.Compare(x.GetText(), y.GetText()),
		)
	}
	all := mergeByKey(a, b, compareKeys, func(x, y *pb.IncidentEvent) *pb.IncidentEvent { return pickGreater(x, y, 0) })
	return trimEvents(all, storedVersions*keptFirstEvents, storedVersions*maxEvents)
}

// summaryOriginID returns an identifier for an attack summary, derived from the attack as it was first
// listed. A summary from an older version has no stored origin, so its latest listing is used.
func summaryOriginID(s *pb.AttackSummary) string {
	if s.GetOrigin() != "" {
		return s.GetOrigin()
	}
	a := s.GetAttack()
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendln(nil, a.GetSource(), a.GetAttackId(), a.GetFirstReported().GetSeconds(), a.GetTargets())))
}

// mergeAttackSummaries merges two lists of attack summaries. It keeps the largest attacks, sorted
// by start time.
//
// The result must not depend on the order of merging, even when the list is truncated. Merging must
// therefore never change an attack's rank, so only summaries whose peak rates have the same binary
// order of magnitude are merged. Summaries with sampled charts are also kept separate from those
// with reported charts. Consolidate later combines these versions.
func mergeAttackSummaries(a, b []*pb.AttackSummary) []*pb.AttackSummary {
	magnitude := func(s *pb.AttackSummary) int { return math.Ilogb(s.GetAttack().GetPeakBitsPerSecond()) }
	compareKeys := func(x, y *pb.AttackSummary) int {
		if order := cmp.Or(cmp.Compare(magnitude(y), magnitude(x)), compareStarts(y, x)); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(summaryOriginID(x), summaryOriginID(y)), compareBools(x.GetTraffic().GetEstimated(), y.GetTraffic().GetEstimated()))
	}
	rules := summaryMergeRules()
	all := mergeByKey(a, b, compareKeys, func(x, y *pb.AttackSummary) *pb.AttackSummary { return mergeMessages(x, y, rules) })
	all = all[:min(len(all), storedVersions*maxListLength)]
	slices.SortStableFunc(all, compareStarts)
	return all
}

func compareStarts(a, b *pb.AttackSummary) int {
	return compareTimes(a.GetAttack().GetFirstReported(), b.GetAttack().GetFirstReported())
}

// mergeSources merges two lists of sampled sources. It keeps the larger count of each source
// instead of the sum, because collectors may hold the same samples. Expiry on one node does not
// delete the sources from another.
//
// Versions of a source that saw different traffic are kept separate. Otherwise truncating the list
// would lose a flag in some merge orders but not in others. Consolidate later combines these
// versions.
func mergeSources(a, b *pb.SampledSources) *pb.SampledSources {
	if a == nil || b == nil || proto.Equal(a, b) {
		return cmp.Or(a, b)
	}
	compareKeys := func(x, y *pb.SampledSource) int {
		return cmp.Or(
			cmp.Compare(x.GetAddress(), y.GetAddress()),
			cmp.Compare(x.GetProtocol(), y.GetProtocol()),
			compareTimes(x.GetFirstSeen(), y.GetFirstSeen()),
			cmp.Compare(x.GetDestination(), y.GetDestination()),
			cmp.Compare(x.GetSourcePort(), y.GetSourcePort()),
			compareBools(x.GetOtherDestinations(), y.GetOtherDestinations()),
			compareBools(x.GetOtherSourcePorts(), y.GetOtherSourcePorts()),
		)
	}
	larger := func(x, y *pb.SampledSource) *pb.SampledSource { return pickGreater(x, y, compareSourcesByVolume(y, x)) }
	all := mergeByKey(a.GetSources(), b.GetSources(), compareKeys, larger)
	slices.SortStableFunc(all, compareSourcesByVolume)
	return &pb.SampledSources{
		Sources:   all[:min(len(all), storedVersions*maxSources)],
		Truncated: a.GetTruncated() || b.GetTruncated() || len(all) > storedVersions*maxSources,
		Expired:   a.GetExpired() && b.GetExpired(),
	}
}

func mergeSeries(a, b []*pb.Series) []*pb.Series {
	byName := func(x, y *pb.Series) int { return cmp.Compare(x.GetName(), y.GetName()) }
	return mergeByKey(a, b, byName, func(x, y *pb.Series) *pb.Series {
		return &pb.Series{Name: x.GetName(), Chart: mergeCharts(x.GetChart(), y.GetChart())}
	})
}

// mergeCharts merges two charts, keeping the higher point for each period. The points of the result
// are aligned to multiples of their length, so that the merge order does not matter.
func mergeCharts(a, b *pb.GetTrafficResponse) *pb.GetTrafficResponse {
	if a == nil || b == nil || proto.Equal(a, b) {
		return cmp.Or(a, b)
	}
	x := seriesFromChart(a, true)
	y := seriesFromChart(b, true)
	if x.stepsPerPoint == 0 || y.stepsPerPoint == 0 {
		return pickGreater(a, b, cmp.Compare(x.stepsPerPoint, y.stepsPerPoint))
	}
	first := min(x.firstStep, y.firstStep)
	last := max(x.lastPointStep(), y.lastPointStep())
	out := series{keepsPeaks: true, stepsPerPoint: 1}
	for out.stepsPerPoint < max(x.stepsPerPoint, y.stepsPerPoint) || last/out.stepsPerPoint-first/out.stepsPerPoint >= maxPoints {
		out.stepsPerPoint *= 2
	}
	out.firstStep = first - first%out.stepsPerPoint
	out.points = slices.Repeat([]seriesPoint{newSeriesPoint(Unknown, Unknown)}, int((last-out.firstStep)/out.stepsPerPoint)+1)
	for _, s := range []series{x, y} {
		for i, point := range s.points {
			place := (s.firstStep + int64(i)*s.stepsPerPoint - out.firstStep) / out.stepsPerPoint
			out.points[place] = out.mergePoints(out.points[place], point)
		}
	}
	return out.proto(a.GetEstimated() || b.GetEstimated())
}
