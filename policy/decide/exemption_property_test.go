package decide_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"go4.org/netipx"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// region returns the range that contains the random inventories. It has only 4,096 addresses, so
// that prefixes often overlap.
func region(f flowspec.Family) netip.Prefix {
	if f == flowspec.IPv4 {
		return pfx("198.18.0.0/20")
	}
	return pfx("2001:db8::/116")
}

// randomPrefixIn returns a random prefix inside p that is between least and least+extra bits
// longer.
func randomPrefixIn(r *rand.Rand, p netip.Prefix, least, extra int) netip.Prefix {
	bits := min(p.Bits()+least+r.IntN(extra+1), p.Addr().BitLen())
	return netip.PrefixFrom(addressIn(r, p), bits).Masked()
}

// addressIn returns a random address of p.
func addressIn(r *rand.Rand, p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		if r.Uint32()&1 == 1 {
			b[i/8] |= 0x80 >> (i % 8)
		}
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// inventoryModel is the reference model of an inventory. It answers each query by scanning all
// documents, and uses no prefix trees.
type inventoryModel struct {
	customers []*inventory.Customer
	blocks    []*inventory.ProtectedBlock
}

func (w *inventoryModel) documents() []inventory.Document {
	var docs []inventory.Document
	for _, c := range w.customers {
		docs = append(docs, c)
	}
	for _, b := range w.blocks {
		docs = append(docs, b)
	}
	return docs
}

// owner returns the customer with the longest official prefix that contains a.
func (w *inventoryModel) owner(a netip.Addr) inventory.CustomerID {
	var id inventory.CustomerID
	best := -1
	for _, c := range w.customers {
		for _, p := range c.Official {
			if p.Contains(a) && p.Bits() > best {
				id, best = c.ID, p.Bits()
			}
		}
	}
	return id
}

func (w *inventoryModel) protected(a netip.Addr) bool {
	return slices.ContainsFunc(w.protection(), func(p netip.Prefix) bool { return p.Contains(a) })
}

func (w *inventoryModel) protection() []netip.Prefix {
	var all []netip.Prefix
	for _, c := range w.customers {
		for _, l := range c.Links {
			all = append(all, l.Prefix)
		}
	}
	for _, b := range w.blocks {
		all = append(all, b.Prefixes...)
	}
	return all
}

// shouldMitigate reports whether a mitigation of customer c for the targets should cover a.
func (w *inventoryModel) shouldMitigate(c inventory.CustomerID, targets []netip.Prefix, a netip.Addr) bool {
	return w.owner(a) == c && !w.protected(a) && slices.ContainsFunc(targets, func(p netip.Prefix) bool { return p.Contains(a) })
}

// minimalCIDRs returns the addresses for which shouldMitigate is true as a minimal list of CIDRs.
// It uses netipx, so that it is independent of the code under test.
func (w *inventoryModel) minimalCIDRs(t testing.TB, id inventory.CustomerID, targets []netip.Prefix) []netip.Prefix {
	t.Helper()
	type official struct {
		p    netip.Prefix
		mine bool
	}
	var all []official
	for _, c := range w.customers {
		for _, p := range c.Official {
			all = append(all, official{p, c.ID == id})
		}
	}
	slices.SortStableFunc(all, func(a, b official) int { return a.p.Bits() - b.p.Bits() })
	var space, target netipx.IPSetBuilder
	for _, o := range all {
		if o.mine {
			space.AddPrefix(o.p)
		} else {
			space.RemovePrefix(o.p)
		}
	}
	for _, p := range targets {
		target.AddPrefix(p)
	}
	asked, err := target.IPSet()
	if err != nil {
		t.Fatal(err)
	}
	space.Intersect(asked)
	for _, p := range w.protection() {
		space.RemovePrefix(p)
	}
	set, err := space.IPSet()
	if err != nil {
		t.Fatal(err)
	}
	return set.Prefixes()
}

// randomModel returns a random inventory with customers nested up to three deep, links inside or
// outside their official prefixes, and up to two protected blocks.
func randomModel(r *rand.Rand, f flowspec.Family) *inventoryModel {
	w := &inventoryModel{}
	used := map[netip.Prefix]bool{}
	fresh := func(p netip.Prefix) bool {
		if used[p] {
			return false
		}
		used[p] = true
		return true
	}
	var grow func(parent inventory.CustomerID, space netip.Prefix, depth int)
	grow = func(parent inventory.CustomerID, space netip.Prefix, depth int) {
		c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprintf("c%d", len(w.customers))), Within: parent}
		w.customers = append(w.customers, c)
		for range 1 + r.IntN(3) {
			if p := randomPrefixIn(r, space, 1, 4); fresh(p) {
				c.Official = append(c.Official, p)
			}
		}
		for range r.IntN(4) {
			at := space
			if len(c.Official) > 0 && r.IntN(4) > 0 {
				at = c.Official[r.IntN(len(c.Official))]
			}
			if l := netip.PrefixFrom(addressIn(r, at), at.Addr().BitLen()-r.IntN(4)).Masked(); fresh(l) {
				c.Links = append(c.Links, inventory.Link{Prefix: l, State: inventory.LinkInUse})
			}
		}
		if depth < 3 && len(c.Official) > 0 && r.IntN(2) == 0 {
			grow(c.ID, c.Official[r.IntN(len(c.Official))], depth+1)
		}
	}
	lo, hi := halvesOf(region(f)) // two customer hierarchies that never overlap
	grow("", lo, 0)
	if r.IntN(2) == 0 {
		grow("", hi, 0)
	}
	for i := range r.IntN(3) {
		w.blocks = append(w.blocks, &inventory.ProtectedBlock{
			Name: fmt.Sprintf("b%d", i), Kind: inventory.BlockInfrastructure,
			Prefixes: []netip.Prefix{randomPrefixIn(r, region(f), 2, 10)},
		})
	}
	return w
}

