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
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxLookedUp bounds the rules that are looked up one by one where no router takes all that it should.
const maxLookedUp = 1000

// Unreached says which of these mitigations no router receives, and why. All nodes are asked for their sessions. Only where no router takes
// all of its rules, single ones are looked up: those of the first mitigations.
func (s *Server) Unreached(ctx context.Context, st *policy.State, ms []*policy.Mitigation) map[policy.MitigationID]incident.Unreached {
	out := make(map[policy.MitigationID]incident.Unreached)
	if len(ms) == 0 {
		return out
	}
	peers := sessionsOf(s.askAll(ctx, wanted.Part{}))
	doubtful := make(map[*policy.Mitigation][]string) // and its routers
	var keys []flowspec.Key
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
		case !r.all && len(keys)+len(m.Rules) <= maxLookedUp:
			doubtful[m] = r.routers
			keys = append(keys, m.Keys()...)
		}
	}
	if len(keys) == 0 {
		return out
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	// This node's speaker speaks for the others: they have the same rules, and the same room for them.
	own := s.ctrl.SpeakerStatus(wanted.Part{Keys: keys, Most: len(keys)})
	for m, routers := range doubtful {
		if why := keptOff(&own, m, routers, &peers); why != "" {
			out[m.ID] = incident.Unreached{Since: s.deps.Now(), Why: why}
		}
	}
	return out
}

// reception is how the routers of a mitigation receive it.
type reception struct {
	hearers []string
	routers []string // those of them at which not all of its rules are quarantined
	up, all bool     // see receive
	since   time.Time
	known   bool // see since
}

func (s *sessions) reception(st *policy.State, m *policy.Mitigation, now time.Time) *reception {
	r := &reception{hearers: st.Receivers(m)}
	r.routers = receivers(st, m, r.hearers)
	r.up, r.all = s.receive(r.routers, convert.FamilyWord(m.Family()))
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
	of     map[string][]*tidegatev1.Peer // by router
	silent []string                      // nodes that did not answer
}

func sessionsOf(nodes []nodeAnswer) sessions {
	out := sessions{of: make(map[string][]*tidegatev1.Peer)}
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
				up, all = true, all || p.GetOverBudget()+p.GetRefused() == 0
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

// keptOff says why no router has a rule of a mitigation; empty: one has or is about to, or that is not known.
func keptOff(own *wanted.Status, m *policy.Mitigation, routers []string, all *sessions) (why string) {
	keys := make(map[flowspec.Key]bool, len(m.Rules))
	for _, k := range m.Keys() {
		keys[k] = true
	}
	for i := range own.Sessions {
		session := &own.Sessions[i]
		if !slices.Contains(routers, session.Router.Name) {
			continue
		}
		for j := range session.Routes {
			r := &session.Routes[j]
			if !keys[r.Key] {
				continue
			}
			switch state, detail := ruleState(r); state {
			case tidegatev1.RuleState_RULE_STATE_OVER_BUDGET:
				why = fmt.Sprintf("%s has no room for %s: %s", session.Router.Name, convert.FormatID(m.ID), detail)
			case tidegatev1.RuleState_RULE_STATE_REFUSED:
				why = fmt.Sprintf("the rules of %s are refused: %s", convert.FormatID(m.ID), detail)
			case tidegatev1.RuleState_RULE_STATE_NO_SESSION:
				if up, _ := all.receive([]string{session.Router.Name}, convert.FamilyWord(m.Family())); up {
					return "" // another node has one: what it sends is not known here
				}
			default: // the router has the rule, or is about to
				return ""
			}
		}
	}
	return why
}
