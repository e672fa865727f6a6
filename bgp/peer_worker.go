package bgp

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// assignment is the input of one peerWorker: the shared plan, and the settings of its router.
type assignment struct {
	plan     *plan.Plan
	router   wanted.Router
	withheld []wanted.Withheld // routes withheld from this router
}

// peerWorker keeps one router in sync with the current plan. Its goroutine passes session events
// and new plans to its components: the session state, the Adj-RIB-Out, the learned max-prefix
// limits and the suspect rules.
type peerWorker struct {
	*routerEnv
	peer     *peer
	rib      *ribOut
	limits   *prefixLimits
	suspects *suspectRules
	// countCache caches the route counts for Report. It is guarded by mu, and is nil if the routes
	// must be counted again.
	countCache       *cachedCounts
	turns            *turnQueue
	turn             turnState
	latestAssignment atomic.Pointer[assignment]
	releaseRequested atomic.Bool
}

// routerEnv holds the configuration and state that the components of a peerWorker share.
type routerEnv struct {
	name    string
	cfg     Config
	elapsed func() wanted.Instant
	log     *slog.Logger
	woken   chan struct{}
	// timerLate is true if the worker's current step started more than maxTimerDelay late. A
	// stalled session may then be the fault of this process, and not of the router.
	timerLate bool

	// mu is held by the worker's goroutine while it changes state that Report reads, both in this
	// struct and in the worker's components.
	mu       sync.Mutex
	assigned *assignment
	counters peerCounters
}

func newPeerWorker(name string, cfg Config, deps Deps, log *slog.Logger) *peerWorker {
	env := &routerEnv{name: name, cfg: cfg, elapsed: deps.Elapsed, log: log.With("router", name), woken: make(chan struct{}, 1)}
	n := newIdleWorker(env)
	n.peer.since = deps.Elapsed()
	return n
}

// newIdleWorker returns a peerWorker that has no session, no assignment and an empty table.
func newIdleWorker(env *routerEnv) *peerWorker {
	n := &peerWorker{routerEnv: env, peer: &peer{routerEnv: env, state: wanted.SessionIdle}, limits: &prefixLimits{routerEnv: env}, suspects: &suspectRules{}}
	n.rib = &ribOut{
		routerEnv: env, peer: n.peer, limits: n.limits, suspects: n.suspects,
		table: make(map[flowspec.Key]*ribEntry), withdrawing: make(map[flowspec.Key]*announcement), withdrawDeadlines: make(map[*ribEntry]time.Time),
	}
	return n
}

// peerCounters holds the cumulative counters of one router, for the status and the metrics.
type peerCounters struct {
	announced, withdrawn, resets, forcedWithdrawals, stuck uint64
	unusable, engineFailures                               uint64
	withdrawalWaits                                        uint64
	withdrawalWaitTime                                     time.Duration
}

// wake signals the worker's goroutine to run a step. It does not block.
func (n *routerEnv) wake() {
	select {
	case n.woken <- struct{}{}:
	default:
	}
}

// assign passes the latest plan to the worker. It replaces an earlier assignment that the worker
// has not applied yet.
func (n *peerWorker) assign(a *assignment) {
	n.latestAssignment.Store(a)
	n.wake()
}

// run is the worker's main loop. It ends the session and returns when ctx is done.
func (n *peerWorker) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	due := time.Now()
	for {
		select {
		case <-ctx.Done():
			n.peer.disconnect()
			n.turns.leave(n)
			return
		case <-n.woken:
		case <-timer.C:
		}
		now := time.Now()
		n.timerLate = now.Sub(due) > maxTimerDelay
		d := n.step(ctx, now)
		due = time.Now().Add(d)
		timer.Reset(d)
	}
}

// maxIdleSleep is the longest time that a peerWorker sleeps when it has nothing to do.
const maxIdleSleep = 10 * time.Second

