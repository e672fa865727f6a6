package policy_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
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

// TestPropertyUpstreamRoutesAreAuthorized requests upstream blackholes through policy steps and as
// an operator, while attacks, circuit loads and documents change at random. After every request,
// the reference implementation (twin) checks that each upstream route is permitted. A policy may
// escalate to an upstream only while the circuit to it is full.
func TestPropertyUpstreamRoutesAreAuthorized(t *testing.T) {
	t.Parallel()
	const hold = 30 * time.Minute // duration of the first upstream blackhole
	routes, again, seen := 0, 0, map[reason.Code]int{}
	for seed := range 30 {
		r := rand.New(rand.NewPCG(uint64(seed), 7))
		s := policy.NewState()
		now := policy.Start()
		apply, mayBeAsked := policy.UpstreamTwin()
		do := func(q decide.Request) decide.Decision {
			e := policy.Entry{Index: s.Index() + 1, At: now, By: "operator/alice"}
			d := decide.Decide(s, q, e)
			next, err := s.Apply(e, d.Changes)
			if err != nil {
				t.Fatal(err)
			}
			s = next
			apply(e, d.Changes)
			seen[d.Verdict.Reason.Code]++
			return d
		}
		do(&decide.FinalizeRequest{Level: policy.LevelMax})
		do(&decide.ApplyRequest{Documents: upstreamBaseDocuments()})
		for range 100 {
			if now = now.Add(time.Duration(1+r.IntN(60)) * time.Second); r.IntN(10) == 0 {
				now = now.Add(hold)
			}
			do(&decide.ExpireRequest{})
			q := randomUpstreamRequest(r, s, now)
			d := do(q)
			if q, ok := q.(*decide.ApplyRequest); ok && d.Verdict.Reason.Code == reason.RemovalsNeedNumber {
				q.AllowRemovals = d.Plan.RemovalsToAllow
				do(q)
			}
			if q, ok := q.(*decide.EscalateRequest); ok {
				for _, m := range d.Mitigations {
					if !m.Held() || !m.Hold.Until.Equal(now.Add(m.Hold.For)) {
						// This request did not start an upstream blackhole for m.
						continue
					}
					if !s.Fills(q.Loads[0]) {
						t.Fatalf("seed %d: M%d escalated to %s although the link is not full, want no escalation", seed, m.ID, m.Action.Upstreams)
					}
					if m.Hold.For > hold {
						again++
					}
				}
			}
			n, err := mayBeAsked(s, now)
			if err != nil {
				t.Fatalf("seed %d: unauthorized upstream route after %T: %v", seed, q, err)
			}
			routes += n
		}
	}
	t.Logf("%d routes, %d steps repeated after a probe; %v", routes, again, seen)
	for _, code := range []reason.Code{reason.Applied, reason.Started, reason.Escalated, reason.LinkNotFull, reason.UpstreamRoutes} {
		if seen[code] < 10 || again < 10 {
			t.Errorf("reason %s occurred %d times and steps were repeated %d times, want at least 10 of each for meaningful coverage", code, seen[code], again)
		}
	}
}

// TestPropertyDiversionsAreAuthorized starts diversions manually and by approving policy steps, while
// links, customers and the scrubbing centre's document change at random. After every request, the
// twin checks each upstream route. Only a start or an approval may add a diversion.
func TestPropertyDiversionsAreAuthorized(t *testing.T) {
	t.Parallel()
	var started, approved, endedByApply int
	for seed := range 30 {
		r := rand.New(rand.NewPCG(uint64(seed), 8))
		s := policy.NewState()
		now := policy.Start()
		apply, mayBeAsked := policy.UpstreamTwin()
		do := func(q decide.Request) decide.Decision {
			e := policy.Entry{Index: s.Index() + 1, At: now, By: "operator/alice"}
			if _, ok := q.(*decide.ApproveRequest); ok {
				e.By = "approver/bob"
			}
			d := decide.Decide(s, q, e)
			next, err := s.Apply(e, d.Changes)
			if err != nil {
				t.Fatal(err)
			}
			added := countDiversions(next) - countDiversions(s)
			s = next
			apply(e, d.Changes)
			switch q.(type) {
			case *decide.StartRequest:
				started += added
			case *decide.ApproveRequest:
				approved += added
			default:
				if added > 0 {
					t.Fatalf("seed %d: %T added %d diversions, want none without a person", seed, q, added)
				}
				if _, ok := q.(*decide.ApplyRequest); ok {
					endedByApply -= added
				}
			}
			if _, err := mayBeAsked(s, now); err != nil {
				t.Fatalf("seed %d: unauthorized upstream route after %T: %v", seed, q, err)
			}
			return d
		}
		asking := upstreamPolicy(attack.AskUpstream("c"))
		asking.Ladder[1].Mode = inventory.ModeApprove
		do(&decide.FinalizeRequest{Level: policy.LevelMax})
		do(&decide.ApplyRequest{Documents: upstreamBaseDocuments()})
		do(&decide.ApplyRequest{Documents: []inventory.Document{upstreamCustomer(24), scrubbingCentre("e3"), asking}})
		for range 100 {
			now = now.Add(time.Duration(1+r.IntN(60)) * time.Second)
			do(&decide.ExpireRequest{})
			q := randomDiversionRequest(r, s, now)
			d := do(q)
			if q, ok := q.(*decide.ApplyRequest); ok && d.Verdict.Reason.Code == reason.RemovalsNeedNumber {
				q.AllowRemovals = d.Plan.RemovalsToAllow
				do(q)
			}
		}
	}
	if min(started, approved, endedByApply) < 10 {
		t.Errorf("%d diversions started, %d approved and %d ended by an apply, want at least 10 of each for meaningful coverage", started, approved, endedByApply)
	}
}

