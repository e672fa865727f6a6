package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// hearingAgain is how old an answer of the nodes about their sessions may be before they are asked again.
	hearingAgain = time.Second
	// hearingOld is the age at which an answer says nothing any more: this node was no leader meanwhile.
	hearingOld = time.Minute
)

// sessionReport is what the nodes said of their sessions. It never changes.
type sessionReport struct {
	asked time.Duration
	sessions
}

// receives reports whether a router receives rules of a family.
func (r *sessionReport) receives(router, family string) bool {
	up, _ := r.receive([]string{router}, family)
	return up
}

// hearers remembers which routers receive what is announced, so that no verdict waits for it and many verdicts cost few questions.
// One question is under way at a time.
type hearers struct {
	mu     sync.Mutex     // guards the fields below it, but for asks
	last   *sessionReport // nil: there is no answer yet
	asking bool
	asks   sync.WaitGroup
	own    atomic.Pointer[sessionReport] // of this node alone, whenever anybody asks it: often newer than last
}

// caution says in the verdicts that name an active mitigation which routers do not receive it: its detector's operator would take the
// attack for mitigated there. That a verdict has none proves nothing. Only the leader can tell: it has applied what it decided, and a
// follower that forwards the signal may not have received the mitigation yet.
func (s *signalService) caution(verdicts []*pb.Verdict) {
	st := s.ctrl.State()
	said := map[string]string{} // by mitigation: many signals of a batch are about one attack
	for _, v := range verdicts {
		if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED && v.GetKind() != pb.VerdictKind_VERDICT_KIND_MERGED {
			continue
		}
		text, known := said[v.GetMitigation()]
		if !known {
			id := (&convert.Violations{}).MitigationID("mitigation", v.GetMitigation())
			if m, ok := st.Mitigation(id); ok && m.Announced() {
				text = s.unreached(st, m)
			}
			said[v.GetMitigation()] = text
		}
		v.Caution = text
	}
}

// unreached says which routers of a mitigation do not receive it, by the last answer of the nodes; empty if all do, or if that is not known.
func (s *Server) unreached(st *policy.State, m *policy.Mitigation) string {
	names := receivers(st, m, st.Receivers(m))
	if len(names) == 0 || len(m.Rules) == 0 {
		return fmt.Sprintf("%s is committed, but there is no router to receive it", convert.FormatID(m.ID))
	}
	h, age := s.hearing()
	if h == nil {
		return ""
	}
	own, family := s.hearers.own.Load(), convert.FamilyWord(m.Family())
	ownIsNewer := own != nil && own.asked > h.asked
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return h.receives(name, family) || ownIsNewer && own.receives(name, family)
	})
	if len(missing) == 0 {
		return ""
	}
	text := fmt.Sprintf("%s is committed, but no router receives it: no node announces %s rules to %s", convert.FormatID(m.ID), m.Family(), strings.Join(missing, ", "))
	if len(missing) < len(names) {
		text = fmt.Sprintf("%s does not reach %s: no node announces %s rules there", convert.FormatID(m.ID), strings.Join(missing, ", "), m.Family())
	}
	since := "less than 1s"
	if age >= time.Second {
		since = age.Truncate(time.Second).String()
	}
	text += fmt.Sprintf(" (as of %s ago)", since)
	if len(h.silent) > 0 {
		text += fmt.Sprintf(", as far as is known: %s did not answer", strings.Join(h.silent, ", "))
	}
	return text
}

// hearing returns what the nodes said of their sessions last, and how long ago they were asked; nil: nothing lately. It does not wait:
// when that is no longer new they are asked again, for those who want to know later.
func (s *Server) hearing() (*sessionReport, time.Duration) {
	h, now := &s.hearers, s.deps.Elapsed()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.asking && (h.last == nil || now-h.last.asked >= hearingAgain) {
		h.asking = true
		h.asks.Go(func() { s.askHearing(now) })
	}
	last := h.last
	own := h.own.Load()
	ownIsNewer := own != nil && (last == nil || own.asked > last.asked)
	if ownIsNewer && len(s.others()) == 0 {
		last = own // there is nobody else to ask
	}
	if last == nil || now-last.asked >= hearingOld {
		return nil, 0
	}
	return last, now - last.asked
}

// askHearing asks all nodes for their sessions.
func (s *Server) askHearing(now time.Duration) {
	last := &sessionReport{now, sessionsOf(s.askAll(context.Background(), wanted.Part{}))}
	h := &s.hearers
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = last
	h.asking = false
}
