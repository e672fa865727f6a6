package analyzer

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// nearlyFull is the utilization from which a line is checked closely.
	nearlyFull = 0.8
	// A customer is also checked if its load is riseFactor times its average: its stated capacity may be missing, or far too high.
	// Below leastLoad, in bits per second, no line is in danger, and a few samples make such a rise.
	riseFactor = 1.5
	leastLoad  = 50e6
	// riseErrors is by how many standard errors of sampling it must have risen. Chance does that to about one of 10,000 customers.
	riseErrors = 4.5
	// leastSeconds of flows are needed. The first moments of a collector give any rate, and a suspect keeps its short baseline.
	leastSeconds = 5
	// averageSpan is how many screenings the average spans: about ten minutes.
	averageSpan = 60
)

// screening is the load of every customer before any rule, from one pass over the latest flows.
type screening struct {
	turn    turn
	due     time.Time
	loads   map[inventory.CustomerID]signature.Rate
	average map[inventory.CustomerID]float64 // bits per second on the wire
	seconds float64                          // of traffic in the average

	succeeded time.Time
	failure   string // why the latest one failed; empty: it did not
}

// screen returns the next screening, or nil if none is due.
func (h *harmCheck) screen(now time.Time) *job {
	store, ok := h.deps.Scheduler.store.(flow.Store)
	if !ok || now.Before(h.screening.due) || !h.screening.turn.free(now) {
		return nil
	}
	h.screening.due = now.Add(h.interval())
	period := checkInterval
	if !h.deps.Scheduler.live() {
		period = impact.BaselinePeriod // some write a file only every five minutes
	}
	s := h.deps.State()
	var loads *impact.Loads
	query := func(ctx context.Context) (err error) {
		loads, err = impact.CustomerLoads(ctx, store, s, now.Add(-period), now)
		return err
	}
	return h.screening.turn.take(job{query, func(err error, done time.Time) {
		if err != nil {
			h.screening.failure = h.failures.explain(err, "screening the customers' loads", done)
			return
		}
		h.screening.succeeded = done
		h.screening.failure = ""
		if h.suspects != nil && loads.Seconds >= leastSeconds {
			discards := func(id inventory.CustomerID, risen bool) bool { return h.lineOf(id, risen, done).port.Congested() }
			for _, id := range h.screening.record(s, loads, discards) {
				h.suspect(id, now.Add(-period), done)
			}
		}
	}}, now, 1)
}

// record takes the loads, and returns the customers that deserve a close check, the fullest line first.
func (sc *screening) record(s *policy.State, measured *impact.Loads, discards func(id inventory.CustomerID, risen bool) bool) []inventory.CustomerID {
	loads := measured.Rates
	sc.seconds = min(sc.seconds+measured.Seconds, averageSpan*measured.Seconds)
	weight := measured.Seconds / sc.seconds
	average := make(map[inventory.CustomerID]float64, len(loads))
	suspects := map[inventory.CustomerID]float64{}
	circuits := map[string]float64{}
	for c := range s.Customers() {
		circuits[c.Circuit.Name] += loads[c.ID].Wire()
	}
	for c := range s.Customers() {
		load := loads[c.ID].Wire()
		before, known := sc.average[c.ID]
		if !known {
			before = load
		}
		average[c.ID] = before + weight*(load-before)
		line := signature.Bottleneck{Capacity: signature.Rate{Bits: 8 * float64(c.Bottleneck()), Packets: float64(c.PacketCapacity)}}
		utilization := line.Utilization(loads[c.ID])
		if shared := 8 * float64(c.Circuit.Capacity); shared > 0 && load >= causeShare*shared {
			utilization = max(utilization, circuits[c.Circuit.Name]/shared)
		}
		risen := load > max(riseFactor*before, leastLoad)
		if samples := float64(measured.Samples[c.ID]); risen && samples > 0 {
			// The square root of a count has a variance of a quarter. The average adds its own while it is young.
			standardError := math.Sqrt(1/(1-weight)) / 2
			risen = math.Sqrt(samples)-math.Sqrt(samples*before/load) > riseErrors*standardError
		}
		if discards(c.ID, risen) || utilization >= nearlyFull || risen {
			suspects[c.ID] = utilization
		}
	}
	sc.loads = loads
	sc.average = average
	return slices.SortedFunc(maps.Keys(suspects), func(a, b inventory.CustomerID) int {
		return cmp.Or(cmp.Compare(suspects[b], suspects[a]), cmp.Compare(a, b))
	})
}
