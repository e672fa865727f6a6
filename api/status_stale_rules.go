package api

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file finds stale rules: rules that were withdrawn but that routers may still hold. Each
// result is a carrier (pb.Carrier), which names the announcing node, the affected routers, and the
// time by which the rules will be gone. A node is a carrier if its speaker is not known to have
// applied the withdrawal, or if a router has not acknowledged it.

// staleRules describes rules that routers should no longer hold.
type staleRules struct {
	routers []string // routers that received the rules
	// until is the time by which a speaker that never learns of the change withdraws the rules.
	until time.Time
}

// staleRulesOf returns which routers received the rules of ms, and by when those rules are
// withdrawn at the latest.
func (s *Server) staleRulesOf(ms []*policy.Mitigation) staleRules {
	out := staleRules{routers: routersReceiving(s.ctrl.State(), ms)}
	for _, m := range ms {
		out.until = maxTime(out.until, s.ctrl.GoneAtLatest(m))
	}
	return out
}

// worstCaseStaleRules returns the worst case for use when the stale rules are unknown: every router
// has received them, and they last as long as a partitioned node keeps announcing.
func (s *Server) worstCaseStaleRules() staleRules {
	out := staleRules{until: s.ctrl.SilentAtLatest()}
	for r := range s.ctrl.State().Routers() {
		out.routers = append(out.routers, r.Name)
	}
	return out
}

// staleRulesOfAllMitigations returns the worst case for the rules of all stored mitigations,
// including ended ones, because a node that was partitioned earlier may still announce any of them.
// It returns the zero value if none of them can still be announced.
func (s *Server) staleRulesOfAllMitigations() staleRules {
	st, until := s.ctrl.State(), time.Time{}
	for m := range st.Mitigations() {
		if !m.NeverAnnounced() {
			until = maxTime(until, s.ctrl.GoneAtLatest(m))
		}
	}
	if !until.After(st.At()) {
		return staleRules{}
	}
	return staleRules{s.worstCaseStaleRules().routers, until}
}

// staleRuleNodesAfterWrite returns the nodes that may still announce rules which a write has withdrawn.
// It considers the mitigations that the write ended or replaced, or all mitigations if the write
// applied documents.
func (s *Server) staleRuleNodesAfterWrite(ctx context.Context, out *controller.Outcome) []*pb.Carrier {
	if out.Decision.Plan != nil {
		return s.staleRuleNodesAfterEntry(ctx, s.staleRulesOfAllMitigations(), out.Index)
	}
	ended := slices.DeleteFunc(slices.Clone(out.Decision.Mitigations), func(m *policy.Mitigation) bool { return m.Announced() || m.NeverAnnounced() })
	return s.staleRuleNodesAfterEntry(ctx, s.staleRulesOf(ended), out.Index)
}

// staleRuleNodesAfterEntry waits up to StatusTimeout for every node's speaker to apply a log entry and
// for the routers to acknowledge the resulting updates. It returns the nodes and routers that have
// not done so, and may therefore still hold the stale rules.
func (s *Server) staleRuleNodesAfterEntry(ctx context.Context, rules staleRules, entry policy.Index) []*pb.Carrier {
	unconfirmed := func(u *pb.UnconfirmedSession) bool { return policy.Index(u.GetRevision()) < entry }
	return s.collectStaleRuleNodes(ctx, rules, func(ctx context.Context, m controller.Member) []*pb.Carrier {
		return s.waitForSpeakerEntry(ctx, m, entry, rules, unconfirmed)
	})
}

// laggingStaleRuleNodes returns the nodes that may announce stale rules because their speakers are not
// currently following the cluster. For the other nodes, it returns the unconfirmed sessions that
// pass the filter selects.
func (s *Server) laggingStaleRuleNodes(ctx context.Context, rules staleRules, selects sessionFilter) []*pb.Carrier {
	entry := s.ctrl.State().Index()
	return s.collectStaleRuleNodes(ctx, rules, func(ctx context.Context, m controller.Member) []*pb.Carrier {
		if w, ok := s.speakers.lastReport(m.ID); ok && s.deps.Elapsed()-w.receivedAt <= maxSpeakerReportAge {
			return s.staleRuleReportsForSessions(m.ID, w.unconfirmed, rules, selects)
		}
		return s.waitForSpeakerEntry(ctx, m, entry, rules, selects)
	})
}

