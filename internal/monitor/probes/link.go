package probes

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
)

const (
	// fastInterval keeps five requests to an address more than a second apart, with a margin for jitter on the way.
	fastInterval = 254 * time.Millisecond
	slowInterval = time.Second
	// alertFor is how long a link is probed more often after a bad echo. It spans the pauses of a pulsing flood.
	alertFor = 30 * time.Second
	// keptEchoes are ten seconds at full rate.
	keptEchoes = 40
	// Trouble begins with the second bad echo, and ends with three good ones in a row.
	badToBegin = 2
	goodToEnd  = 3
	// silentEchoes in a row are lost on a link that has stopped answering. Package line needs as many to call a line down or clear.
	silentEchoes = 8
)

type request struct {
	to    netip.Addr
	token Token
	sent  time.Time
	round *round

	answered  bool
	roundTrip time.Duration
	hops      int
}

// round is one request to each probed end of a link.
type round struct {
	sent     time.Time
	requests []*request // in the order of link.destinations
	trial    *trial     // nil unless it calibrates
	err      error      // of sending
}

func (r *round) complete() bool {
	return !slices.ContainsFunc(r.requests, func(q *request) bool { return !q.answered })
}

type echo struct {
	congestion.Echo
	sent time.Time
}

// link is the state of one target.
type link struct {
	target
	customer *customer
	router   *router
	paused   string // why nothing is sent
	awake    bool   // it is in router.awake

	notBefore, lastSent time.Time
	urgency             float64
	pending             []*round

	calibrated  *calibration // nil: see problem
	problem     string
	trial       *trial // the calibration in progress
	calibrateAt time.Time
	failures    int // calibrations in a row

	echoes           []echo
	controlRoundTrip time.Duration // the latest; 0: none yet
	lastLost         time.Time
	trouble
}

// trouble is a run of lost or late echoes.
type trouble struct {
	firstBad, lastBad time.Time
	bad, goodInRow    int
}

func (t *trouble) add(bad bool, at time.Time) {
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

func (t *trouble) troubledFor(now time.Time) time.Duration {
	if t.bad < badToBegin {
		return 0
	}
	return now.Sub(t.firstBad)
}

func (l *link) wake() {
	if !l.awake {
		l.awake = true
		l.router.awake = append(l.router.awake, l)
	}
}

func (l *link) pace() pace {
	switch {
	case l.trial != nil:
		return l.trial.pace
	case l.calibrated != nil:
		return l.calibrated.pace
	}
	return pace{}
}

// destinations returns the addresses of the next round. After the calibration, the customer's end comes first.
func (l *link) destinations() []netip.Addr {
	if l.trial != nil {
		return l.ends
	}
	far := l.calibrated.far
	if l.calibrated.controlled {
		return []netip.Addr{l.ends[far], l.ends[1-far]}
	}
	return l.ends[far : far+1]
}

// overdue returns the time since the last round, in the link's intervals. Serving the highest first slows all links alike when a
// budget is short. A calibration has to keep its rate.
func (l *link) overdue(now time.Time) float64 {
	waited := now.Sub(l.lastSent)
	switch {
	case waited < l.pace().interval():
		return 0
	case l.trial != nil:
		return math.MaxInt32 + waited.Seconds()
	case l.calibrated == nil:
		return 0
	}
	return float64(waited) / float64(l.interval(now))
}

func (l *link) interval(now time.Time) time.Duration {
	alert := len(l.pending) > 0 || (!l.lastBad.IsZero() && now.Sub(l.lastBad) < alertFor)
	c := l.customer
	needsFullRate := alert || c.limited || now.Sub(c.wantedSince) < eagerFor
	switch {
	case c.wanted(now) && needsFullRate:
		return fastInterval
	case c.wanted(now) || alert:
		return slowInterval
	}
	return l.router.restInterval
}

// record turns a round into an echo. Unheard says that no other machine has answered since, which stands in for a missing control.
func (l *link) record(r *round, now time.Time, unheard bool) {
	e := l.measure(r)
	if e.Lost {
		l.lastLost = r.sent
		cutOff := r.err != nil || (unheard && !l.calibrated.controlled)
		e.ControlLost = e.ControlLost || cutOff || l.router.losesEverywhere(now)
	}
	if !e.Lost || !e.ControlLost {
		l.add(e.Lost || e.Late, r.sent)
	}
	l.remember(echo{e, r.sent})
}

func (l *link) remember(e echo) {
	if len(l.echoes) == keptEchoes {
		l.echoes = slices.Delete(l.echoes, 0, 1)
	}
	l.echoes = append(l.echoes, e)
}

// measure compares a round with the calibration.
func (l *link) measure(r *round) congestion.Echo {
	c := l.calibrated
	far := r.to(l.ends[c.far])
	e := congestion.Echo{Lost: !far.answered}
	delay := far.roundTrip - c.roundTrip
	if c.controlled {
		near := r.to(l.ends[1-c.far])
		if near.answered {
			l.controlRoundTrip = near.roundTrip
		}
		delay -= l.controlRoundTrip
		e.ControlLost = !near.answered
		switch {
		case c.ambiguous: // the worse end counts as the customer's
			e.Lost = !r.complete()
			e.ControlLost = !near.answered && !far.answered
			delay = (far.roundTrip - l.controlRoundTrip).Abs() - c.roundTrip
		case l.controlRoundTrip == 0:
			delay = 0
		}
	} else if far.answered && delay < -c.jitter { // the path is shorter than it was
		c.roundTrip = far.roundTrip
	}
	if !e.Lost {
		e.Delay = max(delay, 0)
		e.Late = delay > c.jitter
	}
	return e
}

func (r *round) to(address netip.Addr) *request {
	return r.requests[slices.IndexFunc(r.requests, func(q *request) bool { return q.to == address })]
}

// silent reports whether the link has stopped answering.
func (l *link) silent() bool {
	answered := func(e echo) bool { return !e.Lost }
	return len(l.echoes) >= silentEchoes && !slices.ContainsFunc(l.echoes[len(l.echoes)-silentEchoes:], answered)
}

func (l *link) probes(now time.Time) congestion.Probes {
	out := congestion.Probes{Echoes: make([]congestion.Echo, len(l.echoes)), SteadyLoss: l.calibrated.steadyLoss, Troubled: l.troubledFor(now)}
	for i, e := range l.echoes {
		out.Echoes[i] = e.Echo
		out.Echoes[i].Age = now.Sub(e.sent)
	}
	return out
}
