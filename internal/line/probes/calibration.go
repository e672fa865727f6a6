package probes

import (
	"slices"
	"time"
)

const (
	// largeSize is the default request size in bytes. A full queue drops such requests as it drops
	// the customer's own packets, whereas small requests can still fit into a queue that is limited
	// in bytes.
	largeSize = 1400
	// smallSize is the fallback request size in bytes. It fits into tunnels, and passes firewalls
	// that drop ICMP packets above 1,024 bytes.
	smallSize = 1000
	// minSize is the size in bytes of the requests that do not measure the line's queue, because
	// routers police echo requests by their bit rate too. It just holds the IPv6 and ICMP headers
	// and a token.
	minSize = 64

	// trialRounds is the number of rounds in a calibration. They take eight seconds at full rate,
	// which empties the token bucket of a typical policer.
	trialRounds = 32
	// tolerableLoss is the number of requests that one end may lose during a calibration. A higher
	// baseline loss would hide congestion.
	tolerableLoss = 4
	// minJitter is the lower bound of the calibrated jitter. It exceeds the timing noise of routers
	// that answer in software.
	minJitter = 2 * time.Millisecond
	// jitterDeviations is the extra delay, in median absolute deviations, above which a reply
	// counts as late. It corresponds to about three standard deviations.
	jitterDeviations = 4

	// recalibrateAfter is the interval between calibrations of a link, which pick up changes of
	// equipment and filters. With 2,000 links, calibrations use a quarter of the probing budget.
	recalibrateAfter = time.Hour
	// firstRetry is the delay before a failed calibration is repeated. The delay doubles with each
	// failure, up to maxRetry.
	//
	// A link is also recalibrated after maxRetry if congestion may have distorted its calibration,
	// or if it has had lost or late echoes for that long without anomalous traffic. Those echoes
	// are then assumed to be its normal state.
	firstRetry = 30 * time.Second
	maxRetry   = 15 * time.Minute
)

// probePace specifies whether a link needs smaller or less frequent requests than the default.
type probePace struct{ small, slow bool }

func (p probePace) size() int {
	if p.small {
		return smallSize
	}
	return largeSize
}

func (p probePace) interval() time.Duration {
	if p.slow {
		return slowInterval
	}
	return fastInterval
}

// linkEnds is the result of an endSearch.
type linkEnds struct {
	customerEnd int // customerEnd is the index of the customer's end in target.ends.
	// ambiguous is true if it is unknown which end is the customer's.
	ambiguous bool
	// unverified is true if a configured probe address may be our own. It can then show congestion,
	// but not a clear line.
	unverified bool
}

// calibration describes how a link responds to echo requests when it is not congested.
type calibration struct {
	probePace
	linkEnds
	// hasControl is true if the operator's end of the link replies reliably, so that it can serve
	// as a control measurement.
	hasControl bool
	// provisional is true if the calibration was made during anomalous traffic and may include
	// queueing delay or loss. It then cannot prove that the line is uncongested.
	provisional bool
	// roundTrip and jitter are the baseline timing. If hasControl is true, roundTrip excludes the
	// round-trip time to the operator's end and is therefore valid for every node.
	roundTrip, jitter time.Duration
	steadyLoss        float64
}

// provesClearLine reports whether prompt replies show that the line is not congested.
func (c *calibration) provesClearLine() bool { return !c.provisional && !c.unverified }

// calibrationRun holds the state of a calibration in progress. The first phase identifies the ends
// of the link, and the second phase measures their loss and timing.
type calibrationRun struct {
	search *endSearch // nil in the second phase

	probePace
	linkEnds
	rounds  []*round
	replies [2]int // indexed like target.ends
}

func (l *link) needsCalibration(now time.Time) bool {
	switch {
	case l.calibrationRun != nil:
		return false
	case l.calibration == nil:
		return !now.Before(l.calibrateAt)
	case l.customer.hasPriority(now):
		return false
	case l.bad >= badToBegin && l.failures == 0:
		return l.badRunDuration(now) > maxRetry
	}
	return !now.Before(l.calibrateAt)
}

