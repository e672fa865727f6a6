package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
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
)

// upstreamRouter returns an edge router that forwards blackhole routes to upstream providers.
func upstreamRouter(name, address string) *inventory.Router {
	return &inventory.Router{
		Name: name, Group: name, Address: netip.MustParseAddr(address), ASN: 64500, Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.1"), MaxPrefix: 100,
	}
}

// provider returns an upstream with traffic classes for NTP and for all UDP. number is its AS
// number, from which its tags and communities are derived.
func provider(name string, number int, routers ...string) *inventory.Upstream {
	d := &inventory.Upstream{
		Name: name, ASN: flowspec.ASN(number), Capacity: 1.25e9, Tag: fmt.Sprintf("64500:%d", number%100), Communities: []string{fmt.Sprintf("%d:666", number)},
		Classes: []inventory.UpstreamClass{
			{Name: "ntp", Protocol: 17, SourcePorts: []flowspec.Range{flowspec.One(123)}, Tag: fmt.Sprintf("64500:1%d", number%100), Communities: []string{fmt.Sprintf("%d:123", number)}},
			{Name: "udp", Protocol: 17, Tag: fmt.Sprintf("64500:2%d", number%100), Communities: []string{fmt.Sprintf("%d:17", number)}},
		},
	}
	for _, r := range routers {
		d.Routers = append(d.Routers, inventory.UpstreamRouter{Router: r})
	}
	return d
}

// providerDocs returns two edge routers and three upstreams. Both routers reach transit-a, and up-2
// also reaches transit-b and the exchange ix. It adds the customer "one", which has a single usable
// address.
func providerDocs() []inventory.Document {
	ix := provider("ix", 64513, "up-2")
	ix.Effect = inventory.EffectPartial
	return []inventory.Document{
		upstreamRouter("up-1", "127.0.0.31"), upstreamRouter("up-2", "127.0.0.32"), provider("transit-a", 64511, "up-1", "up-2"), provider("transit-b", 64512, "up-2"), ix,
		&inventory.Customer{ID: "one", Name: "One address", Official: pfxs("100.64.0.8/31"), Links: []inventory.Link{{Prefix: pfx("100.64.0.9/32"), State: inventory.LinkInUse}}},
	}
}

// uncheckedWorld returns a finalizedWorld in which docs are stored directly, without the validation
// of an apply.
func uncheckedWorld(t testing.TB, docs ...inventory.Document) *world {
	t.Helper()
	w := finalizedWorld(t)
	w.index++
	var cs []policy.Change
	for _, d := range docs {
		cs = append(cs, &policy.PutDocument{Document: d})
	}
	var err error
	if w.s, err = w.s.Apply(policy.Entry{Index: w.index, At: w.now, By: w.by}, cs); err != nil {
		t.Fatal(err)
	}
	return w
}

// upstreamRequest returns a manual request that the comma-separated upstreams blackhole the target.
func upstreamRequest(upstreams, target string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(target), Action: attack.AskUpstream(strings.Split(upstreams, ",")...)}
}

// upstreamRoutes formats the upstream blackhole routes of s, with their routers and upstreams, in
// address order.
func upstreamRoutes(s *policy.State) string {
	var out []string
	for _, r := range s.Wanted(policy.WantedInput{}).Set.Routes {
		if p, _ := r.Rule.Match.Destination(); r.Kind == wanted.Upstream {
			out = append(out, fmt.Sprintf("%s at %s: %s", p.Addr(), strings.Join(r.Groups, ","), strings.Join(r.Upstreams, ",")))
		}
	}
	return strings.Join(out, "; ")
}

func notesOf(m *record.Mitigation) reason.Reason {
	return reason.Reason{Text: strings.Join(m.Notes, "\n")}
}

