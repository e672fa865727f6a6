package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// countNotDiscarded returns the number of addresses in p for which the announced rules do not
// discard a UDP packet.
func (w *world) countNotDiscarded(p string) int {
	w.t.Helper()
	var rules []flowspec.Rule
	for _, r := range w.s.Routes() {
		rules = append(rules, r.Rule)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		w.t.Fatal(err)
	}
	n, within := 0, pfx(p)
	for a := within.Addr(); within.Contains(a); a = a.Next() {
		packet := flowspec.Packet{Src: netip.MustParseAddr("192.0.2.1"), Dst: a, Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 40000, Length: 500}
		if !set.Evaluate(&packet).Discarded {
			n++
		}
	}
	return n
}

// TestApplyKeepsDiscardAheadOfRateLimit checks that a discard still matches before a wider rate
// limit after an apply has split the limit into more specific prefixes.
func TestApplyKeepsDiscardAheadOfRateLimit(t *testing.T) {
	official := func(ps ...string) func(*inventory.Customer) {
		return func(c *inventory.Customer) { c.Official = pfxs(ps...) }
	}
	// M1 discards the row's prefix, and M2 limits UDP to 203.0.113.0/24. The documents of the row
	// are applied afterwards. The number passed to edgeDocs is the router's max_prefix.
	rows := []struct {
		name    string
		discard string
		apply   []inventory.Document
	}{
		{"a link in the other half", "203.0.113.0/25", edgeDocs(1000, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx("203.0.113.200/30")}} })},
		{"a link in both", "203.0.113.0/25", edgeDocs(1000, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx("203.0.113.64/31")}} })},
		{"a link beside the victim", "203.0.113.9/32", edgeDocs(1000, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx("203.0.113.8/32")}} })},
		{"a protected block", "203.0.113.0/25", []inventory.Document{&inventory.ProtectedBlock{Name: "b", Kind: inventory.BlockResolver, Prefixes: pfxs("203.0.113.200/32")}}},
		{"a nested customer", "203.0.113.0/25", []inventory.Document{&inventory.Customer{ID: "n", Official: pfxs("203.0.113.128/26"), Within: "a"}}},
		{"a service", "203.0.113.0/25", edgeDocs(1000, func(c *inventory.Customer) {
			c.Services = []attack.Service{{Prefixes: pfxs("203.0.113.200/32"), Protocol: 17, Ports: []flowspec.Range{flowspec.One(53)}}}
		})},
		{"a smaller official prefix", "203.0.113.0/25", edgeDocs(1000, official("203.0.112.0/24", "203.0.113.0/25", "203.0.114.0/23"))},
		{"no room for finer rules", "203.0.113.0/25", edgeDocs(12, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx("203.0.113.200/30")}} })},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			maxPrefix := 1000
			if strings.HasPrefix(row.name, "no room") {
				maxPrefix = 12
			}
			w := newWorld(t, edgeDocs(maxPrefix)...)
			w.must(record.Mitigated, reason.Started, discard(row.discard))
			flood := limit(1e7, "203.0.113.0/24")
			flood.Match = udp(t, 0)
			w.must(record.Mitigated, reason.Started, flood)
			if n := w.countNotDiscarded(row.discard); n != 0 {
				t.Fatalf("before the apply: the flood reaches %d addresses, want 0", n)
			}
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: row.apply})
			protected := 0
			for a := pfx(row.discard).Addr(); pfx(row.discard).Contains(a); a = a.Next() {
				if w.s.Lookup(a).Protected {
					protected++
				}
			}
			if n := w.countNotDiscarded(row.discard); n != protected {
				t.Errorf("after the apply: the flood reaches %d addresses, want only the %d protected ones:\n%s", n, protected, strings.Join(w.rulesAndHistories(), "\n"))
			}
			digest := w.s.Digest()
			w.must(record.Merged, reason.Unchanged, &decide.ApplyRequest{Documents: row.apply})
			if w.s.Digest() != digest {
				t.Error("repeating the apply changed the state digest, want it unchanged")
			}
			// The discard can still be withdrawn afterwards.
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
		})
	}
}

