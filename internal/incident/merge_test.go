package incident

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func checkOneRulePerField[M proto.Message](t *testing.T, rules []mergeRule[M]) {
	t.Helper()
	count := map[string]int{}
	for _, r := range rules {
		for field := range strings.FieldsSeq(r.fields) {
			count[field]++
		}
	}
	var m M
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if n := count[string(fields.Get(i).Name())]; n != 1 {
			t.Errorf("%s has %d merge rules, want exactly 1 in merge_rules.go", fields.Get(i).FullName(), n)
		}
	}
}

// TestEveryFieldHasAMergeRule checks that each protobuf field of the stored messages has exactly
// one merge rule, so that a new field cannot be added without one.
func TestEveryFieldHasAMergeRule(t *testing.T) {
	checkOneRulePerField(t, incidentMergeRules())
	checkOneRulePerField(t, summaryMergeRules())
	checkOneRulePerField(t, mitigationMergeRules())
	// mergeSources and mergeCharts build these messages field by field. Withheld is set only in API
	// responses.
	checkOneRulePerField(t, []mergeRule[*pb.SampledSources]{{fields: "sources truncated expired withheld"}})
	checkOneRulePerField(t, []mergeRule[*pb.TrafficPoint]{{fields: "arrives through legitimate_lost_share service_lost_share"}})
}

// generator generates random messages. It fills fields by reflection, so that new fields are tested
// too. It draws from few distinct values, to make ties and equal keys frequent.
type generator struct{ *rand.Rand }

func (g generator) time(seconds int64) *timestamppb.Timestamp {
	return &timestamppb.Timestamp{Seconds: 1_800_000_000 + g.Int64N(seconds)}
}

func (g generator) fill(m protoreflect.Message, depth int) {
	switch known := m.Interface().(type) {
	case *timestamppb.Timestamp:
		known.Seconds = g.time(2).GetSeconds()
		return
	case *durationpb.Duration:
		known.Seconds = g.Int64N(3)
		return
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch field := fields.Get(i); {
		case depth == 0 || g.IntN(4) == 0 || field.IsMap():
		case field.IsList():
			list := m.Mutable(field).List()
			for range g.IntN(4) {
				list.Append(g.value(list.NewElement(), depth))
			}
		default:
			m.Set(field, g.value(m.NewField(field), depth))
		}
	}
}

func (g generator) value(zero protoreflect.Value, depth int) protoreflect.Value {
	n := g.IntN(3)
	for _, v := range []any{n > 0, int32(n), int64(n), uint32(n), uint64(n), float32(n), float64(n + 1), fmt.Sprint(n), protoreflect.EnumNumber(n)} {
		if reflect.TypeOf(v) == reflect.TypeOf(zero.Interface()) {
			return protoreflect.ValueOf(v)
		}
	}
	if m, ok := zero.Interface().(protoreflect.Message); ok {
		g.fill(m, depth-1)
	}
	return zero
}

func (g generator) chart() *pb.GetTrafficResponse {
	s := series{firstStep: stepAt(g.time(3000).AsTime()), stepsPerPoint: g.Int64N(5)}
	for range g.IntN(maxPoints) {
		s.points = append(s.points, newSeriesPoint(float64(g.IntN(9)-1), float64(g.IntN(3)-1)))
	}
	return s.proto(g.IntN(2) == 0)
}

// incident returns a random incident. The argument is the number of extra random elements to add to
// its targets, timeline and attacks. It adds storedVersions times as many sources.
func (g generator) incident(elements int) *pb.HistoryEntry {
	in := &pb.Incident{}
	g.fill(in.ProtoReflect(), 3)
	in.Traffic = g.chart()
	for _, s := range in.GetAttacks() {
		s.Traffic = g.chart()
	}
	if elements > 0 {
		in.Sources = &pb.SampledSources{}
	}
	name := func() string { return fmt.Sprint(g.IntN(2 * elements)) }
	for range elements {
		in.Targets = appendUnique(in.GetTargets(), name())
		in.Timeline = append(in.Timeline, &pb.IncidentEvent{At: g.time(2), Text: "flood on " + name(), Detail: name()})
		for range storedVersions {
			in.Sources.Sources = append(in.Sources.Sources, &pb.SampledSource{
				Address: name(), Bytes: float64(g.IntN(50)), LastSeen: g.time(9), OtherSourcePorts: g.IntN(2) == 0,
			})
		}
		in.Attacks = append(in.Attacks, &pb.AttackSummary{
			Origin: name(), Ended: g.time(9), Sampled: g.time(9), Attack: &pb.Attack{PeakBitsPerSecond: float64(2 + g.IntN(4))},
		})
	}
	return NewHistoryEntry(in)
}

