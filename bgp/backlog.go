package bgp

import "time"

// A paced router may have thousands of rules to catch up with: after its session has begun, in a trial, in a probe. Many routers often do so
// at once, so this backlog leaves in turns, and more slowly than the pace if turns are scarce. For each rule that a plan adds meanwhile, one
// leaves without a turn. The backlog is only a number: what leaves is always the most urgent of todo.

// unload empties the table of a paced router that is about to get it. The table is sent at once, so it is loaded again with what may leave
// at once: the most urgent rules, one second's worth.
func (n *neighbour) unload(now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.table {
		if n.accepted(e) {
			n.prove(e.j)
		}
		n.ledger.release(&e.a, dutyNone) // the last session may have owed it
	}
	clear(n.table)
	clear(n.deadlines)
	clear(n.inTable[:])
	n.pace.fill(now)
	n.chooseRules(now)
}

// postpone makes todo the backlog, if it is long and the router is paced.
func (n *neighbour) postpone() {
	n.backlog = 0
	if n.pace.rate > 0 && n.todo.size > batchSize {
		n.backlog = n.todo.size
	}
}

// awaitedTokens is how many announcements the pace must allow before more of todo leaves.
func (n *neighbour) awaitedTokens() int {
	if n.todo.size > n.backlog {
		return 1
	}
	return n.backlogPart()
}

// backlogPart is how many of the backlog are worth a turn. A pace saves up one second's worth, so half of that leaves time to wait for the turn.
func (n *neighbour) backlogPart() int { return min(n.backlog, batchSize, max(1, int(n.pace.rate/2))) }

// sendBacklog hands over as much of the backlog as may leave, if it is this router's turn.
func (n *neighbour) sendBacklog(now time.Time) {
	if n.backlog == 0 || !n.session.established {
		return
	}
	part := n.backlogPart()
	if n.session.outbox.length() > window-part || n.pace.saved(now) < part || !n.inTurn() {
		return
	}
	before := n.backlog
	n.backlog = 0
	for n.handOver(now) {
	}
	n.backlog = min(before, n.todo.size)
}