func halvesOf(p netip.Prefix) (lo, hi netip.Prefix) {
	lo = netip.PrefixFrom(p.Addr(), p.Bits()+1)
	return lo, netip.PrefixFrom(netipx.PrefixLastIP(p), p.Bits()+1).Masked()
}

// randomTargets returns one to three prefixes. The first usually lies in a customer's official
// prefix.
func randomTargets(r *rand.Rand, w *inventoryModel, f flowspec.Family) []netip.Prefix {
	var out []netip.Prefix
	for range 1 + r.IntN(3)*r.IntN(2) {
		c := w.customers[r.IntN(len(w.customers))]
		switch {
		case len(out) > 0:
			out = append(out, randomPrefixIn(r, region(f), 4, 8))
		case len(c.Official) > 0 && r.IntN(8) > 0:
			out = append(out, randomPrefixIn(r, c.Official[r.IntN(len(c.Official))], 0, 3*r.IntN(4)))
		default:
			out = append(out, randomPrefixIn(r, region(f), 0, 12))
		}
	}
	return out
}

// matchCase is a match together with an independent predicate for the packets that it should match.
type matchCase struct {
	match   func(flowspec.Family) flowspec.Match
	matches func(*flowspec.Packet) bool
}

func sampleMatches(t testing.TB) []matchCase {
	match := func(comps ...flowspec.Component) func(flowspec.Family) flowspec.Match {
		return func(f flowspec.Family) flowspec.Match {
			m, err := flowspec.NewMatch(f, comps...)
			if err != nil {
				t.Fatal(err)
			}
			return m
		}
	}
	return []matchCase{
		{func(f flowspec.Family) flowspec.Match { return flowspec.Match{Family: f} }, func(*flowspec.Packet) bool { return true }},
		{match(flowspec.Proto(17)), func(p *flowspec.Packet) bool { return p.Protocol == 17 }},
		{match(flowspec.Proto(17), flowspec.Ports(flowspec.SourcePort, flowspec.One(53))), func(p *flowspec.Packet) bool {
			return p.Protocol == 17 && p.HasPorts && p.SrcPort == 53
		}},
	}
}

