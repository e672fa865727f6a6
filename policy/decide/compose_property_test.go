package decide_test

import (
	"fmt"
	"math"
	"math/rand/v2"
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
	"github.com/tidegate/tidegate/policy/record"
)

// The strength of an action is expressed as a number, and lower is stronger. A discard is 0. Next
// come a redirect to the scrubber, rate limits (whose strength is their rate), marking and no
// action.
const (
	scrubbed   = 0.5
	onlyMarked = math.MaxFloat32
	untouched  = math.MaxFloat64
)

// strengthOf returns the strength of the strongest of the actions.
func strengthOf(actions ...flowspec.Action) float64 {
	out := untouched
	for _, a := range actions {
		if a.Type == flowspec.TrafficRateBytes {
			out = min(out, float64(a.Rate))
		}
		if a.Type == flowspec.RTRedirect {
			out = min(out, scrubbed)
		}
		out = min(out, onlyMarked)
	}
	return out
}

// advertisedTo returns the FlowSpec table of a router group.
func (w *world) advertisedTo(group string) flowspec.RuleSet {
	w.t.Helper()
	var rules []flowspec.Rule
	for _, r := range w.s.Wanted(policy.WantedInput{}).Set.Routes {
		if r.Kind == wanted.FlowSpec && slices.Contains(r.Groups, group) {
			if err := flowspec.CheckSafe(r.Rule.Match); err != nil {
				w.t.Fatal(err)
			}
			rules = append(rules, r.Rule)
		}
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		w.t.Fatal(err)
	}
	return set
}

// enforced returns the strength of the strongest action that set applies to p.
func enforced(set flowspec.RuleSet, p *flowspec.Packet) float64 {
	out := untouched
	for _, a := range set.Evaluate(p).Actions {
		out = min(out, strengthOf(a.Action))
	}
	return out
}

// requested returns the strength of the strongest action that an active mitigation requests for the
// packet p in a router group. The result promised considers only the mitigations that are not
// recorded as partly unenforced for that packet.
func (w *world) requested(group string, p *flowspec.Packet) (strongest, promised float64) {
	strongest, promised = untouched, untouched
	for m := range w.s.Active() {
		if len(m.Groups) > 0 && !slices.Contains(m.Groups, group) {
			continue
		}
		for step := range m.InForce {
			for _, r := range step.Rules {
				if !r.Match.Matches(p) {
					continue
				}
				strongest = min(strongest, strengthOf(r.Actions...))
				if !w.inShortfall(m, r.Match, p) {
					promised = min(promised, strengthOf(r.Actions...))
				}
			}
		}
	}
	return strongest, promised
}

// inShortfall reports whether the packet p belongs to traffic for which a rule of m is recorded as
// not enforced. If a stricter rate limit covers the rule, that limit is checked too.
func (w *world) inShortfall(m *record.Mitigation, rule flowspec.Match, p *flowspec.Packet) bool {
	return slices.ContainsFunc(m.Overlaps, func(o record.Overlap) bool {
		return o.Rule.Match.Equal(rule) && (o.Kind == record.OverlapWithheld || o.Kind == record.OverlapShadowed && o.Via.Matches(p) ||
			o.Kind == record.OverlapCovered && w.inShortfall(w.mitigation(o.With), o.Via, p))
	})
}

func anyOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// overlapScenario generates a random sequence of requests for a range of 16 addresses.
type overlapScenario struct {
	*world
	r     *rand.Rand
	ipv6  bool
	links []inventory.Link
	seq   uint64

	hasScrubber bool // whether requests may use the scrubber dc1
}

func (o *overlapScenario) prefix(host, hostBits int) netip.Prefix {
	a := netip.AddrFrom4([4]byte{198, 51, 100, byte(host)})
	if o.ipv6 {
		a = netip.MustParseAddr(fmt.Sprintf("2001:db8:100::%x", host))
	}
	return netip.PrefixFrom(a, a.BitLen()-hostBits).Masked()
}

