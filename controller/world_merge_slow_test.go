//go:build slow

package controller

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// acceptMergedRules gives a provider a FlowSpec peer with a small quota and merge_rules, fills its
// circuit, and adds a policy that discards every attack.
func (w *world) acceptMergedRules() {
	upstream := w.upstream("ua")
	peer := w.router("provider", 32, wanted.FlowSpec)
	peer.Provider = true
	peer.ASN = upstream.ASN
	peer.Profile = "bird"
	peer.MaxPrefix = pick(w.r, 3, 5, 10)
	peer.MaxEntries = 0
	upstream.FlowSpec = []string{peer.Name}
	upstream.MergeRules = true
	w.applyDocuments(peer, upstream, &inventory.Policy{Name: "discard", Priority: 99, Action: attack.Action{Kind: attack.Discard}, Lifetime: w.lifetime()})
	w.flood(upstream.Name)
}

// addLinkInMergedRule adds a link at an address that a merged rule covers, and often makes the
// leader fail afterwards. It reports whether there was such a rule.
func (w *world) addLinkInMergedRule() bool {
	s := w.newest()
	for _, r := range s.MergedRules() {
		covered := pick(w.r, r.Customers...)
		address := addressIn(w.r, pick(w.r, covered.Prefixes...))
		old, _ := s.Customer(covered.Customer)
		c := *old
		c.Links = append(slices.Clone(c.Links), inventory.Link{Prefix: netip.PrefixFrom(address, address.BitLen()-1).Masked(), State: inventory.LinkClean})
		w.applyDocuments(&c)
		if w.r.IntN(2) == 0 {
			w.loseLeaderIfAny()
		}
		return true
	}
	return false
}

// TestPropertyWorldMergedRules checks that no merged rule matches a link or other protected space,
// while links are added inside merged rules and leaders fail. Like TestPropertyWorldOffloads, it
// enforces only this invariant.
func TestPropertyWorldMergedRules(t *testing.T) {
	worlds := uint64(20)
	if testing.Short() {
		worlds = 3
	}
	links := 0
	first := flagValue[uint64](flagFirst)
	for seed := first; seed < first+worlds; seed++ {
		w, err := newWorld(seeded(seed), faults{latest: true, only: "nothing protected is acted on"})
		if err == nil {
			w.repeat(20*time.Minute, w.acceptMergedRules)
			w.repeat(20*time.Second, func() {
				if w.leader != nil {
					w.loads.baselines.Store(&baselineReport{checks: sparedBaselines(w.newest()), at: w.logTime()})
				}
			})
			w.repeat(5*time.Minute, func() {
				if w.addLinkInMergedRule() {
					links++
				}
			})
			err = w.run(0)
		}
		if err != nil {
			t.Fatalf("seed %d, step %d: %v\n\n%s", seed, w.steps, err, w.story(30))
		}
	}
	t.Logf("%d links were added inside merged rules", links)
	if links == 0 {
		t.Error("no link was added inside a merged rule, want at least one")
	}
}