// TestPropertyDiscardsExemptProtectedSpace checks, for random inventories, targets and packets,
// that a discard matches a packet exactly if the reference model requires it. In particular it
// never matches protected or foreign addresses. The rules are evaluated after encoding and
// decoding, as a router would receive them.
func TestPropertyDiscardsExemptProtectedSpace(t *testing.T) {
	wantCases := 1_000_000
	if testing.Short() {
		wantCases = 100_000
	}
	shapes := sampleMatches(t)
	r := rand.New(rand.NewPCG(20260504, 1))
	var cases, acted, exempt, rounded, refused int
	for cases < wantCases {
		f := flowspec.Family(1 + r.IntN(2))
		w := randomModel(r, f)
		s := stateOf(t, w, 1+r.IntN(12))
		for range 8 {
			targets, shape := randomTargets(r, w, f), shapes[r.IntN(len(shapes))]
			d := decide.Decide(s, &decide.StartRequest{Targets: targets, Match: shape.match(f), Action: attack.Action{Kind: attack.Discard}},
				policy.Entry{At: noon(), By: "operator/alice"})
			if d.Verdict.Kind == record.Refused {
				refused++
				cases++
				checkRefusal(t, w, targets, d.Verdict.Reason)
				continue
			}
			m := d.Mitigations[0]
			checkPieces(t, w, m)
			if m.Cut.Rounded {
				rounded++
			}
			rules := overTheWire(t, m.Rules)
			for range 60 {
				p := randomPacket(r, w, m, f)
				got := slices.ContainsFunc(rules, func(m flowspec.Match) bool { return m.Matches(p) })
				unprotected := slices.ContainsFunc(m.Cut.Unprotected, func(q netip.Prefix) bool { return q.Contains(p.Dst) })
				want := w.shouldMitigate(m.Customer, m.Targets, p.Dst) && shape.matches(p) && !unprotected
				if got != want {
					t.Fatalf("packet %+v: matched = %v, want %v; protected %v, owner %q\nmitigation of %s for %v: %+v\ncustomers %+v",
						p, got, want, w.protected(p.Dst), w.owner(p.Dst), m.Customer, m.Targets, m.Cut, w.documents())
				}
				if w.protected(p.Dst) {
					exempt++
				}
				if got {
					acted++
				}
				cases++
			}
		}
	}
	t.Logf("%d cases: %d packets acted on, %d to protected space, %d mitigations rounded, %d refused", cases, acted, exempt, rounded, refused)
	for name, n := range map[string]int{"acted on": acted, "protected": exempt, "rounded": rounded, "refused": refused} {
		if n < wantCases/1000 {
			t.Errorf("got %d cases of %q, want at least %d for adequate coverage", n, name, wantCases/1000)
		}
	}
}

// stateOf returns a State with the model's documents and the given limit on destinations.
func stateOf(t testing.TB, w *inventoryModel, maxPieces int) *policy.State {
	t.Helper()
	sg := inventory.DefaultSafeguards()
	sg.MaxPieces = maxPieces
	return stateWithSafeguards(t, w, sg)
}

// propertyRouters returns the routers of the property tests: one for FlowSpec and one for RTBH.
func propertyRouters() []inventory.Document {
	both := []flowspec.Family{flowspec.IPv4, flowspec.IPv6}
	return []inventory.Document{router("edge-1", "edge", "127.0.0.11", 100_000, both...), rtbhRouter("edge-2", "127.0.0.12", 100_000, both...)}
}

// stateWithSafeguards returns a State with the model's documents, sg and propertyRouters.
func stateWithSafeguards(t testing.TB, w *inventoryModel, sg *inventory.Safeguards) *policy.State {
	t.Helper()
	docs := append(append(w.documents(), sg), propertyRouters()...)
	cs := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	for _, doc := range docs {
		cs = append(cs, &policy.PutDocument{Document: doc})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: noon()}, cs)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// checkRefusal checks that the model confirms the reason for a refusal.