// countDiversions returns the number of active mitigations that divert a prefix.
func countDiversions(s *policy.State) (n int) {
	for m := range s.Active() {
		if m.Action.Divert {
			n++
		}
	}
	return n
}

// scrubbingCentre returns the upstream c, which scrubs 203.0.113.0/24 and is reached by the router.
func scrubbingCentre(router string) *inventory.Upstream {
	return &inventory.Upstream{
		Name: "c", ASN: 64520, Tag: "64500:9100", Routers: []inventory.UpstreamRouter{{Router: router}}, Diverts: upstreamCustomer(24).Official,
	}
}

// randomDiversionRequest returns a random diversion, approval or apply, or else a request that
// randomUpstreamRequest would return and that changes no document.
func randomDiversionRequest(r *rand.Rand, s *policy.State, now time.Time) decide.Request {
	host := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(256))}), 32)
	for m := range s.Active() {
		if m.Awaits.Kind == record.AskStep && r.IntN(2) == 0 {
			return &decide.ApproveRequest{Mitigation: m.ID}
		}
	}
	switch r.IntN(12) {
	case 0:
		return &decide.StartRequest{Targets: []netip.Prefix{host}, Action: attack.AskUpstream("c"), Lifetime: 5 * time.Minute}
	case 1, 2:
		linked := upstreamCustomer(24)
		linked.Links = []inventory.Link{{Prefix: netip.PrefixFrom(host.Addr(), 31).Masked(), State: inventory.LinkInUse}}
		nested := &inventory.Customer{ID: "nested", Within: "customer0", Official: []netip.Prefix{host}}
		changes := []inventory.Document{
			linked, nested, upstreamCustomer(25), policy.Provider("c", 3, "e3"), policy.Provider("b", 2, "e3"), scrubbingCentre("e2"), upstreamPolicy(attack.AskUpstream("c")),
		}
		return &decide.ApplyRequest{Documents: []inventory.Document{changes[r.IntN(len(changes))]}}
	case 3, 4:
		restore := &decide.ApplyRequest{Documents: []inventory.Document{upstreamCustomer(24), scrubbingCentre("e3"), policy.Provider("b", 2, "e2")}}
		if _, ok := s.Customer("nested"); ok {
			restore.Deletes = []inventory.DocumentRef{{Kind: inventory.KindCustomer, Name: "nested"}}
		}
		return restore
	}
	for {
		q := randomUpstreamRequest(r, s, now)
		if _, changesDocuments := q.(*decide.ApplyRequest); !changesDocuments {
			return q
		}
	}
}

// upstreamBaseDocuments returns the initial documents of the random upstream test.
func upstreamBaseDocuments() []inventory.Document {
	docs := []inventory.Document{
		upstreamCustomer(28), upstreamPolicy(attack.AskUpstream("a")),
		&inventory.Router{
			Name: "edge", Group: "edge", Address: netip.MustParseAddr("192.0.2.10"), ASN: 64500, Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: 1000,
		},
	}
	for i, name := range []string{"e1", "e2", "e3"} {
		docs = append(docs, &inventory.Router{
			Name: name, Group: name, Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(11 + i)}), ASN: 64500, Profile: "bird", MaxPrefix: 100,
			Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.1"),
		})
	}
	return append(docs, policy.Provider("a", 1, "e1", "e2"), policy.Provider("b", 2, "e2"), policy.Provider("c", 3, "e3"))
}

