package controller

import (
	"fmt"

	"github.com/tidegate/tidegate/policy"
)

// logBreakGlass logs and counts the mitigations and requests that bypassed a required approval in
// the change from the State before to the State now. It runs on every node, in raft's FSM
// goroutine. It also runs when a node replays its log, so the message includes the time of the
// entry.
func (c *Controller) logBreakGlass(before, now *policy.State) {
	ms, orders := now.PassedSince(before)
	for _, m := range ms {
		c.metrics.breakGlass.Inc()
		by, why := m.By, m.Reason.Text
		for _, ev := range m.History {
			if ev.What == policy.EventBreakGlass {
				by, why = ev.By, ev.Text
			}
		}
		c.log.Warn("break-glass: mitigation applied without approval", "mitigation", fmt.Sprintf("M%d", m.ID),
			"customer", m.Customer, "by", by,
			"why", why, "until", m.BreakGlassUntil, "index", now.Index(), "at", now.At())
	}
	for _, o := range orders {
		c.metrics.breakGlass.Inc()
		c.log.Warn("break-glass: request applied without approval", "approval", fmt.Sprintf("A%d", o.ID), "what", o.What(),
			"by", o.DecidedBy,
			"why", o.Note, "index", now.Index(), "at", now.At())
	}
}
