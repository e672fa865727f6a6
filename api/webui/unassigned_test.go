package webui

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestFloodOnUnassignedAddressesIsShownOnlyToStaff checks that the pages show a flood on unassigned
// space to the staff under that name and with working advice, and not at all to a customer.
func TestFloodOnUnassignedAddressesIsShownOnlyToStaff(t *testing.T) {
	s := newSite(t)
	network := &inventory.Network{Name: "own", Aggregates: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15")}}
	if err := s.cluster.Put(&policy.PutDocument{Document: network}); err != nil {
		t.Fatal(err)
	}
	state := s.cluster.State()
	sig := attack.Signal{
		Source: "flowmon", AttackID: "a", Seq: 1, Kind: attack.SignalStart, Vector: attack.VectorNTPAmplification, BitsPerSecond: 8e9,
		Targets: []netip.Prefix{netip.MustParsePrefix("198.19.4.0/22")}, DetectedAt: time.Now(),
	}
	verdict := decide.Decide(state, &decide.SignalRequest{Signal: sig}, policy.Entry{At: state.At(), By: "detector/flowmon"}).Verdict
	s.attacks.Add(state, &sig, verdict, time.Now(), incident.Facts{})
	s.attacks.Tick(state, true, time.Now())
	s.checkPage("operator/olga", "/", "Our unassigned space is under attack", "tidegate upstream request")
	s.checkPage("operator/olga", "/attacks", "our unassigned space", "198.19.4.0/22")
	s.checkPage("operator/olga", "/incidents/"+s.attacks.Snapshot()[0].GetId(), "Unassigned space", "!Other incidents of this customer")
	s.checkPage("customer/uni-a/carl", "/attacks", "!198.19.4.0")
}