// TestManualUpstreamBlackholeHasExpectedRoutes checks the routes, edge routers and notes of manual
// upstream blackholes. When two mitigations share an address, withdrawing one must leave the
// other's upstreams in place.
func TestManualUpstreamBlackholeHasExpectedRoutes(t *testing.T) {
	w := uncheckedWorld(t, providerDocs()...)
	// M1 blackholes two addresses at transit-a, which both edge routers reach.
	m := w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a", "203.0.112.8/31")).Mitigations[0]
	expectEqual(t, "edge routers of M1", []string{"up-1", "up-2"}, m.Edges)
	expectEqual(t, "routes", "203.0.112.8 at up-1,up-2: transit-a; 203.0.112.9 at up-1,up-2: transit-a", upstreamRoutes(w.s))
	expectText(t, notesOf(m), "transit-a discards everything to these addresses, and so do our edge routers that pass it on, from every side",
		"up to 3 other customers keep the transit circuit to transit-a", "when this ends all of it arrives again")

	// M2 blackholes one of them at ix and transit-b, which only up-2 reaches.
	m = w.must(record.Mitigated, reason.Started, upstreamRequest("ix,transit-b", "203.0.112.9/32")).Mitigations[0]
	expectEqual(t, "edge routers of M2", []string{"up-2"}, m.Edges)
	expectEqual(t, "joined routes", "203.0.112.8 at up-1,up-2: transit-a; 203.0.112.9 at up-1: transit-a; 203.0.112.9 at up-2: ix,transit-a,transit-b", upstreamRoutes(w.s))
	expectText(t, notesOf(m), "ix discards only a part", "M1 (upstream transit-a) blackholes 203.0.112.9 as well: it comes back when both are over")
	w.must(record.Merged, reason.AlreadyActive, upstreamRequest("ix,transit-b", "203.0.112.9/32"))

	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	expectEqual(t, "routes that stay", "203.0.112.9 at up-2: ix,transit-b", upstreamRoutes(w.s))

	// A blackhole for one traffic class does not discard everything.
	m = w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a/ntp", "203.0.112.7/32")).Mitigations[0]
	expectText(t, notesOf(m), `transit-a/ntp discards "`, "our edge routers pass that on, and discard nothing")
	if m.TakesAll() || strings.Contains(notesOf(m).Text, "discards everything") {
		t.Errorf("blackhole for one class: TakesAll() = %t, notes = %q, want false and no \"discards everything\"", m.TakesAll(), m.Notes)
	}
}

// TestUpstreamNotesDoNotOverstateDiscards checks that the notes do not claim a full discard by an
// exchange that discards only a part, or by a provider that drops RPKI-invalid routes.
func TestUpstreamNotesDoNotOverstateDiscards(t *testing.T) {
	const edges = "our edge routers that pass it on discard everything to these addresses, from every side"
	for _, row := range []struct {
		name, asks string
		rpki       inventory.UpstreamRPKI
		want       []string
		not        string
	}{
		{"an exchange", "ix", "", []string{edges, "ix discards only a part"}, "ix discards everything"},
		{"an exchange and a provider", "ix,transit-a", "", []string{"transit-a discards everything to these addresses, and so do our edge routers", "ix discards only a part"}, edges},
		{
			"a provider that drops the route", "transit-a", inventory.RPKIOrigin,
			[]string{edges, "transit-a drops routes that are invalid by RPKI, and a route for a single address nearly always is"},
			"the link to transit-a",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			docs := providerDocs()
			transitA(docs).RPKI = row.rpki
			m := uncheckedWorld(t, docs...).must(record.Mitigated, reason.Started, upstreamRequest(row.asks, "203.0.112.9/32")).Mitigations[0]
			if expectText(t, notesOf(m), row.want...); strings.Contains(notesOf(m).Text, row.not) {
				t.Errorf("notes = %q, want no %q", m.Notes, row.not)
			}
		})
	}
}

