package bench_test

import (
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// bitmapRouter is a router that stores only one bit for each rule. The full tables of 50 routers
// would use more of the machine than the nodes do, and would delay the detector and the first
// router, which also run in this process.
type bitmapRouter struct {
	*router
	*keyNumbers
	rules     map[receiver.SessionID]*ruleSet // guarded by mu, as is rejection
	rejection rejectionRule
}

// rejectionRule describes when and how a router ends its sessions. The zero value ends none.
type rejectionRule struct {
	notification receiver.Notification
	// rejects reports whether to reject the UPDATE u. The argument rules is the session's number of
	// rules after that UPDATE.
	rejects func(u receiver.Update, rules int) bool
	after   receiver.SessionID // only sessions with a higher ID are ended
}

// keyNumbers assigns a number to each key. All bitmapRouters share it.
type keyNumbers struct {
	mu sync.Mutex // guards the field "of", and the rules of all bitmapRouters
	of map[flowspec.Key]int
}

func (k *keyNumbers) number(key flowspec.Key) int {
	n, known := k.of[key]
	if !known {
		n = len(k.of)
		k.of[key] = n
	}
	return n
}

// ruleSet is the set of rules of one session.
type ruleSet struct {
	bits     []uint64 // indexed by key number
	size     int
	rejected bool // whether the router has rejected an UPDATE
}

func (s *ruleSet) has(number int) bool {
	return number/64 < len(s.bits) && s.bits[number/64]&(1<<(number%64)) != 0
}

func (s *ruleSet) put(number int, there bool) {
	if s.has(number) == there {
		return
	}
	for len(s.bits) <= number/64 {
		s.bits = append(s.bits, 0)
	}
	s.bits[number/64] ^= 1 << (number % 64)
	if there {
		s.size++
	} else {
		s.size--
	}
}

func newBitmapRouter(b *testing.B, at netip.Addr, numbers *keyNumbers) *bitmapRouter {
	b.Helper()
	w := &bitmapRouter{keyNumbers: numbers, rules: make(map[receiver.SessionID]*ruleSet)}
	w.router = runRouter(b, 0, receiver.Config{
		ASN: routerASN, Families: []flowspec.Family{flowspec.IPv4}, Addr: netip.AddrPortFrom(at, 0), CountOnly: true, OnUpdate: w.onUpdate,
	})
	return w
}

func (w *bitmapRouter) onUpdate(u receiver.Update, _ receiver.Table) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rules := w.rules[u.Session]
	if rules == nil {
		rules = &ruleSet{}
		w.rules[u.Session] = rules
	}
	for _, k := range u.Withdrawn {
		rules.put(w.number(k), false)
	}
	for _, k := range u.Keys {
		rules.put(w.number(k), true)
	}
	if o := w.rejection; o.rejects != nil && u.Session > o.after && !rules.rejected && o.rejects(u, rules.size) {
		rules.rejected = true
		go w.Reset(u.Session, o.notification) //nolint:errcheck // the session may have ended meanwhile
	}
}

func (w *bitmapRouter) setRejection(o rejectionRule) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rejection = o
}

// hasRules reports whether the router has the given number of established sessions, each with the
// rules of all the given keys. The argument others is the number of further rules that a session
// may have.
func (w *bitmapRouter) hasRules(sessions int, keys []flowspec.Key, others int) bool {
	all := w.Sessions()
	w.mu.Lock()
	defer w.mu.Unlock()
	var up []*ruleSet
	for _, s := range all {
		if !s.Down.IsZero() {
			continue
		}
		rules := w.rules[s.ID]
		if rules == nil || rules.rejected || rules.size < len(keys) || rules.size > len(keys)+others {
			return false
		}
		up = append(up, rules)
	}
	// Check the keys last, because looking them up blocks all routers.
	return len(up) == sessions && !slices.ContainsFunc(keys, func(k flowspec.Key) bool {
		number := w.number(k)
		return slices.ContainsFunc(up, func(rules *ruleSet) bool { return !rules.has(number) })
	})
}
