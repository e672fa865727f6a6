// Package members tracks whether the other nodes of the cluster respond, and how their clocks differ
// from this node's. Package api probes the nodes, and package notify raises the alerts.
package members

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/lib/skew"
)

// State is what this node has observed of another.
type State struct {
	ID string
	// FailingSince is the time of the first failed probe since the last response. It is zero if the
	// node responded to the latest probe. Counting from the last response would blame the node for a
	// pause of this one.
	FailingSince time.Time
	// Failure describes why the latest probe failed.
	Failure string
	// ClockOffset is how far the node's wall clock is ahead of this node's. It is 0 if the clocks
	// agree, or if the node does not tell its time.
	ClockOffset time.Duration
}

// Tracker holds the State of each other node. The zero value is ready to use, and it is safe for
// concurrent use.
type Tracker struct {
	mu   sync.Mutex // guards byID and its values
	byID map[string]*member
}

type member struct {
	failingSince time.Time
	failure      string
	clock        skew.Clock
}

// SetMembers sets the IDs of the other nodes. Results for any other ID are ignored.
func (t *Tracker) SetMembers(ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.byID
	t.byID = map[string]*member{}
	for _, id := range ids {
		if t.byID[id] = before[id]; before[id] == nil {
			t.byID[id] = &member{}
		}
	}
}

func (t *Tracker) update(id string, change func(*member)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byID[id]; m != nil {
		change(m)
	}
}

// RecordFailure records that a probe of a node has just failed.
func (t *Tracker) RecordFailure(id, why string, now time.Time) {
	t.update(id, func(m *member) {
		if m.failingSince.IsZero() {
			*m = member{failingSince: now}
		}
		m.failure = why
	})
}

// RecordResponse records that a node has responded to a probe.
func (t *Tracker) RecordResponse(id string) {
	t.update(id, func(m *member) {
		m.failingSince = time.Time{}
		m.failure = ""
	})
}

// RecordTime records that a node's clock showed the time remote at some moment between the local
// times sent and received.
func (t *Tracker) RecordTime(id string, remote, sent, received time.Time) {
	t.update(id, func(m *member) { m.clock.Observe(remote, sent, received) })
}

// ClockOffset returns the State.ClockOffset of a node, or 0 if the node is unknown.
func (t *Tracker) ClockOffset(id string) (offset time.Duration) {
	t.update(id, func(m *member) { offset = m.clock.Offset() })
	return offset
}

// States returns the states of the other nodes, sorted by ID.
func (t *Tracker) States() []State {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []State
	for _, id := range slices.Sorted(maps.Keys(t.byID)) {
		m := t.byID[id]
		out = append(out, State{ID: id, FailingSince: m.failingSince, Failure: m.failure, ClockOffset: m.clock.Offset()})
	}
	return out
}

// ClockDifferences returns a phrase such as "node n2 is 1h0m0s ahead" for each node whose clock
// differs from this node's.
func (t *Tracker) ClockDifferences() (phrases []string) {
	for _, m := range t.States() {
		if m.ClockOffset != 0 {
			phrases = append(phrases, "node "+m.ID+" is "+skew.Describe(m.ClockOffset))
		}
	}
	return phrases
}
