package probes

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

const (
	// fastInterval is the time between rounds at full rate. Any five consecutive requests to an
	// address then span more than a second, with a margin for jitter on the path.
	fastInterval = 254 * time.Millisecond
	slowInterval = time.Second
	// alertDuration is how long a link is probed more often after a lost or late echo. It spans the
	// pauses of a pulsing flood.
	alertDuration = 30 * time.Second
	// maxEchoes is the number of echoes that are kept per link. It covers ten seconds at full rate.
	maxEchoes = 40
	// A run of bad (lost or late) echoes counts from its second bad echo, and ends after three
	// consecutive good ones.
	badToBegin = 2
	goodToEnd  = 3
	// silentEchoes is the number of consecutive lost echoes after which a link counts as silent.
	// Package congestion needs the same number of echoes to classify a line as down or clear.
	silentEchoes = 8
	// maxLateControls is the number of consecutive rounds in which our end may be the slower one.
	// Routers answer single requests late while their CPU is busy.
	maxLateControls = 3
)

// request is one echo request and, once it is answered, the data of its reply.
type request struct {
	to    netip.Addr
	token Token
	sent  time.Time
	round *round
	// toNeighbor is true for a request to target.neighbor, whose echo replies are irrelevant.
	toNeighbor bool

	answered  bool
	roundTrip time.Duration
}

// round is a set of echo requests that are sent together, one to each probed end of a link.
type round struct {
	sent time.Time
	ttl  int // 0 for the default
	// requests has the same order as the result of link.destinations.
	requests       []*request
	calibrationRun *calibrationRun // nil outside a calibration
	err            error           // error from sending, if any
}

// endSearch returns the search to which the round belongs, or nil.
func (r *round) endSearch() *endSearch {
	if r.calibrationRun == nil {
		return nil
	}
	return r.calibrationRun.search
}

func (r *round) allAnswered() bool {
	return !slices.ContainsFunc(r.requests, func(q *request) bool { return !q.answered })
}

type echo struct {
	congestion.Echo
	sent time.Time
}

// link holds the probing state of one target.
type link struct {
	target
	customer    *customer
	router      *router
	pauseReason string // empty unless probing is paused
	awake       bool   // true if listed in router.awake

	notBefore, lastSent time.Time
	urgency             float64
	pending             []*round

	// calibration is nil if the link is not calibrated. The field problem then holds the reason.
	calibration    *calibration
	problem        Unprobed
	calibrationRun *calibrationRun // nil unless calibrating
	calibrateAt    time.Time
	failures       int // consecutive failed calibrations
	// unheard lists the ends that have not answered this node since it inherited the calibration.
	// A filter may permit only the previous leader, so their silence says nothing about the line.
	unheard       []netip.Addr
	unheardRounds int

	echoes []echo
	// controlRoundTrip is the latest round-trip time to our end of the link, or zero if there is
	// none yet.
	controlRoundTrip time.Duration
	lateControls     int // consecutive rounds in which our end was the slower one
	lastLost         time.Time
	badEchoRun
}

// badEchoRun tracks a run of lost or late echoes.
type badEchoRun struct {
	firstBad, lastBad time.Time
	bad, goodInRow    int
}

func (t *badEchoRun) recordEcho(bad bool, at time.Time) {
	if !bad {
		t.goodInRow++
		if t.goodInRow >= goodToEnd {
			t.bad = 0
		}
		return
	}
	if t.bad == 0 {
		t.firstBad = at
	}
	t.bad++
	t.goodInRow = 0
	t.lastBad = at
}

func (t *badEchoRun) badRunDuration(now time.Time) time.Duration {
	if t.bad < badToBegin {
		return 0
	}
	return now.Sub(t.firstBad)
}

// wake adds the link to the links that the scheduler examines on each tick.
func (l *link) wake() {
	if !l.awake {
		l.awake = true
		l.router.awake = append(l.router.awake, l)
	}
}

// isMeasured reports whether the link's echoes describe its line.
func (l *link) isMeasured() bool {
	return l.calibration != nil && len(l.unheard) == 0 && l.pauseReason == ""
}

func (l *link) currentPace() probePace {
	switch {
	case l.calibrationRun != nil:
		return l.calibrationRun.probePace
	case l.calibration != nil:
		return l.calibration.probePace
	}
	return probePace{}
}

// destinations returns the addresses to probe in the next round. Outside a calibration, the
// customer's end comes first.
func (l *link) destinations() []netip.Addr {
	if run := l.calibrationRun; run != nil {
		if run.search != nil && run.search.limited && l.neighbor.IsValid() {
			return []netip.Addr{l.ends[0], l.neighbor}
		}
		return l.ends
	}
	far := l.calibration.customerEnd
	if l.calibration.hasControl {
		return []netip.Addr{l.ends[far], l.ends[1-far]}
	}
	return l.ends[far : far+1]
}

// requestSize returns the size of the next request to an address. Only requests that measure the
// line's queue are large.
func (l *link) requestSize(to netip.Addr) int {
	var ends linkEnds
	switch run := l.calibrationRun; {
	case run == nil:
		ends = l.calibration.linkEnds
	case run.search == nil:
		ends = run.linkEnds
	default:
		return minSize
	}
	if ends.ambiguous || to == l.ends[ends.customerEnd] {
		return l.currentPace().size()
	}
	return minSize
}

