package policy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// customers is the number of customers in random tests. All random value ranges are small, so that
// prefixes nest, route keys coincide and names repeat.
const customers = 6

func customerID(i int) inventory.CustomerID {
	return inventory.CustomerID(fmt.Sprintf("customer%d", i))
}

func start() time.Time { return time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC) }

// randomPrefix returns a canonical prefix, usually in or around 203.0.113.0/24 or 2001:db8::/56,
// and sometimes anywhere in IPv4.
func randomPrefix(r *rand.Rand) netip.Prefix {
	switch r.IntN(8) {
	case 0:
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32())}), r.IntN(33)).Masked()
	case 1, 2, 3:
		a := [16]byte{0x20, 0x01, 0x0d, 0xb8, 7: byte(r.IntN(8)) << 5, 15: byte(r.IntN(4))}
		return netip.PrefixFrom(netip.AddrFrom16(a), []int{40, 56, 58, 59, 60, 64, 126, 127, 128}[r.IntN(9)]).Masked()
	default:
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.Uint32())}), 22+r.IntN(11)).Masked()
	}
}

func randomPrefixes(r *rand.Rand, n int) []netip.Prefix {
	out := make([]netip.Prefix, 0, n)
	for range n {
		if p := randomPrefix(r); !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

func randomDocument(r *rand.Rand) inventory.Document {
	switch r.IntN(10) {
	case 9:
		return &inventory.Detector{Name: fmt.Sprintf("detector%d", r.IntN(3)), Trust: float64(r.IntN(3)) / 2}
	case 0, 1, 2:
		c := &inventory.Customer{ID: customerID(r.IntN(customers)), Name: fmt.Sprint(r.IntN(100)), Official: randomPrefixes(r, r.IntN(4))}
		for range r.IntN(4) {
			c.Links = append(c.Links, inventory.Link{Prefix: randomPrefix(r), State: inventory.LinkClean})
		}
		return c
	case 3, 4:
		return &inventory.ProtectedBlock{Name: fmt.Sprintf("block%d", r.IntN(3)), Kind: inventory.BlockLinks, Prefixes: randomPrefixes(r, 1+r.IntN(2))}
	case 5, 6:
		d := &inventory.Router{
			Name: fmt.Sprintf("router%d", r.IntN(4)), Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(r.IntN(4))}), ASN: 64500,
			Group: []string{"edge", "transit"}[r.IntN(2)], Families: []flowspec.Family{flowspec.IPv4, flowspec.IPv6}[r.IntN(2):],
			Validation: inventory.ValidationDisabled, MaxPrefix: 10 + r.IntN(1000), RulesPerSecond: r.IntN(300),
		}
		if r.IntN(2) == 0 {
			d.PasswordSecret = d.Name
		}
		if r.IntN(2) == 0 { // known and unknown profiles, with and without a table size
			d.Profile = []string{"generic", "iosxr-ncs5500", "linux-edge", "of a later version"}[r.IntN(4)]
			d.MaxEntries = r.IntN(2) * 1000
		}
		if r.IntN(3) == 0 {
			d.Carries, d.DiscardIPv4 = wanted.RTBH, netip.AddrFrom4([4]byte{192, 0, 2, 1})
		}
		return d
	case 7:
		return &inventory.Policy{Name: fmt.Sprintf("policy%d", r.IntN(5)), Priority: r.IntN(5) - 2, Action: attack.Action{Kind: attack.Discard}}
	default:
		d := inventory.DefaultSafeguards()
		d.MaxPieces = 1 + r.IntN(50)
		d.ShortestRTBHIPv4 = uint8(r.IntN(2) * (24 + r.IntN(9)))
		return d
	}
}

func randomRef(r *rand.Rand) inventory.DocumentRef { return randomDocument(r).Ref() }

// randomMitigation returns a mitigation that a State must handle, although Decide would not
// necessarily produce it.
func randomMitigation(r *rand.Rand) *record.Mitigation {
	m := &record.Mitigation{
		ID:       record.MitigationID(1 + r.IntN(12)),
		Customer: customerID(r.IntN(customers)),
		Origin:   record.Origin(1 + r.IntN(2)),
		Lifetime: time.Hour,
		Created:  start(),
		Expires:  start().Add(time.Duration(r.IntN(5)) * time.Hour),
		By:       "operator/alice",
		Phase:    record.Active,
		Changed:  record.Index(r.IntN(100)), // must be ignored
		Causes:   []record.Cause{{Source: "detector/a", AttackID: "1", Since: start()}},
	}
	switch r.IntN(6) {
	case 0, 1:
		m.Phase, m.End = record.Over, record.EndWithdrawn
	case 2:
		if r.IntN(2) == 0 {
			m.Awaits = record.PendingApproval{Kind: record.AskExtend, Until: start().Add(time.Duration(r.IntN(10)) * 25 * time.Minute)}
		}
		m.Phase, m.EndsAt = record.Ending, start().Add(time.Duration(r.IntN(10))*30*time.Minute)
	}
	if m.Phase == record.Active && r.IntN(4) == 0 {
		m.Phase, m.Awaits = record.Pending, record.PendingApproval{Kind: record.AskStart, Until: start().Add(time.Duration(r.IntN(10)) * 20 * time.Minute)}
	}
	if r.IntN(8) == 0 {
		m.BreakGlassUntil = m.Expires
	}
	switch r.IntN(4) {
	case 0:
		m.Groups = []string{"edge"}
	case 1:
		m.Groups = []string{"transit", "edge", "transit"}
	}
	var acts []flowspec.Action
	m.Action, acts = randomAction(r)
	m.Cut.Pieces = randomPrefixes(r, r.IntN(4))
	for range r.IntN(4) {
		rule := flowspec.Rule{Match: matchTo(netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(6))}), 32)), Actions: acts}
		if m.Action.Kind == attack.RTBH {
			rule.Match.Components = rule.Match.Components[:1]
		}
		m.Rules = append(m.Rules, rule)
	}
	return m
}