func checkRefusal(t *testing.T, w *inventoryModel, targets []netip.Prefix, r reason.Reason) {
	t.Helper()
	first := targets[0]
	switch r.Code {
	case reason.NothingLeft, reason.TargetProtected:
		for _, p := range targets {
			for a := p.Addr(); p.Contains(a); a = a.Next() {
				if id := w.owner(a); r.Code == reason.NothingLeft && w.shouldMitigate(w.owner(first.Addr()), targets, a) && len(targets) == 1 && id != "" {
					// A target belongs to the owner of the most specific prefix that contains all
					// of it.
					if owner := ownerOf(w, first); owner == id {
						t.Fatalf("targets %v: refused with %q, want no refusal because %s can be mitigated", targets, r.Text, a)
					}
				}
				if r.Code == reason.TargetProtected && len(targets) == 1 && !w.protected(a) {
					t.Fatalf("targets %v: refused with %q, want no such refusal because %s is not protected", targets, r.Text, a)
				}
			}
		}
	case reason.TargetNotOfficial:
		if !slices.ContainsFunc(targets, func(p netip.Prefix) bool { return ownerOf(w, p) == "" }) {
			t.Fatalf("targets %v: refused with %q, want no such refusal because all have owners", targets, r.Text)
		}
	case reason.TooManyPieces, reason.TargetsSpanCustomers:
	default:
		t.Fatalf("%v: unexpected refusal %s: %s", targets, r.Code, r.Text)
	}
}

// ownerOf returns the customer with the longest official prefix that contains all of p.
func ownerOf(w *inventoryModel, p netip.Prefix) inventory.CustomerID {
	var id inventory.CustomerID
	best := -1
	for _, c := range w.customers {
		for _, o := range c.Official {
			if o.Bits() <= p.Bits() && o.Contains(p.Addr()) && o.Bits() > best {
				id, best = c.ID, o.Bits()
			}
		}
	}
	return id
}

// checkPieces checks that the destinations and unprotected prefixes of m together are the model's
// minimal CIDRs, and that only the smallest of them were dropped.
func checkPieces(t *testing.T, w *inventoryModel, m *record.Mitigation) {
	t.Helper()
	want := w.minimalCIDRs(t, m.Customer, m.Targets)
	got := slices.Concat(m.Cut.Pieces, m.Cut.Unprotected)
	slices.SortFunc(got, netip.Prefix.Compare)
	if !slices.Equal(got, want) {
		t.Fatalf("pieces %v and unprotected %v, want the fewest CIDRs %v", m.Cut.Pieces, m.Cut.Unprotected, want)
	}
	if m.Cut.Rounded != (len(m.Cut.Unprotected) > 0) {
		t.Fatalf("Rounded = %v with unprotected prefixes %v, want true exactly if there are any", m.Cut.Rounded, m.Cut.Unprotected)
	}
	for _, p := range m.Cut.Pieces {
		for _, u := range m.Cut.Unprotected {
			if u.Bits() < p.Bits() {
				t.Fatalf("%v is unprotected while the smaller %v is kept, want the largest prefixes kept", u, p)
			}
		}
	}
}

// overTheWire returns the matches of the rules after encoding them as NLRI and decoding them again.
func overTheWire(t *testing.T, rules []flowspec.Rule) []flowspec.Match {
	t.Helper()
	var out []flowspec.Match
	for _, rule := range rules {
		b, err := flowspec.AppendNLRI(nil, rule.Match)
		if err != nil {
			t.Fatal(err)
		}
		m, n, err := flowspec.DecodeNLRI(rule.Match.Family, b)
		if err != nil || n != len(b) {
			t.Fatalf("cannot decode %x: %v", b, err)
		}
		out = append(out, m)
	}
	return out
}

// randomPacket returns a packet to a target, a destination of m, a protected prefix, an address at
// the boundary of a destination, or any address of the region.
func randomPacket(r *rand.Rand, w *inventoryModel, m *record.Mitigation, f flowspec.Family) *flowspec.Packet {
	var dst netip.Addr
	edges := m.Cut.Pieces
	switch r.IntN(6) {
	case 0:
		dst = addressIn(r, m.Targets[r.IntN(len(m.Targets))])
	case 1:
		dst = addressIn(r, region(f))
	case 2:
		dst = addressIn(r, edges[r.IntN(len(edges))])
	case 3:
		if over := w.protection(); len(over) > 0 {
			dst = addressIn(r, over[r.IntN(len(over))])
			break
		}
		dst = addressIn(r, region(f))
	default:
		p := edges[r.IntN(len(edges))]
		dst = []netip.Addr{p.Addr(), p.Addr().Prev(), netipx.PrefixLastIP(p), netipx.PrefixLastIP(p).Next()}[r.IntN(4)]
	}
	p := &flowspec.Packet{
		Src: pfx("192.0.2.1/32").Addr(), Dst: dst, Protocol: []uint8{6, 17, 17}[r.IntN(3)], HasPorts: true,
		SrcPort: []uint16{53, 53, 54}[r.IntN(3)], DstPort: uint16(r.Uint32()), Length: 100 + uint32(r.IntN(1400)),
	}
	if f == flowspec.IPv6 {
		p.Src = pfx("2001:db8:ffff::1/128").Addr()
	}
	return p
}

