package bgp

import (
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// ribOut is the Adj-RIB-Out of one router (RFC 4271 section 3.2), together with the queues of
// changes that bring it in line with the assigned plan.
type ribOut struct {
	*routerEnv
	peer     *peer
	limits   *prefixLimits
	suspects *suspectRules

	table      map[flowspec.Key]*ribEntry
	tableSizes [flowspec.IPv6 + 1]int // number of table entries per family
	// withdrawing holds the withdrawals that the router has not acknowledged yet.
	withdrawing map[flowspec.Key]*announcement
	// toAnnounce holds the routes that still have to be announced, most urgent first.
	toAnnounce urgencyQueue
	// backlog is the number of routes in toAnnounce that may be sent only during a turn for bulk
	// work; see turnQueue and sendBacklog.
	backlog int
	// inflight holds the entries whose announcements are in the outbox, in the order of the outbox.
	inflight []*ribEntry
	// unacked holds the entries whose announcements are queued or written but not acknowledged, in
	// the order of the outbox.
	unacked []*ribEntry
	// obsolete holds the table entries that are no longer desired and wait to be withdrawn.
	obsolete []*ribEntry
	// withdrawDeadlines holds the time at which each obsolete entry is withdrawn even if its
	// replacement has not been sent.
	withdrawDeadlines map[*ribEntry]time.Time
	// outdated holds the entries for which toAnnounce has a new version with the same key. Some of
	// them may already have been replaced in the table.
	outdated    []*ribEntry
	progress    sendProgress
	confirm     revisionConfirmation
	resync      resyncState
	budget      routeBudget
	withheld    withheldRoutes
	pendingDsts pendingDestinations
	pace        pacer
	// needsSelection is true if the suspect rules, the limits or the families have changed since
	// the last call of selectRoutes.
	needsSelection bool
	// withdrawalWaitSince is the time since which obsolete entries have been waiting for their
	// replacements. It is zero if none is waiting.
	withdrawalWaitSince time.Time
	sweep               uint64 // number of calls of selectRoutes
	// settledRevision is the latest revision that was sent completely, or loaded into the table
	// while there is no session.
	settledRevision uint64
}

// ribEntry is a route in the Adj-RIB-Out of one router. One exists per route and router, so it
// should stay small.
type ribEntry struct {
	announcement announcement
	checked      *checkedRoute
	// wantedInSweep is the value of ribOut.sweep, the count of full route selections, when the
	// entry was last selected. The entry is obsolete unless the two are equal. The field is reset
	// to 0 if the entry is dropped or replaced between two full selections.
	wantedInSweep uint64
	// inPendingDsts is true if the entry's destination is counted in ribOut.pendingDsts.
	inPendingDsts bool
	// withdrawNow is true if the entry is obsolete and must be withdrawn without waiting for a
	// replacement.
	withdrawNow bool
	// fromEarlierSession is true if the route was not announced in this session, but the router may
	// have retained it from an earlier one.
	fromEarlierSession bool
	// proven is true if the router has held the route for long enough that it cannot be the cause
	// of a session reset. See suspectRules.routerAcceptsEntry.
	proven bool
}

// newRIBEntry returns a table entry for route j at router r. For a unicast route it sets the
// router's discard next hop.
func newRIBEntry(j *checkedRoute, r *wanted.Router) *ribEntry {
	e := &ribEntry{announcement: announcement{checked: j}, checked: j}
	if j.route.Kind != wanted.FlowSpec {
		e.announcement.via = new(nextHopOf(r, j))
	}
	return e
}

// sendState is the stage that an announcement has reached on its way to the router.
type sendState = uint32

const (
	unsent         sendState = iota // in the table; the next session sends it
	announceQueued                  // waiting in the session's outbox
	announceSent                    // written to the connection
	withdrawQueued                  // its withdrawal is in the outbox
	withdrawSent                    // its withdrawal is written
	superseded                      // replaced by a newer one for the key
)

// announcement tracks the sending of one route to one router. One exists per route and router, so
// data that routers can share belongs in checkedRoute instead.
type announcement struct {
	// The field checked holds the route as it was when the announcement was created. If the route
	// is updated without a new announcement, its encoding stays the same.
	checked *checkedRoute
	via     *netip.Addr // next hop; nil for a FlowSpec rule
	// sentAt is the wanted.Instant at which the announcement was written, in the latest session
	// that was sent the initial table. The write may have failed. It is 0 if there was no write.
	sentAt atomic.Int64
	// withdrawnAt is the wanted.Instant at which the withdrawal was written.
	withdrawnAt atomic.Int64
	state       atomic.Uint32
}

// nextHop returns the next hop of an RTBH or Upstream route, or the zero Addr for a FlowSpec rule.
func (a *announcement) nextHop() netip.Addr {
	if a.via == nil {
		return netip.Addr{}
	}
	return *a.via
}

// sendProgress counts the queued and the written updates of one router.
type sendProgress struct {
	// queued is the number of announcements in state announceQueued or withdrawQueued.
	queued atomic.Int64
	sent   atomic.Uint64 // total number of updates written
}

// markQueued sets the announcement's state to d, which must be announceQueued or withdrawQueued,
// and counts the announcement as queued.
func (l *sendProgress) markQueued(a *announcement, d sendState) {
	if old := a.state.Swap(d); old != announceQueued && old != withdrawQueued {
		l.queued.Add(1)
	}
}

// markUnqueued sets the announcement's state to d, which must not be a queued state, and stops
// counting the announcement as queued.
func (l *sendProgress) markUnqueued(a *announcement, d sendState) {
	if old := a.state.Swap(d); old == announceQueued || old == withdrawQueued {
		l.queued.Add(-1)
	}
}

// markSent records that c was written at the given time. It leaves the announcement's state alone
// if that has changed since c was queued.
func (l *sendProgress) markSent(c queuedUpdate, at wanted.Instant) {
	var done sendState
	switch c.state {
	case announceQueued:
		c.sentAt.Store(int64(at))
		done = announceSent
	case withdrawQueued:
		c.withdrawnAt.Store(int64(at))
		done = withdrawSent
	default:
		return
	}
	if c.announcement.state.CompareAndSwap(c.state, done) {
		l.sent.Add(1)
		l.queued.Add(-1)
	}
}

// queueUpdates queues the withdrawals that are ready and one batch of announcements. It reports
// whether another batch can follow immediately.
func (rib *ribOut) queueUpdates(now time.Time) (more bool) {
	rib.withdrawReadyRoutes(now)
	more = rib.announceBatch(now)
	rib.withdrawReadyRoutes(now)
	return more
}

// loadTable moves all routes that a new session may receive at once into the table. This matters
// for graceful restart, where the router drops the retained routes that are not announced again
// before End-of-RIB.
func (rib *ribOut) loadTable(now time.Time) {
	if rib.pace.rate > 0 {
		rib.requeueTableForPacing(now)
	}
	rib.backlog = 0
	for rib.queueUpdates(now) {
	}
	rib.moveQueueToBacklog()
}

// clearSendRecords resets the send time and state of every table entry. It runs at the start of the
// next session, when the worker holds a turn for bulk work (see turnQueue). It does not run when a
// session ends, because many sessions may end at once and would delay the other routers. The caller
// must hold mu.
func (rib *ribOut) clearSendRecords() {
	for _, e := range rib.table {
		e.proven = rib.suspects.routerAcceptsEntry(e)
		e.announcement.sentAt.Store(0)
		rib.progress.markUnqueued(&e.announcement, unsent)
	}
	rib.peer.sendRecordsStale = false
}

// entriesByUrgency returns the table entries that the session carries, most urgent first. The
// caller must hold mu.
func (rib *ribOut) entriesByUrgency() []*ribEntry {
	out := make([]*ribEntry, 0, len(rib.table))
	for _, j := range rib.assigned.plan.routes { // The plan's routes are already sorted by urgency.
		if e := rib.table[j.route.Key]; e != nil && e.checked == j {
			out = append(out, e)
		}
	}
	if len(out) < len(rib.table) {
		out = slices.SortedFunc(maps.Values(rib.table), func(a, b *ribEntry) int { return compareMostUrgentFirst(a.checked, b.checked) })
	}
	return slices.DeleteFunc(out, func(e *ribEntry) bool { return !rib.peer.canCarryRoute(e.checked) })
}

// reselectAfterSessionEnd updates the selection of routes after a session has ended. The table
// entries keep their send times and states until clearSendRecords is called.
func (rib *ribOut) reselectAfterSessionEnd(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	rib.peer.sendRecordsStale = true
	rib.refreshSelection(now)
	rib.moveQueueToBacklog()
}