// randomAction returns a random action and its FlowSpec actions. Discards and rate limits are the
// most likely.
func randomAction(r *rand.Rand) (attack.Action, []flowspec.Action) {
	a := attack.Action{Kind: []attack.ActionKind{attack.Discard, attack.Discard, attack.RateLimit, attack.RateLimit, attack.RateLimitPackets, attack.Redirect, attack.RedirectIP, attack.Mark, attack.RTBH}[r.IntN(9)]}
	a.Sample = a.Kind != attack.RTBH && r.IntN(8) == 0
	switch a.Kind {
	case attack.RateLimit:
		a.Rate = flowspec.BytesPerSecond(1000 * (1 + r.IntN(3)))
	case attack.RateLimitPackets:
		a.Packets = flowspec.PacketsPerSecond(1000 * (1 + r.IntN(3)))
	case attack.Redirect:
		a.Target = flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 64500, Local: uint32(r.IntN(2))}
	case attack.RedirectIP:
		a.Address, a.Copy = netip.AddrFrom4([4]byte{192, 0, 2, 1}), r.IntN(2) == 0
	case attack.Mark:
		a.DSCP = uint8(r.IntN(2))
	case attack.Discard, attack.RTBH:
	}
	acts, _ := a.Wire(1)
	return a, acts
}

// matchTo returns a match for UDP traffic to p.
func matchTo(p netip.Prefix) flowspec.Match {
	f := flowspec.IPv6
	if p.Addr().Is4() {
		f = flowspec.IPv4
	}
	m, err := flowspec.NewMatch(f, flowspec.Destination(p), flowspec.Proto(17))
	if err != nil {
		panic(err) // a bug in the test
	}
	return m
}

func randomChange(r *rand.Rand) Change {
	switch r.IntN(13) {
	case 12:
		return &PutOrder{randomOrder(r)}
	case 0, 1, 2:
		return &PutDocument{randomDocument(r)}
	case 3:
		return &DeleteDocument{randomRef(r)}
	case 4, 5, 6, 7:
		return &PutMitigation{randomMitigation(r)}
	case 8, 9:
		a := record.Attack{Source: "detector/a", AttackID: fmt.Sprint(r.IntN(5)), Seq: r.Uint64N(9), Ended: r.IntN(2) == 0}
		if r.IntN(2) == 0 {
			a.Source = "detector/ab"
		}
		a.Targets, a.Unanswered = randomPrefixes(r, r.IntN(3)), r.IntN(3) == 0
		return &PutAttack{a}
	case 10:
		return &PutResult{Result{
			RequestID: RequestID(fmt.Sprint("r", r.IntN(9))), By: "operator/alice", Digest: [32]byte{byte(r.Uint32())},
			Verdict: record.Verdict{Kind: record.Mitigated}, Mitigations: []record.MitigationID{1},
		}}
	default:
		return &PutLease{}
	}
}

// randomOrder returns a request with one of a few IDs and a random status.
func randomOrder(r *rand.Rand) record.PendingRequest {
	o := record.PendingRequest{
		ID: record.ApprovalID(1 + r.IntN(6)), Kind: record.OrderApply, Status: []record.OrderStatus{record.OrderPending, record.OrderPending, record.OrderApproved, record.OrderLapsed}[r.IntN(4)],
		Until: start().Add(time.Duration(r.IntN(20)) * 15 * time.Minute), Changed: record.Index(r.IntN(100)), // must be ignored
	}
	if o.Status == record.OrderPending {
		o.Documents = []inventory.Document{randomDocument(r)}
	}
	return o
}

// randomChanges returns random changes, which may start by ending a pending or active mitigation of
// s.
func randomChanges(r *rand.Rand, s *State) []Change {
	var cs []Change
	if n := s.PendingCount(); n > 0 && r.IntN(8) == 0 {
		cs = append(cs, &EndMitigation{ID: slices.Collect(s.Pending())[r.IntN(n)].ID, Cause: record.EndNotApproved})
	}
	if n := s.ActiveCount(); n > 0 && r.IntN(4) == 0 {
		c := &EndMitigation{ID: slices.Collect(s.Active())[r.IntN(n)].ID, Cause: []record.EndCause{record.EndExpired, record.EndWithdrawn}[r.IntN(2)]}
		if r.IntN(2) == 0 {
			c.By, c.Note = "operator/bob", "a note"
		}
		cs = append(cs, c)
	}
	for range r.IntN(4) {
		cs = append(cs, randomChange(r))
	}
	return cs
}
