package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Unreached returns the announced mitigations in ms that no router receives or enforces, each with
// the reason. It summarises the per-router results of Deliveries.
func (s *Server) Unreached(ctx context.Context, st *policy.State, ms []*policy.Mitigation) map[policy.MitigationID]incident.Unreached {
	out := make(map[policy.MitigationID]incident.Unreached)
	if len(ms) == 0 {
		return out
	}
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	peers := collectSessions(nodes)
	deliveries := s.computeDeliveries(ctx, st, ms, nodes)
	found := make(map[policy.Audience]*recipientSessions)
	for _, m := range ms {
		if !m.Announced() {
			continue
		}
		r := found[m.Audience()]
		if r == nil || len(unquarantinedRouters(st, m, r.recipients)) < len(r.recipients) {
			r = peers.recipientSessionsOf(st, m, s.deps.Now())
			if len(r.routers) == len(r.recipients) {
				found[m.Audience()] = r
			}
		}
		switch {
		case len(r.recipients) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("there is no router to receive %s", convert.FormatID(m.ID))}
		case len(r.routers) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("the rules of %s are quarantined at %s", convert.FormatID(m.ID), reason.List(r.recipients, strings.Clone))}
		case !r.known:
			// No node reported on these routers, but unreachable speakers may still have sessions.
		case !r.up:
			out[m.ID] = incident.Unreached{Since: r.since, Why: peers.noSessionReason(m, r.routers)}
		default:
			if why := peers.missingRulesReason(m, deliveries[m.ID]); why != "" {
				out[m.ID] = incident.Unreached{Since: s.deps.Now(), Why: why}
			}
		}
	}
	return out
}

// missingRulesReason explains why m is not enforced although routers have working sessions: none of
// those routers has any of its rules. It returns "" if one of them has or may have a rule.
func (s *clusterSessions) missingRulesReason(m *policy.Mitigation, routers []incident.Delivery) (why string) {
	for _, d := range routers {
		if up, _ := s.anyRouterReceives([]string{d.Router}, convert.FamilyName(m.Family())); !up {
			continue
		}
		if d.Presence != incident.HasNone {
			return ""
		}
		why = d.Why
	}
	return why
}

// recipientSessions describes whether the routers that should receive a mitigation's rules have working BGP
// sessions.
type recipientSessions struct {
	recipients []string
	// routers holds the recipients at which at least one rule is not quarantined.
	routers []string
	// up is true if at least one router in the field routers has a working session.
	up    bool
	since time.Time
	// known is true if any node reported a session with a router in the field routers. In that
	// case, the field since holds the time at which one of those sessions last changed state.
	known bool
}

func (s *clusterSessions) recipientSessionsOf(st *policy.State, m *policy.Mitigation, now time.Time) *recipientSessions {
	r := &recipientSessions{recipients: st.Receivers(m)}
	r.routers = unquarantinedRouters(st, m, r.recipients)
	r.up, _ = s.anyRouterReceives(r.routers, convert.FamilyName(m.Family()))
	r.since, r.known = s.lastStateChange(r.routers, now)
	return r
}

// unquarantinedRouters returns the recipients at which at least one rule of m is not quarantined.
func unquarantinedRouters(st *policy.State, m *policy.Mitigation, recipients []string) []string {
	if st.QuarantinedRuleCount() == 0 {
		return recipients
	}
	keys := m.Keys()
	return slices.DeleteFunc(slices.Clone(recipients), func(router string) bool {
		return !slices.ContainsFunc(keys, func(k flowspec.Key) bool { return !st.IsQuarantined(router, k) })
	})
}

// clusterSessions holds the BGP sessions that all nodes reported.
type clusterSessions struct {
	byRouter    map[string][]*pb.Peer
	unreachable []string // IDs of nodes that did not respond
}

func collectSessions(nodes []nodeStatus) clusterSessions {
	out := clusterSessions{byRouter: make(map[string][]*pb.Peer)}
	for _, n := range nodes {
		if n.speaker == nil {
			out.unreachable = append(out.unreachable, n.member.ID)
		}
		for _, p := range n.speaker.GetPeers() {
			out.byRouter[p.GetRouter()] = append(out.byRouter[p.GetRouter()], p)
		}
	}
	return out
}

// anyRouterReceives examines the sessions with the given routers. The first result is true if at
// least one session delivers rules of the address family. The second is true if such a session also
// has no refused or over-budget rules.
func (s *clusterSessions) anyRouterReceives(routers []string, family string) (up, all bool) {
	for _, name := range routers {
		for _, p := range s.byRouter[name] {
			if client.Hears(p, family) {
				up = true
				all = all || p.GetOverBudget()+p.GetRefused() == 0
			}
		}
	}
	return up, all
}

// lastStateChange returns the latest time at which a session with one of the routers changed state.
// If all sessions are down, this is when the last one ended. It returns the argument now if a
// session has no timestamp or a node is unreachable. The second result is false if no node reported
// a session with the routers.
func (s *clusterSessions) lastStateChange(routers []string, now time.Time) (last time.Time, known bool) {
	for _, name := range routers {
		for _, p := range s.byRouter[name] {
			known = true
			if p.GetSince() == nil || len(s.unreachable) > 0 {
				return now, true
			}
			if at := p.GetSince().AsTime(); at.After(last) {
				last = at
			}
		}
	}
	return last, known
}

// noSessionReason explains why no session delivers m to any of the routers.
func (s *clusterSessions) noSessionReason(m *policy.Mitigation, routers []string) string {
	text := "no router has a session"
	for _, name := range routers {
		for _, p := range s.byRouter[name] {
			switch {
			case p.GetState() != string(wanted.SessionEstablished):
			case p.GetOut():
				text = "everything is withdrawn at an operator's request"
			default:
				text = fmt.Sprintf("no session carries %s rules", m.Family())
			}
		}
	}
	text += fmt.Sprintf(" (%s is for %s", convert.FormatID(m.ID), reason.List(routers, strings.Clone))
	if len(s.unreachable) > 0 {
		text += fmt.Sprintf("; %s did not answer", strings.Join(s.unreachable, ", "))
	}
	return text + ")"
}
