package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/table"
)

// routeChangeLog records the keys of the routes that recent log entries may have changed, so that
// State.Wanted can update its previous result instead of visiting all routes. It is not replicated,
// so it is empty in a restored State. It is not modified after the State has been published.
type routeChangeLog struct {
	// state identifies the State that holds this log. It is nil if that State was not created by
	// Apply.
	state *table.Stamp
	// earlierStates describes the States after recent entries, oldest first. It is empty if they
	// are unknown.
	earlierStates []earlierState
	last          *changedKey // newest key; nil if there is none
	total         int         // number of keys ever recorded
}

// changedKey is a node in the linked list of changed route keys. States share the list, so the
// hundreds of States in a batch do not copy it.
type changedKey struct {
	key  flowspec.Key
	prev *changedKey
}

// earlierState identifies the State after an earlier entry, and its position in the routeChangeLog.
type earlierState struct {
	state *table.Stamp
	total int // keys recorded up to that State
}

const (
	// maxRouteChanges is the number of changed route keys that a State can report. After more
	// changes than that, State.Wanted recomputes all routes.
	maxRouteChanges = 512
	// maxEarlierStates is the number of earlier log entries since which a State can report its
	// changed routes. It covers about one second during which attacks start and end constantly. If
	// a speaker needed longer than that to process one wanted.Set, all routes would be recomputed
	// for it, so it would take even longer and never catch up.
	maxEarlierStates = 128
)

// logForNextState returns the initial log for the State that Apply creates next. The argument
// newEntry is false if Apply processes another item of the same entry.
func (r routeChangeLog) logForNextState(newEntry bool) routeChangeLog {
	if newEntry && r.state == nil {
		return routeChangeLog{state: new(table.Stamp)}
	}
	if newEntry { // Several States may succeed the same one, so the slice is copied.
		r.earlierStates = slices.Concat(r.earlierStates[max(0, len(r.earlierStates)+1-maxEarlierStates):], []earlierState{{r.state, r.total}})
	}
	r.state = new(table.Stamp)
	return r
}

// recordChangedKey adds k to the log. After every maxRouteChanges keys, it truncates the list to
// that length.
func (r *routeChangeLog) recordChangedKey(k flowspec.Key) {
	r.last = &changedKey{k, r.last}
	r.total++
	if r.total%maxRouteChanges != 0 {
		return
	}
	keys := r.newestKeys(maxRouteChanges)
	r.last = nil
	for _, k := range keys {
		r.last = &changedKey{k, r.last}
	}
}

// newestKeys returns the last n keys, in the order in which they changed.
func (r *routeChangeLog) newestKeys(n int) []flowspec.Key {
	keys := make([]flowspec.Key, n)
	for c := r.last; n > 0; c = c.prev {
		n--
		keys[n] = c.key
	}
	return keys
}

// changedSince returns the keys of the routes that have changed since the State that the stamp m
// identifies. The second result is false if that State is unknown or too old.
func (r *routeChangeLog) changedSince(m *table.Stamp) (keys []flowspec.Key, known bool) {
	if m == nil || m == r.state {
		return nil, m != nil
	}
	i := slices.IndexFunc(r.earlierStates, func(e earlierState) bool { return e.state == m })
	if i < 0 || r.total-r.earlierStates[i].total > maxRouteChanges {
		return nil, false
	}
	return r.newestKeys(r.total - r.earlierStates[i].total), true
}
