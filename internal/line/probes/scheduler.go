package probes

import (
	"cmp"
	"crypto/rand"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These budgets are in rounds per second. A round is one request to each end of a link, or 25 kbit
// on the wire including the replies. Background probing and probing of customers with priority have
// separate budgets. Links that name no router are budgeted as if they were all on one router.
const (
	backgroundRounds = 100 // 2.5 Mbit/s
	priorityRounds   = 400 // 100 links at full rate
	// routerRounds is the size of each of a router's two budgets. Together they make the router's
	// CPU send up to 100 replies per second, which is 51 kbit/s at minSize.
	routerRounds = 50

	// roundsPerCalibration is the budget that is reserved for each calibration in progress. The
	// calibration uses four rounds per second, which leaves one for calibrated links.
	roundsPerCalibration = 5
	// backgroundShare is the fraction of the background budget that is planned for routine probing.
	// The remainder is for recalibrations and for following up on bad echoes.
	backgroundShare = 0.7
)

const (
	// replyTimeout is the time after which a request counts as lost. It exceeds the queueing delay
	// of an access line.
	replyTimeout = time.Second
	// Loss is not attributed to a line if, within commonLossPeriod, it affects most of a router's
	// probed customers and at least commonLossMinCustomers of them.
	commonLossPeriod       = 3 * time.Second
	commonLossMinCustomers = 3
)

// budget holds the token buckets of one router or of the whole node, and counts its calibrations in
// progress.
type budget struct {
	background, priority float64
	calibrating          int
}

// refill adds the tokens for the elapsed time at the start of a tick, and resets the calibration
// count. The buckets are small, so that requests are not sent in bursts.
func (b *budget) refill(elapsed time.Duration, backgroundRate, priorityRate float64) {
	b.background = min(b.background+backgroundRate*elapsed.Seconds(), backgroundRate*tick.Seconds()+1)
	b.priority = min(b.priority+priorityRate*elapsed.Seconds(), priorityRate*tick.Seconds()+1)
	b.calibrating = 0
}

func (b *budget) bucket(priority bool) *float64 {
	if priority {
		return &b.priority
	}
	return &b.background
}

// router holds the probing budget and the links of one provider edge router.
type router struct {
	budget
	links []*link
	// awake lists the links that may need work before the next call of refreshLinks. A tick skips
	// all other links.
	awake              []*link
	backgroundInterval time.Duration
}

// hasCommonLoss reports whether most of the router's recently probed customers lose requests at the
// same time, which suggests a cause other than their lines.
func (r *router) hasCommonLoss(now time.Time) bool {
	since := now.Add(-commonLossPeriod)
	probed := map[*customer]bool{}
	losing := map[*customer]bool{}
	for _, l := range r.links {
		if l.calibration != nil && l.lastSent.After(since) {
			probed[l.customer] = true
			if l.lastLost.After(since) {
				losing[l.customer] = true
			}
		}
	}
	return len(losing) >= commonLossMinCustomers && 2*len(losing) > len(probed)
}

// scheduler decides when each link is probed. A new scheduler is created each time the node becomes
// the leader.
type scheduler struct {
	Deps
	total     budget
	routers   map[string]*router
	customers map[string]*customer
	// inherited holds the previous leader's summaries until the links have been built.
	inherited map[string]*pb.ProbeSummary
	// openErrors holds the result of Network.Open for each address family. The key is true for
	// IPv6.
	openErrors  map[bool]error
	outstanding map[Token]*request
	due         []*link // reused by each step

	state                 *policy.State
	lastStep, lastRefresh time.Time
	// lastAnswered is the send time of the latest round that another machine has answered.
	lastAnswered time.Time
}

func newScheduler(deps Deps, inherited map[string]*pb.ProbeSummary) *scheduler {
	s := &scheduler{Deps: deps, inherited: inherited, outstanding: map[Token]*request{}, lastStep: deps.Now()}
	s.refreshLinks(s.lastStep)
	return s
}

// step processes the received replies, and sends a round to each link that is due, as far as the
// budgets allow.
func (s *scheduler) step() {
	// Read the clock before the replies, so that a stalled process does not count an unread reply
	// as lost.
	now := s.Now()
	s.receiveReplies()
	if now.Sub(s.lastRefresh) >= refreshInterval {
		s.refreshLinks(now)
	}
	elapsed := now.Sub(s.lastStep)
	s.lastStep = now
	s.total.refill(elapsed, backgroundRounds, priorityRounds)
	s.due = s.due[:0]
	for _, r := range s.routers {
		r.refill(elapsed, routerRounds, routerRounds)
		for _, l := range r.awake {
			s.finishRounds(l, now)
			if l.calibrationRun != nil {
				r.calibrating++
				s.total.calibrating++
			}
		}
	}
	for _, r := range s.routers {
		s.queueDueLinks(r, now)
	}
	slices.SortFunc(s.due, func(a, b *link) int { return cmp.Compare(b.urgency, a.urgency) })
	for _, l := range s.due {
		priority := l.customer.hasPriority(now)
		total := s.total.bucket(priority)
		ofRouter := l.router.bucket(priority)
		if *total >= 1 && *ofRouter >= 1 {
			*total--
			*ofRouter--
			s.sendRound(l)
		}
	}
}

// queueDueLinks appends the router's links that are due for a round to s.due. If the budget allows,
// it starts the pending calibrations of customers with priority, and the one other calibration that
// has waited longest. This order keeps retries of silent links from delaying other links.
func (s *scheduler) queueDueLinks(r *router, now time.Time) {
	var next *link
	for _, l := range r.awake {
		if l.pauseReason != "" || now.Before(l.notBefore) {
			continue
		}
		switch {
		case !l.needsCalibration(now):
		case l.customer.hasPriority(now):
			s.startCalibration(l)
		case next == nil || l.calibrateAt.Before(next.calibrateAt):
			next = l
		}
		l.urgency = l.overdueRatio(now)
		if l.urgency >= 1 {
			s.due = append(s.due, l)
		}
	}
	if next != nil {
		s.startCalibration(next)
	}
}

// startCalibration starts calibrating l, unless that would leave no budget for the calibrated
// links.
func (s *scheduler) startCalibration(l *link) {
	if s.total.calibrating < backgroundRounds/roundsPerCalibration && l.router.calibrating < routerRounds/roundsPerCalibration {
		l.calibrationRun = &calibrationRun{search: newEndSearch()}
		s.total.calibrating++
		l.router.calibrating++
	}
}

func (s *scheduler) sendRound(l *link) {
	r := &round{calibrationRun: l.calibrationRun, sent: s.Now()}
	if search := r.endSearch(); search != nil {
		r.ttl = search.nextTTL()
	}
	for _, to := range l.destinations() {
		r.requests = append(r.requests, &request{to: to, toNeighbor: to == l.neighbor, round: r})
	}
	// A configured probe address comes last. A router's rate limit for Time Exceeded messages then
	// cannot make that address seem further away than the other one.
	for _, q := range slices.Backward(r.requests) {
		rand.Read(q.token[:])
		q.sent = s.Now()
		if err := s.Network.Send(Request{To: q.to, Token: q.token, Size: l.requestSize(q.to), TTL: r.ttl}); err != nil {
			r.err = err
		}
		s.outstanding[q.token] = q
	}
	l.pending = append(l.pending, r)
	l.lastSent = s.Now()
}

func (s *scheduler) receiveReplies() {
	for _, reply := range s.Network.Receive() {
		q := s.outstanding[reply.Token]
		if q == nil || q.to != reply.From || q.answered {
			continue
		}
		if search := q.round.endSearch(); search != nil && (reply.Expired || !q.toNeighbor) {
			search.observe(slices.Index(q.round.requests, q), q.round.ttl, reply)
		}
		if reply.Expired {
			continue
		}
		q.answered = true
		q.roundTrip = max(reply.At.Sub(q.sent), 0)
		if !reply.Local && q.round.sent.After(s.lastAnswered) {
			s.lastAnswered = q.round.sent
		}
	}
}

// finishRounds processes the pending rounds of l that are fully answered or have timed out. It also
// finishes all earlier rounds: a queue preserves packet order, so their missing replies are lost.
func (s *scheduler) finishRounds(l *link, now time.Time) {
	ended := 0
	for i, r := range l.pending {
		if r.allAnswered() || now.Sub(r.sent) >= replyTimeout {
			ended = i + 1
		}
	}
	if ended == 0 {
		return
	}
	for _, r := range l.pending[:ended] {
		s.dropOutstanding(r)
		switch {
		case r.calibrationRun != nil && r.calibrationRun == l.calibrationRun:
			l.addCalibrationRound(r, now)
		case r.calibrationRun == nil && l.calibration != nil:
			l.recordRound(r, now, s.lastAnswered.Before(r.sent))
		}
	}
	l.pending = slices.Delete(l.pending, 0, ended)
}

func (s *scheduler) dropOutstanding(r *round) {
	for _, q := range r.requests {
		delete(s.outstanding, q.token)
	}
}