// collectStaleRuleNodes finds the nodes that may still announce stale rules. It calls the function check
// for all members concurrently, and appends the removed members that may still announce routes. It
// returns nil if no router received the rules.
func (s *Server) collectStaleRuleNodes(ctx context.Context, rules staleRules, check func(context.Context, controller.Member) []*pb.Carrier) []*pb.Carrier {
	if len(rules.routers) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	others := s.otherMembers()
	found := make([][]*pb.Carrier, len(others))
	var all sync.WaitGroup
	for i, m := range others {
		all.Go(func() { found[i] = check(ctx, m) })
	}
	own := check(ctx, controller.Member{ID: s.ctrl.Status().NodeID})
	all.Wait()
	return slices.Concat(own, slices.Concat(found...), s.removedMembersWithStaleRules())
}

// waitForSpeakerEntry polls a member until its speaker has applied the given log entry, or until
// ctx ends. It also waits for selected sessions whose acknowledgement is still in transit. If the
// speaker lacks the entry, the result reports the whole node as a carrier of stale rules. Otherwise
// it reports the selected sessions that are unconfirmed.
func (s *Server) waitForSpeakerEntry(ctx context.Context, m controller.Member, entry policy.Index, rules staleRules, selects sessionFilter) []*pb.Carrier {
	inTransit := func(u *pb.UnconfirmedSession) bool {
		pending := !u.GetOverdue() && policy.Index(u.GetRevision()) < entry
		return pending && selects(u) && slices.Contains(rules.routers, u.GetRouter())
	}
	last, self := nodeStatus{member: m}, m.ID == s.ctrl.Status().NodeID
	for pause := time.Millisecond; ; pause = min(4*pause, maxEntryPollInterval) {
		if self {
			last = newNodeStatus(m, s.localStatus(wanted.Part{}))
		} else if a := s.queryNode(ctx, m, wanted.Part{}); a.node != nil || last.node == nil {
			// An earlier response is more informative than a timeout, so keep it.
			last = a
		}
		sessions, has := last.speaker.GetUnconfirmed(), policy.Index(last.speaker.GetRevision()) >= entry
		if w, ok := s.speakers.lastReport(m.ID); !has && ok && w.index >= entry {
			// The member's controller may be down while its speaker still reports to this node.
			sessions, has = w.unconfirmed, true
		}
		if !has || slices.ContainsFunc(sessions, inTransit) {
			select {
			case <-time.After(pause):
				if ctx.Err() == nil {
					continue
				}
			case <-ctx.Done():
			}
		}
		if !has {
			return []*pb.Carrier{s.staleRuleReportForNode(&last, rules)}
		}
		return s.staleRuleReportsForSessions(m.ID, sessions, rules, selects)
	}
}

// staleRuleNodesFromStatuses returns the nodes that may still announce stale rules, judging only by the
// given node statuses and the speakers' latest reports. It neither waits nor queries.
func (s *Server) staleRuleNodesFromStatuses(nodes []nodeStatus) []*pb.Carrier {
	rules := s.worstCaseStaleRules()
	if len(rules.routers) == 0 {
		return nil
	}
	var out []*pb.Carrier
	for i := range nodes {
		n := &nodes[i]
		w, heard := s.speakers.lastReport(n.member.ID)
		silentFor := s.deps.Elapsed() - w.receivedAt
		switch {
		case n.speaker.GetRevision() != 0:
			out = append(out, s.staleRuleReportsForSessions(n.member.ID, n.speaker.GetUnconfirmed(), rules, isAckOverdue)...)
		case heard && silentFor <= maxSpeakerReportAge:
			out = append(out, s.staleRuleReportsForSessions(n.member.ID, w.unconfirmed, rules, isAckOverdue)...)
		// The controller is running, but its speaker does not respond.
		case n.node.GetUnready() != "" && n.node.GetLeaseRemaining().AsDuration() > 0,
			w.announced > 0 && rules.until.Add(-silentFor).After(s.ctrl.State().At()):
			out = append(out, s.staleRuleReportForNode(n, rules))
		}
	}
	return append(out, s.removedMembersWithStaleRules()...)
}

