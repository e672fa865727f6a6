package incident

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// Step is the period that one point of a traffic curve covers. Steps are numbered from the Unix
	// epoch.
	Step = 10 * time.Second
	// Span is how far back traffic curves reach at the resolution of Step.
	Span = time.Hour
	// LongStep is the period of one point in the total curve of all attacks, when the requested
	// period is longer than Span.
	LongStep = 5 * time.Minute
	// LongSpan is how far back the total curve reaches at the resolution of LongStep.
	LongSpan = 24 * time.Hour

	pointsPerCurve   = int64(Span / Step)
	longPointsPerDay = int64(LongSpan / LongStep)
	stepsPerLongStep = int64(LongStep / Step)

	// maxCurves limits the number of mitigations and customers that have a traffic curve.
	maxCurves = 20_000
	// leakDebounceSteps is the number of consecutive steps needed to start or end a leak. The delay
	// is needed because new rules let some traffic pass at first.
	leakDebounceSteps = 3
	// maxClockSkewSteps is the largest expected difference between the clocks of two leaders, in
	// steps.
	maxClockSkewSteps = 6
)

// lastCompletedStep returns the number of the latest step that ended at or before t.
func lastCompletedStep(t time.Time) int64 { return t.Unix()/int64(Step/time.Second) - 1 }

func stepStartTime(step int64) time.Time { return time.Unix(step*int64(Step/time.Second), 0).UTC() }

// Unknown is the value of a rate or share that is not known.
const Unknown = -1.0

// Point holds the rate of attack traffic that arrives and the rate that gets through the rules, in
// bits per second. Either may be Unknown.
type Point struct{ Arrives, Through float64 }

// Sum is the attack traffic of one 10-second step, either for one mitigation or for the unmitigated
// attacks on one customer.
type Sum struct {
	Mitigation record.MitigationID // 0 for unmitigated traffic
	Customer   inventory.CustomerID
	Point
	// Estimated is true if the rate Through comes from flow samples.
	Estimated bool
}

// pointSum adds up points whose rates may be Unknown.
type pointSum struct {
	Point
	// These flags record which of the added rates were known and which were Unknown.
	someArrivesKnown, someArrivesUnknown, someThroughUnknown bool
}

func (t *pointSum) add(p Point) {
	if p.Arrives >= 0 {
		t.Arrives = t.Arrives + p.Arrives
		t.someArrivesKnown = true
	} else {
		t.someArrivesUnknown = true
	}
	if p.Through >= 0 {
		t.Through += p.Through
	} else {
		t.someThroughUnknown = true
	}
}

// point returns the sum. Arrives is Unknown if it was unknown in all added points, and Through is
// Unknown if it was unknown in any of them.
func (t *pointSum) point() Point {
	p := t.Point
	if t.someArrivesUnknown && !t.someArrivesKnown {
		p.Arrives = Unknown
	}
	if t.someThroughUnknown {
		p.Through = Unknown
	}
	return p
}

// encodedRate is a bit rate on a 16-bit logarithmic scale, accurate to 0.1 %. It saves memory,
// because 20,000 curves have 7 million points.
type encodedRate uint16

// These values of encodedRate are not part of the logarithmic scale.
const (
	rateAbsent  encodedRate = 0 // no point was recorded
	rateUnknown encodedRate = 1
	rateZero    encodedRate = 2
)

// codesPerOctave is the number of encoded values between a rate and twice that rate. The highest
// encodable rate is 2^50 bits per second.
const codesPerOctave = (math.MaxUint16 - 3) / 50

func encodeRate(rate float64) encodedRate {
	switch {
	case rate < 0 || math.IsNaN(rate):
		return rateUnknown
	case rate < 1:
		return rateZero
	}
	return rateZero + 1 + encodedRate(math.Round(min(math.Log2(rate), 50)*codesPerOctave))
}

func (c encodedRate) decode() float64 {
	switch c {
	case rateAbsent, rateUnknown:
		return Unknown
	case rateZero:
		return 0
	default:
		return math.Round(math.Exp2(float64(c-rateZero-1) / codesPerOctave))
	}
}

type encodedPoint struct{ arrives, through encodedRate }

