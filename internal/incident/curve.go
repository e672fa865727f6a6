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
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// Step is how long a point of a curve is.
	Step = 10 * time.Second
	// Span is how far back curves go.
	Span = time.Hour
	// LongStep is Step of all together, where more than Span is asked for.
	LongStep = 5 * time.Minute
	// LongSpan is how far back that goes.
	LongSpan = 24 * time.Hour

	points     = int64(Span / Step)
	longPoints = int64(LongSpan / LongStep)
	perLong    = int64(LongStep / Step)

	// maxCurves bounds how many mitigations and customers have a curve.
	maxCurves = 20_000
	// steady is for how many steps too much has to get through before it counts, and little before it no longer does: rules that start
	// let something pass.
	steady = 3
	// sameClock is how many steps the clocks of two leaders differ at most.
	sameClock = 6
)

// stepBefore is the number of the step that ended by t.
func stepBefore(t time.Time) int64 { return t.Unix()/int64(Step/time.Second) - 1 }

func startOf(step int64) time.Time { return time.Unix(step*int64(Step/time.Second), 0).UTC() }

// Unknown is a rate that is not known.
const Unknown = -1.0

// Point is what arrives and what gets through, in bits per second, or Unknown.
type Point struct{ Arrives, Through float64 }

// Sum is what arrives and gets through of a mitigation, or of what nothing holds at a customer, within a step.
type Sum struct {
	Mitigation policy.MitigationID // 0: what nothing holds
	Customer   inventory.CustomerID
	Point
	Estimated bool // Through comes from flow samples
}

// total adds points up.
type total struct {
	Point
	known, lacks, hidden bool // some of what arrives is known, some is not; some of what gets through is not
}

func (t *total) add(p Point) {
	if p.Arrives >= 0 {
		t.Arrives = t.Arrives + p.Arrives
		t.known = true
	} else {
		t.lacks = true
	}
	if p.Through >= 0 {
		t.Through += p.Through
	} else {
		t.hidden = true
	}
}

func (t *total) point() Point {
	p := t.Point
	if t.lacks && !t.known {
		p.Arrives = Unknown
	}
	if t.hidden {
		p.Through = Unknown
	}
	return p
}

// code is a rate in 16 bits, exact to 0.1 %: 20,000 curves have 7 million points.
type code uint16

// What is no rate.
const (
	absent  code = 0 // there was no sum
	unknown code = 1
	zero    code = 2
)

// codesPerOctave is how many codes there are from a rate to its double: the greatest is 2^50 bits per second.
const codesPerOctave = (math.MaxUint16 - 3) / 50

func codeOf(rate float64) code {
	switch {
	case rate < 0 || math.IsNaN(rate):
		return unknown
	case rate < 1:
		return zero
	}
	return zero + 1 + code(math.Round(min(math.Log2(rate), 50)*codesPerOctave))
}

func (c code) rate() float64 {
	switch c {
	case absent, unknown:
		return Unknown
	case zero:
		return 0
	default:
		return math.Round(math.Exp2(float64(c-zero-1) / codesPerOctave))
	}
}

type coded struct{ arrives, through code }

// curve is the last hour of a mitigation, of what nothing holds at a customer, or of all together.
type curve struct {
	last int64 // the step of the newest point
	ring [points]coded
	// over counts the steps in a row in which too much got through; below 0: in which it did not.
	over  int
	leaks bool
	// estimated is the last step whose Through came from flow samples.
	estimated int64
}

// put adds the point of a step. The steps between it and the last one get none.
func (c *curve) put(step int64, p Point) {
	for s := max(c.last+1, step-points+1); s < step; s++ {
		c.ring[s%points] = coded{}
	}
	c.ring[step%points] = coded{codeOf(p.Arrives), codeOf(p.Through)}
	c.last = step
}

// at returns the point of a step; false: there is none.
func (c *curve) at(step int64) (Point, bool) {
	if step > c.last || step <= c.last-points {
		return Point{Unknown, Unknown}, false
	}
	p := c.ring[step%points]
	return Point{p.arrives.rate(), p.through.rate()}, p.arrives != absent
}