// step performs all work that is currently possible for the router, and returns the maximum delay
// until the next step.
func (n *peerWorker) step(ctx context.Context, now time.Time) time.Duration {
	defer n.endTurn()
	n.handleEvents(now)
	if !n.learnFromSessionEnd(now) {
		// Apply the assignment even while waiting for a turn. This changes no table entries, and
		// Report then need not count the plan changes that the worker has missed.
		n.applyAssignment(now)
		return time.Second
	}
	n.applyReleaseRequest(now) // This follows learnFromSessionEnd, which could otherwise undo the release.
	n.applyAssignment(now)
	if n.assigned == nil {
		return maxIdleSleep
	}
	n.peer.connect(ctx, now)
	n.rib.pruneCompletedUpdates(now)
	n.rib.withdrawStaleRoutes(now)
	more := n.rib.queueUpdates(now)
	n.sendInitialTable(now)
	n.rib.serveRouteRefresh()
	n.checkSessionProgress(now)
	n.advanceSuspectTrial(now)
	n.advanceLimitProbes(now)
	n.sendBacklog(now)
	if !more {
		n.rib.endResync()
	}
	n.rib.updateSettledRevision()
	if more {
		return 0
	}
	return n.nextStepDelay(now)
}

// applyAssignment switches to the latest assignment, if there is a new one, and selects the routes
// for its plan. It closes the session if the router's session settings have changed.
func (n *peerWorker) applyAssignment(now time.Time) {
	a := n.latestAssignment.Load()
	if a == n.assigned {
		return
	}
	if n.assigned != nil && !sameSessionSettings(&n.assigned.router, &a.router) {
		if n.peer.established {
			n.closeSession(failure{text: "the router's configuration changed"}, now)
		}
		n.peer.disconnect()
		// Reconnect without backoff, because the router did not cause the disconnect.
		n.peer.connectAt = now
		n.peer.shortSessions = 0
		n.peer.failedAttempts = 0
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.assigned != nil && !sameSessionSettings(&n.assigned.router, &a.router) {
		// The new settings may refer to a different router, so discard what was learned about the
		// old one, and learn nothing from the end of its last session.
		*n.suspects = suspectRules{}
		n.limits.acceptedCounts = nil
		n.limits.enforcementDelay = 0
		n.suspects.forgetAcceptedRules(n.rib)
		n.peer.pendingEnd = nil
		n.peer.sendRecordsStale = true
	}
	if n.assigned != nil && n.assigned.router != a.router {
		// The Router document has changed, which may have corrected its limit.
		n.limits.byFamily = nil
		n.rib.backlog = 0
		if end := n.peer.pendingEnd; end != nil && end.Received.IsMaxPrefix() {
			end.Received = nil // The NOTIFICATION applied to the old document.
		}
	}
	last := n.assigned
	n.assigned = a
	n.rib.pace.setRate(a.router.RulesPerSecond, now)
	if !n.rib.selectIncrementally(last, now) {
		n.rib.selectRoutes(now)
		// Some of the waiting routes may be new rules, which must not wait for a turn. Take one
		// batch out of the backlog for them.
		n.rib.backlog = max(0, n.rib.backlog-batchSize)
	}
}

// handleEvents processes the events that the session has emitted since the last call.
func (n *peerWorker) handleEvents(now time.Time) {
	if n.peer.conn == nil {
		return
	}
	s, r := n.peer, &n.assigned.router
	for _, ev := range n.peer.conn.Events() {
		switch ev := ev.(type) {
		case session.Connected:
			s.awaited = awaitedMessage{now, explainMissingOpen(r)}
		case session.Opened:
			s.awaited = awaitedMessage{now, explainMissingKeepalive(r)}
		case session.Established:
			n.handleEstablished(ev, now)
		case session.RouteRefresh:
			if s.established && !slices.Contains(s.refreshFamilies, ev.Family) {
				// A request before the initial table is sent needs no separate response.
				s.refreshFamilies = append(s.refreshFamilies, ev.Family)
			}
		case session.Ended:
			n.handleSessionEnded(ev, now)
		}
		if n.peer.conn == nil {
			return
		}
	}
}

// handleSessionEnded handles the end of a session or of a connection attempt.
func (n *peerWorker) handleSessionEnded(ev session.Ended, now time.Time) {
	wasUp, at := n.peer.established || n.peer.awaitingTurn != nil, n.elapsed()
	lasted := now.Sub(n.peer.upSince)
	n.peer.disconnect()
	if ev.Failed != nil {
		n.log.Error("GoBGP failed", "err", ev.Failed)
		n.mu.Lock()
		n.counters.engineFailures++
		n.mu.Unlock()
	}
	if !wasUp {
		n.peer.recordFailedAttempt(ev, now)
		return
	}
	why := explainSessionEnd(ev, &n.assigned.router, &n.cfg)
	if ev.ClosedSilently() && n.peer.shortSessions > 1 {
		// Some routers keep only the newest connection from an address.
		why.text += "; this happens repeatedly, so the router may be rejecting a rule, " +
			"or another session may be using this node's address (" + sourceAddressConfigKey(&n.assigned.router) + ")"
	}
	if n.peer.wasSilentSinceEstablished(ev, now) {
		why = noResponseFailure(&n.assigned.router, explainSilentSession(&n.assigned.router))
	}
	n.markSessionDown(why, ev.Failed != nil || ev.Received.IsCease(), now)
	n.peer.pendingEnd = &sessionEnd{Ended: ev, at: at, suspicious: n.suspects.recordSessionEnd(ev.ClosedSilently(), lasted, n.cfg.provenAfter)}
	if ev.Received != nil {
		// A router that sends a NOTIFICATION drops our routes (RFC 4724 section 4).
		n.mu.Lock()
		n.rib.confirm.recordSessionLoss(0, false)
		n.mu.Unlock()
	}
}

// learnFromSessionEnd updates the suspect rules and the max-prefix limits from the way in which the
// last session ended. If that may change the selection of routes, it has to process all routes and
// needs a turn (see turnQueue).
//
// It returns false while it waits for the turn. Until then, the table stays as the session left it
// and the router is not dialled. The router's reconnect time (see quickReconnect) is therefore
// measured from the turn, and not from the end of the session.
func (n *peerWorker) learnFromSessionEnd(now time.Time) bool {
	end := n.peer.pendingEnd
	if end == nil {
		return true
	}
	notification := end.Received
	aboutRules := end.suspicious || notification.RejectsMessage() || n.suspects.trial != nil
	aboutLimits := notification.IsMaxPrefix() || (notification.IsAdministrative() && len(n.limits.byFamily) > 0)
	changes := aboutRules || aboutLimits || n.rib.needsSelection
	if changes && !n.tryAcquireTurn() {
		return false
	}
	n.peer.pendingEnd = nil
	blamed, limitText := n.suspects.analyzeSessionEnd(n.rib, end, now), n.limits.learnLimit(n.rib, notification, end.at, now)
	n.mu.Lock()
	n.rib.needsSelection = changes
	if blamed && end.suspicious {
		n.peer.setLastError(failure{text: "the router " + closedSilentlyText + " after receiving new rules; " +
			"they are being retried in smaller groups to find the cause"})
	}
	if limitText != "" {
		n.peer.setLastError(failure{text: limitText})
	}
	n.mu.Unlock()
	n.rib.reselectAfterSessionEnd(now)
	if soon := now.Add(time.Second); (blamed || limitText != "") && n.peer.connectAt.After(soon) {
		n.peer.connectAt = soon // Reconnect soon, because the remaining rules are waiting.
	}
	return true
}

// handleEstablished records that the session is up and that its initial table has yet to be sent.
// It closes a session with hold time 0, on which the router would keep our routes forever after a
// connection failure.
func (n *peerWorker) handleEstablished(ev session.Established, now time.Time) {
	s := n.peer
	s.awaited = awaitedMessage{}
	s.failedAttempts = 0
	s.upSince = now
	s.awaitingTurn = &ev
	if ev.HoldTime == 0 {
		n.closeSession(localCloseFailure("the router proposes hold time 0, so it would keep the rules forever if the connection failed: "+
			"set a hold time for this neighbour on the router, such as 30 s"), now)
	}
}

// sendInitialTable starts the outbox of a newly established session with all routes that may be
// sent at once. If the worker gets no turn for bulk work (see turnQueue), it returns without
// blocking, because the plan may change in the meantime.
func (n *peerWorker) sendInitialTable(now time.Time) {
	if n.peer.awaitingTurn == nil || !n.tryAcquireTurn() {
		return
	}
	ev := *n.peer.awaitingTurn
	n.peer.awaitingTurn = nil
	n.rib.loadTable(now)
	first := n.markSessionUp(ev, now)
	n.rib.beginResync(ev.GracefulRestart)
	o := &outbox{conn: n.peer.conn, progress: &n.rib.progress, elapsed: n.elapsed, onWrite: n.wake, woken: make(chan struct{}, 1), defersEndOfRIB: n.peer.endOfRIBDeferred}
	stop := make(chan struct{})
	n.peer.outbox, n.peer.stopOutbox = o, stop
	n.peer.writer.Go(func() { o.run(stop, first) })
}

// markSessionUp resets the per-session records for a newly established session, and returns the
// announcements that the session starts with.
func (n *peerWorker) markSessionUp(ev session.Established, now time.Time) (first []queuedUpdate) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rib.clearSendRecords()
	n.peer.families = ev.Families
	n.rib.needsSelection = n.rib.needsSelection || n.peer.lacksNeededFamily()
	s := n.peer
	s.established, s.holdTime = true, ev.HoldTime
	n.limits.scheduleProbes(s.upSince, now)
	s.acks = ackTracker{conn: n.peer.conn, lastWriteAt: n.elapsed()}
	s.upSince, s.lastProgress = now, now
	n.peer.setState(wanted.SessionEstablished)
	n.counters.announced += uint64(len(n.rib.table))
	n.rib.unacked = n.rib.entriesByUrgency()
	first = make([]queuedUpdate, len(n.rib.unacked))
	for i, e := range n.rib.unacked {
		n.rib.progress.markQueued(&e.announcement, announceQueued)
		first[i] = queuedUpdate{&e.announcement, announceQueued}
	}
	n.log.Info("BGP session is up", "families", fmt.Sprint(n.peer.families), "loaded", len(n.rib.table))
	n.rib.refreshSelection(now)
	return first
}