// TestPropertyBlackholesExemptProtectedSpace checks, for random inventories and targets, that the
// speaker's RTBH routes cover an address exactly if the reference model requires it, and that they
// respect the safeguards' limits on prefix length and number.
func TestPropertyBlackholesExemptProtectedSpace(t *testing.T) {
	const wantCases = 200_000
	r := rand.New(rand.NewPCG(20260504, 3))
	var cases, acted, exempt, tooWide, cut int
	for cases < wantCases {
		f := flowspec.Family(1 + r.IntN(2))
		w := randomModel(r, f)
		sg := inventory.DefaultSafeguards()
		sg.MaxPieces, sg.MaxRTBHRoutes = 1+r.IntN(40), []int{1, 8, 64, 1024}[r.IntN(4)]
		sg.ShortestRTBHIPv4, sg.ShortestRTBHIPv6 = uint8(24+r.IntN(9)), uint8(120+r.IntN(9))
		s := stateWithSafeguards(t, w, sg)
		for range 8 {
			targets := randomTargets(r, w, f)
			d := decide.Decide(s, &decide.StartRequest{Targets: targets, Action: attack.Action{Kind: attack.RTBH}}, policy.Entry{At: noon(), By: "operator/alice"})
			cases++
			if d.Verdict.Kind == record.Refused {
				if d.Verdict.Reason.Code == reason.RTBHTooWide {
					tooWide++
					continue
				}
				checkRefusal(t, w, targets, d.Verdict.Reason)
				continue
			}
			m := d.Mitigations[0]
			after, err := s.Apply(policy.Entry{Index: 2, At: noon()}, d.Changes)
			if err != nil {
				t.Fatal(err)
			}
			routes := blackholesOf(t, after, sg, f)
			if len(routes) > sg.MaxRTBHRoutes {
				t.Fatalf("blackhole of %v has %d routes, want at most MaxRTBHRoutes (%d)", m.Targets, len(routes), sg.MaxRTBHRoutes)
			}
			if len(routes) > len(targets) {
				cut++
			}
			for range 60 {
				p := randomPacket(r, w, m, f)
				got := slices.ContainsFunc(routes, func(q netip.Prefix) bool { return q.Contains(p.Dst) })
				unprotected := slices.ContainsFunc(m.Cut.Unprotected, func(q netip.Prefix) bool { return q.Contains(p.Dst) })
				if want := w.shouldMitigate(m.Customer, m.Targets, p.Dst) && !unprotected; got != want {
					t.Fatalf("packet to %s: blackholed = %v, want %v; protected %v; routes %v for targets %v", p.Dst, got, want, w.protected(p.Dst), routes, m.Targets)
				}
				if w.protected(p.Dst) {
					exempt++
				}
				if got {
					acted++
				}
				cases++
			}
		}
	}
	t.Logf("%d cases: %d packets taken, %d to protected space, %d mitigations of several routes, %d too wide", cases, acted, exempt, cut, tooWide)
	for name, n := range map[string]int{"taken": acted, "protected": exempt, "several routes": cut, "too wide": tooWide} {
		if n < 100 {
			t.Errorf("got %d cases of %q, want at least 100 for adequate coverage", n, name)
		}
	}
}

// blackholesOf returns the destinations of the speaker's routes. It fails the test unless all of
// them are well-formed RTBH routes.
func blackholesOf(t *testing.T, s *policy.State, sg *inventory.Safeguards, f flowspec.Family) []netip.Prefix {
	t.Helper()
	var out []netip.Prefix
	shortest := map[flowspec.Family]uint8{flowspec.IPv4: sg.ShortestRTBHIPv4, flowspec.IPv6: sg.ShortestRTBHIPv6}[f]
	set := s.Wanted(policy.WantedInput{}).Set
	for _, r := range set.Routes {
		p, ok := r.Rule.Match.Destination()
		if r.Kind != wanted.RTBH || !ok || len(r.Rule.Match.Components) != 1 || len(r.Rule.Actions) != 0 || r.Key != wanted.RTBHKey(p) || p.Bits() < int(shortest) {
			t.Fatalf("route = %+v with key %q, want an RTBH route with only a destination, no shorter than /%d", r, r.Key, shortest)
		}
		out = append(out, p)
	}
	if want := (wanted.Lengths{IPv4: sg.ShortestRTBHIPv4, IPv6: sg.ShortestRTBHIPv6}); set.ShortestRTBH != want {
		t.Fatalf("ShortestRTBH = %+v, want %+v", set.ShortestRTBH, want)
	}
	return out
}

