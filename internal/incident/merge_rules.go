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

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// storedVersions multiplies the limits of events, attacks and sources in a stored record, which has the versions of three nodes.
const storedVersions = 3

// incidentRules has a rule for each field. A field that describes the latest state belongs with "ended". A field that only grows
// needs a greatest of its own. Never add values up: all nodes record the same traffic.
func incidentRules() []rule[*pb.Incident] {
	type m = *pb.Incident
	return []rule[m]{
		least[m]("id kind customer link"),
		least[m]("group"),
		least[m]("duplicate_of"),
		least[m]("began"),
		least[m]("first_reported"),
		least[m]("mitigated"),
		greatest[m]("ended state why_code why need bits_per_second observe_mode infrastructure customer_name " +
			"status assessment quiet_since paged_for back undelivered"),
		greatest[m]("harmed_for"),
		greatest[m]("unknown_for"),
		greatest[m]("undelivered_until"),
		greatest[m]("harmed_under_rules"),
		greatest[m]("followed"),
		greatest[m]("peak_bits_per_second"),
		greatest[m]("peak_packets_per_second"),
		allNames[m]("targets"),
		allNames[m]("vectors"),
		allNames[m]("detectors"),
		allNames[m]("mitigations"),
		allNames[m]("false_alarms"),
		{"mark", func(a, b m) m { return &pb.Incident{Mark: laterMark(a.GetMark(), b.GetMark())} }},
		{"harm", func(a, b m) m { return greater(a, b, compareHarms(a.GetHarm(), b.GetHarm())) }},
		{"timeline", func(a, b m) m { return &pb.Incident{Timeline: uniteEvents(a.GetTimeline(), b.GetTimeline())} }},
		{"traffic", func(a, b m) m { return &pb.Incident{Traffic: uniteCharts(a.GetTraffic(), b.GetTraffic())} }},
		{"series", func(a, b m) m { return &pb.Incident{Series: uniteSeries(a.GetSeries(), b.GetSeries())} }},
		{"attacks", func(a, b m) m { return &pb.Incident{Attacks: uniteAttacks(a.GetAttacks(), b.GetAttacks())} }},
		{"sources", func(a, b m) m { return &pb.Incident{Sources: uniteSources(a.GetSources(), b.GetSources())} }},
	}
}

func summaryRules() []rule[*pb.AttackSummary] {
	type m = *pb.AttackSummary
	return []rule[m]{
		least[m]("origin"),
		least[m]("attack.first_reported"),
		least[m]("attack.incident"),
		greatest[m]("attack.peak_bits_per_second"),
		allNames[m]("attack.mitigations"),
		greatest[m]("ended attack capacity_bits_per_second actions"),
		greatest[m]("sampled composition services usual_bits_per_second missing"),
		{"traffic", func(a, b m) m { return &pb.AttackSummary{Traffic: uniteCharts(a.GetTraffic(), b.GetTraffic())} }},
	}
}

// mitigationRules keep the extremes of both records. Means cannot be united, so they are those of the longer one.
func mitigationRules() []rule[*pb.MitigationHistory] {
	type m = *pb.MitigationHistory
	return []rule[m]{
		least[m]("mitigation created"),
		greatest[m]("traffic.summary.peak_bits_per_second traffic.summary.peak_at"),
		greatest[m]("traffic.summary.peak_packets_per_second"),
		greatest[m]("traffic.summary.legitimate_lost_share"),
		greatest[m]("traffic.summary.service_lost_share traffic.summary.service"),
		greatest[m]("traffic.summary.doubtful_bits_per_second"),
		greatest[m]("traffic.summary.leaked"),
		greatest[m]("traffic.summary.harmed"),
		greatest[m]("steps last arrived sampled traffic"),
	}
}

// MergeEntries returns a new entry with the union of two records of one incident or mitigation. The union is commutative, associative
// and idempotent.
func MergeEntries(a, b *pb.HistoryEntry) *pb.HistoryEntry {
	if a.GetIncident() != nil {
		return Entry(mergeIncidents(a.GetIncident(), b.GetIncident()))
	}
	merged := unite(a.GetMitigation(), b.GetMitigation(), mitigationRules())
	return &pb.HistoryEntry{Entry: &pb.HistoryEntry_Mitigation{Mitigation: proto.CloneOf(merged)}}
}

func mergeIncidents(a, b *pb.Incident) *pb.Incident {
	out := unite(a, b, incidentRules())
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

// firstAppearance returns when an incident first had a target, vector or detector.
func firstAppearance(in *pb.Incident, name string) time.Time {
	for _, e := range in.GetTimeline() {
		if namesVectorOrTarget(e, name) {
			return e.GetAt().AsTime()
		}
	}
	for _, s := range in.GetAttacks() {
		if a := s.GetAttack(); slices.Contains(a.GetTargets(), name) || slices.Contains(a.GetDetectors(), name) {
			return a.GetFirstReported().AsTime().Add(time.Nanosecond) // after the target that its event names
		}
	}
	return endOfTime().AsTime()
}

// allNames unites a list of strings. Shorter ones come first, so that M9 is before M10.
func allNames[M proto.Message](path string) rule[M] {
	listIn := func(m M) protoreflect.List {
		holder, field := locate(m, path)
		return holder.Mutable(field).List()
	}
	return rule[M]{path, func(a, b M) M {
		proto.Merge(a, b)
		list := listIn(a)
		var names []string
		for i := range list.Len() {
			names = append(names, list.Get(i).String())
		}
		slices.SortFunc(names, func(x, y string) int { return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y)) })
		list.Truncate(0)
		for _, name := range union(nil, names...) {
			list.Append(protoreflect.ValueOfString(name))
		}
		return a
	}}
}

