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
func (p *pacer) fill(now time.Time) { p.tokens, p.last, p.next = p.rate, now, time.Time{} }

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

// paceStep is the time between the batches of a paced router that is behind. Without it each rule would take a write of its own.
const paceStep = 20 * time.Millisecond

// wait is how long it takes until so many more may leave; 0 if they may now.
func (p *pacer) wait(n int, now time.Time) time.Duration {
	if p.rate == 0 {
		return 0
	}
	return max(0, p.next.Sub(now), time.Duration(math.Ceil((float64(n)-p.tokens)/p.rate*float64(time.Second))))
}
