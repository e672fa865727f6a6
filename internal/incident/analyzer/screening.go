package analyzer

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// suspectUtilization is the line utilization from which a customer is checked in detail.
	suspectUtilization = 0.8
	// A customer is also checked in detail if its load exceeds riseFactor times its average,
	// because its configured capacity may be missing or far too high. Loads below minDangerousLoad
	// (in bits per second) are exempt: they endanger no line, and a few samples can cause such a
	// rise.
	riseFactor       = 1.5
	minDangerousLoad = 50e6
	// riseStdErrors is the number of standard errors of sampling by which the load must have risen.
	// About one in 10,000 customers exceeds it by chance.
	riseStdErrors = 4.5
	// minScreeningSeconds is the number of seconds of flows that a screening needs. Rates are
	// arbitrary just after a collector starts, and a suspect would keep its short baseline.
	minScreeningSeconds = 5
	// averageSpan is the number of screenings that the average load covers, which is about ten
	// minutes.
	averageSpan = 60
)

// screening holds the state of the periodic pass over the latest flows that measures every
// customer's load before filtering. It selects the customers that the harm check examines in
// detail.
type screening struct {
	throttle jobThrottle
	due      time.Time
	loads    map[inventory.CustomerID]signature.Rate
	average  map[inventory.CustomerID]float64 // bits per second on the wire
	seconds  float64                          // seconds of traffic in the average

	lastSuccess time.Time
	// failure explains why the latest screening failed. It is empty if it succeeded.
	failure string
}

// nextScreeningJob returns a job that measures all customers' loads and adds suspects, or nil if no
// screening is due.
func (h *harmCheck) nextScreeningJob(now time.Time) *job {
	store, ok := h.deps.Scheduler.store.(flow.Store)
	if !ok || now.Before(h.screening.due) || !h.screening.throttle.isFree(now) {
		return nil
	}
	h.screening.due = now.Add(h.intervalBetweenChecks())
	period := checkInterval
	if !h.deps.Scheduler.isStoreInMemory() {
		period = impact.BaselinePeriod // Some stores on disk write a file only every five minutes.
	}
	s := h.deps.State()
	var loads *impact.Loads
	query := func(ctx context.Context) (err error) {
		loads, err = impact.CustomerLoads(ctx, store, s, now.Add(-period), now)
		return err
	}
	return h.screening.throttle.acquire(job{query, func(err error, done time.Time) {
		if err != nil {
			h.screening.failure = h.failures.logAndDescribe(err, "screening the customers' loads", done)
			return
		}
		h.screening.lastSuccess = done
		h.screening.failure = ""
		if h.suspects != nil && loads.Seconds >= minScreeningSeconds {
			discards := func(id inventory.CustomerID, risen bool) bool {
				return h.updateLineHistory(id, risen, done).port.Congested()
			}
			for _, id := range h.screening.selectSuspects(s, loads, discards) {
				h.addSuspect(id, now.Add(-period), done)
			}
		}
	}}, now, 1)
}

// selectSuspects updates the average loads, and returns the customers that need a detailed check,
// in order of descending utilization. It selects a customer whose line is nearly full or whose load
// has risen sharply. It also selects one for which the callback discards reports a congested port.
func (sc *screening) selectSuspects(s *policy.State, measured *impact.Loads, discards func(id inventory.CustomerID, risen bool) bool) []inventory.CustomerID {
	loads := measured.Rates
	sc.seconds = min(sc.seconds+measured.Seconds, averageSpan*measured.Seconds)
	weight := measured.Seconds / sc.seconds
	average := make(map[inventory.CustomerID]float64, len(loads))
	suspects := map[inventory.CustomerID]float64{}
	circuits := map[string]float64{}
	for c := range s.Customers() {
		circuits[c.Circuit.Name] += loads[c.ID].WireBits()
	}
	for c := range s.Customers() {
		load := loads[c.ID].WireBits()
		before, known := sc.average[c.ID]
		if !known {
			before = load
		}
		average[c.ID] = before + weight*(load-before)
		line := signature.Bottleneck{Capacity: signature.Rate{Bits: 8 * float64(c.Bottleneck()), Packets: float64(c.PacketCapacity)}}
		utilization := line.Utilization(loads[c.ID])
		if shared := 8 * float64(c.Circuit.Capacity); shared > 0 && load >= minCauseShare*shared {
			utilization = max(utilization, circuits[c.Circuit.Name]/shared)
		}
		risen := load > max(riseFactor*before, minDangerousLoad)
		if samples := float64(measured.Samples[c.ID]); risen && samples > 0 {
			// The square root of a Poisson count has a variance of one quarter. An average of few
			// screenings adds its own variance.
			standardError := math.Sqrt(1/(1-weight)) / 2
			risen = math.Sqrt(samples)-math.Sqrt(samples*before/load) > riseStdErrors*standardError
		}
		if discards(c.ID, risen) || utilization >= suspectUtilization || risen {
			suspects[c.ID] = utilization
		}
	}
	sc.loads = loads
	sc.average = average
	return slices.SortedFunc(maps.Keys(suspects), func(a, b inventory.CustomerID) int {
		return cmp.Or(cmp.Compare(suspects[b], suspects[a]), cmp.Compare(a, b))
	})
}