// trafficCurve holds the last hour of attack traffic for one mitigation, for one customer's
// unmitigated attacks, or for all attacks together.
type trafficCurve struct {
	lastStep int64 // step number of the newest point
	ring     [pointsPerCurve]encodedPoint
	// leakStreak counts the consecutive steps in which too much traffic got through. A negative
	// value counts the consecutive steps without a leak.
	leakStreak int
	leaks      bool
	// lastEstimatedStep is the latest step whose Through rate came from flow samples.
	lastEstimatedStep int64
}

// addPoint stores the point of a step. Any steps skipped since the previous point become gaps.
func (c *trafficCurve) addPoint(step int64, p Point) {
	for s := max(c.lastStep+1, step-pointsPerCurve+1); s < step; s++ {
		c.ring[s%pointsPerCurve] = encodedPoint{}
	}
	c.ring[step%pointsPerCurve] = encodedPoint{encodeRate(p.Arrives), encodeRate(p.Through)}
	c.lastStep = step
}

// pointAt returns the point of a step, and reports whether the curve has one.
func (c *trafficCurve) pointAt(step int64) (Point, bool) {
	if step > c.lastStep || step <= c.lastStep-pointsPerCurve {
		return Point{Unknown, Unknown}, false
	}
	p := c.ring[step%pointsPerCurve]
	return Point{p.arrives.decode(), p.through.decode()}, p.arrives != rateAbsent
}

// updateLeakState records whether too much traffic got through in a step. It changes c.leaks after
// leakDebounceSteps equal results in a row.
func (c *trafficCurve) updateLeakState(tooMuch bool) {
	if tooMuch {
		c.leakStreak = max(c.leakStreak, 0) + 1
	} else {
		c.leakStreak = min(c.leakStreak, 0) - 1
	}
	if c.leakStreak >= leakDebounceSteps || c.leakStreak <= -leakDebounceSteps {
		c.leaks = tooMuch
	}
}

// longStepMean accumulates the points of one five-minute LongStep, to compute their mean for the
// 24-hour curve.
type longStepMean struct {
	Step             int64 // number of the long step
	Arrives, Through float64
	// Arrived is the number of rates summed in the field Arrives, and Measured is the number summed
	// in the field Through.
	Arrived, Measured int
}

func (m *longStepMean) add(p Point) {
	if p.Arrives >= 0 {
		m.Arrives = m.Arrives + p.Arrives
		m.Arrived = m.Arrived + 1
	}
	if p.Through >= 0 {
		m.Through = m.Through + p.Through
		m.Measured = m.Measured + 1
	}
}

func (m *longStepMean) point() Point {
	p := Point{Unknown, Unknown}
	if m.Arrived > 0 {
		p.Arrives = m.Arrives / float64(m.Arrived)
	}
	if m.Measured > 0 {
		p.Through = m.Through / float64(m.Measured)
	}
	return p
}

// curveKey identifies the curve of a mitigation. If mitigation is 0, it identifies the curve of the
// customer's unmitigated attacks.
type curveKey struct {
	mitigation record.MitigationID
	customer   inventory.CustomerID
}

// curveKeyFor returns the curve key for mitigation id, which may be 0. If the mitigation exists,
// its own customer replaces the given one.
func curveKeyFor(s *policy.State, id record.MitigationID, customer inventory.CustomerID) curveKey {
	if m, ok := s.Mitigation(id); ok {
		customer = m.Customer
	}
	return curveKey{id, customer}
}

// curveSet holds the traffic curves of all mitigations and customers, and their total.
type curveSet struct {
	mu    sync.Mutex // guards the fields below
	byKey map[curveKey]*trafficCurve
	// total is the sum of all curves. It has a point for each step that this node has recorded.
	total     trafficCurve
	day       [longPointsPerDay]longStepMean
	firstStep int64 // firstStep is the first step that this node recorded, or 0 if there is none yet.
}

