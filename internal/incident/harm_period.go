package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxHarmPeriods limits the periods of an incident, which lists of incidents include.
const maxHarmPeriods = 32

// addHarmTime adds to the harmed and the unknown time of an incident. The added time ends at until.
func addHarmTime(in *pb.Incident, until time.Time, harmed, unknown time.Duration) {
	in.HarmedFor = durationpb.New(in.GetHarmedFor().AsDuration() + harmed)
	in.UnknownFor = durationpb.New(in.GetUnknownFor().AsDuration() + unknown)
	addHarmPeriod(in, until, harmed, unknown)
}

// addHarmPeriod records when a part of an incident's harmed and unknown time accrued.
func addHarmPeriod(in *pb.Incident, until time.Time, harmed, unknown time.Duration) {
	if harmed+unknown <= 0 {
		return
	}
	added := &pb.HarmPeriod{
		From: timestamppb.New(until.Add(-harmed - unknown)), Until: timestamppb.New(until),
		HarmedFor: durationpb.New(harmed), UnknownFor: durationpb.New(unknown),
	}
	periods := in.GetHarmPeriods()
	if n := len(periods); n > 0 && continuesHarmPeriod(added, periods[n-1]) {
		periods[n-1] = joinHarmPeriods(periods[n-1], added)
		return
	}
	periods = append(periods, added)
	slices.SortStableFunc(periods, func(a, b *pb.HarmPeriod) int { return compareTimes(a.GetFrom(), b.GetFrom()) })
	if len(periods) > maxHarmPeriods {
		// Joining the shortest pair loses the least precision.
		span := func(i int) time.Duration { return periods[i+1].GetUntil().AsTime().Sub(periods[i].GetFrom().AsTime()) }
		shortest := 0
		for i := range len(periods) - 1 {
			if span(i) < span(shortest) {
				shortest = i
			}
		}
		periods = slices.Replace(periods, shortest, shortest+2, joinHarmPeriods(periods[shortest], periods[shortest+1]))
	}
	in.HarmPeriods = periods
}

// continuesHarmPeriod reports whether next directly follows last, and holds the same kind of time.
func continuesHarmPeriod(next, last *pb.HarmPeriod) bool {
	sameHarm := (next.GetHarmedFor().AsDuration() > 0) == (last.GetHarmedFor().AsDuration() > 0)
	sameUnknown := (next.GetUnknownFor().AsDuration() > 0) == (last.GetUnknownFor().AsDuration() > 0)
	adjacent := next.GetFrom().AsTime().Sub(last.GetUntil().AsTime()).Abs() < time.Second/2
	return sameHarm && sameUnknown && adjacent
}

func joinHarmPeriods(first, second *pb.HarmPeriod) *pb.HarmPeriod {
	return &pb.HarmPeriod{
		From: first.GetFrom(), Until: laterTimestamp(first.GetUntil(), second.GetUntil()),
		HarmedFor:  durationpb.New(first.GetHarmedFor().AsDuration() + second.GetHarmedFor().AsDuration()),
		UnknownFor: durationpb.New(first.GetUnknownFor().AsDuration() + second.GetUnknownFor().AsDuration()),
	}
}

// mergeHarmPeriods keeps the list of periods that accounts for more time.
func mergeHarmPeriods(a, b *pb.Incident) *pb.Incident {
	total := func(in *pb.Incident) (sum time.Duration) {
		for _, p := range in.GetHarmPeriods() {
			sum += p.GetHarmedFor().AsDuration() + p.GetUnknownFor().AsDuration()
		}
		return sum
	}
	return pickGreater(a, b, cmp.Compare(total(a), total(b)))
}

// Period is the time from From up to, but not including, Until. A zero time means no limit.
type Period struct{ From, Until time.Time }

// ShareOf returns the share of the time between from and until that lies in p.
func (p Period) ShareOf(from, until time.Time) float64 {
	before := max(p.From.Sub(from), 0)
	var after time.Duration
	if !p.Until.IsZero() {
		after = max(until.Sub(p.Until), 0)
	}
	length := until.Sub(from)
	switch {
	case before == 0 && after == 0:
		return 1
	case before >= length || after >= length-before:
		return 0
	default:
		return float64(length-before-after) / float64(length)
	}
}

// HarmWithin returns the parts of an incident's harmed and unknown time that lie in p. Time that an
// older version recorded without its period is spread evenly over the incident, which lasts until
// now if it has not ended.
func HarmWithin(in *pb.Incident, p Period, now time.Time) (harmed, unknown time.Duration) {
	shareOfIncident := p.ShareOf(in.GetBegan().AsTime(), cmp.Or(TimeFrom(in.GetEnded()), now))
	within := func(total *durationpb.Duration, partOf func(*pb.HarmPeriod) *durationpb.Duration) time.Duration {
		var placed, inside float64
		for _, one := range in.GetHarmPeriods() {
			part := float64(partOf(one).AsDuration())
			placed += part
			inside += part * p.ShareOf(one.GetFrom().AsTime(), one.GetUntil().AsTime())
		}
		whole := float64(total.AsDuration())
		if placed > whole { // Merging two copies can turn unknown time into harm.
			return time.Duration(inside / placed * whole)
		}
		return time.Duration(inside + (whole-placed)*shareOfIncident)
	}
	return within(in.GetHarmedFor(), (*pb.HarmPeriod).GetHarmedFor), within(in.GetUnknownFor(), (*pb.HarmPeriod).GetUnknownFor)
}