func (g generator) mitigation() *pb.HistoryEntry {
	m := &pb.MitigationHistory{}
	g.fill(m.ProtoReflect(), 3)
	return &pb.HistoryEntry{Entry: &pb.HistoryEntry_Mitigation{Mitigation: m}}
}

// checkMergeLaws checks that MergeEntries is commutative, associative and idempotent on a, b and c,
// and does not modify a. It returns the merge of a and b.
func checkMergeLaws(t *testing.T, seed uint64, a, b, c *pb.HistoryEntry) *pb.HistoryEntry {
	t.Helper()
	before := proto.CloneOf(a)
	ab := MergeEntries(a, b)
	for law, sides := range map[string][2]*pb.HistoryEntry{
		"commutative":          {ab, MergeEntries(b, a)},
		"associative":          {MergeEntries(ab, c), MergeEntries(a, MergeEntries(b, c))},
		"idempotent":           {a, MergeEntries(a, a)},
		"stable when repeated": {ab, MergeEntries(ab, b)},
		"free of side effects": {before, a},
	} {
		if !proto.Equal(sides[0], sides[1]) {
			t.Fatalf("seed %d: MergeEntries is not %s; want no difference between:\n%s", seed, law, cmp.Diff(sides[0], sides[1], protocmp.Transform()))
		}
	}
	return ab
}

// TestPropertyMergeIsCommutativeAssociativeAndIdempotent checks on random incidents and mitigation
// histories that MergeEntries is commutative, associative and idempotent. This must also hold for
// incidents whose lists are truncated at their limits.
func TestPropertyMergeIsCommutativeAssociativeAndIdempotent(t *testing.T) {
	seeds := uint64(3000)
	if testing.Short() {
		seeds = 150
	}
	for seed := range seeds {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		// The incidents have no extra list elements here. Consolidate must not panic on their
		// merge.
		Consolidate(nil, checkMergeLaws(t, seed, g.incident(0), g.incident(0), g.incident(0)).GetIncident())
		checkMergeLaws(t, seed, g.mitigation(), g.mitigation(), g.mitigation())
		// Every 150th seed also merges incidents that are large enough to reach the limits.
		if seed%150 != 0 {
			continue
		}
		const many = 1100
		full := checkMergeLaws(t, seed, g.incident(many), g.incident(many), g.incident(many)).GetIncident()
		got := []int{len(full.GetTargets()), len(full.GetAttacks()), len(full.GetTimeline()), len(full.GetSources().GetSources())}
		if want := []int{maxListLength, storedVersions * maxListLength, storedVersions * maxEvents, storedVersions * maxSources}; !slices.Equal(got, want) {
			t.Errorf("seed %d: numbers of targets, attacks, events and sources = %v, want the limits %v", seed, got, want)
		}
		if shown := len(Consolidate(nil, full).GetSources().GetSources()); shown != maxSources {
			t.Errorf("seed %d: Consolidate() has %d sources, want %d", seed, shown, maxSources)
		}
	}
}

// TestConsolidatePrefersSampledPoints merges one node's chart from flow samples, which covers one
// minute, with another node's chart from detector reports, which covers two. The reported rates
// must be used only for the second minute.
func TestConsolidatePrefersSampledPoints(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	record := func(points int, rate float64, sampled bool) *pb.Incident {
		chart := series{firstStep: stepAt(start), stepsPerPoint: 1, points: slices.Repeat([]seriesPoint{newSeriesPoint(rate, 0)}, points)}
		return &pb.Incident{Attacks: []*pb.AttackSummary{{Attack: &pb.Attack{AttackId: "a"}, Traffic: chart.proto(sampled)}}}
	}
	var got []float64
	// A point covers ten seconds. The sampled chart has 6 points at the rate 3, and the reported
	// chart has 12 points at the rate 9.
	for _, s := range Consolidate(record(6, 3, true), record(12, 9, false)).GetAttacks() {
		for _, p := range s.GetTraffic().GetPoints() {
			got = append(got, p.GetArrives())
		}
	}
	if diff := cmp.Diff([]float64{3, 3, 3, 3, 3, 3, 9, 9, 9, 9, 9, 9}, got); diff != "" {
		t.Errorf("arriving rates in the merged chart (-want +got):\n%s", diff)
	}
}

func atMinute(n int64) *timestamppb.Timestamp {
	return &timestamppb.Timestamp{Seconds: 1_800_000_000 + 60*n}
}

func attackAt(minute int64, target string) *pb.AttackSummary {
	a := &pb.Attack{FirstReported: atMinute(minute), Targets: []string{target}, PeakBitsPerSecond: 5}
	return &pb.AttackSummary{Attack: a, Ended: atMinute(minute + 1)}
}

