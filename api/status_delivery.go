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

// Unreached says which of these mitigations no router receives or enforces, and why. It sums up Deliveries.
func (s *Server) Unreached(ctx context.Context, st *policy.State, ms []*policy.Mitigation) map[policy.MitigationID]incident.Unreached {
	out := make(map[policy.MitigationID]incident.Unreached)
	if len(ms) == 0 {
		return out
	}
	nodes := s.askAll(ctx, wanted.Part{})
	peers := sessionsOf(nodes)
	deliveries := s.deliveries(ctx, st, ms, nodes)
	found := make(map[policy.Audience]*reception)
	for _, m := range ms {
		if !m.Announced() {
			continue
		}
		r := found[m.Audience()]
		if r == nil || len(receivers(st, m, r.hearers)) < len(r.hearers) {
			r = peers.reception(st, m, s.deps.Now())
			if len(r.routers) == len(r.hearers) {
				found[m.Audience()] = r
			}
		}
		switch {
		case len(r.hearers) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("there is no router to receive %s", convert.FormatID(m.ID))}
		case len(r.routers) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("the rules of %s are quarantined at %s", convert.FormatID(m.ID), reason.List(r.hearers, strings.Clone))}
		case !r.known: // the speakers may have sessions, and do not answer
		case !r.up:
			out[m.ID] = incident.Unreached{Since: r.since, Why: peers.why(m, r.routers)}
		default:
			if why := peers.whyNone(m, deliveries[m.ID]); why != "" {
				out[m.ID] = incident.Unreached{Since: s.deps.Now(), Why: why}
			}
		}
	}
	return out
}

// whyNone says why no router with a session has a rule of a mitigation; empty if one has or may have.
func (s *sessions) whyNone(m *policy.Mitigation, routers []incident.Delivery) (why string) {
	for _, d := range routers {
		if up, _ := s.receive([]string{d.Router}, convert.FamilyWord(m.Family())); !up {
			continue
		}
		if d.Presence != incident.HasNone {
			return ""
		}
		why = d.Why
	}
	return why
}

// reception is how the routers of a mitigation receive it.
type reception struct {
	hearers []string
	routers []string // those of them at which not all of its rules are quarantined
	up      bool     // see receive
	since   time.Time
	known   bool // see since
}

func (s *sessions) reception(st *policy.State, m *policy.Mitigation, now time.Time) *reception {
	r := &reception{hearers: st.Receivers(m)}
	r.routers = receivers(st, m, r.hearers)
	r.up, _ = s.receive(r.routers, convert.FamilyWord(m.Family()))
	r.since, r.known = s.since(r.routers, now)
	return r
}

// receivers are those of the hearers of a mitigation at which not all of its rules are quarantined.
func receivers(st *policy.State, m *policy.Mitigation, hearers []string) []string {
	if st.QuarantinedRuleCount() == 0 {
		return hearers
	}
	keys := m.Keys()
	return slices.DeleteFunc(slices.Clone(hearers), func(router string) bool {
		return !slices.ContainsFunc(keys, func(k flowspec.Key) bool { return !st.IsQuarantined(router, k) })
	})
}

// sessions are those of all nodes.
type sessions struct {
	of     map[string][]*pb.Peer // by router
	silent []string              // nodes that did not answer
}

func sessionsOf(nodes []nodeAnswer) sessions {
	out := sessions{of: make(map[string][]*pb.Peer)}
	for _, n := range nodes {
		if n.speaker == nil {
			out.silent = append(out.silent, n.member.ID)
		}
		for _, p := range n.speaker.GetPeers() {
			out.of[p.GetRouter()] = append(out.of[p.GetRouter()], p)
		}
	}
	return out
}

// receive reports whether one of the routers receives rules of a family, and whether one of them receives all that it should.
func (s *sessions) receive(routers []string, family string) (up, all bool) {
	for _, name := range routers {
		for _, p := range s.of[name] {
			if client.Hears(p, family) {
				up = true
				all = all || p.GetOverBudget()+p.GetRefused() == 0
			}
		}
	}
	return up, all
}

// since is when the last session with one of these routers ended, or now if that cannot be told; not known: no node says anything of them.
func (s *sessions) since(routers []string, now time.Time) (last time.Time, known bool) {
	for _, name := range routers {
		for _, p := range s.of[name] {
			known = true
			if p.GetSince() == nil || len(s.silent) > 0 {
				return now, true
			}
			if at := p.GetSince().AsTime(); at.After(last) {
				last = at
			}
		}
	}
	return last, known
}

// why says why none of the routers receives a mitigation, though they could.
func (s *sessions) why(m *policy.Mitigation, routers []string) string {
	text := "no router has a session"
	for _, name := range routers {
		for _, p := range s.of[name] {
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
	if len(s.silent) > 0 {
		text += fmt.Sprintf("; %s did not answer", strings.Join(s.silent, ", "))
	}
	return text + ")"
}