// closeSession ends the session with a Cease, records the failure as the router's last error, and
// schedules a new connection attempt.
func (n *peerWorker) closeSession(why failure, now time.Time) {
	n.peer.disconnect()
	n.markSessionDown(why, true, now)
	n.rib.reselectAfterSessionEnd(now)
}

// markSessionDown records that the session has ended, and whether it ended with a Cease. The caller
// must ensure that reselectAfterSessionEnd is called afterwards.
func (n *peerWorker) markSessionDown(why failure, ceased bool, now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if rib := n.rib; n.peer.established {
		rib.confirm.recordSessionLoss(n.elapsed()+wanted.Instant(n.peer.routeRetentionTime()), rib.confirm.revision < n.assigned.plan.Revision || n.peer.endOfRIBDeferred)
		rib.resync.retainedPlan = cmp.Or(rib.resync.retainedPlan, n.assigned.plan)
	}
	n.rib.needsSelection = n.rib.needsSelection || n.peer.established && n.peer.lacksNeededFamily()
	n.rib.unacked = nil
	for _, a := range n.rib.withdrawing {
		n.rib.progress.markUnqueued(a, superseded)
	}
	clear(n.rib.withdrawing)
	n.peer.recordSessionDown(why, ceased, now)
}

// resetStuckSession ends a session whose router has stopped reading.
func (n *peerWorker) resetStuckSession(now time.Time) {
	const why = "the router stopped reading BGP messages, so the session was reset"
	n.mu.Lock()
	n.counters.resets++
	n.mu.Unlock()
	n.peer.disconnect()
	n.markSessionDown(failure{text: why}, false, now) // The router will not read the Cease.
	n.rib.reselectAfterSessionEnd(now)
}

