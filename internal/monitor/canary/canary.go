// Package canary decides from the state of BGP sessions whether a canary router accepted new rules. Its caller reports that to the leader.
package canary

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

// Node provides the replicated state and the sessions of the local speaker.
type Node interface {
	State() *policy.State
	SpeakerStatus(wanted.Part) wanted.Status
}

// Monitor tracks the sessions with canary routers. The zero value is ready to use, by one goroutine.
type Monitor struct {
	looked time.Time // the last poll; zero: never
	seen   map[policy.MitigationID]trial
}

// trial is the session with a canary's router as it was last seen.
type trial struct {
	router string
	up     bool
	since  time.Time // when it came up, or went down
}

// slack is how far two readings of the same moment may lie apart: times are counted back from when the status is taken.
const slack = time.Second

// Poll returns the results of the trials that have ended. A session that breaks meanwhile counts
// against the rules, whatever broke it: a router that crashes says nothing. One that was closed by us does not, and the trial begins
// again with the next session.
func (t *Monitor) Poll(node Node, now time.Time) (results []decide.CanaryRequest) {
	before := t.looked
	t.looked = now // first: a canary that is not in the State yet is sent after this
	st := node.State()
	if st.CanaryCount() == 0 {
		clear(t.seen)
		return nil
	}
	if t.seen == nil {
		t.seen = map[policy.MitigationID]trial{}
	}
	part := wanted.AllRoutes()
	for _, keys := range st.Canaries() {
		part.Keys = append(part.Keys, keys...)
	}
	slices.Sort(part.Keys)
	status := node.SpeakerStatus(part)
	for m, keys := range st.Canaries() {
		session := sessionWith(&status, m.Canary.Router)
		if session == nil {
			continue
		}
		req := decide.CanaryRequest{ID: m.ID, Router: m.Canary.Router}
		if t.ended(m, session, before) {
			req.Said = session.LastError
			results = append(results, req)
			continue
		}
		if sent, all := sentSince(session, keys); all && now.Sub(sent) >= m.Canary.Trial() {
			req.Accepted = true
			results = append(results, req)
		}
	}
	for id := range t.seen {
		if m, ok := st.Mitigation(id); !ok || !m.Announced() || m.Canary.Router == "" {
			delete(t.seen, id)
		}
	}
	return results
}

// ended reports whether the session with a canary's router broke since the canary began. A router may answer a rule with its end
// before anybody looks, so at the first look every end since the one before counts.
func (t *Monitor) ended(m *policy.Mitigation, session *wanted.SessionStatus, before time.Time) bool {
	up := session.State.Up()
	was, known := t.seen[m.ID]
	if !known || was.router != m.Canary.Router {
		t.seen[m.ID] = trial{m.Canary.Router, up, session.Since}
		if before.IsZero() || session.Since.Before(before) || session.EndedInOrder {
			return false
		}
		if !up || !session.LastErrorAt.Before(before) {
			t.seen[m.ID] = trial{router: m.Canary.Router, up: true} // so that it is told again if the leader does not get it now
			return true
		}
		return false
	}
	changed := session.Since.After(was.since.Add(slack))
	wentDown := was.up && (!up || changed)
	flappedBetweenPolls := !up && changed
	if (wentDown || flappedBetweenPolls) && !session.EndedInOrder {
		return true
	}
	t.seen[m.ID] = trial{m.Canary.Router, up, session.Since}
	return false
}

func sessionWith(st *wanted.Status, router string) *wanted.SessionStatus {
	for i := range st.Sessions {
		if st.Sessions[i].Router.Name == router {
			return &st.Sessions[i]
		}
	}
	return nil
}

// sentSince is when the last of the routes was written to the session, if all were.
func sentSince(session *wanted.SessionStatus, keys []flowspec.Key) (last time.Time, all bool) {
	left := make(map[flowspec.Key]bool, len(keys))
	for _, k := range keys {
		left[k] = true
	}
	for i := range session.Routes {
		r := &session.Routes[i]
		if !left[r.Key] || r.State != wanted.RouteSent {
			continue
		}
		delete(left, r.Key)
		if r.Since.After(last) {
			last = r.Since
		}
	}
	return last, len(left) == 0
}