// judge notes whether too much got through in a step.
func (c *curve) judge(tooMuch bool) {
	if tooMuch {
		c.over = max(c.over, 0) + 1
	} else {
		c.over = min(c.over, 0) - 1
	}
	if c.over >= steady || c.over <= -steady {
		c.leaks = tooMuch
	}
}

// mean is a point of the last 24 hours.
type mean struct {
	Step              int64 // its number
	Arrives, Through  float64
	Arrived, Measured int // of how many points
}

func (m *mean) add(p Point) {
	if p.Arrives >= 0 {
		m.Arrives = m.Arrives + p.Arrives
		m.Arrived = m.Arrived + 1
	}
	if p.Through >= 0 {
		m.Through = m.Through + p.Through
		m.Measured = m.Measured + 1
	}
}

func (m *mean) point() Point {
	p := Point{Unknown, Unknown}
	if m.Arrived > 0 {
		p.Arrives = m.Arrives / float64(m.Arrived)
	}
	if m.Measured > 0 {
		p.Through = m.Through / float64(m.Measured)
	}
	return p
}

type curveKey struct {
	mitigation policy.MitigationID
	customer   inventory.CustomerID
}

// keyOf is the key of a mitigation, or of what nothing holds at a customer.
func keyOf(s *policy.State, id policy.MitigationID, customer inventory.CustomerID) curveKey {
	if m, ok := s.Mitigation(id); ok {
		customer = m.Customer
	}
	return curveKey{id, customer}
}

type curves struct {
	mu    sync.Mutex // guards the fields below
	of    map[curveKey]*curve
	all   curve // has a point for each step that this node knows of
	day   [longPoints]mean
	first int64 // the first step that this node has recorded; 0: none yet
}

// record takes the sums of a step.
func (c *curves) record(s *policy.State, step int64, sums []Sum, maxThrough float64, no unreached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch behind := c.all.last - step; {
	case behind >= sameClock: // a clock was wrong until now
		clear(c.of)
		c.all = curve{}
		c.day = [longPoints]mean{}
	case behind >= 0: // a new leader has a clock that is a little behind
		return
	}
	c.first = cmp.Or(c.first, step)
	var all total
	for _, sum := range sums {
		all.add(sum.Point)
		k := curveKey{sum.Mitigation, sum.Customer}
		one := c.of[k]
		if one == nil {
			one = &curve{last: step - 1}
			c.of[k] = one
		}
		one.put(step, sum.Point)
		if sum.Estimated {
			one.estimated = step
			c.all.estimated = step
		}
		if _, lasts := no.lasts(sum.Mitigation); lasts || sum.Estimated {
			one.over = 0
			one.leaks = false // nothing of it is counted
			continue
		}
		if sum.Arrives <= 0 || sum.Through < 0 {
			continue
		}
		if m, ok := s.Mitigation(sum.Mitigation); ok {
			one.judge(sum.Through > maxThrough*sum.Arrives && sum.Through > allowed(s, m))
		}
	}
	c.all.put(step, all.point())
	long := step / perLong
	if m := &c.day[long%longPoints]; m.Step != long {
		*m = mean{Step: long}
	}
	c.day[long%longPoints].add(all.point())
	c.forget(step)
}

// forget drops the curves whose newest point is too old at a step, and the oldest of those that are too many.
func (c *curves) forget(step int64) {
	type aged struct {
		curveKey
		last int64
	}
	all := make([]aged, 0, len(c.of))
	for k, one := range c.of {
		if one.last <= step-points {
			delete(c.of, k)
		} else {
			all = append(all, aged{k, one.last})
		}
	}
	if len(all) <= maxCurves {
		return
	}
	slices.SortFunc(all, func(a, b aged) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.mitigation, b.mitigation), cmp.Compare(a.customer, b.customer))
	})
	for _, one := range all[:len(all)-maxCurves] {
		delete(c.of, one.curveKey)
	}
}

// overLimit is how much more than its limit may get through, since detectors and routers do not measure alike.
const overLimit = 2

// allowed is what a mitigation means to let through, in bits per second: a limit of bytes at each router that hears it, nothing of a discard,
// and everything of all others.
func allowed(s *policy.State, m *policy.Mitigation) float64 {
	switch m.Action.Kind {
	case attack.Discard, attack.RTBH:
		return 0
	case attack.RateLimit:
		routers, clients := s.Enforcing(s.Receivers(m))
		return overLimit * 8 * float64(m.Action.Rate) * float64(max(1, routers+clients))
	default:
		return math.Inf(1)
	}
}