// rulesAndHistories returns the rules and history events of all mitigations, for failure messages.
func (w *world) rulesAndHistories() []string {
	var out []string
	for m := range w.s.Mitigations() {
		for _, r := range m.Rules {
			out = append(out, fmt.Sprintf("M%d %s", m.ID, r.String()))
		}
		for _, ev := range m.History {
			out = append(out, fmt.Sprintf("M%d %s: %s", m.ID, ev.What, ev.Text))
		}
	}
	return out
}

// TestApplyDropsSmallestPrefixesWhenRouterIsFull checks that each mitigation drops its smallest
// destinations if an apply splits them into more rules than the router can hold. The plan, verdict,
// notes and history must state how many addresses lose protection.
func TestApplyDropsSmallestPrefixesWhenRouterIsFull(t *testing.T) {
	sg := inventory.DefaultSafeguards()
	sg.WidestIPv4 = 16
	docs := func(links ...string) []inventory.Document {
		c := &inventory.Customer{ID: "a", Official: pfxs("20.1.0.0/16", "20.2.0.0/16")}
		for _, l := range links {
			c.Links = append(c.Links, inventory.Link{Prefix: pfx(l)})
		}
		// The router may hold 16 rules.
		return []inventory.Document{sg, c, router("edge-1", "edge", "127.0.0.11", 20, flowspec.IPv4)}
	}
	w := newWorld(t, docs()...)
	w.must(record.Mitigated, reason.Started, discard("20.1.0.0/16"))
	w.must(record.Mitigated, reason.Started, limit(1e7, "20.2.0.0/16"))
	// A link splits each /16 into 15 prefixes. Each mitigation keeps the 8 largest, and loses the
	// other 254 addresses of the link's /24.
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: docs("20.1.77.0/31", "20.2.77.0/31")})
	for id := record.MitigationID(1); id <= 2; id++ {
		m := w.mitigation(id)
		if len(m.Rules) != 8 {
			t.Errorf("M%d has %d rules, want 8: %s", id, len(m.Rules), m.Cut.Pieces)
		}
		said := fmt.Sprintf("254 addresses (0.388 %%) without protection")
		for what, text := range map[string]string{
			"plan": strings.Join(d.Plan.GivesUp, "\n"), "answer": d.Verdict.Reason.Text, "notes": strings.Join(m.Notes, "\n"), "story": m.History[len(m.History)-1].Text,
		} {
			if !strings.Contains(text, said) {
				t.Errorf("M%d: %s = %q, want substring %q", id, what, text, said)
			}
		}
	}
	if !slices.ContainsFunc(d.Plan.GivesUp, func(s string) bool { return strings.Contains(s, "at any rate, where all had 80Mbps in sum") }) {
		t.Errorf("Plan.GivesUp = %q, want an entry with \"at any rate, where all had 80Mbps in sum\"", d.Plan.GivesUp)
	}
}

// TestRedirectEndsWhenNextHopBecomesProtected checks that an apply ends a manual redirect if it
// protects the redirect's next hop. An infrastructure block does not end it, because it may contain
// a scrubber.
func TestRedirectEndsWhenNextHopBecomesProtected(t *testing.T) {
	for _, row := range []struct {
		name string
		add  inventory.Document
		ends bool
	}{
		{"a link", edgeDocs(1000, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx("192.0.2.0/30")}} })[0], true},
		{"a resolver", &inventory.ProtectedBlock{Name: "b", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.1/32")}, true},
		{"infrastructure, which may contain a scrubber", &inventory.ProtectedBlock{Name: "b", Kind: inventory.BlockInfrastructure, Prefixes: pfxs("192.0.2.0/24")}, false},
		{"something else", &inventory.ProtectedBlock{Name: "b", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.2/32")}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, edgeDocs(1000)...)
			w.must(record.Mitigated, reason.Started, divertToScrubber("192.0.2.1", "203.0.113.7/32"))
			d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{row.add}})
			if ended := w.mitigation(1).Phase == record.Over; ended != row.ends || len(d.Plan.GivesUp) > 0 != row.ends {
				t.Errorf("M1 ended = %v, want %v; Plan.GivesUp = %q, want entries only if it ends", ended, row.ends, d.Plan.GivesUp)
			}
		})
	}
}
