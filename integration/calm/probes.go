package main

// This file simulates the results that the leader's prober would get from each customer's link.

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// These values match those of the real prober.
const (
	fullProbeRate   = 4  // requests per second
	echoesKept      = 40 // results per link
	prioritySeconds = 15 // how long a query raises a customer's probing priority
	fullRateSeconds = 10 // how long a customer with new priority is probed at the full rate
	alertSeconds    = 30 // how long a lost or late echo extends that time
	// A run of lost or late echoes counts from badToBegin such echoes, and ends after goodToEnd
	// consecutive good ones.
	badToBegin, goodToEnd = 2, 3
	// calibrationRounds is the number of requests from which the steady loss is estimated.
	calibrationRounds = 32
)

// These values are assumptions about routers and lines.
const (
	// controlLoss is the share of the requests that our own router does not answer.
	controlLoss = 0.002
	// slowReplyShare is the share of the replies that a router's CPU delays on an idle line.
	slowReplyShare = 0.02
	// From queueingLoad on, bursts delay a growing share of the replies. It reaches fullQueueShare
	// on a full line, where the queue still drains now and then because TCP backs off.
	queueingLoad, fullQueueShare = 0.7, 0.95
	queueDelay                   = 20 * time.Millisecond
	// An episode of a routerBehavior lasts episodeSeconds, and one in episodeOdds such periods has
	// one. That is about one per hour.
	episodeSeconds, episodeOdds = 180, 20
)

// routerBehavior describes how a customer's router responds to echo requests.
type routerBehavior struct {
	silent bool
	// policed is true if an ICMP policer makes the prober send only one request per second.
	policed bool
	loss    float64 // share of the requests that are always lost
	// During an episode, the share episodeLoss of the requests is lost in addition, and all replies
	// are late if episodeDelay is true. Episodes are unrelated to the inbound traffic.
	episodeLoss  float64
	episodeDelay bool
}

// routerBehaviors returns the behaviors that are assigned to the customers with equal probability.
func routerBehaviors() []routerBehavior {
	return []routerBehavior{
		{loss: 0.002},
		{loss: 0.002},
		{silent: true}, // A firewall drops ping.
		{silent: true},
		{loss: 0.03},
		{loss: 0.002, policed: true},
		{loss: 0.002, episodeLoss: 0.4}, // Other pings use up the ICMP policer.
		{loss: 0.002, episodeLoss: 0.02, episodeDelay: true}, // An upload fills the outbound direction.
	}
}

// probedLink simulates the probes of one customer's link.
type probedLink struct {
	routerBehavior
	line *line
	key  uint64 // determines the behavior and its episodes
	// random is separate from the traffic's generators, so that probes do not change the traffic.
	random *rand.Rand
	echoes []congestion.Echo

	// These fields hold seconds of the model.
	now, prioritySince, priorityUntil, firstBad, alertUntil int
	bad, goodInRow                                          int
}

func newProbedLink(seed uint64, c *customer) *probedLink {
	key := hash64(hash64(seed) + uint64(c.number))
	behaviors := routerBehaviors()
	return &probedLink{routerBehavior: behaviors[key%uint64(len(behaviors))], line: &c.line, key: key, random: rand.New(rand.NewPCG(key, seed))}
}

// step appends the echoes of second t, for which the line's load must be current.
func (l *probedLink) step(t int) {
	if l.silent {
		return
	}
	l.now = t
	rate := 1
	needsFullRate := t < l.alertUntil || t < l.prioritySince+fullRateSeconds
	if t < l.priorityUntil && needsFullRate && !l.policed {
		rate = fullProbeRate
	}
	for range rate {
		for i := range l.echoes {
			l.echoes[i].Age += time.Second / time.Duration(rate)
		}
		e := l.drawEcho(t)
		l.echoes = append(l.echoes[max(len(l.echoes)+1-echoesKept, 0):], e)
		l.trackBadEchoes(e.Lost || e.Late)
	}
}

// drawEcho returns the outcome of one request in second t.
func (l *probedLink) drawEcho(t int) congestion.Echo {
	delivered := (1 - l.loss) * (1 - l.line.lost/max(l.line.offered, 1))
	load := min(l.line.offered/l.line.capacity, 1)
	lateShare := max(slowReplyShare, fullQueueShare*(load-queueingLoad)/(1-queueingLoad))
	if hash64(l.key+uint64(t/episodeSeconds))%episodeOdds == 0 {
		delivered *= 1 - l.episodeLoss
		if l.episodeDelay {
			lateShare = 1
		}
	}
	e := congestion.Echo{Lost: l.random.Float64() >= delivered, ControlLost: l.random.Float64() < controlLoss}
	if !e.Lost && l.random.Float64() < lateShare {
		e.Late = true
		e.Delay = queueDelay
	}
	return e
}

func (l *probedLink) trackBadEchoes(bad bool) {
	if !bad {
		l.goodInRow++
		if l.goodInRow >= goodToEnd {
			l.bad = 0
		}
		return
	}
	if l.bad == 0 {
		l.firstBad = l.now
	}
	l.bad++
	l.goodInRow = 0
	l.alertUntil = l.now + alertSeconds
}

// query returns the latest results and raises the link's probing priority, as the real prober does
// when the detector or the harm check asks for them. The link may be nil.
func (l *probedLink) query() congestion.Probes {
	if l == nil || l.silent {
		return congestion.Probes{}
	}
	if l.now >= l.priorityUntil {
		l.prioritySince = l.now
	}
	l.priorityUntil = l.now + prioritySeconds
	out := congestion.Probes{Echoes: slices.Clone(l.echoes), SteadyLoss: (l.loss*calibrationRounds + 1) / (calibrationRounds + 1)}
	if l.bad >= badToBegin {
		out.Troubled = time.Duration(l.now-l.firstBad+1) * time.Second
	}
	return out
}
