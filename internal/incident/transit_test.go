package incident_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// behindTransit returns the first attack while a circuit of 10 Gbps is full, or is not.
func (w *world) behindTransit(full bool) *pb.Attack {
	w.book.AttributeTransits(w.State(), []*pb.TransitLoad{{Upstream: "transit-a", CapacityBitsPerSecond: 10e9, Full: full}}, w.now)
	w.step(nil)
	return w.book.Rows(w.State(), "", w.now)[0].Proto(w.State())
}

func TestEdgeRuleDoesNotHoldAFullTransit(t *testing.T) {
	w := newWorld(t)
	w.report("flowmon", "a", attack.VectorDNSAmplification, 0.9, attack.SignalStart, "203.0.113.7/32")
	if a := w.behindTransit(true); len(a.GetTransits()) > 0 {
		t.Errorf("a small attack is blamed for the circuit: %v", a)
	}
	w.report("flowmon", "a", attack.VectorDNSAmplification, 9, attack.SignalUpdate, "203.0.113.7/32")
	a := w.behindTransit(true)
	if a.GetWhyCode() != string(incident.TransitFullCode) || !strings.Contains(a.GetProviderRequest(), "dst 203.0.113.7/32 proto udp sport 53") {
		t.Errorf("with a full circuit: %v", a)
	}
	if a := w.behindTransit(false); a.GetHit() || a.GetProviderRequest() != "" {
		t.Errorf("after the relief: %v", a)
	}
}

func TestDoubtfulTrafficOnAFullTransit(t *testing.T) {
	udp, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	for limit, want := range map[float64]string{0: "We have no filter", 6e9: "dst 203.0.113.7/32 proto udp => rate 6Gbps"} {
		w := newWorld(t)
		w.send(attack.Signal{
			AttackID: "a", Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.7/32")}, BitsPerSecond: 9e9,
			Inseparable: true, Doubtful: true, Proposal: &attack.Proposal{Matches: []flowspec.Match{udp}, LimitBitsPerSecond: limit, IngressRouters: 1},
		})
		a := w.behindTransit(true)
		if a.GetProposal() != nil || !strings.Contains(a.GetWhy(), "fills a transit circuit") || !strings.Contains(a.GetProviderRequest(), want) {
			t.Errorf("want no edge rule, and a request with %q: %v", want, a)
		}
	}
}