// now returns the newest point of a mitigation, if routers counted it in the last steps, and whether too much gets through.
func (c *curves) now(k curveKey) (p Point, leaks bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.of[k]
	if one == nil || one.last < c.all.last-1 || one.estimated == one.last {
		return Point{Unknown, Unknown}, false
	}
	p, _ = one.at(one.last)
	return p, one.leaks
}

// Curve returns what arrived and got through in the last while, of a customer, of a mitigation, or of all together, and when the first
// point begins and how long each is. Of all together more than an hour is told in longer steps.
func (store *Store) Curve(customer inventory.CustomerID, mitigation policy.MitigationID, last time.Duration, now time.Time) (start time.Time, step time.Duration, out []Point) {
	c := &store.curves
	c.mu.Lock()
	defer c.mu.Unlock()
	newest := stepBefore(now)
	if c.all.last < newest && c.all.last >= newest-2 {
		newest = c.all.last // it is about to hear of the others
	}
	if last > Span && customer == "" && mitigation == 0 {
		end := newest / perLong
		first := end - min(int64((last+LongStep-1)/LongStep), longPoints) + 1
		for i := first; i <= end; i++ {
			p := Point{Unknown, Unknown}
			if m := &c.day[i%longPoints]; m.Step == i {
				p = m.point()
			}
			out = append(out, p)
		}
		return startOf(first * perLong), LongStep, out
	}
	var of []*curve
	for k, one := range c.of {
		mitigationMatches := mitigation == 0 || k.mitigation == mitigation
		customerMatches := customer == "" || k.customer == customer
		if mitigationMatches && customerMatches {
			of = append(of, one)
		}
	}
	first := newest - min(int64((last+Step-1)/Step), points) + 1
	for i := first; i <= newest; i++ {
		p, heard := c.all.at(i)
		if heard && (customer != "" || mitigation != 0) {
			p = sumAt(of, i, mitigation != 0)
		}
		out = append(out, p)
	}
	return startOf(first), Step, out
}

// EstimatedSince reports whether what a Curve says gets through has come from flow samples at any step since a time.
func (store *Store) EstimatedSince(customer inventory.CustomerID, mitigation policy.MitigationID, since time.Time) bool {
	c := &store.curves
	c.mu.Lock()
	defer c.mu.Unlock()
	if all := c.all.estimated > stepBefore(since); !all || customer == "" && mitigation == 0 {
		return all
	}
	for k, one := range c.of {
		mitigationMatches := mitigation == 0 || k.mitigation == mitigation
		customerMatches := customer == "" || k.customer == customer
		if mitigationMatches && customerMatches && one.estimated > stepBefore(since) {
			return true
		}
	}
	return false
}

// sumAt adds up curves at a step. Where there is none, nobody reports an attack on a customer, and nobody has measured a mitigation.
func sumAt(of []*curve, step int64, measured bool) Point {
	var t total
	found := false
	for _, c := range of {
		if p, ok := c.at(step); ok {
			t.add(p)
			found = true
		}
	}
	if measured && !found {
		return Point{Unknown, Unknown}
	}
	return t.point()
}

// Day returns the last 24 hours of all attacks together, for the history.
func (store *Store) Day(now time.Time) *pb.GetTrafficResponse {
	start, step, points := store.Curve("", 0, LongSpan, now)
	out := &pb.GetTrafficResponse{Start: timestamppb.New(start), Step: durationpb.New(step)}
	for _, p := range points {
		out.Points = append(out.Points, p.Proto())
	}
	return out
}

// ResumeDay takes the known points of a saved Day, unless it has newer ones.
func (store *Store) ResumeDay(saved *pb.GetTrafficResponse) {
	store.curves.mu.Lock()
	defer store.curves.mu.Unlock()
	first := max(stepAt(saved.GetStart().AsTime())/perLong, 0)
	for i, p := range saved.GetPoints() {
		long := first + int64(i)
		if m := &store.curves.day[long%longPoints]; p.Arrives != nil && long > m.Step {
			*m = mean{Step: long}
			m.add(PointFrom(p))
		}
	}
}
