package incident_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackWithTransitLoad reports a transit circuit of 10 Gbit/s as full or not full, advances one
// step, and returns the first attack.
func (w *testLeader) attackWithTransitLoad(full bool) *pb.Attack {
	w.t.Helper()
	if _, known := w.State().Upstream("transit-a"); !known {
		w.addUpstream()
	}
	gigabits := 4.0
	if full {
		gigabits = 10
	}
	w.observe(w.reading(gigabits, 0))
	w.step(nil)
	return w.store.MergedAttacks(w.State(), "", w.now)[0].Proto(w.State())
}

// TestLargeAttackOnFullTransitNeedsProviderFilter checks that a mitigated attack of 9 Gbit/s on a
// full 10 Gbit/s transit circuit gets the reason TransitFullCode and a prepared request to the
// provider. A small attack is not blamed for the circuit, and the request disappears once the
// circuit is no longer full.
func TestLargeAttackOnFullTransitNeedsProviderFilter(t *testing.T) {
	w := newTestLeader(t)
	w.report("flowmon", "a", attack.VectorDNSAmplification, 0.9, attack.SignalStart, "203.0.113.7/32")
	if a := w.attackWithTransitLoad(true); len(a.GetTransits()) > 0 {
		t.Errorf("0.9 Gbit/s on a full circuit: attack = %v, want no transits", a)
	}
	w.report("flowmon", "a", attack.VectorDNSAmplification, 9, attack.SignalUpdate, "203.0.113.7/32")
	a := w.attackWithTransitLoad(true)
	if a.GetWhyCode() != string(incident.TransitFullCode) || !strings.Contains(a.GetProviderRequest(), "dst 203.0.113.7/32 proto udp sport 53") {
		t.Errorf("9 Gbit/s on a full circuit: attack = %v, want reason TransitFullCode and a provider request for UDP source port 53", a)
	}
	if a := w.attackWithTransitLoad(false); a.GetHit() || a.GetProviderRequest() != "" {
		t.Errorf("circuit no longer full: attack = %v, want Hit false and no provider request", a)
	}
}

// TestIneffectiveProviderFilterAdvisesACall checks that the explanation advises calling the
// provider if the circuit is still full record.OffloadSettles after a filter was requested, even if
// the detector reports only once.
func TestIneffectiveProviderFilterAdvisesACall(t *testing.T) {
	w := newTestLeader(t)
	write := func(r decide.Request) {
		t.Helper()
		out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
		if err != nil || len(out.Decision.Changes) == 0 {
			t.Fatalf("Write(): error %v, decision %+v; want no error and at least one change", err, out.Decision)
		}
	}
	const capacity = 10e9 / 8
	write(&decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Router{
			Name: "peer-a", Group: "edge", Address: netip.MustParseAddr("192.0.2.41"), ASN: 64510, Profile: "bird", MaxPrefix: 100,
			Validation: inventory.ValidationDisabled, Provider: true,
		},
		&inventory.Upstream{Name: "transit-a", ASN: 64510, Capacity: capacity, FlowSpec: []string{"peer-a"}},
	}})
	w.report("flowmon", "a", attack.VectorDNSAmplification, 9, attack.SignalStart, "203.0.113.7/32")
	write(&decide.OffloadRequest{
		Reports: []record.AttackReport{{ID: 1, At: w.now, Confidence: 1, Rate: 0.9 * capacity}},
		Loads:   []record.LinkLoad{{Upstream: "transit-a", Rate: capacity, At: w.now, Source: "flowmon"}},
	})
	for _, want := range []string{"has just asked the provider", "so call the provider"} {
		if got := w.attackWithTransitLoad(true).GetWhy(); !strings.Contains(got, want) {
			t.Errorf("Why = %q, want it to contain %q", got, want)
		}
		w.runFor(record.OffloadSettles)
	}
}

// TestDoubtfulAttackOnFullTransitGetsNoEdgeRule checks that no rule is proposed for our own routers
// if possibly legitimate traffic fills a transit circuit. The request to the provider may contain
// the detector's rate limit, but not a discard.
func TestDoubtfulAttackOnFullTransitGetsNoEdgeRule(t *testing.T) {
	udp, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	for limit, want := range map[float64]string{0: "We have no filter", 6e9: "dst 203.0.113.7/32 proto udp => rate 6Gbps"} {
		w := newTestLeader(t)
		w.reportSignal(attack.Signal{
			AttackID: "a", Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.7/32")},
			Inseparable: true, Doubtful: true, Proposal: &attack.Proposal{Matches: []flowspec.Match{udp}, LimitBitsPerSecond: limit, IngressRouters: 1},
		})
		a := w.attackWithTransitLoad(true)
		if a.GetProposal() != nil || !strings.Contains(a.GetWhy(), "fills a transit circuit") || !strings.Contains(a.GetProviderRequest(), want) {
			t.Errorf("limit %g: attack = %v, want no proposal, a reason that cites the transit circuit, and a provider request with %q", limit, a, want)
		}
	}
}