// TestInvalidUpstreamRequestsAreRefused checks the reason code and text for manual upstream
// blackholes that the upstream, its routers or the safeguards do not permit.
func TestInvalidUpstreamRequestsAreRefused(t *testing.T) {
	v6 := func(r *decide.StartRequest) { r.Targets = pfxs("2001:db8:100::7/128") }
	// In each case, row.first must succeed. Then row.order, modified by row.also, must be refused.
	for _, row := range []struct {
		name   string
		change func([]inventory.Document) // modifies the documents
		first  decide.Request
		order  *decide.StartRequest
		also   func(*decide.StartRequest)
		code   reason.Code
		text   []string
	}{
		{name: "no such upstream", order: upstreamRequest("transit-x", "203.0.112.7/32"), code: reason.UnknownUpstream, text: []string{`"transit-x"`}},
		{name: "no such class", order: upstreamRequest("transit-a/dns", "203.0.112.7/32"), code: reason.UnknownUpstream, text: []string{`"dns"`, "transit-a"}},
		{name: "no router of the family", order: upstreamRequest("transit-a", "203.0.112.7/32"), also: v6, code: reason.NoRouter, text: []string{"IPv6", "up-1, up-2", "carries: upstream"}},
		{
			name: "no single addresses", change: func(docs []inventory.Document) { transitA(docs).LongestIPv6 = 64 }, order: upstreamRequest("transit-a", "203.0.112.7/32"), also: v6,
			code: reason.UpstreamUnfit, text: []string{"single IPv6 address", "ask another upstream"},
		},
		{name: "too many addresses", order: upstreamRequest("transit-a", "203.0.112.0/24"), code: reason.RTBHTooWide, text: []string{"256 blackhole routes of /32"}},
		{
			name: "too many addresses whatever the safeguards allow", change: func(docs []inventory.Document) {}, first: &decide.ApplyRequest{Documents: []inventory.Document{wideBlackholes()}},
			order: upstreamRequest("transit-a", "203.0.112.0/24"), code: reason.RTBHTooWide, text: []string{"256 blackhole routes of /32"},
		},
		{
			name: "more routes than max_routes", change: func(docs []inventory.Document) { transitA(docs).MaxRoutes = 2 }, first: upstreamRequest("transit-a/ntp,transit-b", "203.0.112.8/31"),
			order: upstreamRequest("transit-a", "203.0.112.7/32"), code: reason.UpstreamRoutes, text: []string{"upstream transit-a has 2 routes of at most 2", "max_routes"},
		},
		{name: "protected", order: upstreamRequest("transit-a", "203.0.113.5/32"), code: reason.TargetProtected},
		{name: "groups", order: upstreamRequest("transit-a", "203.0.112.7/32"), also: func(r *decide.StartRequest) { r.Groups = []string{"edge"} }, code: reason.Malformed, text: []string{"groups"}},
		{name: "a match", order: upstreamRequest("transit-a/ntp", "203.0.112.7/32"), also: func(r *decide.StartRequest) { r.Match = udp(t, 123) }, code: reason.Malformed, text: []string{"packets of its class"}},
		{
			name: "a class that does not cover the vector", order: upstreamRequest("transit-a/ntp", "203.0.112.7/32"), also: func(r *decide.StartRequest) { r.Vector = attack.VectorDNSAmplification },
			code: reason.UpstreamUnfit, text: []string{"transit-a/ntp discards", "123", "53", "ask transit-a"},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			docs := providerDocs()
			if row.change != nil {
				row.change(docs)
			}
			w := uncheckedWorld(t, docs...)
			if row.first != nil {
				if d := w.decide(row.first); d.Verdict.Kind != record.Mitigated {
					t.Fatalf("first request: verdict = %+v, want Mitigated", d.Verdict)
				}
			}
			if row.also != nil {
				row.also(row.order)
			}
			expectText(t, w.must(record.Refused, row.code, row.order).Verdict.Reason, row.text...)
		})
	}
}

func transitA(docs []inventory.Document) *inventory.Upstream {
	d, _ := docs[slices.IndexFunc(docs, func(d inventory.Document) bool { return d.Ref().Name == "transit-a" })].(*inventory.Upstream)
	return d
}

func wideBlackholes() *inventory.Safeguards {
	sg := inventory.DefaultSafeguards()
	sg.ShortestRTBHIPv4 = 24
	return sg
}

// TestUpstreamClassCoveringVectorIsAccepted checks that an upstream's traffic class may be
// requested for a vector that it covers. If the class matches on ports, a note must warn that
// fragments pass.
func TestUpstreamClassCoveringVectorIsAccepted(t *testing.T) {
	// The class ntp matches UDP source port 123, and the class udp all UDP. The field leaks reports
	// whether the warning is expected.
	for _, row := range []struct {
		class string
		leaks bool
	}{{"transit-a/ntp", true}, {"transit-a/udp", false}} {
		t.Run(row.class, func(t *testing.T) {
			w := uncheckedWorld(t, providerDocs()...)
			order := upstreamRequest(row.class, "203.0.112.7/32")
			order.Vector = attack.VectorNTPAmplification
			m := w.must(record.Mitigated, reason.Started, order).Mitigations[0]
			if leaks := strings.Contains(notesOf(m).Text, "carry no ports"); leaks != row.leaks {
				t.Errorf("notes = %q: contain \"carry no ports\" = %t, want %t", m.Notes, leaks, row.leaks)
			}
			if len(m.Rules) != 1 || len(m.Rules[0].Match.Components) != 1 {
				t.Errorf("rules = %v, want 1 rule that matches only a destination", m.Rules)
			}
		})
	}
}

// TestUpstreamBlackholeRespectsServices checks that a full upstream blackhole is refused for an
// address with a TCP service, but one for the UDP class is accepted.
func TestUpstreamBlackholeRespectsServices(t *testing.T) {
	docs := providerDocs()
	docs = append(docs, &inventory.Customer{
		ID: "dns", Name: "Resolvers", Official: pfxs("100.64.1.0/24"), Services: []attack.Service{{Protocol: 6, Ports: []flowspec.Range{flowspec.One(443)}}},
	})
	w := uncheckedWorld(t, docs...)
	w.must(record.Refused, reason.AllAllowed, upstreamRequest("transit-a", "100.64.1.7/32"))
	w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a/udp", "100.64.1.7/32"))
}