func (o *overlapScenario) customer() *inventory.Customer {
	return &inventory.Customer{
		ID: "uni-a", Official: pfxs("198.51.100.0/24", "2001:db8:100::/48"), Links: slices.Clone(o.links), SelfService: []inventory.SelfService{inventory.SelfStart},
	}
}

func (o *overlapScenario) packet() flowspec.Packet {
	r := o.r
	p := flowspec.Packet{
		Src: o.prefix(anyOf(r, 200, 201, 130), 0).Addr(), Dst: o.prefix(anyOf(r, 1, 2, 9, r.IntN(18)), 0).Addr(), Protocol: anyOf[uint8](r, 6, 17, 17, 47), HasPorts: true,
		SrcPort: anyOf[uint16](r, 53, 123, 4000), DstPort: anyOf[uint16](r, 53, 443, 900, 5000), TCPFlags: anyOf[uint16](r, flowspec.SYN, flowspec.ACK),
		Length: anyOf[uint32](r, 60, 1400), Fragment: anyOf[uint8](r, 0, 0, 0, flowspec.IsFragment),
	}
	if r.IntN(5) == 0 { // the other half of the address space
		raw := p.Src.AsSlice()
		raw[0] ^= 0x80
		p.Src, _ = netip.AddrFromSlice(raw)
	}
	return p
}

func (o *overlapScenario) start(targets []netip.Prefix) decide.Request {
	r := o.r
	text := anyOf(r, "", "", "", "src "+o.prefix(200, anyOf(r, 0, 2)).String()) + " " + anyOf(r, "", "proto udp", "proto tcp|udp", "proto udp dport 53",
		"proto udp dport 1-1000", "proto udp dport 53|443", "proto udp dport 800-6000", "proto tcp dport 443", "sport 123", "port 53", "len 60")
	m, err := flowspec.ParseMatch("dst " + targets[0].String() + " " + text)
	if err != nil {
		o.t.Fatal(err)
	}
	m.Components = m.Components[1:]
	req := &decide.StartRequest{Targets: targets, Match: m, AtOnce: "test", Lifetime: anyOf(r, 5*time.Minute, time.Hour)}
	req.Action = anyOf(r, attack.Action{Kind: attack.Discard}, rateOf(1e5), rateOf(1e6), rateOf(1e7))
	switch r.IntN(8) {
	case 0, 1:
		o.by = "customer/uni-a/noc"
	case 2:
		req.Groups = []string{anyOf(r, "edge", "transit")}
	case 3:
		req.Action = anyOf(r, attack.Action{Kind: attack.Mark, DSCP: 8}, attack.Action{Kind: attack.RateLimit, Rate: 5e5, Continue: true})
	}
	if o.hasScrubber && r.IntN(3) == 0 {
		req.Action = attack.Scrub("dc1")
	}
	return req
}

func (o *overlapScenario) request() decide.Request {
	r := o.r
	o.by, o.seq = "operator/alice", o.seq+1
	targets := []netip.Prefix{o.prefix(anyOf(r, 1, 2, 9), anyOf(r, 0, 0, 1, 3, 4))}
	id, name := record.MitigationID(1+r.IntN(int(o.s.NextID()))), fmt.Sprint("a", r.IntN(6))
	if o.hasScrubber && r.IntN(3) == 0 {
		return o.scrubberEvent(id)
	}
	switch n := r.IntN(20); {
	case n < 6:
		return o.start(targets)
	case n < 11:
		return signal(name, o.seq, anyOf(r, dns, attack.VectorNTPAmplification, attack.VectorUDPFlood), targets, withConfidence(1))
	case n < 14:
		o.now = o.now.Add(time.Minute)
		load := o.transitLoad(10 * gbps)
		load.Relieved = o.now
		return o.escalateRequest(load, slices.Repeat([]flowspec.BytesPerSecond{gbps / 10}, int(o.s.NextID()))...)
	case n < 15:
		return end(name, o.seq)
	case n < 16:
		return &decide.WithdrawRequest{ID: id}
	case n < 17:
		return &decide.ChangeRequest{ID: id, Action: rateOf(3e5), AtOnce: "test"}
	case n < 18 && len(o.links) < 2:
		o.links = append(o.links, inventory.Link{Prefix: o.prefix(8*len(o.links)+r.IntN(8), 1), State: inventory.LinkInUse})
		return &decide.ApplyRequest{Documents: []inventory.Document{o.customer()}}
	}
	o.now = o.now.Add(anyOf(r, time.Minute, 3*time.Minute, 31*time.Minute))
	return &decide.ExpireRequest{}
}

