package notify

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// floodUnassigned adds an aggregate to the inventory, and reports a flood on an unassigned /22 in it.
func (w *circuitFixture) floodUnassigned() {
	w.t.Helper()
	network := &inventory.Network{Name: "own", Aggregates: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15")}}
	if err := w.Put(&policy.PutDocument{Document: network}); err != nil {
		w.t.Fatal(err)
	}
	w.sendSignal("carpet", "udp_flood", 8, attack.SignalStart, "198.19.4.0/22")
}

// TestFloodOnUnassignedSpacePagesOnce checks that a flood on unassigned addresses raises one page,
// which names the address space and a command that works for it.
func TestFloodOnUnassignedSpacePagesOnce(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.floodUnassigned()
	w.run(usualLoad, 40)
	w.wantPaged("after 40 seconds", alertInfrastructureAttacked)
	for _, page := range w.pages {
		text := page.Annotations["summary"] + " " + page.Annotations["description"]
		if !strings.Contains(text, "unassigned space 198.19.4.0/22") || !strings.Contains(text, "tidegate upstream request") {
			t.Errorf("the page says %q, want it to name the unassigned space and tidegate upstream request", text)
		}
	}
}

// TestOnlyCircuitPagesIfFloodOnUnassignedSpaceFillsIt checks that only the circuit pages if a flood
// on unassigned addresses fills it, and that its incident attributes the flood to unassigned space.
func TestOnlyCircuitPagesIfFloodOnUnassignedSpaceFillsIt(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.floodUnassigned()
	w.run(fullLoad, 40)
	w.wantPaged("after 40 seconds", circuitPage)
	floods := w.store.CircuitIncidents()[0].GetCircuit().GetFloods()
	if len(floods) != 1 || floods[0].GetOwner() != "unassigned" || len(floods[0].GetCustomers()) > 0 {
		t.Errorf("the circuit lists the floods %v, want one on unassigned space without customers", floods)
	}
}
