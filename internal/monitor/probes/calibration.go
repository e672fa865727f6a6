package probes

import (
	"slices"
	"time"
)

const (
	// largeSize is dropped by a full queue like the customer's own packets. Small requests slip into a queue that counts bytes.
	largeSize = 1400
	// smallSize fits tunnels, and passes firewalls that drop ICMP above 1,024 octets.
	smallSize = 1000

	// trialRounds take eight seconds at full rate, which empties the bucket of a usual policer.
	trialRounds = 32
	// tolerableLoss is how many of them an end may lose. More would hide congestion.
	tolerableLoss = 4
	// leastJitter is above the noise of routers that answer in software.
	leastJitter = 2 * time.Millisecond
	// jitterDeviations is the delay, in median absolute deviations, from which a reply is late: about three standard deviations.
	jitterDeviations = 4

	// renewAfter follows changes of equipment and filters, for a fifth of the budget with 2,000 links.
	renewAfter = time.Hour
	// A failed calibration is repeated after firstRetry, which doubles up to lastRetry. LastRetry also applies to a calibration that
	// congestion may have spoilt, and to trouble without unusual traffic, which is then the link's normal state.
	firstRetry = 30 * time.Second
	lastRetry  = 15 * time.Minute
)

// pace is the concessions that a link needs.
type pace struct{ small, slow bool }

func (p pace) size() int {
	if p.small {
		return smallSize
	}
	return largeSize
}

func (p pace) interval() time.Duration {
	if p.slow {
		return slowInterval
	}
	return fastInterval
}

// calibration is how a link answers without congestion.
type calibration struct {
	pace
	far        int  // the customer's end, in target.ends
	controlled bool // our end answers reliably
	ambiguous  bool // the ends cannot be told apart
	// provisional says that it was made beside unusual traffic, and may have learned a queue or loss. It proves no clear line.
	provisional bool
	// roundTrip leaves out that of the control, if there is one. It then holds for every node.
	roundTrip, jitter time.Duration
	steadyLoss        float64
}

// trial is a calibration in progress.
type trial struct {
	pace
	rounds  []*round
	replies [2]int // by end, as hops
	hops    [2]int
}

func (l *link) needsCalibration(now time.Time) bool {
	switch {
	case l.trial != nil:
		return false
	case l.calibrated == nil:
		return !now.Before(l.calibrateAt)
	case l.customer.wanted(now):
		return false
	case l.bad >= badToBegin && l.failures == 0:
		return l.troubledFor(now) > lastRetry
	}
	return !now.Before(l.calibrateAt)
}

// calibrate adds a round to the trial, and ends that when its result is known.
func (l *link) calibrate(r *round, now time.Time) {
	t := l.trial
	t.rounds = append(t.rounds, r)
	for end, q := range r.requests {
		if q.answered {
			t.replies[end]++
			t.hops[end] = q.hops
		}
	}
	identified := t.replies[0] > 0 && (l.named || t.replies[1] > 0)
	switch {
	case len(t.rounds) < silentEchoes:
	case !identified && !t.small:
		l.trial = &trial{pace: pace{small: true, slow: t.slow}}
	case !identified && r.err != nil:
		l.fail("the leader cannot send to the link: "+r.err.Error(), now)
	case !identified && l.named:
		l.fail(reasonNamedSilent, now)
	case !identified && t.replies == [2]int{}:
		l.fail(reasonSilent, now)
	case !identified:
		l.fail(reasonOneEnd, now)
	case len(t.rounds) == trialRounds:
		l.conclude(now)
	}
}

func (l *link) conclude(now time.Time) {
	t := l.trial
	c := &calibration{pace: t.pace}
	// The customer's end is one hop further. Any other difference means that the replies take different paths.
	switch further := t.hops[1] - t.hops[0]; {
	case l.named || further == -1:
	case further == 1:
		c.far = 1
	default:
		c.ambiguous = true
	}
	lost := trialRounds - t.replies[c.far]
	lostControls := trialRounds - t.replies[1-c.far]
	if c.ambiguous {
		lost += lostControls
	}
	switch {
	case lost > tolerableLoss && !t.slow:
		l.trial = &trial{pace: pace{small: t.small, slow: true}}
		return
	case lost > tolerableLoss:
		l.fail(reasonLossy, now)
		return
	}
	c.controlled = lostControls <= tolerableLoss
	c.steadyLoss = float64(lost+1) / (trialRounds + 1)
	c.roundTrip, c.jitter = t.timing(c)

	l.reset(c)
	l.failures = 0
	l.calibrateAt = now.Add(renewAfter)
	mayBeCongested := c.slow || lost > 1 || c.roundTrip > leastJitter
	c.provisional = mayBeCongested && l.customer.wanted(now)
	switch {
	case c.provisional:
		l.calibrateAt = now
	case c.slow:
		l.calibrateAt = now.Add(lastRetry)
	}
	for _, r := range t.rounds {
		l.remember(echo{l.measure(r), r.sent})
	}
}

// timing uses medians, which the bursts of ordinary traffic do not move.
func (t *trial) timing(c *calibration) (roundTrip, jitter time.Duration) {
	var samples []time.Duration
	for _, r := range t.rounds {
		switch far := r.requests[c.far]; {
		case c.controlled && r.complete():
			samples = append(samples, far.roundTrip-r.requests[1-c.far].roundTrip)
		case !c.controlled && far.answered:
			samples = append(samples, far.roundTrip)
		}
	}
	roundTrip = median(samples)
	for i := range samples {
		samples[i] = (samples[i] - roundTrip).Abs()
	}
	if c.ambiguous {
		roundTrip = roundTrip.Abs()
	}
	return roundTrip, max(leastJitter, jitterDeviations*median(samples))
}

func median(samples []time.Duration) time.Duration {
	slices.Sort(samples)
	return samples[len(samples)/2]
}

// fail ends a trial. An earlier calibration survives one failure, whose cause may be the start of a flood.
func (l *link) fail(problem string, now time.Time) {
	const doublings = 5 // from firstRetry to lastRetry
	l.calibrateAt = now.Add(min(firstRetry<<min(l.failures, doublings), lastRetry))
	l.problem = problem
	l.trial = nil
	l.failures++
	if l.failures > 1 {
		l.reset(nil)
	}
}

func (l *link) reset(c *calibration) {
	l.calibrated = c
	l.trial = nil
	l.echoes = nil
	l.trouble = trouble{}
}