// TestBlackholingLastAddressNeedsApproval checks that a policy never blackholes a customer's last
// usable address at an upstream, and that a manual request for it needs approval.
func TestBlackholingLastAddressNeedsApproval(t *testing.T) {
	byPolicy := &inventory.Policy{
		Name: "asks", Priority: 99, Vectors: []attack.Vector{attack.VectorSYNFlood}, Mode: inventory.ModeApprove, Action: attack.AskUpstream("transit-a"),
	}
	docs := append(providerDocs(), byPolicy, &inventory.Customer{ID: "two", Name: "Two addresses", Official: pfxs("100.64.0.16/31")})
	w := uncheckedWorld(t, docs...)
	// 100.64.0.8 is the only usable address of the customer "one". The policy is refused for it,
	// but may ask for approval, as its mode requires, for one of the addresses of "two".
	expectText(t, w.must(record.Refused, reason.LastAddress, signal("a", 1, attack.VectorSYNFlood, pfxs("100.64.0.8/32"))).Verdict.Reason,
		"100.64.0.8 is the last IPv4 address that customer one has", "start it manually")
	w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("b", 1, attack.VectorSYNFlood, pfxs("100.64.0.16/32")))

	// An operator may blackhole the last address once a second person approves.
	d := w.must(record.AwaitsApproval, reason.AwaitsApproval, upstreamRequest("transit-a", "100.64.0.8/32"))
	expectText(t, d.Verdict.Reason, "the last IPv4 address that customer one has")
	w.by = "approver/bob"
	w.must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: d.Verdict.Mitigation})
	expectEqual(t, "edges", []string{"up-1", "up-2"}, w.mitigation(d.Verdict.Mitigation).Edges)

	// Once one address of "two" is blackholed, the other is its last. A blackhole for one traffic
	// class still needs no approval, but a full one does.
	w.by = "operator/alice"
	w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a", "100.64.0.16/32"))
	w.must(record.Mitigated, reason.Started, upstreamRequest("transit-a/ntp", "100.64.0.17/32"))
	expectText(t, w.must(record.AwaitsApproval, reason.AwaitsApproval, upstreamRequest("transit-b", "100.64.0.17/32")).Verdict.Reason, "100.64.0.17 is the last IPv4 address")
}

// TestFlowSpecCanChangeToUpstreamBlackholeAndBack checks that a FlowSpec mitigation can be changed
// into an upstream blackhole and back, and that the blackhole can be extended. A class that does
// not cover the old match is refused.
func TestFlowSpecCanChangeToUpstreamBlackholeAndBack(t *testing.T) {
	w := uncheckedWorld(t, providerDocs()...)
	// Each change replaces the mitigation with a new one: M1, a discard of NTP, becomes M2 at
	// transit-a, M3 at transit-b, and M4, a discard again.
	order := discard("203.0.112.7/32")
	order.Groups, order.Match = []string{"edge"}, udp(t, 123)
	w.must(record.Mitigated, reason.Started, order)
	expectText(t, w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: attack.AskUpstream("transit-a/ntp")}).Verdict.Reason, "replaces M1")
	expectEqual(t, "routes", "203.0.112.7 at up-1,up-2: transit-a/ntp", upstreamRoutes(w.s))
	w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 2, Action: attack.AskUpstream("transit-b")})
	expectEqual(t, "routes", "203.0.112.7 at up-2: transit-b", upstreamRoutes(w.s))
	notes := len(w.mitigation(3).Notes)
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 3, Lifetime: 2 * time.Hour})
	if m := w.mitigation(3); len(m.Notes) != notes+1 {
		t.Errorf("after the extension: notes = %q, want %d notes", m.Notes, notes+1)
	}
	w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 3, Action: attack.Action{Kind: attack.Discard}, Match: &flowspec.Match{}})
	expectEqual(t, "routes", "", upstreamRoutes(w.s))
	if m := w.mitigation(4); m.Edges != nil {
		t.Errorf("after changing to a discard: Edges = %v, want nil", m.Edges)
	}

	// M5 discards DNS responses, which the class ntp does not cover.
	order = discard("203.0.112.6/32")
	order.Match = udp(t, 53)
	w.must(record.Mitigated, reason.Started, order)
	w.must(record.Refused, reason.UpstreamUnfit, &decide.ChangeRequest{ID: 5, Action: attack.AskUpstream("transit-a/ntp")})
}
