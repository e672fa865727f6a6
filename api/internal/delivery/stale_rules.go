package delivery

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file finds stale rules: rules that were withdrawn but that routers may still hold. Each
// result is a carrier (pb.Carrier), which names the announcing node, the affected routers, and the
// time by which the rules will be gone. A node is a carrier if its speaker is not known to have
// applied the withdrawal, or if a router has not acknowledged it.

// StaleRules describes rules that routers should no longer hold.
type StaleRules struct {
	Routers []string // routers that received the rules
	// Until is the time by which a speaker that never learns of the change withdraws the rules.
	Until time.Time
}

// MaxRestartTime and DefaultHoldTime mirror the BGP speaker's maximum graceful restart time and
// default hold time.
const (
	MaxRestartTime  = time.Minute
	DefaultHoldTime = 30 * time.Second
)

// SessionFilter selects the sessions to report.
type SessionFilter func(*pb.UnconfirmedSession) bool

// IsAckOverdue reports whether a session's acknowledgement is overdue, so that its router may still
// hold withdrawn rules.
func IsAckOverdue(u *pb.UnconfirmedSession) bool { return u.GetOverdue() }

// IsAckOverdueOrSessionDown reports whether a session is overdue or not established, so that it would not
// deliver a withdrawal now.
func IsAckOverdueOrSessionDown(u *pb.UnconfirmedSession) bool {
	return u.GetOverdue() || u.GetState() != string(wanted.SessionEstablished)
}

// UnconfirmedProto returns the API form of a speaker's unconfirmed sessions, that is, sessions
// whose routers may still hold withdrawn routes.
func UnconfirmedProto(sessions []wanted.Unconfirmed) []*pb.UnconfirmedSession {
	var out []*pb.UnconfirmedSession
	for _, u := range sessions {
		out = append(out, &pb.UnconfirmedSession{
			Router: u.Router, State: string(u.State), Revision: u.Revision, Remaining: convert.DurationProto(u.Remaining), Overdue: u.Overdue,
		})
	}
	return out
}

// RoutersReceiving returns the sorted names of the routers that receive a rule of ms, including the
// rules of earlier escalation steps that remain in force and those offloaded to providers.
func RoutersReceiving(st *policy.State, ms []*record.Mitigation) []string {
	var out []string
	for _, m := range ms {
		for _, name := range m.OffloadedTo() {
			if u, ok := st.Upstream(name); ok {
				out = append(out, u.FlowSpec...)
			}
		}
		for step := range m.InForce {
			for _, r := range convert.ReceivingRouters(st, step.Action.RouteKind(), step.Reach(), step.Family()) {
				out = append(out, r.Name)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
