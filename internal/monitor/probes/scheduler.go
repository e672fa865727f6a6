package probes

import (
	"cmp"
	"crypto/rand"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Budgets, in rounds a second. A round is one request to each end of a link: 46 kbit on the wire, with the replies.
// Links at rest and wanted links have separate budgets. Links that name no router share the budgets of one.
const (
	restRounds   = 100 // 4.6 Mbit/s
	wantedRounds = 400 // 100 links at full rate
	routerRounds = 50  // both budgets together ask 100 replies a second of a router's processor

	// roundsPerCalibration is the budget for each calibration in progress. It takes four, and leaves one to calibrated links.
	roundsPerCalibration = 5
	// restShare of the budget is planned for links at rest. The remainder is for renewals, and to follow up on a bad echo.
	restShare = 0.7
)

const (
	// replyTimeout exceeds the queue of an access line.
	replyTimeout = time.Second
	// Loss is not that of a line if, within commonPeriod, it hits most probed customers of a router, and at least commonCustomers.
	commonPeriod    = 3 * time.Second
	commonCustomers = 3
)

// budget is the token buckets of a router, or of the whole node.
type budget struct {
	rest, wanted float64
	calibrating  int
}

// refill starts a tick. Little is saved up, so that requests do not leave in bursts.
func (b *budget) refill(elapsed time.Duration, rest, wanted float64) {
	b.rest = min(b.rest+rest*elapsed.Seconds(), rest*tick.Seconds()+1)
	b.wanted = min(b.wanted+wanted*elapsed.Seconds(), wanted*tick.Seconds()+1)
	b.calibrating = 0
}

func (b *budget) bucket(wanted bool) *float64 {
	if wanted {
		return &b.wanted
	}
	return &b.rest
}

// router is one of our routers.
type router struct {
	budget
	links        []*link
	awake        []*link // those that may need work before the next refresh; a tick skips the others
	restInterval time.Duration
}

// losesEverywhere reports whether requests are lost on many of the router's links at once.
func (r *router) losesEverywhere(now time.Time) bool {
	since := now.Add(-commonPeriod)
	probed := map[*customer]bool{}
	losing := map[*customer]bool{}
	for _, l := range r.links {
		if l.calibrated != nil && l.lastSent.After(since) {
			probed[l.customer] = true
			if l.lastLost.After(since) {
				losing[l.customer] = true
			}
		}
	}
	return len(losing) >= commonCustomers && 2*len(losing) > len(probed)
}

// scheduler decides which link is probed when. It lives for one term of leadership.
type scheduler struct {
	Deps
	total     budget
	routers   map[string]*router
	customers map[string]*customer
	inherited map[string]*pb.ProbeSummary // from the previous leader
	denied    map[bool]error              // of the socket; true is IPv6
	awaited   map[Token]*request
	due       []*link // reused by each step

	state              *policy.State
	stepped, refreshed time.Time
	lastAnswered       time.Time // when the latest round with a reply was sent
}

func newScheduler(deps Deps, inherited map[string]*pb.ProbeSummary) *scheduler {
	s := &scheduler{Deps: deps, inherited: inherited, awaited: map[Token]*request{}, stepped: deps.Now()}
	s.refresh(s.stepped)
	return s
}

func (s *scheduler) step() {
	now := s.Now() // before reading, so that a stalled process takes no waiting reply for lost
	s.receive()
	if now.Sub(s.refreshed) >= refreshEvery {
		s.refresh(now)
	}
	elapsed := now.Sub(s.stepped)
	s.stepped = now
	s.total.refill(elapsed, restRounds, wantedRounds)
	s.due = s.due[:0]
	for _, r := range s.routers {
		r.refill(elapsed, routerRounds, routerRounds)
		for _, l := range r.awake {
			s.resolve(l, now)
			if l.trial != nil {
				r.calibrating++
				s.total.calibrating++
			}
		}
	}
	for _, r := range s.routers {
		s.plan(r, now)
	}
	slices.SortFunc(s.due, func(a, b *link) int { return cmp.Compare(b.urgency, a.urgency) })
	for _, l := range s.due {
		wanted := l.customer.wanted(now)
		total := s.total.bucket(wanted)
		ofRouter := l.router.bucket(wanted)
		if *total >= 1 && *ofRouter >= 1 {
			*total--
			*ofRouter--
			s.send(l)
		}
	}
}

// plan lists the links of a router that are due. If there is room, it starts the calibrations of wanted links, and the one that has
// waited longest, so that retries of silent links hold up no other.
func (s *scheduler) plan(r *router, now time.Time) {
	var next *link
	for _, l := range r.awake {
		if l.paused != "" || now.Before(l.notBefore) {
			continue
		}
		switch {
		case !l.needsCalibration(now):
		case l.customer.wanted(now):
			s.startTrial(l)
		case next == nil || l.calibrateAt.Before(next.calibrateAt):
			next = l
		}
		l.urgency = l.overdue(now)
		if l.urgency >= 1 {
			s.due = append(s.due, l)
		}
	}
	if next != nil {
		s.startTrial(next)
	}
}

// startTrial begins a link's calibration, unless that would starve the calibrated links.
func (s *scheduler) startTrial(l *link) {
	if s.total.calibrating < restRounds/roundsPerCalibration && l.router.calibrating < routerRounds/roundsPerCalibration {
		l.trial = &trial{}
		s.total.calibrating++
		l.router.calibrating++
	}
}

func (s *scheduler) send(l *link) {
	r := &round{trial: l.trial, sent: s.Now()}
	for _, to := range l.destinations() {
		q := &request{to: to, round: r}
		rand.Read(q.token[:])
		q.sent = s.Now()
		if err := s.Network.Send(to, l.pace().size(), q.token); err != nil {
			r.err = err
		}
		s.awaited[q.token] = q
		r.requests = append(r.requests, q)
	}
	l.pending = append(l.pending, r)
	l.lastSent = s.Now()
}

func (s *scheduler) receive() {
	for _, reply := range s.Network.Receive() {
		q := s.awaited[reply.Token]
		if q == nil || q.to != reply.From || q.answered {
			continue
		}
		q.answered = true
		q.roundTrip = max(reply.At.Sub(q.sent), 0)
		q.hops = reply.Hops
		if reply.Hops > 0 && q.round.sent.After(s.lastAnswered) {
			s.lastAnswered = q.round.sent
		}
	}
}

// resolve ends the rounds that are complete or have timed out, and those before them: a queue keeps the order.
func (s *scheduler) resolve(l *link, now time.Time) {
	ended := 0
	for i, r := range l.pending {
		if r.complete() || now.Sub(r.sent) >= replyTimeout {
			ended = i + 1
		}
	}
	if ended == 0 {
		return
	}
	for _, r := range l.pending[:ended] {
		s.forget(r)
		switch {
		case r.trial != nil && r.trial == l.trial:
			l.calibrate(r, now)
		case r.trial == nil && l.calibrated != nil:
			l.record(r, now, s.lastAnswered.Before(r.sent))
		}
	}
	l.pending = slices.Delete(l.pending, 0, ended)
}

func (s *scheduler) forget(r *round) {
	for _, q := range r.requests {
		delete(s.awaited, q.token)
	}
}