// checkSessionProgress detects a router that has stopped reading: data is pending, and the router
// acknowledges none of it. Such a session would stay up as long as the router sends keepalives, so
// it is marked as stuck after StuckAfter and reset after a further ResetAfter. For a session that
// is not established yet, it checks the handshake timeout instead.
//
// If the kernel does not report TCP acknowledgements, a blocked write is detected by queued updates
// that make no progress. CPU starvation has the same symptom, so periods in which this process's
// timers run late do not count.
func (n *peerWorker) checkSessionProgress(now time.Time) {
	s := n.peer
	if !s.established {
		n.peer.checkHandshakeTimeout(now)
		return
	}
	if sent := n.rib.progress.sent.Load(); n.timerLate || n.rib.progress.queued.Load() <= 0 || sent != s.lastSent {
		s.lastSent, s.lastProgress = sent, now
	}
	waited := s.acks.blockedFor(now)
	if !s.acks.known {
		waited = now.Sub(s.lastProgress)
	}
	switch {
	case waited >= n.cfg.StuckAfter+n.cfg.ResetAfter:
		n.resetStuckSession(now)
	case waited >= n.cfg.StuckAfter && !s.stuck:
		n.mu.Lock()
		s.stuck = true
		n.counters.stuck++
		n.peer.setLastError(failure{text: "the router has stopped reading BGP messages"})
		n.peer.setState(wanted.SessionStuck)
		n.mu.Unlock()
		n.log.Error("router has stopped reading BGP messages",
			"octets_waiting", s.acks.last.Pending, "updates_waiting", n.rib.progress.queued.Load(), "reset_in", n.cfg.ResetAfter)
	case waited < n.cfg.StuckAfter && s.stuck:
		n.mu.Lock()
		s.stuck = false
		n.peer.setState(wanted.SessionEstablished)
		n.mu.Unlock()
		n.log.Info("router is reading BGP messages again")
	}
}