// TestPropertyApplyNeverWidensMitigations randomly changes protected blocks, links, nested
// customers and official prefixes while mitigations are active. It checks that no mitigation gains
// an address or covers a protected one. An address that may still be mitigated must stay covered or
// be listed as unprotected.
func TestPropertyApplyNeverWidensMitigations(t *testing.T) {
	r := rand.New(rand.NewPCG(20260504, 2))
	var narrowed, ended, kept, applied, contradictory int
	for range 400 {
		f := flowspec.Family(1 + r.IntN(2))
		// twinNow is the reference model of the inventory that is currently applied.
		twinNow := randomModel(r, f)
		w := &world{t: t, s: stateWithSafeguards(t, twinNow, wideRTBHSafeguards(8+r.IntN(40))), index: 1, now: noon()}
		for range 6 {
			action := []attack.Action{{Kind: attack.RateLimit, Rate: 1e6}, {Kind: attack.RateLimitPackets, Packets: 1e4}, {Kind: attack.RTBH}}[r.IntN(3)]
			w.decide(&decide.StartRequest{Targets: randomTargets(r, twinNow, f), Match: flowspec.Match{Family: f}, Action: action})
		}
		for range 6 {
			before := map[record.MitigationID]*record.Mitigation{}
			for m := range w.s.Active() {
				before[m.ID] = m
			}
			next := mutateModel(r, twinNow, f)
			req := &decide.ApplyRequest{Documents: next.documents()}
			for _, c := range twinNow.customers {
				if !slices.ContainsFunc(next.customers, func(o *inventory.Customer) bool { return o.ID == c.ID }) {
					req.Prune = true
				}
			}
			if req.Prune {
				req.Documents = append(append(req.Documents, w.s.Safeguards()), propertyRouters()...)
			}
			d := w.decide(req)
			if d.Verdict.Reason.Code == reason.RemovalsNeedNumber {
				req.AllowRemovals = d.Plan.RemovalsToAllow
				d = w.decide(req)
			}
			if d.Verdict.Kind == record.Refused {
				if d.Verdict.Reason.Code != reason.Malformed {
					t.Fatalf("apply refused with %v, want success or Malformed", d.Verdict.Reason)
				}
				contradictory++
				continue // the random change made the inventory invalid
			}
			applied++
			twinNow = next
			for id, old := range before {
				now := w.mitigation(id)
				// checkRecomputed makes the assertions. The counters only measure coverage.
				checkRecomputed(t, twinNow, old, now)
				switch {
				case now.Phase == record.Over:
					ended++
				case len(now.Rules) != len(old.Rules):
					narrowed++
				default:
					kept++
				}
			}
		}
	}
	t.Logf("%d changes applied, %d contradictory; mitigations: %d cut again, %d ended, %d as before", applied, contradictory, narrowed, ended, kept)
	if applied < 1000 || narrowed < 100 || ended < 20 || kept < 100 {
		t.Errorf("got %d applies and %d narrowed, %d ended, %d unchanged mitigations, want at least 1000, 100, 20 and 100", applied, narrowed, ended, kept)
	}
}

// wideRTBHSafeguards returns safeguards that permit blackholing a large part of the region.
func wideRTBHSafeguards(maxPieces int) *inventory.Safeguards {
	sg := inventory.DefaultSafeguards()
	sg.MaxPieces, sg.ShortestRTBHIPv4, sg.ShortestRTBHIPv6, sg.MaxRTBHRoutes = maxPieces, 28, 124, 64
	return sg
}

