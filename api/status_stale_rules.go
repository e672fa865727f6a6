package api

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleRulesOf returns which routers received the rules of ms, and by when those rules are
// withdrawn at the latest.
func (s *Server) staleRulesOf(ms []*record.Mitigation) delivery.StaleRules {
	out := delivery.StaleRules{Routers: delivery.RoutersReceiving(s.ctrl.State(), ms)}
	for _, m := range ms {
		out.Until = maxTime(out.Until, s.ctrl.GoneAtLatest(m))
	}
	return out
}

// worstCaseStaleRules returns the worst case for use when the stale rules are unknown: every router
// has received them, and they last as long as a partitioned node keeps announcing.
func (s *Server) worstCaseStaleRules() delivery.StaleRules {
	out := delivery.StaleRules{Until: s.ctrl.SilentAtLatest()}
	for r := range s.ctrl.State().Routers() {
		out.Routers = append(out.Routers, r.Name)
	}
	return out
}

// staleRulesOfAllMitigations returns the worst case for the rules of all stored mitigations,
// including ended ones, because a node that was partitioned earlier may still announce any of them.
// It returns the zero value if none of them can still be announced.
func (s *Server) staleRulesOfAllMitigations() delivery.StaleRules {
	st, until := s.ctrl.State(), time.Time{}
	for m := range st.Mitigations() {
		if !m.NeverAnnounced() {
			until = maxTime(until, s.ctrl.GoneAtLatest(m))
		}
	}
	if !until.After(st.At()) {
		return delivery.StaleRules{}
	}
	return delivery.StaleRules{Routers: s.worstCaseStaleRules().Routers, Until: until}
}

// staleRuleNodesAfterWrite returns the nodes that may still announce rules which a write has withdrawn.
// It considers the mitigations that the write ended or replaced, or all mitigations if the write
// applied documents.
func (s *Server) staleRuleNodesAfterWrite(ctx context.Context, out *controller.Outcome) []*pb.Carrier {
	if out.Decision.Plan != nil {
		return s.staleRuleNodesAfterEntry(ctx, s.staleRulesOfAllMitigations(), out.Index)
	}
	ended := slices.DeleteFunc(slices.Clone(out.Decision.Mitigations), func(m *record.Mitigation) bool { return m.Announced() || m.NeverAnnounced() })
	return s.staleRuleNodesAfterEntry(ctx, s.staleRulesOf(ended), out.Index)
}

// staleRuleNodesAfterEntry waits up to StatusTimeout for every node's speaker to apply a log entry and
// for the routers to acknowledge the resulting updates. It returns the nodes and routers that have
// not done so, and may therefore still hold the stale rules.
func (s *Server) staleRuleNodesAfterEntry(ctx context.Context, rules delivery.StaleRules, entry record.Index) []*pb.Carrier {
	unconfirmed := func(u *pb.UnconfirmedSession) bool { return record.Index(u.GetRevision()) < entry }
	return s.collectStaleRuleNodes(ctx, rules, func(ctx context.Context, m controller.Member) []*pb.Carrier {
		return s.waitForSpeakerEntry(ctx, m, entry, rules, unconfirmed)
	})
}

