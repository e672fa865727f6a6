package bgp

import (
	"math"
	"time"
)

// pacer is a token bucket that holds one second's worth. The zero pacer does not pace.
type pacer struct {
	rate   float64 // announcements per second; 0 is unpaced
	tokens float64
	last   time.Time
	next   time.Time // the last batch took all tokens, so another one that does waits until then
}

// set changes the rate; what was saved up stays, within the new bound.
func (p *pacer) set(perSecond int, now time.Time) {
	if float64(perSecond) == p.rate {
		return
	}
	fresh := p.rate == 0
	p.rate = float64(perSecond)
	if p.tokens = min(p.tokens, p.rate); fresh {
		p.fill(now)
	}
}

// fill lets one second's worth leave at once.
func (p *pacer) fill(now time.Time) {
	p.tokens = p.rate
	p.last = now
	p.next = time.Time{}
}

// saved is how many announcements the rate allows now.
func (p *pacer) saved(now time.Time) int {
	if p.rate == 0 {
		return math.MaxInt
	}
	p.tokens = min(p.rate, p.tokens+now.Sub(p.last).Seconds()*p.rate)
	p.last = now
	return int(p.tokens)
}

// available is how many announcements may leave now, at most limit.
func (p *pacer) available(limit int, now time.Time) int {
	if saved := p.saved(now); saved >= limit || !now.Before(p.next) {
		return min(limit, saved)
	}
	return 0
}

func (p *pacer) take(n int) {
	if p.rate == 0 || n == 0 {
		return
	}
	if p.tokens -= float64(n); p.tokens < 1 {
		p.next = p.last.Add(paceStep)
	}
}

// duration is how long n announcements take. The rate must be set.
func (p *pacer) duration(n int) time.Duration {
	return time.Duration(float64(n) / p.rate * float64(time.Second))
}

// paceStep is the time between the batches of a paced router that is behind. Without it each rule would take a write of its own.
const paceStep = 20 * time.Millisecond

// wait is how long it takes until so many more may leave; 0 if they may now.
func (p *pacer) wait(n int, now time.Time) time.Duration {
	if p.rate == 0 {
		return 0
	}
	return max(0, p.next.Sub(now), time.Duration(math.Ceil((float64(n)-p.tokens)/p.rate*float64(time.Second))))
}

// A paced router may have thousands of rules to catch up with: after its session has begun, in a trial, in a probe. Many routers often do so
// at once, so this backlog leaves in turns, and more slowly than the pace if turns are scarce. For each rule that a plan adds meanwhile, one
// leaves without a turn. The backlog is only a number: what leaves is always the most urgent of todo.

// unload empties the table of a paced router that is about to get it. The table is sent at once, so it is loaded again with what may leave
// at once: the most urgent rules, one second's worth.
func (rib *ribOut) unload(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	for _, e := range rib.table {
		rib.suspicion.keepProof(rib, e)
		rib.progress.release(&e.a, unsent) // the last session may have owed it
	}
	clear(rib.table)
	clear(rib.deadlines)
	clear(rib.inTable[:])
	rib.pace.fill(now)
	rib.chooseRules(now)
}

// postpone makes todo the backlog, if it is long and the router is paced.
func (rib *ribOut) postpone() {
	rib.backlog = 0
	if rib.pace.rate > 0 && rib.todo.size > batchSize {
		rib.backlog = rib.todo.size
	}
}

// awaitedTokens is how many announcements the pace must allow before more of todo leaves.
func (rib *ribOut) awaitedTokens() int {
	if rib.todo.size > rib.backlog {
		return 1
	}
	return rib.backlogPart()
}

// backlogPart is how many of the backlog are worth a turn. A pace saves up one second's worth, so half of that leaves time to wait for the turn.
func (rib *ribOut) backlogPart() int {
	return min(rib.backlog, batchSize, max(1, int(rib.pace.rate/2)))
}

// sendBacklog hands over as much of the backlog as may leave, if it is this router's turn.
func (n *neighbour) sendBacklog(now time.Time) {
	if n.rib.backlog == 0 || !n.peer.established {
		return
	}
	part := n.rib.backlogPart()
	if n.peer.outbox.length() > window-part || n.rib.pace.saved(now) < part || !n.inTurn() {
		return
	}
	before := n.rib.backlog
	n.rib.backlog = 0
	for n.rib.handOver(now) {
	}
	n.rib.backlog = min(before, n.rib.todo.size)
}
