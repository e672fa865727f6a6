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

// A Carrier names a node from which routers may still hold withdrawn rules, those routers, and a deadline. Either the node's speaker is not
// known to have the change, or a router has not acknowledged it.

// staleRules describes rules that routers should no longer hold.
type staleRules struct {
	routers []string  // that received them
	until   time.Time // when a speaker that never learns of the change withdraws them
}

// rulesOf describes the earlier rules of ms.
func (s *Server) rulesOf(ms []*policy.Mitigation) staleRules {
	out := staleRules{routers: routersOf(s.ctrl.State(), ms)}
	for _, m := range ms {
		out.until = maxTime(out.until, s.ctrl.GoneAtLatest(m))
	}
	return out
}

// anyRules describes rules of which nothing is known.
func (s *Server) anyRules() staleRules {
	out := staleRules{until: s.ctrl.SilentAtLatest()}
	for r := range s.ctrl.State().Routers() {
		out.routers = append(out.routers, r.Name)
	}
	return out
}

// pastRules describes the rules of all mitigations, ended ones too: a node that was cut off earlier may advertise any of them.
func (s *Server) pastRules() staleRules {
	st, until := s.ctrl.State(), time.Time{}
	for m := range st.Mitigations() {
		if !m.NeverAnnounced() {
			until = maxTime(until, s.ctrl.GoneAtLatest(m))
		}
	}
	if !until.After(st.At()) {
		return staleRules{}
	}
	return staleRules{s.anyRules().routers, until}
}

// carriedAfter is stillCarried for the mitigations that a write ended or replaced, and for the documents that it applied.
func (s *Server) carriedAfter(ctx context.Context, out *controller.Outcome) []*pb.Carrier {
	if out.Decision.Plan != nil {
		return s.stillCarried(ctx, s.pastRules(), out.Index)
	}
	ended := slices.DeleteFunc(slices.Clone(out.Decision.Mitigations), func(m *policy.Mitigation) bool { return m.Announced() || m.NeverAnnounced() })
	return s.stillCarried(ctx, s.rulesOf(ended), out.Index)
}

// stillCarried waits up to StatusTimeout until the routers have acknowledged a log entry to every node, and names those that have not.
func (s *Server) stillCarried(ctx context.Context, rules staleRules, entry policy.Index) []*pb.Carrier {
	unconfirmed := func(u *pb.UnconfirmedSession) bool { return policy.Index(u.GetRevision()) < entry }
	return s.eachCarrier(ctx, rules, func(ctx context.Context, m controller.Member) []*pb.Carrier {
		return s.awaitEntry(ctx, m, entry, rules, unconfirmed)
	})
}

// notFollowing names the nodes whose speakers do not follow the cluster now, and the selected sessions of the others.
func (s *Server) notFollowing(ctx context.Context, rules staleRules, selects sessionFilter) []*pb.Carrier {
	entry := s.ctrl.State().Index()
	return s.eachCarrier(ctx, rules, func(ctx context.Context, m controller.Member) []*pb.Carrier {
		if w, ok := s.speakers.last(m.ID); ok && s.deps.Elapsed()-w.heard <= followFresh {
			return s.sessionCarriers(m.ID, w.unconfirmed, rules, selects)
		}
		return s.awaitEntry(ctx, m, entry, rules, selects)
	})
}

// eachCarrier checks all members concurrently, and adds the removed ones.
func (s *Server) eachCarrier(ctx context.Context, rules staleRules, check func(context.Context, controller.Member) []*pb.Carrier) []*pb.Carrier {
	if len(rules.routers) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	others := s.others()
	found := make([][]*pb.Carrier, len(others))
	var all sync.WaitGroup
	for i, m := range others {
		all.Go(func() { found[i] = check(ctx, m) })
	}
	own := check(ctx, controller.Member{ID: s.ctrl.Status().NodeID})
	all.Wait()
	return slices.Concat(own, slices.Concat(found...), s.removedCarriers())
}

// awaitEntry polls a member until its speaker has the entry and no selected session is about to confirm it, or until ctx ends.
func (s *Server) awaitEntry(ctx context.Context, m controller.Member, entry policy.Index, rules staleRules, selects sessionFilter) []*pb.Carrier {
	inTransit := func(u *pb.UnconfirmedSession) bool {
		pending := !u.GetOverdue() && policy.Index(u.GetRevision()) < entry
		return pending && selects(u) && slices.Contains(rules.routers, u.GetRouter())
	}
	last, self := nodeAnswer{member: m}, m.ID == s.ctrl.Status().NodeID
	for pause := time.Millisecond; ; pause = min(4*pause, followAgain) {
		if self {
			last = answerOf(m, s.local(wanted.Part{}))
		} else if a := s.ask(ctx, m, wanted.Part{}); a.node != nil || last.node == nil { // a timeout says less than the answer before it
			last = a
		}
		sessions, has := last.speaker.GetUnconfirmed(), policy.Index(last.speaker.GetRevision()) >= entry
		if w, ok := s.speakers.last(m.ID); !has && ok && w.index >= entry { // its controller is down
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
			return []*pb.Carrier{s.nodeCarrier(&last, rules)}
		}
		return s.sessionCarriers(m.ID, sessions, rules, selects)
	}
}