// addCalibrationRound adds r to the calibration in progress. Once the outcome is known, it finishes
// the calibration, fails it, or restarts it with smaller requests.
func (l *link) addCalibrationRound(r *round, now time.Time) {
	t := l.calibrationRun
	if t.search != nil {
		l.addSearchRound(r, now)
		return
	}
	t.rounds = append(t.rounds, r)
	for end, q := range r.requests {
		if q.answered {
			t.replies[end]++
		}
	}
	silentEnd := t.customerEnd
	if t.ambiguous && t.replies[silentEnd] > 0 {
		silentEnd = 1 - silentEnd
	}
	silent := t.replies[silentEnd] == 0
	switch {
	case len(t.rounds) < silentEchoes:
	case silent && !t.small:
		l.calibrationRun = &calibrationRun{linkEnds: t.linkEnds, probePace: probePace{small: true, slow: t.slow}}
	case silent:
		l.failCalibration(noReplyFrom(reasonLargeRequests, l.ends[silentEnd]), now)
	case len(t.rounds) == trialRounds:
		l.finishCalibration(now)
	}
}

// finishCalibration computes the link's calibration from a completed run. If too many requests were
// lost, it restarts the run at the slow rate, or fails if the run was already slow.
func (l *link) finishCalibration(now time.Time) {
	t := l.calibrationRun
	c := &calibration{probePace: t.probePace, linkEnds: t.linkEnds}
	lost := trialRounds - t.replies[c.customerEnd]
	lostControls := trialRounds - t.replies[1-c.customerEnd]
	if c.ambiguous {
		lost += lostControls
	}
	switch {
	case lost > tolerableLoss && !t.slow:
		l.calibrationRun = &calibrationRun{linkEnds: t.linkEnds, probePace: probePace{small: t.small, slow: true}}
		return
	case lost > tolerableLoss:
		l.failCalibration(Unprobed{Reason: reasonLossy}, now)
		return
	}
	c.hasControl = lostControls <= tolerableLoss
	c.steadyLoss = float64(lost+1) / (trialRounds + 1)
	c.roundTrip, c.jitter = t.roundTripAndJitter(c)

	l.setCalibration(c)
	l.failures = 0
	l.calibrateAt = now.Add(recalibrateAfter)
	mayBeCongested := c.slow || lost > 1 || c.roundTrip > minJitter
	c.provisional = mayBeCongested && l.customer.hasPriority(now)
	switch {
	case c.provisional:
		l.calibrateAt = now
	case c.slow:
		l.calibrateAt = now.Add(maxRetry)
	}
	for _, r := range t.rounds {
		l.appendEcho(echo{l.measureRound(r), r.sent})
	}
}

// roundTripAndJitter returns the baseline round-trip time and jitter of the run. It uses medians,
// so that bursts of normal traffic do not affect the result.
func (t *calibrationRun) roundTripAndJitter(c *calibration) (roundTrip, jitter time.Duration) {
	var samples []time.Duration
	for _, r := range t.rounds {
		switch far := r.requests[c.customerEnd]; {
		case c.hasControl && r.allAnswered():
			samples = append(samples, far.roundTrip-r.requests[1-c.customerEnd].roundTrip)
		case !c.hasControl && far.answered:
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
	return roundTrip, max(minJitter, jitterDeviations*median(samples))
}

func median(samples []time.Duration) time.Duration {
	slices.Sort(samples)
	return samples[len(samples)/2]
}

// failCalibration aborts the calibration in progress and schedules a retry. The previous
// calibration survives a single failure, because the start of a flood may have caused the failure.
func (l *link) failCalibration(problem Unprobed, now time.Time) {
	const doublings = 5 // This many doublings lead from firstRetry to maxRetry.
	l.calibrateAt = now.Add(min(firstRetry<<min(l.failures, doublings), maxRetry))
	l.problem = problem
	l.calibrationRun = nil
	l.failures++
	if l.failures > 1 {
		l.setCalibration(nil)
	}
}

// setCalibration replaces the link's calibration with c, which may be nil, and discards the echoes
// that were measured against the old one.
func (l *link) setCalibration(c *calibration) {
	l.calibration = c
	l.calibrationRun = nil
	l.unheard = nil
	l.echoes = nil
	l.badEchoRun = badEchoRun{}
}
