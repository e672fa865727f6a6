package decide_test

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

func ownNetwork(mitigate bool) *inventory.Network {
	return &inventory.Network{Name: "own", Aggregates: pfxs("10.0.0.0/16", "2001:db8:8000::/36"), MitigateUnassigned: mitigate}
}

// unassignedWorld returns a world with ownNetwork, in which all unassigned addresses are silent.
func unassignedWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t)
	w.must(record.Mitigated, reason.Applied, applyOf(ownNetwork(true), rtbhRouter("rtbh-1", "127.0.0.21", 100, flowspec.IPv4)))
	w.outbound = &record.OutboundCheck{At: w.now, Checked: ownNetwork(true).Aggregates}
	return w
}

func senderAt(address netip.Addr) record.UnassignedSender {
	return record.UnassignedSender{Address: address, Network: netip.PrefixFrom(address, 24).Masked()}
}

// TestUnassignedRulesNeedOptInAndNoOutboundTraffic checks that a signal or manual request for
// addresses of no customer is mitigated only if mitigate_unassigned is set and a recent, complete
// check of outbound flows shows that none of them sends. Each refusal must name its cause and a
// remedy.
func TestUnassignedRulesNeedOptInAndNoOutboundTraffic(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(*world)
		text   string // substring of the refusal; empty if the rule is permitted
	}{
		{"silent", func(*world) {}, ""},
		{"no setting", func(w *world) { w.decide(applyOf(ownNetwork(false))) }, "mitigate_unassigned: true"},
		{"no check", func(w *world) { w.outbound = nil }, "not checked"},
		{"stale check", func(w *world) { w.now = w.now.Add(time.Minute) }, "1m0s old"},
		{"other addresses checked", func(w *world) { w.outbound.Checked = pfxs("10.0.4.0/23") }, "for these addresses"},
		{"gap", func(w *world) {
			w.outbound.Gaps = map[flowspec.Family]record.OutboundGap{flowspec.IPv4: {Problem: "no outbound flows"}}
		}, "no outbound flows"},
		{"gap in the other family", func(w *world) {
			w.outbound.Gaps = map[flowspec.Family]record.OutboundGap{flowspec.IPv6: {Problem: "no outbound flows"}}
		}, ""},
		{"sender", func(w *world) {
			w.outbound.Senders = []record.UnassignedSender{senderAt(netip.MustParseAddr("10.0.6.2"))}
		}, "traffic from 10.0.6.2"},
	} {
		t.Run(row.name, func(t *testing.T) {
			for _, request := range []decide.Request{discard("10.0.4.0/22"), signal("a", 1, attack.VectorNTPAmplification, pfxs("10.0.4.0/22"))} {
				w := unassignedWorld(t)
				row.change(w)
				if row.text != "" {
					expectText(t, w.must(record.Refused, reason.TargetUnassigned, request).Verdict.Reason, row.text, "tidegate upstream request")
				} else if d := w.decide(request); d.Verdict.Kind != record.Mitigated || d.Mitigations[0].Customer != record.UnassignedID {
					t.Errorf("%T: verdict = %+v, want a mitigation on unassigned space", request, d.Verdict)
				}
			}
		})
	}
}

// TestUnassignedSpaceIsNeverBlackholed checks that a blackhole is refused where rules are permitted.
func TestUnassignedSpaceIsNeverBlackholed(t *testing.T) {
	d := unassignedWorld(t).must(record.Refused, reason.TargetUnassigned, blackhole("10.0.4.1/32"))
	expectText(t, d.Verdict.Reason, "never blackholed")
}

// TestUnassignedRuleEndsAfterLongFlowDataGap checks that a running rule survives the restart of a
// collector, but not a lasting lack of outbound flows.
func TestUnassignedRuleEndsAfterLongFlowDataGap(t *testing.T) {
	w := unassignedWorld(t)
	w.must(record.Mitigated, reason.Started, discard("2001:db8:8000::/48"))
	// A gap is tolerated for less than 3 minutes.
	w.outbound.Gaps = map[flowspec.Family]record.OutboundGap{flowspec.IPv6: {Problem: "no flows", For: 90 * time.Second}}
	w.must(record.Observed, reason.NothingToDo, &decide.ReviewUnassignedRequest{})
	w.outbound.Gaps[flowspec.IPv6] = record.OutboundGap{Problem: "no flows", For: 3 * time.Minute}
	w.must(record.Ended, reason.NothingLeft, &decide.ReviewUnassignedRequest{})
}

