package main

import (
	"math/rand/v2"
	"time"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

const (
	// echoesPerSecond is the probe rate and echoesKept the number of results kept. Both match the
	// real prober's values while a link has trouble.
	echoesPerSecond, echoesKept = 4, 40
	// queueDelay is the delay that a saturated line adds to a probe reply.
	queueDelay = 20 * time.Millisecond
	// baseProbeLoss is the fraction of probes that every simulated router fails to answer. The
	// prober's calibration includes this loss.
	baseProbeLoss = 0.03
	// swampedProbeLoss is the fraction of probes that a router with an overloaded CPU fails to
	// answer during the event.
	swampedProbeLoss = 0.4
)

// probeModes returns the valid values of the flag -probes.
func probeModes() []string { return []string{"", "answer", "swamped", "spared"} }

// probedLink simulates the responses to the probes of one customer's link. A saturated line drops
// probes like other packets, and delays the rest.
type probedLink struct {
	meter    *judge.Meter
	customer int // index in the scenario's customers
	start    int // second in which the event starts
	mode     string
	random   *rand.Rand
	probes   congestion.Probes
}

// appendProbeResults appends the probe results for the second that the meter played last.
func (l *probedLink) appendProbeResults(second int) {
	loss := l.meter.Port(l.customer).Loss
	if l.mode == "spared" { // Fair queueing protects the probes from congestion.
		loss = 0
	}
	unanswered := baseProbeLoss
	if l.mode == "swamped" && second >= l.start {
		unanswered = swampedProbeLoss
	}
	p := &l.probes
	p.SteadyLoss = baseProbeLoss
	p.Troubled += time.Second
	if loss == 0 && unanswered == baseProbeLoss {
		p.Troubled = 0
	}
	p.Echoes = p.Echoes[max(len(p.Echoes)+echoesPerSecond-echoesKept, 0):]
	for range echoesPerSecond {
		echo := congestion.Echo{Lost: l.random.Float64() > (1-loss)*(1-unanswered), Late: loss > 0}
		if echo.Late {
			echo.Delay = queueDelay
		}
		p.Echoes = append(p.Echoes, echo)
	}
	for i := range p.Echoes {
		p.Echoes[i].Age = time.Duration(len(p.Echoes)-i) * time.Second / echoesPerSecond
	}
}
