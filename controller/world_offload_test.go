//go:build slow

package controller

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// acceptFlowSpec gives a provider a FlowSpec peer with a random Profile document, and changes the
// detection mode.
func (w *world) acceptFlowSpec() {
	restricted := &inventory.Profile{Name: "restricted", Base: "bird", Without: []profile.Feature{pick(w.r, profile.Lists, profile.Overlaps, "fragment")}}
	upstream := w.upstream("ua")
	peer := w.router("provider", 32, wanted.FlowSpec)
	peer.Provider = true
	peer.ASN = upstream.ASN
	peer.Profile = restricted.Name
	peer.MaxEntries = 0
	upstream.FlowSpec = []string{peer.Name}
	w.applyDocuments(restricted, peer, upstream)
	w.submit(operator, &decide.SetModeRequest{Mode: pick(w.r, inventory.DetectionMitigate, inventory.DetectionObserve), All: true})
}

// TestPropertyWorldOffloads checks that no FlowSpec rule for a provider matches a link or other
// protected space. It enforces only this invariant, because the others do not model a provider's
// routes and holds.
func TestPropertyWorldOffloads(t *testing.T) {
	worlds := uint64(20)
	if testing.Short() {
		worlds = 3
	}
	checked := 0
	// The hook set normally injects a fault. Here it only counts the routes for the provider.
	count := func(s *wanted.Set) {
		i := slices.IndexFunc(s.Routers, func(r wanted.Router) bool { return r.Name == "provider" })
		for _, route := range s.Routes {
			if i >= 0 && slices.Contains(route.Groups, s.Routers[i].Group) {
				checked++
			}
		}
	}
	first := flagValue[uint64](flagFirst)
	for seed := first; seed < first+worlds; seed++ {
		w, err := newWorld(seeded(seed), faults{latest: true, set: count, only: "nothing protected is acted on"})
		if err == nil {
			w.repeat(20*time.Minute, w.acceptFlowSpec)
			err = w.run(0)
		}
		if err != nil {
			t.Fatalf("seed %d, step %d: %v\n\n%s", seed, w.steps, err, w.story(30))
		}
	}
	t.Logf("%d routes for the provider were checked", checked)
	if checked == 0 {
		t.Error("no route for the provider was checked, want at least one offloaded mitigation")
	}
}