// maxRestartTime and defaultHoldTime mirror the BGP speaker's maximum graceful restart time and
// default hold time.
const (
	maxRestartTime  = time.Minute
	defaultHoldTime = 30 * time.Second
)

// staleRuleReportForNode returns the report that a node may still announce stale rules, for a node whose
// speaker is not known to have applied their withdrawal.
func (s *Server) staleRuleReportForNode(n *nodeStatus, rules staleRules) *pb.Carrier {
	st, detail := s.ctrl.State(), n.describeUnreachable()
	if n.node != nil {
		detail = joinTextAndReason("has not applied the cluster's latest changes", n.node.GetUnready())
	}
	for r := range st.Routers() {
		// A hung speaker withdraws nothing, so the rules remain until the router's hold and restart
		// timers expire.
		if slices.Contains(rules.routers, r.Name) {
			rules.until = maxTime(rules.until, st.At().Add(cmp.Or(r.HoldTime, defaultHoldTime)+maxRestartTime))
		}
	}
	return &pb.Carrier{Node: n.member.ID, Routers: rules.routers, Detail: detail, Until: convert.TimeProto(rules.until)}
}

type sessionFilter func(*pb.UnconfirmedSession) bool

// isAckOverdue reports whether a session's acknowledgement is overdue, so that its router may still
// hold withdrawn rules.
func isAckOverdue(u *pb.UnconfirmedSession) bool { return u.GetOverdue() }

// isAckOverdueOrSessionDown reports whether a session is overdue or not established, so that it would not
// deliver a withdrawal now.
func isAckOverdueOrSessionDown(u *pb.UnconfirmedSession) bool {
	return u.GetOverdue() || u.GetState() != string(wanted.SessionEstablished)
}

// staleRuleReportsForSessions returns reports of the routers that may still hold stale rules from a node, for
// the unconfirmed sessions that pass the filter selects. Sessions with the same problem share one
// report.
func (s *Server) staleRuleReportsForSessions(node string, sessions []*pb.UnconfirmedSession, rules staleRules, selects sessionFilter) []*pb.Carrier {
	var out []*pb.Carrier
	now := maxTime(s.ctrl.State().At(), s.deps.Now())
	for _, u := range sessions {
		if !selects(u) || !slices.Contains(rules.routers, u.GetRouter()) {
			continue
		}
		detail := "has lost a BGP session, and the router may keep its routes"
		switch u.GetState() {
		case string(wanted.SessionStuck):
			detail = "has a stuck BGP session"
		case string(wanted.SessionEstablished):
			detail = "has BGP updates that are not acknowledged yet"
		}
		i := slices.IndexFunc(out, func(c *pb.Carrier) bool { return c.GetDetail() == detail })
		if i < 0 {
			i = len(out)
			out = append(out, &pb.Carrier{Node: node, Detail: detail})
		}
		out[i].Routers = append(out[i].Routers, u.GetRouter())
		out[i].Until = convert.TimeProto(maxTime(out[i].GetUntil().AsTime(), now.Add(u.GetRemaining().AsDuration())))
	}
	return out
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

// removedMembersWithStaleRules returns the removed members that have not confirmed the withdrawal of all
// their routes and may still be announcing them.
func (s *Server) removedMembersWithStaleRules() []*pb.Carrier {
	st := s.ctrl.State()
	var out []*pb.Carrier
	for m := range st.Removed() {
		until := m.Removed.Add(s.ctrl.SilentAtLatest().Sub(st.At()))
		if w, ok := s.speakers.lastReport(m.Name); ok && w.announced == 0 || !st.At().Before(until) {
			continue
		}
		if routers := s.worstCaseStaleRules().routers; len(routers) > 0 {
			out = append(out, &pb.Carrier{
				Node: m.Name, Routers: routers, Until: convert.TimeProto(until),
				Detail: "was removed at " + m.Removed.UTC().Format(time.RFC3339) + " and has not confirmed that it withdrew all its routes",
			})
		}
	}
	return out
}

// routersReceiving returns the sorted names of the routers that receive a rule of ms, including the
// rules of earlier escalation steps that remain in force and those offloaded to providers.
func routersReceiving(st *policy.State, ms []*policy.Mitigation) []string {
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
