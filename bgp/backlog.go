package bgp

import "time"

// A router may have thousands of rules to catch up with: a paced one after its session has begun, and any other in a trial or a probe. Many
// routers often do so at once, so this backlog leaves in turns. Rules that a plan adds meanwhile need no turn. The backlog is only a number:
// what leaves is always the head of todo.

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

// postpone makes todo the backlog, if it is long.
func (n *neighbour) postpone() {
	if n.backlog = 0; len(n.todo) > batchSize {
		n.backlog = len(n.todo)
	}
}

// nextSize is how many announcements are worth the next step: one that is new, or a part of the backlog that is worth a turn.
func (n *neighbour) nextSize() int {
	if len(n.todo) > n.backlog {
		return 1
	}
	return n.backlogPart()
}

// backlogPart is how many of the backlog leave in one turn at least. A pace saves up one second's worth, so half of that loses no time.
func (n *neighbour) backlogPart() int {
	if n.pace.rate == 0 {
		return min(n.backlog, batchSize)
	}
	return min(n.backlog, batchSize, max(1, int(n.pace.rate/2)))
}

// catchUp hands over as much of the backlog as may leave, if it is this router's turn.
func (n *neighbour) catchUp(now time.Time) {
	if n.backlog == 0 || !n.session.established {
		return
	}
	part := n.backlogPart()
	if n.session.outbox.length() > window-part || n.pace.saved(now) < part || !n.inTurn() {
		return
	}
	n.backlog = 0
	for n.handOver(now) {
	}
	n.backlog = len(n.todo)
}