// randomAsk returns a blackhole action for one or two of three providers, possibly only for a
// traffic class.
func randomAsk(r *rand.Rand) attack.Action {
	names := []string{"a", "a/ntp", "b", "b/ntp", "c"}
	return attack.AskUpstream(names[r.IntN(5)], names[r.IntN(5)])
}

// randomUpstream returns one of the providers a, b and c, connected to some of the routers e1, e2
// and e3.
func randomUpstream(r *rand.Rand) *inventory.Upstream {
	n := r.IntN(3)
	d := policy.Provider([]string{"a", "b", "c"}[n], n+1, []string{"e1", "e2", "e3"}[r.IntN(3):]...)
	d.MaxRoutes, d.LongestIPv4 = r.IntN(4), []uint8{0, 0, 32, 24}[r.IntN(4)]
	return d
}

// randomUpstreamRequest returns a random apply, upstream start, escalation request or signal.
func randomUpstreamRequest(r *rand.Rand, s *policy.State, now time.Time) decide.Request {
	var targets []netip.Prefix
	for range 1 + r.IntN(2) {
		targets = append(targets, netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(10))}), 32))
	}
	switch r.IntN(10) {
	case 0, 1:
		return randomUpstreamApply(r)
	case 2:
		return &decide.StartRequest{Targets: targets, Action: randomAsk(r), Lifetime: time.Duration(1+r.IntN(60)) * time.Minute}
	case 3, 4, 5, 6:
		name := []string{"a", "a", "b", "c"}[r.IntN(4)]
		q := &decide.EscalateRequest{Loads: []record.LinkLoad{{Upstream: name, Rate: []flowspec.BytesPerSecond{0.5e9, 1.2e9, 1.25e9}[r.IntN(3)], At: now, Source: "flows"}}}
		for m := range s.Active() {
			q.Reports = append(q.Reports, record.AttackReport{ID: m.ID, At: now, Confidence: 1, Rate: flowspec.BytesPerSecond(r.IntN(1e9))})
		}
		return q
	}
	sig := attack.Signal{
		Source: "d", AttackID: fmt.Sprint(r.IntN(4)), Seq: uint64(now.Unix()), Kind: attack.SignalStart, Targets: targets, Vector: attack.VectorNTPAmplification, DetectedAt: now,
	}
	if r.IntN(4) == 0 {
		sig.Kind, sig.Targets, sig.Vector = attack.SignalEnd, nil, ""
	}
	return &decide.SignalRequest{Signal: sig}
}

// randomUpstreamApply returns a request that changes a provider, the policy's upstream step, or the
// official or protected prefixes, or that deletes a provider.
func randomUpstreamApply(r *rand.Rand) *decide.ApplyRequest {
	at := netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(10))})
	switch r.IntN(6) {
	case 0:
		return &decide.ApplyRequest{Documents: []inventory.Document{upstreamCustomer(28 + r.IntN(2))}}
	case 1:
		block := &inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{netip.PrefixFrom(at, 31+r.IntN(2)).Masked()}}
		return &decide.ApplyRequest{Documents: []inventory.Document{block}}
	case 2:
		return &decide.ApplyRequest{Documents: []inventory.Document{upstreamPolicy(randomAsk(r))}}
	case 3:
		gone := inventory.DocumentRef{Kind: inventory.KindUpstream, Name: []string{"a", "b", "c"}[r.IntN(3)]}
		return &decide.ApplyRequest{Documents: []inventory.Document{upstreamPolicy(randomAsk(r))}, Deletes: []inventory.DocumentRef{gone}}
	default:
		return &decide.ApplyRequest{Documents: []inventory.Document{randomUpstream(r)}}
	}
}

// upstreamCustomer returns a customer with the official prefix 203.0.113.0/bits.
func upstreamCustomer(bits int) *inventory.Customer {
	return &inventory.Customer{ID: "customer0", Official: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113}), bits)}}
}

// upstreamPolicy returns a policy that discards, and escalates to the action ask after a minute.
func upstreamPolicy(ask attack.Action) *inventory.Policy {
	return &inventory.Policy{
		Name: "ntp", Vectors: []attack.Vector{attack.VectorNTPAmplification}, Lifetime: 10 * time.Minute,
		Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.Discard}}, {Action: ask, After: time.Minute}},
	}
}