// TestPropertyUnassignedRulesSpareUsedAddresses plays random requests, changes of the inventory and
// senders. After each step, no route may overlap a link, a block or a sender, and a route on
// unassigned space must be a FlowSpec rule that the setting permits and that spares all customers.
func TestPropertyUnassignedRulesSpareUsedAddresses(t *testing.T) {
	routesSeen := 0
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		draw := func(shortest, longest int) netip.Prefix {
			address := netip.AddrFrom4([4]byte{10, 0, byte(random.IntN(16)), byte(random.IntN(256))})
			return netip.PrefixFrom(address, shortest+random.IntN(longest-shortest+1)).Masked()
		}
		w := unassignedWorld(t)
		// These lists record the accepted changes independently of the State.
		var protected, official []netip.Prefix
		permitted := true
		applied := func(doc inventory.Document) bool { return w.decide(applyOf(doc)).Verdict.Kind == record.Mitigated }
		for step := range 60 {
			w.now = w.now.Add(5 * time.Second)
			w.outbound.At = w.now
			name := "n" + w.now.Format("150405")
			switch link := draw(30, 31); random.IntN(12) {
			case 0:
				if applied(&inventory.ProtectedBlock{Name: name, Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{link}}) {
					protected = append(protected, link)
				}
			case 1:
				prefix := draw(24, 26)
				links := []inventory.Link{{Prefix: link, PE: "pe1", Interface: name, State: inventory.LinkInUse}}
				if applied(&inventory.Customer{ID: inventory.CustomerID(name), Official: []netip.Prefix{prefix}, Links: links}) {
					protected = append(protected, link)
					official = append(official, prefix)
				}
			case 2:
				if mitigate := random.IntN(3) > 0; applied(ownNetwork(mitigate)) {
					permitted = mitigate
				}
			case 3:
				w.outbound.Senders = append(w.outbound.Senders, senderAt(link.Addr()))
				w.decide(&decide.ReviewUnassignedRequest{})
			case 4:
				w.decide(blackhole(draw(32, 32).String()))
			case 5, 6, 7:
				w.decide(discard(draw(22, 32).String()))
			default:
				w.decide(signal("a"+name[len(name)-2:], uint64(step+1), attack.VectorNTPAmplification, []netip.Prefix{draw(22, 32)}))
			}

			set := w.s.Wanted(policy.WantedInput{}).Set
			if !permitted && len(set.Unassigned) > 0 {
				t.Fatalf("seed %d, step %d: Set.Unassigned = %v without mitigate_unassigned, want none", seed, step, set.Unassigned)
			}
			inUse := slices.Clone(official)
			for _, sender := range w.outbound.Senders {
				inUse = append(inUse, sender.Network)
			}
			for m := range w.s.Active() {
				for _, destination := range m.Cut.Pieces {
					if slices.ContainsFunc(protected, destination.Overlaps) {
						t.Fatalf("seed %d, step %d: M%d covers protected space at %s", seed, step, m.ID, destination)
					}
					if m.Customer != record.UnassignedID {
						continue
					}
					routesSeen++
					_, guardPermits := space.Holding(set.Unassigned, destination)
					if !guardPermits || m.Action.RouteKind() != wanted.FlowSpec || slices.ContainsFunc(inUse, destination.Overlaps) {
						t.Fatalf("seed %d, step %d: M%d does %s at %s, want FlowSpec within %v and outside %v", seed, step, m.ID, m.Action, destination, set.Unassigned, inUse)
					}
				}
			}
		}
	}
	if routesSeen == 0 {
		t.Error("no step had a rule on unassigned space, want the test to exercise some")
	}
}