func (o *overlapScenario) scrubberEvent(id record.MitigationID) decide.Request {
	switch o.r.IntN(8) {
	case 0:
		return &decide.ChangeRequest{ID: id, Action: attack.Scrub("dc1"), AtOnce: "test"}
	case 1:
		return &decide.ApplyRequest{Documents: []inventory.Document{scrubberDoc(func(d *inventory.Scrubber) { d.Disabled = o.r.IntN(3) == 0 })}}
	case 2:
		return o.healthChecks("timeout", time.Minute)
	}
	return o.healthChecks("", time.Hour, record.DiversionRate{ID: id, Rate: anyOf(o.r, gbps, 6*gbps, 20*gbps)})
}

// checkScrubber checks that no traffic is redirected to an unusable scrubber, that its load stays
// within its capacity, and that a policy's mitigation is never left without rules.
func (o *overlapScenario) checkScrubber(seen map[string]int) {
	report := o.scrubberReport()
	usable := report.State == record.ScrubberUp || report.State == record.ScrubberFull
	if report.Load > 10*gbps {
		o.t.Fatalf("scrubber report = %+v, want a load of at most 10Gbps", report)
	}
	for _, r := range o.s.Routes() {
		if strengthOf(r.Rule.Actions...) == scrubbed && !usable {
			o.t.Fatalf("%s is announced while the scrubber is %s, want no redirect", r.Rule, report.State)
		}
	}
	for m := range o.s.Diversions() {
		redirects := false
		for step := range m.InForce {
			redirects = redirects || step.Action.Scrubber != "" && len(step.Rules) > 0
		}
		if redirects != (m.FallbackText() == "") || len(m.Rules) == 0 && m.Step >= 0 && m.Origin == record.FromPolicy {
			o.t.Fatalf("M%d has rules %v and fallback text %q, want the text exactly if it does not redirect, and rules if a policy started it", m.ID, m.Rules, m.FallbackText())
		}
		text, _, _ := strings.Cut(m.FallbackText(), " ")
		seen["scrubber "+text]++
	}
}

// step decides one random request, and then checks the router limits and the treatment of random
// packets. It counts the cases that occurred in seen.
func (o *overlapScenario) step(seen map[string]int) {
	before, req := *o.world, o.request()
	d := o.decide(req)
	o.t.Logf("%T: %s", req, d.Verdict.Reason.Text)
	_, starts := req.(*decide.StartRequest)
	_, escalates := req.(*decide.EscalateRequest)
	_, signals := req.(*decide.SignalRequest)
	if o.hasScrubber {
		o.checkScrubber(seen)
		escalates = false // a discard may be followed by the scrubber
	}
	adds := starts || escalates || signals && d.Verdict.Kind == record.Mitigated && len(d.Mitigations) == 1
	named := strings.Contains(d.Verdict.Reason.Text, "only partly enforced")
	for m := range o.s.Active() {
		seen["kept"] += len(m.Kept)
		for _, v := range m.Overlaps {
			seen[fmt.Sprint("kind ", v.Kind)]++
		}
		if old, ok := before.s.Mitigation(m.ID); m.Shortfall() != "" && (!ok || old.Shortfall() == "") && !named {
			o.t.Fatalf("the verdict does not contain \"only partly enforced\", want it to report the new shortfall of M%d: %s", m.ID, m.Shortfall())
		}
	}
	for r := range o.s.Routers() {
		if room := o.s.Room(r); room.Routes > room.RoutesStop {
			o.t.Fatalf("Room(%s) = %+v, want Routes <= RoutesStop", r.Name, room)
		}
	}
	for _, group := range []string{"edge", "transit"} {
		o.checkPackets(group, before.advertisedTo(group), adds && !named)
	}
}

