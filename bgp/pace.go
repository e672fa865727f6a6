package bgp

import (
	"math"
	"time"
)

// pacer is a token bucket that limits the rate of announcements. It holds at most one second's
// worth of tokens. The zero value imposes no limit.
type pacer struct {
	rate   float64 // announcements per second; 0 if unpaced
	tokens float64
	last   time.Time
	// nextBatchAt is the earliest time for the next batch that would empty the bucket. It is set
	// whenever a batch empties the bucket, so that a long queue is sent in batches and not route by
	// route.
	nextBatchAt time.Time
}

// setRate changes the rate. Accrued tokens are kept, up to the new capacity. A pacer that had no
// limit before starts with a full bucket.
func (p *pacer) setRate(perSecond int, now time.Time) {
	if float64(perSecond) == p.rate {
		return
	}
	fresh := p.rate == 0
	p.rate = float64(perSecond)
	p.tokens = min(p.tokens, p.rate)
	if fresh {
		p.fillBucket(now)
	}
}

// fillBucket fills the bucket, so that one second's worth of announcements can be sent at once.
func (p *pacer) fillBucket(now time.Time) {
	p.tokens = p.rate
	p.last = now
	p.nextBatchAt = time.Time{}
}

// accruedTokens adds the tokens earned up to now, and returns the number of whole tokens in the
// bucket. It returns math.MaxInt if there is no limit.
func (p *pacer) accruedTokens(now time.Time) int {
	if p.rate == 0 {
		return math.MaxInt
	}
	p.tokens = min(p.rate, p.tokens+now.Sub(p.last).Seconds()*p.rate)
	p.last = now
	return int(p.tokens)
}

// sendableCount returns how many announcements may be sent now, up to limit.
func (p *pacer) sendableCount(limit int, now time.Time) int {
	if saved := p.accruedTokens(now); saved >= limit || !now.Before(p.nextBatchAt) {
		return min(limit, saved)
	}
	return 0
}

func (p *pacer) consumeTokens(n int) {
	if p.rate == 0 || n == 0 {
		return
	}
	p.tokens -= float64(n)
	if p.tokens < 1 {
		p.nextBatchAt = p.last.Add(pacedBatchInterval)
	}
}

// timeToSend returns how long n announcements take at the configured rate, which must not be zero.
func (p *pacer) timeToSend(n int) time.Duration {
	return time.Duration(float64(n) / p.rate * float64(time.Second))
}

// pacedBatchInterval is the time between batches for a paced router that has more routes queued
// than tokens. Without it, each rule would need a separate write.
const pacedBatchInterval = 20 * time.Millisecond

// delayUntilAvailable returns how long it takes until n more announcements may be sent, or 0 if
// they may be sent now.
func (p *pacer) delayUntilAvailable(n int, now time.Time) time.Duration {
	if p.rate == 0 {
		return 0
	}
	return max(0, p.nextBatchAt.Sub(now), time.Duration(math.Ceil((float64(n)-p.tokens)/p.rate*float64(time.Second))))
}

// A paced router may have thousands of rules to catch up on: after its session starts, during a
// trial of suspect rules, or during a max-prefix probe. Many routers are often in that state at
// once, so this backlog is sent in turns (see turnQueue), and more slowly than the configured rate
// if turns are scarce. For each rule that a new plan adds in the meantime, one rule is sent without
// a turn. The backlog is just a count: the rules sent are the most urgent ones in toAnnounce.

// requeueTableForPacing empties the table of a rate-limited router whose session is starting, and
// queues its routes again. The initial table is sent in one burst, so it may hold only what the
// rate allows at once: one second's worth of the most urgent routes.
func (rib *ribOut) requeueTableForPacing(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	for _, e := range rib.table {
		rib.suspects.rememberAcceptedRule(rib, e)
		// The announcement may still be counted as queued from the last session.
		rib.progress.markUnqueued(&e.announcement, unsent)
	}
	clear(rib.table)
	clear(rib.withdrawDeadlines)
	clear(rib.tableSizes[:])
	rib.pace.fillBucket(now)
	rib.selectRoutes(now)
}

// moveQueueToBacklog marks all routes in toAnnounce as backlog, which is sent only during turns for
// bulk work (see turnQueue). It does so if the router is rate-limited and more than batchSize
// routes are waiting. Otherwise it sets the backlog to zero.
func (rib *ribOut) moveQueueToBacklog() {
	rib.backlog = 0
	if rib.pace.rate > 0 && rib.toAnnounce.Size > batchSize {
		rib.backlog = rib.toAnnounce.Size
	}
}

// tokensNeeded returns how many tokens the pacer must have before more routes of toAnnounce can be
// sent.
func (rib *ribOut) tokensNeeded() int {
	if rib.toAnnounce.Size > rib.backlog {
		return 1
	}
	return rib.backlogBatchSize()
}

// backlogBatchSize returns how many backlog routes must be sendable before the worker requests a
// turn for them (see turnQueue). The pacer stores at most one second's worth of tokens. The result
// is at most half of that, so that tokens keep accruing while the worker waits for the turn.
func (rib *ribOut) backlogBatchSize() int {
	return min(rib.backlog, batchSize, max(1, int(rib.pace.rate/2)))
}

// sendBacklog queues as many backlog routes as the pacer and the outbox allow, provided that the
// worker gets a turn for bulk work (see turnQueue).
func (n *peerWorker) sendBacklog(now time.Time) {
	if n.rib.backlog == 0 || !n.peer.established {
		return
	}
	part := n.rib.backlogBatchSize()
	if n.peer.outbox.length() > outboxWindow-part || n.rib.pace.accruedTokens(now) < part || !n.tryAcquireTurn() {
		return
	}
	before := n.rib.backlog
	n.rib.backlog = 0
	for n.rib.queueUpdates(now) {
	}
	n.rib.backlog = min(before, n.rib.toAnnounce.Size)
}
