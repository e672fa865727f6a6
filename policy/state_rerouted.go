package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/table"
)

// routeChangeLog records the keys of the routes that recent entries may have changed, so that
// Wanted can update its previous result instead of visiting all routes. It is not replicated, so it
// is empty in a restored State. It is not modified after the State has been published.
type rerouted struct {
	// state identifies the State that holds this log. It is nil if that State was not created by
	// Apply.
	state *table.Stamp
	// earlierStates describes the States after recent entries, oldest first. It is empty if they
	// are unknown.
	before []earlier
	last   *changedKey // newest key; nil if there is none
	noted  int         // number of keys ever recorded
}

// changedKey is a node in the linked list of changed route keys. States share the list, so the
// hundreds of States in a batch do not copy it.
type changedKey struct {
	key    flowspec.Key
	before *changedKey
}

// earlierState identifies the State after an earlier entry, and its position in the routeChangeLog.
type earlier struct {
	state *table.Stamp
	noted int // keys recorded up to that State
}

const (
	// maxRouteChanges is the number of changed route keys that a State can report. After more
	// changes than that, Wanted recomputes all routes.
	maxRerouted = 512
	// maxEarlierStates is the number of earlier entries from which changes can be reported. It
	// covers about one second in which attacks start and end constantly. A speaker that needed
	// longer than that for a Set would be given all routes anew, take even longer, and never catch
	// up.
	maxEarlier = 128
)

// successor returns the initial log for the State that Apply creates next. The argument newEntry is
// false if Apply processes another item of the same entry.
func (r rerouted) next(further bool) rerouted {
	if further && r.state == nil {
		return rerouted{state: new(table.Stamp)}
	}
	if further { // Several States may succeed the same one, so the slice is copied.
		r.before = slices.Concat(r.before[max(0, len(r.before)+1-maxEarlier):], []earlier{{r.state, r.noted}})
	}
	r.state = new(table.Stamp)
	return r
}

// record adds k to the log. After every maxRouteChanges keys, it truncates the list to that length.
func (r *rerouted) note(k flowspec.Key) {
	r.last = &changedKey{k, r.last}
	r.noted = r.noted + 1
	if r.noted%maxRerouted != 0 {
		return
	}
	keys := r.newest(maxRerouted)
	r.last = nil
	for _, k := range keys {
		r.last = &changedKey{k, r.last}
	}
}

// newestKeys returns the last n keys, in the order in which they changed.
func (r *rerouted) newest(n int) []flowspec.Key {
	keys := make([]flowspec.Key, n)
	for c := r.last; n > 0; c = c.before {
		n--
		keys[n] = c.key
	}
	return keys
}

// changedSince returns the keys of the routes that have changed since the State with the stamp m.
// The result known is false if that State is unknown or too old.
func (r *rerouted) since(m *table.Stamp) (keys []flowspec.Key, known bool) {
	if m == nil || m == r.state {
		return nil, m != nil
	}
	i := slices.IndexFunc(r.before, func(e earlier) bool { return e.state == m })
	if i < 0 || r.noted-r.before[i].noted > maxRerouted {
		return nil, false
	}
	return r.newest(r.noted - r.before[i].noted), true
}