// checkPackets checks that no rule of the router group matches a link, and that random packets get
// an action between the promised and the strongest requested one. If the argument adds is true, no
// packet may get a weaker action than it did under the earlier rules.
func (o *overlapScenario) checkPackets(group string, before flowspec.RuleSet, adds bool) {
	set := o.advertisedTo(group)
	for _, l := range o.links {
		for i := range set.Len() {
			if r := set.Rule(i); r.Match.Reaches(l.Prefix) {
				o.t.Fatalf("%s matches the link %s, want no rule to match it", r, l.Prefix)
			}
		}
	}
	for range 60 {
		p := o.packet()
		strongest, promised := o.requested(group, &p)
		if got := enforced(set, &p); got < strongest || got > promised || adds && got > enforced(before, &p) {
			for m := range o.s.Active() {
				o.t.Logf("M%d %v %v %v", m.ID, m.Groups, m.Rules, m.RouteNotes())
			}
			o.t.Fatalf("group %s: packet %+v gets strength %g (lower is stronger), want between %g and %g, and after a start or escalation at most the earlier %g", group, p, got, strongest, promised, enforced(before, &p))
		}
	}
}

// TestPropertyOverlapsGetStrongestAction checks in random scenarios that each packet gets the
// strongest action that an active mitigation requests, unless a verdict reported that the
// mitigation is only partly enforced. No other packet may be affected, and a start or an escalation
// must weaken nothing. Every third scenario has a router that fills up.
func TestPropertyOverlapsGetStrongestAction(t *testing.T) {
	stories, seen := 1000, map[string]int{}
	if testing.Short() {
		stories = 90
	}
	for seed := range stories {
		ok := t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			o := &overlapScenario{r: rand.New(rand.NewPCG(uint64(seed), 1)), ipv6: seed%4 == 3, hasScrubber: seed%5 < 2}
			steps := &inventory.Policy{Name: "steps", Quiet: 2 * time.Minute, Relax: inventory.RelaxAuto, Lifetime: time.Hour, Ladder: []inventory.Step{
				{Action: rateOf(2e6)},
				{Action: attack.Action{Kind: attack.Discard}, After: time.Minute},
				{Action: attack.Action{Kind: attack.RTBH}, After: 2 * time.Minute},
				{Action: attack.AskUpstream("transit-a"), After: 3 * time.Minute},
			}}
			if seed%2 == 0 {
				steps.Ladder = slices.Delete(steps.Ladder, 1, 3)
			}
			if o.hasScrubber {
				at := 2 - (seed+1)%2
				steps.Ladder = slices.Insert(steps.Ladder, at, inventory.Step{Action: attack.Scrub("dc1"), After: steps.Ladder[at-1].After + time.Second})
			}
			both := []flowspec.Family{flowspec.IPv4, flowspec.IPv6}
			o.world = worldAt(t, policy.LevelMax, append(transitDocs(), o.customer(), scrubberDoc(), steps, rtbhRouter("rtbh-1", "127.0.0.21", 100, both...),
				router("edge-1", "edge", "127.0.0.11", 3000, both...), router("transit-1", "transit", "127.0.0.13", []int{15, 3000, 3000}[seed%3], both...))...)
			o.passTimeWithChecks("", 0)
			for range 40 {
				o.step(seen)
			}
			if back := restored(t, o.s); back.Digest() != o.s.Digest() {
				t.Error("restored state has a different digest, want the same")
			}
			o.by = "operator/alice"
			o.decide(&decide.WithdrawAllRequest{BreakGlass: true})
			expectEqual(t, "routes after withdrawing all", 0, o.s.RuleCount())
		})
		if !ok {
			return
		}
	}
	// "kept" counts earlier escalation steps that stay in force, and "kind N" counts each kind of
	// record.Overlap. The scrubber cases are named after the first word of the fallback text.
	for _, what := range []string{"kept", "kind 1", "kind 2", "kind 3", "kind 4", "scrubber ", "scrubber falls", "scrubber suspended,"} {
		if seen[what] == 0 {
			t.Errorf("case %q occurred in no scenario, want at least one", what)
		}
	}
}