// nextStepDelay returns how long the worker may sleep before step has work to do, unless it is
// woken earlier.
func (n *peerWorker) nextStepDelay(now time.Time) time.Duration {
	d := maxIdleSleep
	s := n.peer
	if n.peer.conn == nil && n.peer.reasonNotToDial() == "" {
		d = min(d, max(0, s.connectAt.Sub(now)))
	}
	if !s.established || n.rib.progress.queued.Load() > 0 || s.stuck {
		d = min(d, time.Second, max(n.cfg.StuckAfter/4, 10*time.Millisecond))
	} else {
		d = min(d, max(time.Second, n.peer.proposedHoldTime()/3))
	}
	if s.established && !s.acks.allAcked() {
		every := ackPollInterval
		if s.acks.blockedFor(now) > time.Second {
			every = n.cfg.StuckAfter / 20
		}
		d = min(d, max(ackPollInterval, every))
	}
	if s.established && s.endOfRIBDeferred {
		d = min(d, max(pacedBatchInterval, time.Duration(n.assigned.plan.IncompleteUntil-n.elapsed())))
	}
	if len(n.suspects.trial)+len(n.suspects.queue) > 0 {
		d = min(d, trialPollInterval)
	}
	if len(n.limits.byFamily) > 0 {
		d = min(d, time.Second)
	}
	if s.established && n.rib.toAnnounce.Size > 0 {
		if w := n.rib.pace.delayUntilAvailable(n.rib.tokensNeeded(), now); w > 0 {
			d = min(d, w)
		}
	}
	if len(n.rib.obsolete)+len(n.rib.outdated) == 0 || !s.established {
		return d
	}
	at := n.elapsed()
	d = min(d, clockCheckInterval)
	for _, e := range n.rib.obsolete {
		d = min(d, max(time.Millisecond, min(n.rib.withdrawDeadlines[e].Sub(now), time.Duration(e.checked.Route.NotAfter-at))))
	}
	for _, e := range n.rib.outdated {
		if n.rib.table[e.checked.Route.Key] == e {
			d = min(d, max(time.Millisecond, time.Duration(e.checked.Route.NotAfter-at)))
		}
	}
	return d
}
