package main

import (
	"math/rand/v2"
	"time"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/internal/congestion"
)

const (
	// echoesPerSecond and echoesKept are those of the prober while a link is in trouble.
	echoesPerSecond, echoesKept = 4, 40
	// queueDelay is what a full line adds to a reply.
	queueDelay = 20 * time.Millisecond
	// lossyRouter is the share of the requests that every simulated router fails to answer. The calibration knows it.
	lossyRouter = 0.03
	// swampedRouter is that share during the event, if the router's processor is busy.
	swampedRouter = 0.4
)

// echoModes returns the values of -probes.
func echoModes() []string { return []string{"", "answer", "swamped", "spared"} }

// link answers the probes of one customer. A full line loses them like other packets, and delays the rest.
type link struct {
	meter    *judge.Meter
	customer int // in its scenario
	start    int // of the event
	mode     string
	random   *rand.Rand
	probes   congestion.Probes
}

// probe adds the requests of the second that the meter played last.
func (l *link) probe(second int) {
	loss := l.meter.Port(l.customer).Loss
	if l.mode == "spared" { // by fair queueing
		loss = 0
	}
	unanswered := lossyRouter
	if l.mode == "swamped" && second >= l.start {
		unanswered = swampedRouter
	}
	p := &l.probes
	p.SteadyLoss = lossyRouter
	p.Troubled += time.Second
	if loss == 0 && unanswered == lossyRouter {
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