// overdueRatio returns the time since the last round as a multiple of the link's probing interval,
// or 0 if the link must not be probed yet. The scheduler serves the highest ratio first, which
// slows all links equally when a budget is exhausted. A link that is calibrating gets a very high
// value, because a calibration must keep its rate.
func (l *link) overdueRatio(now time.Time) float64 {
	waited := now.Sub(l.lastSent)
	switch {
	case waited < l.currentPace().interval():
		return 0
	case l.calibrationRun != nil:
		return math.MaxInt32 + waited.Seconds()
	case l.calibration == nil:
		return 0
	}
	return float64(waited) / float64(l.interval(now))
}

// interval returns the desired time between rounds. It is shorter while the customer has priority,
// while replies are pending and after a bad echo.
func (l *link) interval(now time.Time) time.Duration {
	alert := len(l.pending) > 0 || (!l.lastBad.IsZero() && now.Sub(l.lastBad) < alertDuration)
	c := l.customer
	needsFullRate := alert || c.rateLimited || now.Sub(c.prioritySince) < fullRateDuration
	switch {
	case c.hasPriority(now) && needsFullRate:
		return fastInterval
	case c.hasPriority(now) || alert:
		return slowInterval
	}
	return l.router.backgroundInterval
}

// recordRound converts a finished round into an echo and stores it. The argument noRepliesSince is
// true if no other machine has answered this or any later round. If only the customer's end of the
// link is probed, that silence counts as a lost control request, so that the loss is not attributed
// to the line.
func (l *link) recordRound(r *round, now time.Time, noRepliesSince bool) {
	if !l.confirmInheritedEnds(r, now) {
		return
	}
	e := l.measureRound(r)
	if e.Lost {
		l.lastLost = r.sent
		cutOff := r.err != nil || (noRepliesSince && !l.calibration.hasControl)
		e.ControlLost = e.ControlLost || cutOff || l.router.hasCommonLoss(now)
	}
	if !e.Lost || !e.ControlLost {
		l.recordEcho(e.Lost || e.Late, r.sent)
	}
	l.appendEcho(echo{e, r.sent})
}

// confirmInheritedEnds removes the ends that answered in r from l.unheard, and reports whether none
// is left. If an end stays silent, it schedules a new calibration.
func (l *link) confirmInheritedEnds(r *round, now time.Time) bool {
	l.unheard = slices.DeleteFunc(l.unheard, func(end netip.Addr) bool { return r.requestTo(end).answered })
	if len(l.unheard) == 0 {
		return true
	}
	l.unheardRounds++
	if l.unheardRounds == silentEchoes {
		l.problem = noReplyFrom(reasonNewLeader, l.unheard...)
		l.calibrateAt = now
	}
	return false
}

func (l *link) appendEcho(e echo) {
	if len(l.echoes) == maxEchoes {
		l.echoes = slices.Delete(l.echoes, 0, 1)
	}
	l.echoes = append(l.echoes, e)
}

// measureRound compares a round with the link's calibration and returns the resulting echo.
func (l *link) measureRound(r *round) congestion.Echo {
	c := l.calibration
	far := r.requestTo(l.ends[c.customerEnd])
	e := congestion.Echo{Lost: !far.answered}
	delay := far.roundTrip - c.roundTrip
	if c.hasControl {
		near := r.requestTo(l.ends[1-c.customerEnd])
		if near.answered {
			l.controlRoundTrip = near.roundTrip
		}
		delay -= l.controlRoundTrip
		e.ControlLost = !near.answered
		switch {
		case c.ambiguous: // Treat the worse end as the customer's end.
			e.Lost = !r.allAnswered()
			e.ControlLost = !near.answered && !far.answered
			delay = (far.roundTrip - l.controlRoundTrip).Abs() - c.roundTrip
		case l.controlRoundTrip == 0:
			delay = 0
		case r.allAnswered() && delay < -c.jitter:
			// A lasting delay at our end would hide as much delay on the line.
			l.lateControls++
			e.ControlLost = l.lateControls > maxLateControls
		case r.allAnswered():
			l.lateControls = 0
		}
	} else if far.answered && delay < -c.jitter {
		// The path has become shorter, so lower the baseline.
		c.roundTrip = far.roundTrip
	}
	if !e.Lost {
		e.Delay = max(delay, 0)
		e.Late = delay > c.jitter
	}
	return e
}

func (r *round) requestTo(address netip.Addr) *request {
	return r.requests[slices.IndexFunc(r.requests, func(q *request) bool { return q.to == address })]
}

// isSilent reports whether the link's last silentEchoes echoes were all lost.
func (l *link) isSilent() bool {
	answered := func(e echo) bool { return !e.Lost }
	return len(l.echoes) >= silentEchoes && !slices.ContainsFunc(l.echoes[len(l.echoes)-silentEchoes:], answered)
}

func (l *link) snapshot(now time.Time) congestion.Probes {
	out := congestion.Probes{Echoes: make([]congestion.Echo, len(l.echoes)), SteadyLoss: l.calibration.steadyLoss, Troubled: l.badRunDuration(now)}
	for i, e := range l.echoes {
		out.Echoes[i] = e.Echo
		out.Echoes[i].Age = now.Sub(e.sent)
	}
	return out
}