// laggingStaleRuleNodes returns the nodes that may announce stale rules because their speakers are not
// currently following the cluster. For the other nodes, it returns the unconfirmed sessions that
// pass the filter selects.
func (s *Server) laggingStaleRuleNodes(ctx context.Context, rules delivery.StaleRules, selects delivery.SessionFilter) []*pb.Carrier {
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
func (s *Server) collectStaleRuleNodes(ctx context.Context, rules delivery.StaleRules, check func(context.Context, controller.Member) []*pb.Carrier) []*pb.Carrier {
	if len(rules.Routers) == 0 {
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
func (s *Server) waitForSpeakerEntry(ctx context.Context, m controller.Member, entry record.Index, rules delivery.StaleRules, selects delivery.SessionFilter) []*pb.Carrier {
	inTransit := func(u *pb.UnconfirmedSession) bool {
		pending := !u.GetOverdue() && record.Index(u.GetRevision()) < entry
		return pending && selects(u) && slices.Contains(rules.Routers, u.GetRouter())
	}
	last, self := delivery.NodeStatus{Member: m}, m.ID == s.ctrl.Status().NodeID
	for pause := time.Millisecond; ; pause = min(4*pause, maxEntryPollInterval) {
		if self {
			last = newNodeStatus(m, s.localStatus(wanted.Part{}))
		} else if a := s.queryNode(ctx, m, wanted.Part{}); a.Node != nil || last.Node == nil {
			// An earlier response is more informative than a timeout, so keep it.
			last = a
		}
		sessions, has := last.Speaker.GetUnconfirmed(), record.Index(last.Speaker.GetRevision()) >= entry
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
func (s *Server) staleRuleNodesFromStatuses(nodes []delivery.NodeStatus) []*pb.Carrier {
	rules := s.worstCaseStaleRules()
	if len(rules.Routers) == 0 {
		return nil
	}
	var out []*pb.Carrier
	for i := range nodes {
		n := &nodes[i]
		w, heard := s.speakers.lastReport(n.Member.ID)
		silentFor := s.deps.Elapsed() - w.receivedAt
		switch {
		case n.Speaker.GetRevision() != 0:
			out = append(out, s.staleRuleReportsForSessions(n.Member.ID, n.Speaker.GetUnconfirmed(), rules, delivery.IsAckOverdue)...)
		case heard && silentFor <= maxSpeakerReportAge:
			out = append(out, s.staleRuleReportsForSessions(n.Member.ID, w.unconfirmed, rules, delivery.IsAckOverdue)...)
		// The controller is running, but its speaker does not respond.
		case n.Node.GetUnready() != "" && n.Node.GetLeaseRemaining().AsDuration() > 0,
			w.announced > 0 && rules.Until.Add(-silentFor).After(s.ctrl.State().At()):
			out = append(out, s.staleRuleReportForNode(n, rules))
		}
	}
	return append(out, s.removedMembersWithStaleRules()...)
}

// staleRuleReportForNode returns the report that a node may still announce stale rules, for a node whose
// speaker is not known to have applied their withdrawal.
func (s *Server) staleRuleReportForNode(n *delivery.NodeStatus, rules delivery.StaleRules) *pb.Carrier {
	st, detail := s.ctrl.State(), n.DescribeUnreachable()
	if n.Node != nil {
		detail = joinTextAndReason("has not applied the cluster's latest changes", n.Node.GetUnready())
	}
	for r := range st.Routers() {
		// A hung speaker withdraws nothing, so the rules remain until the router's hold and restart
		// timers expire.
		if slices.Contains(rules.Routers, r.Name) {
			rules.Until = maxTime(rules.Until, st.At().Add(cmp.Or(r.HoldTime, delivery.DefaultHoldTime)+delivery.MaxRestartTime))
		}
	}
	return &pb.Carrier{Node: n.Member.ID, Routers: rules.Routers, Detail: detail, Until: convert.TimeProto(rules.Until)}
}

// staleRuleReportsForSessions returns reports of the routers that may still hold stale rules from a node, for
// the unconfirmed sessions that pass the filter selects. Sessions with the same problem share one
// report.
func (s *Server) staleRuleReportsForSessions(node string, sessions []*pb.UnconfirmedSession, rules delivery.StaleRules, selects delivery.SessionFilter) []*pb.Carrier {
	var out []*pb.Carrier
	now := maxTime(s.ctrl.State().At(), s.deps.Now())
	for _, u := range sessions {
		if !selects(u) || !slices.Contains(rules.Routers, u.GetRouter()) {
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
		if routers := s.worstCaseStaleRules().Routers; len(routers) > 0 {
			out = append(out, &pb.Carrier{
				Node: m.Name, Routers: routers, Until: convert.TimeProto(until),
				Detail: "was removed at " + m.Removed.UTC().Format(time.RFC3339) + " and has not confirmed that it withdrew all its routes",
			})
		}
	}
	return out
}
