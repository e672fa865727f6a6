package bench_test

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/bgp/bgptest"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// witness is a router that keeps only hashes of its rules: the tables of 50 would take more of the machine than the nodes do.
type witness struct {
	*router
	seed maphash.Seed

	mu    sync.Mutex // guards rules
	rules map[bgptest.SessionID]map[uint64]struct{}
}

func newWitness(b *testing.B, at netip.Addr) *witness {
	b.Helper()
	w := &witness{seed: maphash.MakeSeed(), rules: make(map[bgptest.SessionID]map[uint64]struct{})}
	w.router = runRouter(b, 0, bgptest.Config{
		ASN: routerASN, Families: []flowspec.Family{flowspec.IPv4}, Addr: netip.AddrPortFrom(at, 0), Forgets: true, OnUpdate: w.hear,
	})
	return w
}

func (w *witness) hear(u bgptest.Update, _ bgptest.Table) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rules := w.rules[u.Session]
	if rules == nil {
		rules = make(map[uint64]struct{})
		w.rules[u.Session] = rules
	}
	for _, k := range u.Withdrawn {
		delete(rules, maphash.Comparable(w.seed, k))
	}
	for i := range u.Announced {
		rules[maphash.Comparable(w.seed, u.Announced[i].Key)] = struct{}{}
	}
}

// holds reports whether the router has so many sessions, each with all of these rules and at most so many others.
func (w *witness) holds(sessions int, keys []flowspec.Key, others int) bool {
	all := w.Sessions()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range all {
		if !s.Down.IsZero() {
			continue
		}
		rules := w.rules[s.ID]
		if sessions--; len(rules) < len(keys) || len(rules) > len(keys)+others {
			return false
		}
		for _, k := range keys {
			if _, has := rules[maphash.Comparable(w.seed, k)]; !has {
				return false
			}
		}
	}
	return sessions == 0
}