// knownCarriers names what the answers of the nodes show, without waiting.
func (s *Server) knownCarriers(nodes []nodeAnswer) []*pb.Carrier {
	rules := s.anyRules()
	if len(rules.routers) == 0 {
		return nil
	}
	var out []*pb.Carrier
	for i := range nodes {
		n := &nodes[i]
		w, heard := s.speakers.last(n.member.ID)
		silentFor := s.deps.Elapsed() - w.heard
		switch {
		case n.speaker.GetRevision() != 0:
			out = append(out, s.sessionCarriers(n.member.ID, n.speaker.GetUnconfirmed(), rules, overdue)...)
		case heard && silentFor <= followFresh:
			out = append(out, s.sessionCarriers(n.member.ID, w.unconfirmed, rules, overdue)...)
		case n.node.GetUnready() != "" && n.node.GetLeaseRemaining().AsDuration() > 0, // the controller works, and its speaker does not answer
			w.announced > 0 && rules.until.Add(-silentFor).After(s.ctrl.State().At()):
			out = append(out, s.nodeCarrier(n, rules))
		}
	}
	return append(out, s.removedCarriers()...)
}

// maxRestartTime and defaultHoldTime are those of the speaker.
const (
	maxRestartTime  = time.Minute
	defaultHoldTime = 30 * time.Second
)

// nodeCarrier names a node whose speaker is not known to have a change.
func (s *Server) nodeCarrier(n *nodeAnswer, rules staleRules) *pb.Carrier {
	st, detail := s.ctrl.State(), n.silence()
	if n.node != nil {
		detail = withReason("has not applied what the cluster decided", n.node.GetUnready())
	}
	for r := range st.Routers() { // a speaker that hangs withdraws nothing, so the router's timers count
		if slices.Contains(rules.routers, r.Name) {
			rules.until = maxTime(rules.until, st.At().Add(cmp.Or(r.HoldTime, defaultHoldTime)+maxRestartTime))
		}
	}
	return &pb.Carrier{Node: n.member.ID, Routers: rules.routers, Detail: detail, Until: convert.TimeProto(rules.until)}
}

type sessionFilter func(*pb.UnconfirmedSession) bool

// overdue selects the sessions whose routers may hold rules that were withdrawn.
func overdue(u *pb.UnconfirmedSession) bool { return u.GetOverdue() }

// impaired selects the sessions that would not deliver a withdrawal now.
func impaired(u *pb.UnconfirmedSession) bool {
	return u.GetOverdue() || u.GetState() != string(wanted.SessionEstablished)
}

// sessionCarriers names the selected sessions of a node, with one Carrier for each cause.
func (s *Server) sessionCarriers(node string, sessions []*pb.UnconfirmedSession, rules staleRules, selects sessionFilter) []*pb.Carrier {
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

// UnconfirmedProto converts the unconfirmed sessions of a speaker.
func UnconfirmedProto(sessions []wanted.Unconfirmed) []*pb.UnconfirmedSession {
	var out []*pb.UnconfirmedSession
	for _, u := range sessions {
		out = append(out, &pb.UnconfirmedSession{
			Router: u.Router, State: string(u.State), Revision: u.Revision, Remaining: convert.DurationProto(u.Remaining), Overdue: u.Overdue,
		})
	}
	return out
}

// removedCarriers are the nodes that were removed and are not known to have withdrawn everything, for as long as they may announce.
func (s *Server) removedCarriers() []*pb.Carrier {
	st := s.ctrl.State()
	var out []*pb.Carrier
	for m := range st.Removed() {
		until := m.Removed.Add(s.ctrl.SilentAtLatest().Sub(st.At()))
		if w, ok := s.speakers.last(m.Name); ok && w.announced == 0 || !st.At().Before(until) {
			continue
		}
		if routers := s.anyRules().routers; len(routers) > 0 {
			out = append(out, &pb.Carrier{
				Node: m.Name, Routers: routers, Until: convert.TimeProto(until),
				Detail: "was removed at " + m.Removed.UTC().Format(time.RFC3339) + " and has not said that it withdrew everything",
			})
		}
	}
	return out
}

// routersOf are the routers that hear one of ms, or an earlier step that it keeps, by name.
func routersOf(st *policy.State, ms []*policy.Mitigation) []string {
	var out []string
	for _, m := range ms {
		for _, name := range m.OffloadedTo() {
			if u, ok := st.Upstream(name); ok {
				out = append(out, u.FlowSpec...)
			}
		}
		for step := range m.InForce {
			for _, r := range convert.Hearing(st, step.Action.RouteKind(), step.Reach(), step.Family()) {
				out = append(out, r.Name)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
