package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// providerDestinations returns the destinations of the routes that the node's speaker must send to
// the router named "provider".
func (n *node) providerDestinations() string {
	set, _ := n.speaker.get()
	var all []netip.Prefix
	for _, router := range set.Routers {
		for _, route := range set.Routes {
			if destination, _ := route.Rule.Match.Destination(); router.Name == "provider" && slices.Contains(route.Groups, router.Group) {
				all = append(all, destination)
			}
		}
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	return fmt.Sprint(all)
}

// TestMergedRuleSurvivesLeaderChange checks that a merged rule waits for the baseline checks, and
// stays on all nodes when the leader fails. The new leader, which has neither loads nor baselines,
// must still exclude a link that is added.
func TestMergedRuleSurvivesLeaderChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		customer := func(n int) *inventory.Customer {
			return &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", n)), Official: []netip.Prefix{pfx(fmt.Sprintf("10.0.%d.0/24", n))}}
		}
		docs := append(baseDocuments(), &inventory.Router{
			Name: "provider", Group: "edge", Address: netip.MustParseAddr("127.0.0.41"), ASN: 64510, Profile: "bird", MaxPrefix: 10,
			Validation: inventory.ValidationDisabled, Provider: true,
		}, &inventory.Upstream{Name: "transit", ASN: 64510, Capacity: 10e9 / 8, FlowSpec: []string{"provider"}, MergeRules: true})
		for n := range 32 {
			docs = append(docs, customer(n))
		}
		match, err := flowspec.ParseMatch("ipv4 proto udp sport 53 len 1200-1480")
		if err != nil {
			t.Fatal(err)
		}
		l := cl.leader()
		l.write(Command{By: operator, Reason: "test", Request: &decide.ApplyRequest{Documents: docs}})
		// Every third customer is attacked. The 11 rules exceed the provider's MaxPrefix of 10.
		for n := 0; n < 32; n += 3 {
			sig := signal("fnm", itoa(n), 1, customer(n).Official[0].String())
			sig.Signatures = []attack.Signature{{Match: match}}
			l.report(sig)
		}
		// The circuit to the provider is full.
		l.reportLoad(1)
		time.Sleep(3 * time.Second)
		for _, r := range l.c.State().MergedRules() {
			t.Fatalf("before the baselines are checked: got %s, want no merged rule", r)
		}
		expect := func(want string, nodes ...*node) {
			for _, n := range nodes {
				cl.wait(fmt.Sprintf("provider rules for %s on %s", want, n.id), func() bool { return n.providerDestinations() == want })
			}
		}
		// Report that the merged rules would spare the normal traffic of every customer.
		l.c.ReportBaselines(sparedBaselines(l.c.State()))
		const merged = "[10.0.0.0/19]"
		expect(merged, cl.nodes...)

		cl.kill(l)
		next := cl.leader(l)
		time.Sleep(20 * time.Minute)
		expect(merged, cl.others(l)...)
		// Customer 31's prefix becomes a link, so the /19 must be split to leave it out.
		linked := customer(31)
		linked.Links = []inventory.Link{{Prefix: pfx("10.0.31.0/24"), State: inventory.LinkClean}}
		linked.Official = append(linked.Official, pfx("10.1.0.0/24"))
		next.write(Command{By: operator, Reason: "test", Request: &decide.ApplyRequest{Documents: []inventory.Document{linked}}})
		expect("[10.0.0.0/20 10.0.16.0/21 10.0.24.0/22 10.0.28.0/23 10.0.30.0/24]", cl.others(l)...)
	})
}