// recordStep adds the sums of one step to the curves and to their total, and updates the leak state
// of each mitigation. maxThrough is the share of an attack that may pass without counting as a
// leak.
func (c *curveSet) recordStep(s *policy.State, step int64, sums []Sum, maxThrough float64, unreached unreachedSnapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch behind := c.total.lastStep - step; {
	case behind >= maxClockSkewSteps: // The clock has jumped back, so the recorded steps are invalid.
		clear(c.byKey)
		c.total = trafficCurve{}
		c.day = [longPointsPerDay]longStepMean{}
	case behind >= 0: // A new leader's clock is slightly behind, and this step is already recorded.
		return
	}
	c.firstStep = cmp.Or(c.firstStep, step)
	var all pointSum
	for _, sum := range sums {
		all.add(sum.Point)
		k := curveKey{sum.Mitigation, sum.Customer}
		one := c.byKey[k]
		if one == nil {
			one = &trafficCurve{lastStep: step - 1}
			c.byKey[k] = one
		}
		one.addPoint(step, sum.Point)
		if sum.Estimated {
			one.lastEstimatedStep = step
			c.total.lastEstimatedStep = step
		}
		if _, lasts := unreached.isPersistent(sum.Mitigation); lasts || sum.Estimated {
			one.leakStreak = 0
			one.leaks = false // Counters show no leak if the rules are undelivered or Through is estimated.
			continue
		}
		if sum.Arrives <= 0 || sum.Through < 0 {
			continue
		}
		if m, ok := s.Mitigation(sum.Mitigation); ok {
			one.updateLeakState(sum.Through > maxThrough*sum.Arrives && sum.Through > allowedBitRate(s, m))
		}
	}
	c.total.addPoint(step, all.point())
	long := step / stepsPerLongStep
	if m := &c.day[long%longPointsPerDay]; m.Step != long {
		*m = longStepMean{Step: long}
	}
	c.day[long%longPointsPerDay].add(all.point())
	c.evictOldCurves(step)
}

// evictOldCurves deletes the curves that have had no point during the hour (Span) before the given
// step. If more than maxCurves remain, it also deletes the least recently updated ones.
func (c *curveSet) evictOldCurves(step int64) {
	type aged struct {
		curveKey
		last int64
	}
	all := make([]aged, 0, len(c.byKey))
	for k, one := range c.byKey {
		if one.lastStep <= step-pointsPerCurve {
			delete(c.byKey, k)
		} else {
			all = append(all, aged{k, one.lastStep})
		}
	}
	if len(all) <= maxCurves {
		return
	}
	slices.SortFunc(all, func(a, b aged) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.mitigation, b.mitigation), cmp.Compare(a.customer, b.customer))
	})
	for _, one := range all[:len(all)-maxCurves] {
		delete(c.byKey, one.curveKey)
	}
}

// rateLimitTolerance is the factor by which passing traffic may exceed a rate limit before it
// counts as a leak. Detectors and routers measure rates differently.
const rateLimitTolerance = 2

// allowedBitRate returns the rate, in bits per second, that m may pass without leaking. It is 0 for
// a discard or a blackhole. For a byte rate limit, it is the limit times the number of enforcing
// routers times rateLimitTolerance. For other actions it is infinite.
func allowedBitRate(s *policy.State, m *record.Mitigation) float64 {
	switch m.Action.Kind {
	case attack.Discard, attack.RTBH:
		return 0
	case attack.RateLimit:
		routers, clients := s.Enforcing(s.Receivers(m))
		return rateLimitTolerance * 8 * float64(m.Action.Rate) * float64(max(1, routers+clients))
	default:
		return math.Inf(1)
	}
}

// latestCountedPoint returns the newest point of a curve, and whether the mitigation leaks. The
// rates are Unknown if that point is older than the last two steps, or was estimated from flow
// samples instead of router counters.
func (c *curveSet) latestCountedPoint(k curveKey) (p Point, leaks bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byKey[k]
	if one == nil || one.lastStep < c.total.lastStep-1 || one.lastEstimatedStep == one.lastStep {
		return Point{Unknown, Unknown}, false
	}
	p, _ = one.pointAt(one.lastStep)
	return p, one.leaks
}