func laterMark(a, b *pb.IncidentMark) *pb.IncidentMark {
	return greater(a, b, cmp.Or(compareBools(a != nil, b != nil), compareTimes(a.GetAt(), b.GetAt())))
}

// compareHarms ranks a proven harm above an unverified finding, and then the later and the larger one.
func compareHarms(a, b *pb.Harm) int {
	return cmp.Or(
		compareBools(a != nil, b != nil),
		compareBools(!Unverified(a), !Unverified(b)),
		compareTimes(a.GetSince(), b.GetSince()),
		cmp.Compare(a.GetUnusualBitsPerSecond(), b.GetUnusualBitsPerSecond()),
	)
}

func uniteEvents(a, b []*pb.IncidentEvent) []*pb.IncidentEvent {
	causeFirst := []string{"resumed", "attack", "mitigation", "need", "relief", "ended"}
	compareKeys := func(x, y *pb.IncidentEvent) int {
		return cmp.Or(
			compareTimes(x.GetAt(), y.GetAt()),
			cmp.Compare(slices.Index(causeFirst, x.GetWhat()), slices.Index(causeFirst, y.GetWhat())),
			compareBools(isCreation(y), isCreation(x)),
			cmp.Compare(x.GetText(), y.GetText()),
		)
	}
	all := uniteSorted(a, b, compareKeys, func(x, y *pb.IncidentEvent) *pb.IncidentEvent { return greater(x, y, 0) })
	return trimEvents(all, storedVersions*keptEvents, storedVersions*maxEvents)
}

// originOf identifies a summary by the first listing of its attack. A summary of an older version has only the latest listing.
func originOf(s *pb.AttackSummary) string {
	if s.GetOrigin() != "" {
		return s.GetOrigin()
	}
	a := s.GetAttack()
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendln(nil, a.GetSource(), a.GetAttackId(), a.GetFirstReported().GetSeconds(), a.GetTargets())))
}

// uniteAttacks keeps the largest attacks, in the order of their starts. Dropping some is associative only if no merge changes their
// rank, so the magnitude of the peak is part of the key. Sampled and reported charts also stay apart. Present folds these versions.
func uniteAttacks(a, b []*pb.AttackSummary) []*pb.AttackSummary {
	magnitude := func(s *pb.AttackSummary) int { return math.Ilogb(s.GetAttack().GetPeakBitsPerSecond()) }
	compareKeys := func(x, y *pb.AttackSummary) int {
		if order := cmp.Or(cmp.Compare(magnitude(y), magnitude(x)), compareStarts(y, x)); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(originOf(x), originOf(y)), compareBools(x.GetTraffic().GetEstimated(), y.GetTraffic().GetEstimated()))
	}
	rules := summaryRules()
	all := uniteSorted(a, b, compareKeys, func(x, y *pb.AttackSummary) *pb.AttackSummary { return unite(x, y, rules) })
	all = all[:min(len(all), storedVersions*maxListed)]
	slices.SortStableFunc(all, compareStarts)
	return all
}

func compareStarts(a, b *pb.AttackSummary) int {
	return compareTimes(a.GetAttack().GetFirstReported(), b.GetAttack().GetFirstReported())
}

// uniteSources keeps the larger count of each source, since collectors may have the same samples. One node's retention deletes
// nothing on another. Versions that saw different traffic stay apart, because the cut would lose a flag in some orders of merging
// only. Present folds them.
func uniteSources(a, b *pb.SampledSources) *pb.SampledSources {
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
	larger := func(x, y *pb.SampledSource) *pb.SampledSource { return greater(x, y, largerFirst(y, x)) }
	all := uniteSorted(a.GetSources(), b.GetSources(), compareKeys, larger)
	slices.SortStableFunc(all, largerFirst)
	return &pb.SampledSources{
		Sources:   all[:min(len(all), storedVersions*maxSources)],
		Truncated: a.GetTruncated() || b.GetTruncated() || len(all) > storedVersions*maxSources,
		Expired:   a.GetExpired() && b.GetExpired(),
	}
}

func uniteSeries(a, b []*pb.Series) []*pb.Series {
	byName := func(x, y *pb.Series) int { return cmp.Compare(x.GetName(), y.GetName()) }
	return uniteSorted(a, b, byName, func(x, y *pb.Series) *pb.Series {
		return &pb.Series{Name: x.GetName(), Chart: uniteCharts(x.GetChart(), y.GetChart())}
	})
}

// uniteCharts keeps the higher of two points. Its steps are aligned to multiples of their width, so that the order does not matter.
func uniteCharts(a, b *pb.GetTrafficResponse) *pb.GetTrafficResponse {
	if a == nil || b == nil || proto.Equal(a, b) {
		return cmp.Or(a, b)
	}
	x := seriesFrom(a, true)
	y := seriesFrom(b, true)
	if x.width == 0 || y.width == 0 {
		return greater(a, b, cmp.Compare(x.width, y.width))
	}
	first := min(x.first, y.first)
	last := max(x.last(), y.last())
	out := series{peaks: true, width: 1}
	for out.width < max(x.width, y.width) || last/out.width-first/out.width >= maxPoints {
		out.width *= 2
	}
	out.first = first - first%out.width
	out.points = slices.Repeat([]figures{rates(Unknown, Unknown)}, int((last-out.first)/out.width)+1)
	for _, s := range []series{x, y} {
		for i, point := range s.points {
			place := (s.first + int64(i)*s.width - out.first) / out.width
			out.points[place] = out.merge(out.points[place], point)
		}
	}
	return out.proto(a.GetEstimated() || b.GetEstimated())
}
