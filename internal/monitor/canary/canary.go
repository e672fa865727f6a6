// Package canary determines from the state of BGP sessions whether a canary router, which receives
// new rules before the other routers do, has accepted those rules. Package api polls a Monitor and
// reports its results to the leader.
package canary

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

// Node provides the replicated state and the session status of the local BGP speaker.
type Node interface {
	State() *policy.State
	SpeakerStatus(wanted.Part) wanted.Status
}

// Monitor tracks the BGP sessions with canary routers. The zero value is ready to use. A Monitor is
// not safe for concurrent use.
type Monitor struct {
	lastPoll time.Time // zero before the first poll
	sessions map[record.MitigationID]sessionSnapshot
}

// sessionSnapshot holds the last observed state of the BGP session with a canary router.
type sessionSnapshot struct {
	router string
	up     bool
	since  time.Time // when the session came up or went down
}

// timestampTolerance is the maximum difference between two readings of the same event's time. The
// readings vary because times are computed backwards from the moment at which the status is read.
const timestampTolerance = time.Second

// Poll returns the results of the canary trials that have ended. In a canary trial, one router
// receives a mitigation's rules before the others do. A failure of its BGP session during the trial
// counts as a rejection of the rules whatever the cause, because a router that crashes reports no
// error. An orderly shutdown (Cease) does not count, and the trial restarts with the next session.
func (t *Monitor) Poll(node Node, now time.Time) (results []decide.CanaryRequest) {
	previousPoll := t.lastPoll
	// Set lastPoll before reading the state. The rules of any canary trial that is missing from
	// that state are then sent after lastPoll.
	t.lastPoll = now
	st := node.State()
	if st.CanaryCount() == 0 {
		clear(t.sessions)
		return nil
	}
	if t.sessions == nil {
		t.sessions = map[record.MitigationID]sessionSnapshot{}
	}
	part := wanted.AllRoutes()
	for _, keys := range st.Canaries() {
		part.Keys = append(part.Keys, keys...)
	}
	slices.Sort(part.Keys)
	status := node.SpeakerStatus(part)
	for m, keys := range st.Canaries() {
		session := findSession(&status, m.Canary.Router)
		if session == nil {
			continue
		}
		req := decide.CanaryRequest{ID: m.ID, Router: m.Canary.Router}
		if t.sessionFailed(m, session, previousPoll) {
			req.Said = session.LastError
			results = append(results, req)
			continue
		}
		if sent, all := lastSentTime(session, keys); all && now.Sub(sent) >= m.Canary.Trial() {
			req.Accepted = true
			results = append(results, req)
		}
	}
	for id := range t.sessions {
		if m, ok := st.Mitigation(id); !ok || !m.Announced() || m.Canary.Router == "" {
			delete(t.sessions, id)
		}
	}
	return results
}

// sessionFailed reports whether the session with the canary router of m has failed since the canary
// trial began. A router may drop the session in response to a rule before the monitor has noticed
// the trial. On the first poll of a trial, any failure since previousPoll therefore counts.
func (t *Monitor) sessionFailed(m *record.Mitigation, session *wanted.SessionStatus, previousPoll time.Time) bool {
	up := session.State.Up()
	was, known := t.sessions[m.ID]
	if !known || was.router != m.Canary.Router {
		t.sessions[m.ID] = sessionSnapshot{m.Canary.Router, up, session.Since}
		if previousPoll.IsZero() || session.Since.Before(previousPoll) || session.EndedInOrder {
			return false
		}
		if !up || !session.LastErrorAt.Before(previousPoll) {
			// Record the session as up, so that the next poll reports the failure again if the
			// leader misses this report.
			t.sessions[m.ID] = sessionSnapshot{router: m.Canary.Router, up: true}
			return true
		}
		return false
	}
	changed := session.Since.After(was.since.Add(timestampTolerance))
	wentDown := was.up && (!up || changed)
	flappedBetweenPolls := !up && changed
	if (wentDown || flappedBetweenPolls) && !session.EndedInOrder {
		return true
	}
	t.sessions[m.ID] = sessionSnapshot{m.Canary.Router, up, session.Since}
	return false
}

func findSession(st *wanted.Status, router string) *wanted.SessionStatus {
	for i := range st.Sessions {
		if st.Sessions[i].Router.Name == router {
			return &st.Sessions[i]
		}
	}
	return nil
}

// lastSentTime returns the time at which the last of the routes with the given keys was sent in the
// session, and whether all of them have been sent.
func lastSentTime(session *wanted.SessionStatus, keys []flowspec.Key) (last time.Time, all bool) {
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