// Curve returns the recent attack traffic, with the start time of the first point and the length of
// each point. The argument last is how far to look back from now. A non-empty customer or a
// non-zero mitigation restricts the result. Without either, Curve returns the total of all attacks,
// in points of LongStep if the period is longer than Span.
func (store *Store) Curve(customer inventory.CustomerID, mitigation record.MitigationID, last time.Duration, now time.Time) (start time.Time, step time.Duration, out []Point) {
	c := &store.curves
	c.mu.Lock()
	defer c.mu.Unlock()
	newest := lastCompletedStep(now)
	if c.total.lastStep < newest && c.total.lastStep >= newest-2 {
		// The newer steps are about to be recorded, so they are not shown as gaps.
		newest = c.total.lastStep
	}
	if last > Span && customer == "" && mitigation == 0 {
		end := newest / stepsPerLongStep
		first := end - min(int64((last+LongStep-1)/LongStep), longPointsPerDay) + 1
		for i := first; i <= end; i++ {
			p := Point{Unknown, Unknown}
			if m := &c.day[i%longPointsPerDay]; m.Step == i {
				p = m.point()
			}
			out = append(out, p)
		}
		return stepStartTime(first * stepsPerLongStep), LongStep, out
	}
	var selected []*trafficCurve
	for k, one := range c.byKey {
		mitigationMatches := mitigation == 0 || k.mitigation == mitigation
		customerMatches := customer == "" || k.customer == customer
		if mitigationMatches && customerMatches {
			selected = append(selected, one)
		}
	}
	first := newest - min(int64((last+Step-1)/Step), pointsPerCurve) + 1
	for i := first; i <= newest; i++ {
		p, recorded := c.total.pointAt(i)
		if recorded && (customer != "" || mitigation != 0) {
			p = sumCurvesAt(selected, i, mitigation != 0)
		}
		out = append(out, p)
	}
	return stepStartTime(first), Step, out
}

// HasEstimatedRatesSince reports whether, since the given time, any Through rate of the selected curves was
// estimated from flow samples. The arguments customer and mitigation select curves as they do for
// Curve.
func (store *Store) HasEstimatedRatesSince(customer inventory.CustomerID, mitigation record.MitigationID, since time.Time) bool {
	c := &store.curves
	c.mu.Lock()
	defer c.mu.Unlock()
	if all := c.total.lastEstimatedStep > lastCompletedStep(since); !all || customer == "" && mitigation == 0 {
		return all
	}
	for k, one := range c.byKey {
		mitigationMatches := mitigation == 0 || k.mitigation == mitigation
		customerMatches := customer == "" || k.customer == customer
		if mitigationMatches && customerMatches && one.lastEstimatedStep > lastCompletedStep(since) {
			return true
		}
	}
	return false
}

// sumCurvesAt adds up the points of the curves at one step. If no curve has a point there,
// gapIsUnknown decides the result. True yields Unknown rates, for a mitigation that was not
// measured. False yields zero, for a customer without a reported attack.
func sumCurvesAt(curves []*trafficCurve, step int64, gapIsUnknown bool) Point {
	var t pointSum
	found := false
	for _, c := range curves {
		if p, ok := c.pointAt(step); ok {
			t.add(p)
			found = true
		}
	}
	if gapIsUnknown && !found {
		return Point{Unknown, Unknown}
	}
	return t.point()
}

// DayCurve returns the total traffic of all attacks in the last 24 hours, for saving in the history
// file.
func (store *Store) DayCurve(now time.Time) *pb.GetTrafficResponse {
	start, step, points := store.Curve("", 0, LongSpan, now)
	out := &pb.GetTrafficResponse{Start: timestamppb.New(start), Step: durationpb.New(step)}
	for _, p := range points {
		out.Points = append(out.Points, p.Proto())
	}
	return out
}

// RestoreDayCurve restores the 24-hour curve from a saved result of DayCurve. It skips unknown points, and
// does not overwrite points that are as new or newer.
func (store *Store) RestoreDayCurve(saved *pb.GetTrafficResponse) {
	store.curves.mu.Lock()
	defer store.curves.mu.Unlock()
	first := max(stepAt(saved.GetStart().AsTime())/stepsPerLongStep, 0)
	for i, p := range saved.GetPoints() {
		long := first + int64(i)
		if m := &store.curves.day[long%longPointsPerDay]; p.Arrives != nil && long > m.Step {
			*m = longStepMean{Step: long}
			m.add(PointFrom(p))
		}
	}
}
