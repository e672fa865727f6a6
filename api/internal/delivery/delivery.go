// Package delivery derives which router has which rule from the status of all nodes, their BGP
// sessions and the routers' counters. Package api collects these facts.
package delivery

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MissingRulesReason explains why m is not enforced although routers have working sessions: none of
// those routers has any of its rules. It returns "" if one of them has or may have a rule.
func (s *ClusterSessions) MissingRulesReason(m *record.Mitigation, routers []incident.Delivery) (why string) {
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

// RecipientSessions describes whether the routers that should receive a mitigation's rules have working BGP
// sessions.
type RecipientSessions struct {
	Recipients []string
	// Routers holds the recipients at which at least one rule is not quarantined.
	Routers []string
	// Up is true if at least one router in the field routers has a working session.
	Up    bool
	Since time.Time
	// Known is true if any node reported a session with a router in the field routers. In that
	// case, the field since holds the time at which one of those sessions last changed state.
	Known bool
}

// RecipientSessionsOf returns the state of the sessions with the routers that should receive the
// rules of m.
func (s *ClusterSessions) RecipientSessionsOf(st *policy.State, m *record.Mitigation, now time.Time) *RecipientSessions {
	r := &RecipientSessions{Recipients: st.Receivers(m)}
	r.Routers = UnquarantinedRouters(st, m, r.Recipients)
	r.Up, _ = s.anyRouterReceives(r.Routers, convert.FamilyName(m.Family()))
	r.Since, r.Known = s.lastStateChange(r.Routers, now)
	return r
}

// UnquarantinedRouters returns the recipients at which at least one rule of m is not quarantined.
func UnquarantinedRouters(st *policy.State, m *record.Mitigation, recipients []string) []string {
	if st.QuarantinedRuleCount() == 0 {
		return recipients
	}
	keys := m.Keys()
	return slices.DeleteFunc(slices.Clone(recipients), func(router string) bool {
		return !slices.ContainsFunc(keys, func(k flowspec.Key) bool { return !st.IsQuarantined(router, k) })
	})
}

// ClusterSessions holds the BGP sessions that all nodes reported.
type ClusterSessions struct {
	ByRouter    map[string][]*pb.Peer
	Unreachable []string // IDs of nodes that did not respond
}

// CollectSessions groups the nodes' BGP sessions by router, and lists the nodes whose speaker did
// not answer.
func CollectSessions(nodes []NodeStatus) ClusterSessions {
	out := ClusterSessions{ByRouter: make(map[string][]*pb.Peer)}
	for _, n := range nodes {
		if n.Speaker == nil {
			out.Unreachable = append(out.Unreachable, n.Member.ID)
		}
		for _, p := range n.Speaker.GetPeers() {
			out.ByRouter[p.GetRouter()] = append(out.ByRouter[p.GetRouter()], p)
		}
	}
	return out
}

// anyRouterReceives examines the sessions with the given routers. The first result is true if at
// least one session delivers rules of the address family. The second is true if such a session also
// has no refused or over-budget rules.
func (s *ClusterSessions) anyRouterReceives(routers []string, family string) (up, all bool) {
	for _, name := range routers {
		for _, p := range s.ByRouter[name] {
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
func (s *ClusterSessions) lastStateChange(routers []string, now time.Time) (last time.Time, known bool) {
	for _, name := range routers {
		for _, p := range s.ByRouter[name] {
			known = true
			if p.GetSince() == nil || len(s.Unreachable) > 0 {
				return now, true
			}
			if at := p.GetSince().AsTime(); at.After(last) {
				last = at
			}
		}
	}
	return last, known
}

// NoSessionReason explains why no session delivers m to any of the routers.
func (s *ClusterSessions) NoSessionReason(m *record.Mitigation, routers []string) string {
	text := "no router has a session"
	for _, name := range routers {
		for _, p := range s.ByRouter[name] {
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
	if len(s.Unreachable) > 0 {
		text += fmt.Sprintf("; %s did not answer", strings.Join(s.Unreachable, ", "))
	}
	return text + ")"
}

const (
	// SessionRefreshInterval is the age at which the cached session report is refreshed.
	SessionRefreshInterval = time.Second
	// MaxSessionReportAge is the age at which a session report is no longer used. A leader
	// refreshes its report regularly, so a report of that age dates from an earlier term as leader.
	MaxSessionReportAge = time.Minute
)

// SessionReport is an immutable snapshot of the BGP sessions that nodes reported.
type SessionReport struct {
	QueriedAt time.Duration
	ClusterSessions
}

// RouterReceivesFamily reports whether a router has a session that delivers rules of the family.
func (r *SessionReport) RouterReceivesFamily(router, family string) bool {
	up, _ := r.anyRouterReceives([]string{router}, family)
	return up
}

// ReceiverCache caches which routers have BGP sessions that deliver rules. With it, verdicts do not
// wait for the other nodes, and many verdicts share one query. At most one refresh runs at a time.
type ReceiverCache struct {
	Mu         sync.Mutex     // guards last and refreshing
	Last       *SessionReport // nil until the first refresh ends
	Refreshing bool
	Refreshes  sync.WaitGroup
	// Own holds the sessions of this node alone. Every call of localStatus updates it, so it is
	// often newer than the cluster-wide report in the field last.
	Own atomic.Pointer[SessionReport]
}
