package bgp

import (
	"net/netip"
	"sync/atomic"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// duty is what one announcement still owes to the wire.
type duty = uint32

const (
	dutyNone       duty = iota // loaded while no session was up; the next session sends it
	dutyAnnounce               // in the session's outbox
	dutyAnnounced              // written
	dutyWithdraw               // its withdrawal is in the outbox
	dutyWithdrawn              // its withdrawal is written
	dutySuperseded             // another announcement of the key took its place
)

// announcement is one route at one router. There is one for each route and router, so it holds nothing that routers can share.
type announcement struct {
	j           *judged      // as it was when it was announced: what is on the wire stays the same
	via         *netip.Addr  // the next hop; nil for a rule
	sentAt      atomic.Int64 // wanted.Instant of its write in the latest session that got the table, which may have failed; 0: there was none
	withdrawnAt atomic.Int64 // wanted.Instant at which its withdrawal was written
	duty        atomic.Uint32
}

// nextHop is that of an RTBH or Upstream route; a rule has none.
func (a *announcement) nextHop() netip.Addr {
	if a.via == nil {
		return netip.Addr{}
	}
	return *a.via
}

// ledger counts what the announcements of one router owe.
type ledger struct {
	owed atomic.Int64  // duties in state dutyAnnounce or dutyWithdraw
	paid atomic.Uint64 // duties done, ever: progress
}

// owe puts a into state d, which must be dutyAnnounce or dutyWithdraw; what it owed before is forgotten.
func (l *ledger) owe(a *announcement, d duty) {
	if old := a.duty.Swap(d); old != dutyAnnounce && old != dutyWithdraw {
		l.owed.Add(1)
	}
}

// release puts a into state d, in which it owes nothing.
func (l *ledger) release(a *announcement, d duty) {
	if old := a.duty.Swap(d); old == dutyAnnounce || old == dutyWithdraw {
		l.owed.Add(-1)
	}
}

// pay notes that c was written at that time. Its announcement may owe something else by now.
func (l *ledger) pay(c change, at wanted.Instant) {
	var done duty
	switch c.duty {
	case dutyAnnounce:
		c.sentAt.Store(int64(at))
		done = dutyAnnounced
	case dutyWithdraw:
		c.withdrawnAt.Store(int64(at))
		done = dutyWithdrawn
	default:
		return
	}
	if c.announcement.duty.CompareAndSwap(c.duty, done) {
		l.paid.Add(1)
		l.owed.Add(-1)
	}
}
