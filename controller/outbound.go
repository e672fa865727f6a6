package controller

import "github.com/tidegate/tidegate/policy"

// ReportOutbound replaces this node's check for traffic from unassigned addresses, and sets its time.
// The leader ends the affected mitigations at once. The caller must not modify the check afterwards.
func (c *Controller) ReportOutbound(check policy.OutboundCheck) {
	check.At = c.logTime()
	c.loads.outbound.Store(&check)
	if c.State().ActiveCountOf(policy.UnassignedID) > 0 {
		select {
		case c.loads.full <- struct{}{}: // This starts the leader's periodic checks early.
		default:
		}
	}
}

// withOutboundFlowCheck returns e with the latest check of the outbound flows. The receiver may be nil.
func (x *linkLoads) withOutboundFlowCheck(e policy.Entry) policy.Entry {
	if x != nil {
		e.Outbound = x.outbound.Load()
	}
	return e
}
