package decide_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestUpstreamChangeUpdatesActiveBlackhole checks that an active upstream blackhole follows changes
// to its Upstream documents, and that the plan reports the routers and upstreams that it gains or
// loses.
func TestUpstreamChangeUpdatesActiveBlackhole(t *testing.T) {
	upstream := func(change func(*inventory.Upstream)) decide.Request {
		d := transitA(providerDocs())
		change(d)
		return &decide.ApplyRequest{Documents: []inventory.Document{d}}
	}
	remove := func(names ...string) decide.Request {
		r := &decide.ApplyRequest{}
		for _, name := range names {
			r.Deletes = append(r.Deletes, inventory.DocumentRef{Kind: inventory.KindUpstream, Name: name})
		}
		return r
	}
	// M1 asks the upstreams in the second column for a blackhole. At first, the routers up-1 and
	// up-2 reach transit-a, and only up-2 reaches transit-b.
	for _, row := range []struct {
		name    string
		asks    string
		change  decide.Request
		routes  string // upstream routes after the apply; empty if M1 ends
		givesUp string // substring of Plan.GivesUp
		caution string // substring of Plan.Cautions
	}{
		{"a note", "transit-a", upstream(func(d *inventory.Upstream) { d.Note = "x" }), "203.0.112.7 at up-1,up-2: transit-a", "", ""},
		{
			"a router less", "transit-a", upstream(func(d *inventory.Upstream) { d.Routers = d.Routers[:1] }), "203.0.112.7 at up-1: transit-a",
			"M1 does not go to up-2 any more: each discards nothing to these addresses any more", "",
		},
		{
			"a router more", "transit-a", upstream(func(d *inventory.Upstream) { d.Routers = append(d.Routers, inventory.UpstreamRouter{Router: "up-3"}) }),
			"203.0.112.7 at up-1,up-2,up-3: transit-a", "", "M1 is now also sent to up-3: each router passes the routes on, and discards everything",
		},
		{"one of two upstreams", "transit-a,transit-b", remove("transit-a"), "203.0.112.7 at up-2: transit-b", "M1 does not ask transit-a any more", ""},
		{"all upstreams", "transit-a,transit-b", remove("transit-a", "transit-b"), "", `M1 ends (there is no upstream "transit-a"; there is no upstream "transit-b") and leaves 1 address`, ""},
		{"the class", "transit-a/ntp", upstream(func(d *inventory.Upstream) { d.Classes = d.Classes[1:] }), "", `has no class "ntp"`, ""},
		{"another class", "transit-a/udp", upstream(func(d *inventory.Upstream) { d.Classes = d.Classes[1:] }), "203.0.112.7 at up-1,up-2: transit-a/udp", "", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := uncheckedWorld(t, append(providerDocs(), upstreamRouter("up-3", "127.0.0.33"))...)
			w.must(record.Mitigated, reason.Started, upstreamRequest(row.asks, "203.0.112.7/32"))
			d := w.must(record.Mitigated, reason.Applied, row.change)
			expectEqual(t, "routes", row.routes, upstreamRoutes(w.s))
			if got := strings.Join(d.Plan.GivesUp, "; "); !strings.Contains(got, row.givesUp) || (got == "") != (row.givesUp == "") {
				t.Errorf("Plan.GivesUp = %q, want substring %q (if that is empty, no entries)", got, row.givesUp)
			}
			if got := strings.Join(d.Plan.Cautions, "; "); !strings.Contains(got, row.caution) {
				t.Errorf("Plan.Cautions = %q, want substring %q", got, row.caution)
			}
			if m := w.mitigation(1); row.routes == "" && m.End != record.EndNothingLeft {
				t.Errorf("M1: phase = %s, End = %q, want End %q", phaseName(m.Phase), m.End, record.EndNothingLeft)
			}
		})
	}
}

// TestUpstreamMaxRoutesBelowUsageIsRefused checks that an apply cannot set an upstream's max_routes
// below the number of its active routes.
func TestUpstreamMaxRoutesBelowUsageIsRefused(t *testing.T) {
	w := uncheckedWorld(t, providerDocs()...)
	// Upstream blackholes are host routes, so the /31 needs two.
	w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a", "203.0.112.8/31"))
	d := transitA(providerDocs())
	d.MaxRoutes = 1
	r := w.must(record.Refused, reason.UpstreamRoutes, &decide.ApplyRequest{Documents: []inventory.Document{d}})
	expectText(t, r.Verdict.Reason, "upstream transit-a would have 2 routes", "withdraw mitigations first")
	d.MaxRoutes = 2
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{d}})
}
