package bgp

import (
	"net/netip"
	"slices"
	"sync"
)

const (
	// cachedWrites is how many writes an updateCache holds.
	cachedWrites = 16
	// cachedChanges is how many changes such a write has at most. Longer ones are parts of a table, which goes to one router at a time.
	cachedChanges = 256
)

// updateCache holds the UPDATEs of the last writes of a speaker. Most routers are told the same changes at the same moment, and these are
// then encoded once. The zero value is empty; nil holds nothing.
type updateCache struct {
	mu     sync.Mutex // guards what follows
	writes [cachedWrites]cachedWrite
	next   int // the place of the oldest
}

// cachedWrite is some changes, and their UPDATEs for the sessions of one form. It is not changed.
type cachedWrite struct {
	form     pathForm
	changes  []wireChange
	messages []byte
}

// wireChange is all of a change that its octets depend on.
type wireChange struct {
	j         *judged
	withdraws bool
	nextHop   netip.Addr
}

func (c change) onWire() wireChange { return wireChange{c.j, c.duty == dutyWithdraw, c.nextHop()} }

// get returns the UPDATEs of just these changes, in this order. The caller does not change them.
func (u *updateCache) get(form pathForm, changes []change) (messages []byte, found bool) {
	if u == nil {
		return nil, false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for i := range u.writes {
		if w := &u.writes[i]; w.form == form && slices.EqualFunc(w.changes, changes, func(a wireChange, b change) bool { return a == b.onWire() }) {
			return w.messages, true
		}
	}
	return nil, false
}

// put keeps a copy of the UPDATEs of changes in place of the oldest write.
func (u *updateCache) put(form pathForm, changes []change, messages []byte) {
	if u == nil || len(changes) > cachedChanges {
		return
	}
	w := cachedWrite{form, make([]wireChange, len(changes)), slices.Clone(messages)}
	for i, c := range changes {
		w.changes[i] = c.onWire()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.writes[u.next], u.next = w, (u.next+1)%cachedWrites
}