// TestFalseAlarmMarkIsIndependentOfMergeOrder merges a marked copy of an incident with copies that
// have later attacks. A later attack on another target ends the mark, a repetition of the marked
// traffic does not, and an operator's later mark takes precedence.
func TestFalseAlarmMarkIsIndependentOfMergeOrder(t *testing.T) {
	original := attackAt(0, "203.0.113.1/32")
	again := attackAt(3, "203.0.113.1/32")
	other := attackAt(3, "203.0.113.2/32")
	part := func(mark *pb.IncidentMark, attacks ...*pb.AttackSummary) *pb.HistoryEntry {
		return NewHistoryEntry(&pb.Incident{Mark: mark, Attacks: attacks})
	}
	marked := part(&pb.IncidentMark{NotAnAttack: true, By: "marker", At: atMinute(1)}, original)
	// Each key is the expected author of the mark after the two copies are merged with marked.
	for want, parts := range map[string][2]*pb.HistoryEntry{
		Automatic: {part(nil, original), part(nil, other)},
		"marker":  {part(nil, original), part(nil, again)},
		"undoer":  {part(nil, original, other), part(&pb.IncidentMark{By: "undoer", At: atMinute(2)}, original)},
	} {
		all := MergeEntries(checkMergeLaws(t, 0, marked, parts[0], parts[1]), parts[1])
		if got := Consolidate(nil, all.GetIncident()).GetMark(); got.GetBy() != want {
			t.Errorf("mark after merging = %v, want one by %s", got, want)
		}
	}
}

// TestConsolidateHandlesLegacyAutomaticMarks checks the automatic marks that earlier versions
// stored. Only a mark that was set because of a new attack counts as a false alarm, and the stored
// peaks are kept in both cases.
func TestConsolidateHandlesLegacyAutomaticMarks(t *testing.T) {
	for why, falseAlarms := range map[string]int{"the traffic has grown to 9 Gbit/s": 0, "a new attack began: UDP flood": 1} {
		in := Consolidate(nil, &pb.Incident{
			PeakBitsPerSecond: 9, PeakPacketsPerSecond: 2, Attacks: []*pb.AttackSummary{attackAt(0, "203.0.113.1/32")},
			Mark: &pb.IncidentMark{By: "tidegate", At: atMinute(1), Reason: why},
		})
		if FalseAlarmCount(in) != falseAlarms || in.GetPeakBitsPerSecond() != 9 || in.GetPeakPacketsPerSecond() != 2 {
			t.Errorf("mark reason %q: Consolidate() = %v, want %d false alarms and peaks of 9 bit/s and 2 packets/s", why, in, falseAlarms)
		}
	}
}

// TestSourceIsWithheldIfAnyNodeSawItAsLegitimate merges two nodes' records of one source. Only the
// node with the smaller byte count saw the source send the legitimate traffic.
func TestSourceIsWithheldIfAnyNodeSawItAsLegitimate(t *testing.T) {
	part := func(s *pb.SampledSource) *pb.Incident {
		s.Address = "192.0.2.1"
		s.LastSeen = s.GetFirstSeen()
		// The attack on 203.0.113.1 precedes the automatic mark, and so is the false alarm.
		return &pb.Incident{
			Targets: []string{"203.0.113.0/30"}, Attacks: []*pb.AttackSummary{attackAt(0, "203.0.113.1/32")},
			Mark: &pb.IncidentMark{By: Automatic, At: atMinute(3)}, Sources: &pb.SampledSources{Sources: []*pb.SampledSource{s}},
		}
	}
	for _, smaller := range []*pb.SampledSource{{Destination: "203.0.113.1"}, {Destination: "203.0.113.2", OtherDestinations: true}} {
		smaller.FirstSeen = atMinute(0)
		in := Consolidate(part(smaller), part(&pb.SampledSource{Destination: "203.0.113.2", FirstSeen: atMinute(3), Bytes: 9000}))
		RemoveLegitimateSources(in, in)
		if got := in.GetSources(); got.GetWithheld() != 1 || len(got.GetSources()) > 0 {
			t.Errorf("merged with %v: sources = %v, want 1 withheld and none listed", smaller, got)
		}
	}
}

// TestMergeCountsNoPeriodAsBothHarmedAndUnknown merges two nodes' records of five minutes. One node
// saw three minutes of harm, and the other had no evidence at any time.
func TestMergeCountsNoPeriodAsBothHarmedAndUnknown(t *testing.T) {
	record := func(harmed, unknown time.Duration) *pb.Incident {
		return &pb.Incident{Began: atMinute(0), Ended: atMinute(5), HarmedFor: durationpb.New(harmed), UnknownFor: durationpb.New(unknown)}
	}
	in := Consolidate(record(3*time.Minute, 0), record(0, 5*time.Minute))
	if in.GetHarmedFor().AsDuration() != 3*time.Minute || in.GetUnknownFor().AsDuration() != 2*time.Minute {
		t.Errorf("harmed for %s and unknown for %s, want 3m and 2m", in.GetHarmedFor().AsDuration(), in.GetUnknownFor().AsDuration())
	}
}
