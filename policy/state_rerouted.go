package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/table"
)

// rerouted names the routes in which a State may differ from those of the last entries, so that who has made something of
// all routes of one of them need not look at all of them again. It is not part of what is replicated: a State that was
// restored does not know it. It is not changed once the State is handed out.
type rerouted struct {
	state  *table.Stamp // of the State itself; nil for one that was not made by Apply
	before []earlier    // the States of the last entries, the newest last; none: unknown
	last   *changedKey  // nil: none is remembered
	noted  int          // how many keys were noted, ever
}

// changedKey is a link of a list that the States share: a batch has hundreds of them, and none copies it.
type changedKey struct {
	key    flowspec.Key
	before *changedKey
}

// earlier is the State of an earlier entry.
type earlier struct {
	state *table.Stamp
	noted int // by then
}

const (
	// maxRerouted is how many changed routes a State remembers; when one entry changes more, all are to be looked at.
	maxRerouted = 512
	// maxEarlier is how many entries it remembers: those of a second in which attacks come and go. A speaker that took longer for a Set than this
	// reaches would get all routes anew, take longer still, and never be done.
	maxEarlier = 128
)

// next is what the State after an Apply begins with; further is false if that is another item of the same entry.
func (r rerouted) next(further bool) rerouted {
	if further && r.state == nil {
		return rerouted{state: new(table.Stamp)}
	}
	if further { // other States may follow the same one, so the list is a new one
		r.before = slices.Concat(r.before[max(0, len(r.before)+1-maxEarlier):], []earlier{{r.state, r.noted}})
	}
	r.state = new(table.Stamp)
	return r
}

// note adds a key, and now and then forgets those that are too many.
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

// newest returns the last n keys, in the order in which they changed.
func (r *rerouted) newest(n int) []flowspec.Key {
	keys := make([]flowspec.Key, n)
	for c := r.last; n > 0; c = c.before {
		n--
		keys[n] = c.key
	}
	return keys
}

// since returns the keys of the routes that changed since the State with the stamp m; known is false if that is too long ago.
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