// checkRecomputed checks a mitigation against the model and against its earlier version old.
func checkRecomputed(t *testing.T, w *inventoryModel, old, now *record.Mitigation) {
	t.Helper()
	acts := func(ps []netip.Prefix, a netip.Addr) bool {
		return slices.ContainsFunc(ps, func(p netip.Prefix) bool { return p.Contains(a) })
	}
	var pieces, unprotected []netip.Prefix // both stay empty if the mitigation has ended
	if now.Phase == record.Active {
		pieces, unprotected = now.Cut.Pieces, now.Cut.Unprotected
		total := 0.0
		for _, rule := range now.Rules {
			for _, a := range rule.Actions {
				total += float64(a.Rate)
			}
		}
		if most := float64(now.Action.Rate) + float64(now.Action.Packets); total > most {
			// A limit has either a byte rate or a packet rate.
			t.Fatalf("M%d: the rule rates sum to %v/s, want at most %v", now.ID, total, most)
		}
		if len(now.Rules) != len(pieces)*len(now.Variants) {
			t.Fatalf("M%d: got %d rules for %d destinations, want %d", now.ID, len(now.Rules), len(pieces), len(pieces)*len(now.Variants))
		}
	}
	for _, target := range now.Targets {
		for a := target.Addr(); target.Contains(a); a = a.Next() {
			was, is, may := acts(old.Cut.Pieces, a), acts(pieces, a), w.shouldMitigate(now.Customer, now.Targets, a)
			switch {
			case is && !was:
				t.Fatalf("M%d now covers %s, want no address that it did not cover before", now.ID, a)
			case is && !may:
				t.Fatalf("M%d covers %s, want it excluded as protected or foreign", now.ID, a)
			case now.Phase == record.Active && may && !is && !acts(unprotected, a):
				t.Fatalf("M%d neither covers %s nor lists it as unprotected, want one of the two", now.ID, a)
			case now.Phase == record.Over && now.End != record.EndSuperseded && was && may:
				t.Fatalf("M%d ended (%s), want it to stay active for %s", now.ID, now.EndNote, a)
			case acts(unprotected, a) && (!may || is):
				t.Fatalf("M%d lists %s as unprotected: eligible = %v, covered = %v, want true and false", now.ID, a, may, is)
			}
		}
	}
}

// mutateModel returns a copy of w with one random change.
func mutateModel(r *rand.Rand, w *inventoryModel, f flowspec.Family) *inventoryModel {
	next := &inventoryModel{}
	for _, c := range w.customers {
		cp := *c
		cp.Links, cp.Official = slices.Clone(c.Links), slices.Clone(c.Official)
		next.customers = append(next.customers, &cp)
	}
	for _, b := range w.blocks {
		cp := *b
		cp.Prefixes = slices.Clone(b.Prefixes)
		next.blocks = append(next.blocks, &cp)
	}
	c := next.customers[r.IntN(len(next.customers))]
	switch k := r.IntN(8); {
	case k == 0 && len(c.Links) > 0:
		c.Links = c.Links[1:]
	case k == 1 && len(next.blocks) > 0:
		next.blocks[0].Prefixes = []netip.Prefix{randomPrefixIn(r, region(f), 2, 10)}
	case k == 2:
		next.blocks = append(next.blocks, &inventory.ProtectedBlock{
			Name: fmt.Sprintf("n%d", r.IntN(1000)), Kind: inventory.BlockLinks,
			Prefixes: []netip.Prefix{randomPrefixIn(r, region(f), 3, 9)},
		})
	case k == 3 && len(c.Official) > 0:
		c.Official = c.Official[1:]
	case k == 4 && len(c.Official) > 0:
		next.customers = append(next.customers, &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprintf("n%d", r.IntN(1000))), Within: c.ID,
			Official: []netip.Prefix{randomPrefixIn(r, c.Official[0], 1, 3)},
		})
	case k == 5 && len(next.customers) > 1:
		next.customers = next.customers[:len(next.customers)-1]
	default:
		at := region(f)
		if len(c.Official) > 0 {
			at = c.Official[0]
		}
		c.Links = append(c.Links, inventory.Link{Prefix: netip.PrefixFrom(addressIn(r, at), at.Addr().BitLen()-r.IntN(4)).Masked(), State: inventory.LinkInUse})
	}
	return next
}
