package decide_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// docsWithServices returns baseDocs with the services declared for uni-a, plus a policy that
// discards UDP floods, TCP floods and carpet bombing.
func docsWithServices(services ...attack.Service) []inventory.Document {
	docs := append(baseDocs(), &inventory.Policy{
		Name: "holding", Priority: 20, Vectors: []attack.Vector{attack.VectorUDPFlood, attack.VectorCarpetBombing, attack.VectorTCPFlood},
		Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"},
	})
	for _, d := range docs {
		if c, ok := d.(*inventory.Customer); ok && c.ID == "uni-a" {
			c.Services = services
		}
	}
	return docs
}

// applyServices returns an apply that sets the services of uni-a.
func applyServices(services ...attack.Service) *decide.ApplyRequest {
	for _, d := range docsWithServices(services...) {
		if c, ok := d.(*inventory.Customer); ok && c.ID == "uni-a" {
			return &decide.ApplyRequest{Documents: []inventory.Document{c}}
		}
	}
	return nil
}

// service returns a service with the given IP protocol, prefix and ports. An empty prefix means all
// addresses of the customer, and no ports means all ports.
func service(protocol uint8, at string, ports ...uint64) attack.Service {
	v := attack.Service{Protocol: protocol}
	if at != "" {
		v.Prefixes = pfxs(at)
	}
	for _, p := range ports {
		v.Ports = append(v.Ports, flowspec.One(p))
	}
	return v
}

// TestRulesExemptCustomerServices checks that discards and blackholes leave out the ports or
// addresses of a customer's declared services, and that the notes say so.
func TestRulesExemptCustomerServices(t *testing.T) {
	for _, c := range []struct {
		name     string
		services []attack.Service
		req      decide.Request
		rules    []string
		notes    []string
	}{
		{
			"a name server under a UDP flood",
			[]attack.Service{service(17, "198.51.100.53/32", 53)},
			signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32")),
			[]string{
				"dst 198.51.100.53/32 proto udp dport <=52|>=54 => discard", "dst 198.51.100.53/32 proto udp frag any:is-fragment => discard",
			},
			[]string{"keeps udp/53 at 198.51.100.53, by destination port", "fragments after the first carry no ports: they are taken"},
		},
		{
			"a discard of all protocols",
			[]attack.Service{service(6, "198.51.100.53/32", 443)},
			discard("198.51.100.53/32"),
			[]string{
				"dst 198.51.100.53/32 proto 0-5|7-255 => discard", "dst 198.51.100.53/32 proto tcp dport <=442|>=444 => discard",
				"dst 198.51.100.53/32 proto tcp frag any:is-fragment => discard",
			},
			nil,
		},
		{
			"a server inside of a prefix",
			[]attack.Service{service(17, "198.51.100.53/32")},
			signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.52/31")),
			[]string{"dst 198.51.100.52/32 proto udp => discard"},
			[]string{"198.51.100.53 is left out"},
		},
		{
			"a flood that matches no service",
			[]attack.Service{service(6, "", 443)},
			signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32")),
			[]string{"dst 198.51.100.53/32 proto udp => discard"},
			nil,
		},
		{
			"many ports",
			[]attack.Service{service(17, "", 10, 20, 30, 40)},
			signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32"), func(s *attack.Signal) {
				s.SourcePorts = []flowspec.Range{flowspec.One(53)}
			}),
			[]string{
				"dst 198.51.100.53/32 proto udp dport 11-19|21-29|<=9 sport 53 => discard", "dst 198.51.100.53/32 proto udp dport 31-39|>=41 sport 53 => discard",
			},
			nil,
		},
		{
			// A blackhole route has no FlowSpec action, so it prints as "accept".
			"a blackhole leaves the address out",
			[]attack.Service{service(17, "198.51.100.53/32", 53)},
			blackhole("198.51.100.52/31"),
			[]string{"dst 198.51.100.52/32 => accept"},
			[]string{"198.51.100.53 is left out: a blackhole takes every packet"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, append(docsWithServices(c.services...), rtbhRouter("bh", "192.0.2.77", 100, flowspec.IPv4))...)
			d := w.decide(c.req)
			if d.Verdict.Kind != record.Mitigated {
				t.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
			}
			m := d.Mitigations[0]
			got := ruleStrings(m.Rules)
			slices.Sort(got)
			slices.Sort(c.rules)
			expectEqual(t, "rules", c.rules, got)
			for _, n := range c.notes {
				if !strings.Contains(strings.Join(m.Notes, "\n"), n) {
					t.Errorf("notes = %q, want substring %q", m.Notes, n)
				}
			}
		})
	}
}

// TestServiceMayBeRateLimitedButNotDiscarded checks that rate limits apply to a declared service,
// and that a policy does not escalate to a discard that would lift the limit from it. A discard
// omits the service's port, and its verdict reports that.
func TestServiceMayBeRateLimitedButNotDiscarded(t *testing.T) {
	const host = "198.51.100.53/32"
	web := service(6, "", 443)
	docs := append(docsWithServices(web), &inventory.Policy{
		Name: "climbing", Priority: 30, Vectors: []attack.Vector{attack.VectorTCPFlood}, Groups: []string{"edge"},
		Ladder: []inventory.Step{{Action: rate(1e6)}, {Action: attack.Action{Kind: attack.Discard}, After: time.Minute}},
	})
	w := newWorld(t, docs...)
	// An operator may limit the service, tcp/443.
	order := limit(1e6, host)
	order.Match = match(t, "ipv4 proto tcp dport 443")
	expectEqual(t, "rules of a manual limit", []string{"dst 198.51.100.53/32 proto tcp dport 443 => rate 8Mbps"}, ruleStrings(w.must(record.Mitigated, reason.Started, order).Mitigations[0].Rules))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})

	// So may a policy, but its next step, the discard, is blocked.
	flood := signal("a", 1, attack.VectorTCPFlood, pfxs(host))
	expectEqual(t, "a limit of a policy", []string{"dst 198.51.100.53/32 proto tcp => rate 8Mbps"}, ruleStrings(w.must(record.Mitigated, reason.Mitigated, flood).Mitigations[0].Rules))
	w.now = w.now.Add(2 * time.Minute)
	w.decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: 2, At: w.now}}})
	if m := w.mitigation(2); m.Step != 0 || m.Blocked.Code != reason.ServiceLimited {
		t.Errorf("M2 is at step %d, blocked by %q (%s), want step 0 and ServiceLimited", m.Step, m.Blocked.Code, m.Blocked.Text)
	}

	// Without the policy "climbing", TCP floods are discarded at once, except for port 443.
	w = newWorld(t, docsWithServices(web)...)
	d := w.must(record.Mitigated, reason.Mitigated, signal("b", 1, attack.VectorTCPFlood, pfxs(host), func(s *attack.Signal) {
		s.DestinationPorts = []flowspec.Range{flowspec.One(80), flowspec.One(443)}
	}))
	expectEqual(t, "a discard", []string{"dst 198.51.100.53/32 proto tcp dport 80 => discard"}, ruleStrings(d.Mitigations[0].Rules))
	expectText(t, d.Verdict.Reason, "tcp/443 is attacked and not in the rules, since customer uni-a keeps it")
}

// TestAddingServiceNarrowsActiveMitigations checks that the apply that adds a service narrows
// active discards, and ends those that match only the service. Removing the service widens nothing.
func TestAddingServiceNarrowsActiveMitigations(t *testing.T) {
	w := newWorld(t, docsWithServices()...)
	// M1 discards all UDP to one host, and M2 only udp/53 to another. Then udp/53 becomes a service
	// on all of the customer's addresses.
	flood := signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32"))
	w.must(record.Mitigated, reason.Mitigated, flood)
	only := signal("b", 1, attack.VectorUDPFlood, pfxs("198.51.100.54/32"), func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{flowspec.One(53)} })
	w.must(record.Mitigated, reason.Mitigated, only)

	dns := service(17, "", 53)
	d := w.must(record.Mitigated, reason.Applied, applyServices(dns))
	expectEqual(t, "mitigations that the apply narrows", []record.MitigationID{1}, d.Plan.Narrowed)
	expectEqual(t, "mitigations that the apply ends", []record.MitigationID{2}, d.Plan.Ended)
	m := w.mitigation(1)
	expectEqual(t, "rules", []string{
		"dst 198.51.100.53/32 proto udp dport <=52|>=54 => discard", "dst 198.51.100.53/32 proto udp frag any:is-fragment => discard",
	}, ruleStrings(m.Rules))
	expectText(t, reason.Reason{Text: m.History[len(m.History)-1].Text}, "allowed services of customer uni-a: udp/53")
	expectText(t, reason.Reason{Text: w.mitigation(2).EndNote}, "customer uni-a keeps udp/53")

	w.must(record.Refused, reason.AllAllowed, signal("c", 1, attack.VectorUDPFlood, pfxs("198.51.100.54/32"), func(s *attack.Signal) {
		s.DestinationPorts = []flowspec.Range{flowspec.One(53)}
	}))

	// After the service is removed, the running attack keeps its narrow rules, and a new attack
	// gets the full rule.
	w.must(record.Mitigated, reason.Applied, applyServices())
	expectEqual(t, "rules after the removal", ruleStrings(m.Rules), ruleStrings(w.mitigation(1).Rules))
	flood.Signal.Seq = 2
	w.must(record.Merged, reason.Repetition, flood)
	d = w.must(record.Mitigated, reason.Mitigated, signal("d", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32")))
	expectEqual(t, "rules of a new attack", []string{"dst 198.51.100.53/32 proto udp => discard"}, ruleStrings(d.Mitigations[0].Rules))
}

// TestInvalidCustomerServicesAreReported checks that Customer.Validate rejects services with
// foreign prefixes or invalid ports.
func TestInvalidCustomerServicesAreReported(t *testing.T) {
	for _, c := range []struct {
		name, field, problem string
		v                    attack.Service
	}{
		{"prefix of another customer", "services[0].prefixes[0]", "not inside the official prefixes", service(17, "192.0.2.0/25", 53)},
		{"ports of GRE", "services[0].ports", "protocol 47 has no ports", service(47, "", 53)},
		{"port out of range", "services[0].ports[0]", "65536 is not a range of ports", service(17, "", 65536)},
		{"ends before it begins", "services[0].ports[0]", "9-8 is not a range", attack.Service{Protocol: 17, Ports: []flowspec.Range{{Lo: 9, Hi: 8}}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cust := applyServices(c.v).Documents[0]
			vs := cust.Validate()
			if len(vs) != 1 || vs[0].Field != c.field || !strings.Contains(vs[0].Problem, c.problem) {
				t.Errorf("Validate() = %+v, want one violation of field %s that contains %q", vs, c.field, c.problem)
			}
		})
	}
}

// TestPropertyDiscardsNeverMatchServices checks random packets against random mitigations and
// services. A discard must never match a service's packet, whether the service or the mitigation
// came first. Every other packet must be matched as it would be without services, unless it is
// truncated before its ports or the notes report that whole destinations were excluded.
func TestPropertyDiscardsNeverMatchServices(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 29))
	taken, spared := 0, 0
	for range 400 {
		services := randomServices(r)
		// Both worlds get the same requests, but only w has the services.
		plain, w := newWorld(t, docsWithServices()...), newWorld(t, docsWithServices(services...)...)
		var reqs []decide.Request
		for range 1 + r.IntN(3) {
			reqs = append(reqs, randomFilterRequest(r))
		}
		for _, req := range reqs {
			a, b := plain.decide(req), w.decide(req)
			if a.Verdict.Kind != record.Mitigated || b.Verdict.Kind != record.Mitigated {
				continue // nothing is left to mitigate, or it would shadow a stronger rule
			}
			before, now := a.Mitigations[0], b.Mitigations[0]
			for range 150 {
				p := randomPacketTo(r, before.Targets)
				// The variables was and is report whether a rule matches without and with the
				// services.
				was, is := anyRuleMatches(before.Rules, &p), anyRuleMatches(now.Rules, &p)
				allowed, unknown := isServicePacket(services, &p)
				allowed = allowed && now.Action.Holds() == attack.HoldAll
				switch {
				case allowed && is:
					t.Fatalf("rules %v match %+v, want it exempt as a packet of the services %v", ruleStrings(now.Rules), p, services)
				case is && !was:
					t.Fatalf("rules %v match %+v, want no match, as with the rules without services %v", ruleStrings(now.Rules), p, ruleStrings(before.Rules))
				case was && !allowed && !unknown && !is && !hasNote(now, "whole destinations"):
					t.Fatalf("rules %v do not match %+v, which is outside the services %v, want a match as with %v", ruleStrings(now.Rules), p, services, ruleStrings(before.Rules))
				}
				taken, spared = taken+boolToInt(is), spared+boolToInt(was && allowed)
			}
		}
		// When the services change, active mitigations may only narrow, and must exempt the new
		// services.
		for range 3 {
			var old []*record.Mitigation
			old = slices.AppendSeq(old, w.s.Active())
			services = randomServices(r)
			if d := w.decide(applyServices(services...)); d.Verdict.Kind == record.Refused {
				t.Fatalf("applying services %v: verdict = %+v, want no refusal", services, d.Verdict)
			}
			for _, before := range old {
				now := w.mitigation(before.ID)
				for range 60 {
					p := randomPacketTo(r, before.Targets)
					is := now.Phase == record.Active && anyRuleMatches(now.Rules, &p)
					if allowed, _ := isServicePacket(services, &p); allowed && is && now.Action.Holds() == attack.HoldAll {
						t.Fatalf("after the services changed: rules %v match %+v, want it exempt as a packet of %v", ruleStrings(now.Rules), p, services)
					}
					if is && !anyRuleMatches(before.Rules, &p) {
						t.Fatalf("after the services changed: rules %v match %+v, want no match, as with the earlier rules %v", ruleStrings(now.Rules), p, ruleStrings(before.Rules))
					}
				}
			}
		}
	}
	if taken < 10_000 || spared < 1000 {
		t.Errorf("%d packets matched and %d were exempt, want at least 10000 and 1000 for adequate coverage", taken, spared)
	}
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

func hasNote(m *record.Mitigation, part string) bool {
	return slices.ContainsFunc(m.Notes, func(n string) bool { return strings.Contains(n, part) })
}

func anyRuleMatches(rules []flowspec.Rule, p *flowspec.Packet) bool {
	return slices.ContainsFunc(rules, func(r flowspec.Rule) bool { return r.Match.Matches(p) })
}

// isServicePacket reports whether p belongs to one of the services. unknown is true if that cannot
// be determined because p is truncated before its ports.
func isServicePacket(services []attack.Service, p *flowspec.Packet) (yes, unknown bool) {
	for _, v := range services {
		at := len(v.Prefixes) == 0 || slices.ContainsFunc(v.Prefixes, func(q netip.Prefix) bool { return q.Contains(p.Dst) })
		if !at || p.Protocol != v.Protocol {
			continue
		}
		if len(v.Ports) == 0 {
			return true, false
		}
		if !p.HasPorts && p.Fragment&flowspec.IsFragment == 0 {
			unknown = true
		}
		if p.HasPorts && slices.ContainsFunc(v.Ports, func(r flowspec.Range) bool { return uint64(p.DstPort) >= r.Lo && uint64(p.DstPort) <= r.Hi }) {
			return true, false
		}
	}
	return false, unknown
}

func randomServices(r *rand.Rand) []attack.Service {
	var out []attack.Service
	for range r.IntN(4) {
		v := attack.Service{Protocol: []uint8{6, 17, 17, 47}[r.IntN(4)]}
		if r.IntN(3) > 0 {
			v.Prefixes = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(r.IntN(32))}), 27+r.IntN(6)).Masked()}
		}
		if v.Protocol != 47 && r.IntN(4) > 0 {
			for range 1 + r.IntN(4) {
				lo := uint64(r.IntN(10))
				v.Ports = append(v.Ports, flowspec.Range{Lo: lo, Hi: lo + uint64(r.IntN(3))})
			}
		}
		out = append(out, v)
	}
	return out
}

// randomFilterRequest returns a signal or a manual discard or rate limit for a random prefix in
// 198.51.100.0/27.
func randomFilterRequest(r *rand.Rand) decide.Request {
	target := []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(r.IntN(32))}), 27+r.IntN(6)).Masked()}
	if r.IntN(3) == 0 {
		req := &decide.StartRequest{Targets: target, Action: attack.Action{Kind: attack.Discard}}
		if r.IntN(2) == 0 {
			req.Action = attack.Action{Kind: attack.RateLimit, Rate: 1e6}
		}
		return req
	}
	v := []attack.Vector{attack.VectorUDPFlood, attack.VectorCarpetBombing, attack.VectorTCPFlood}[r.IntN(3)]
	return signal(fmt.Sprint("x", r.IntN(1e6)), 1, v, target, func(s *attack.Signal) {
		if r.IntN(2) == 0 {
			s.DestinationPorts = []flowspec.Range{{Lo: uint64(r.IntN(8)), Hi: uint64(8 + r.IntN(3))}}
		}
		if r.IntN(3) == 0 {
			s.SourcePorts = []flowspec.Range{flowspec.One(uint64(r.IntN(4)))}
		}
	})
}

func randomPacketTo(r *rand.Rand, targets []netip.Prefix) flowspec.Packet {
	t := targets[r.IntN(len(targets))]
	a := t.Addr().As4()
	a[3] += byte(r.IntN(1 << (32 - t.Bits())))
	p := flowspec.Packet{
		Src: netip.AddrFrom4([4]byte{192, 0, 2, 9}), Dst: netip.AddrFrom4(a), Protocol: []uint8{6, 17, 17, 1, 47}[r.IntN(5)],
		SrcPort: uint16(r.IntN(5)), DstPort: uint16(r.IntN(13)), TCPFlags: flowspec.SYN, Length: 500,
		Fragment: flowspec.FragmentBits(false, r.IntN(4) == 0, uint16(r.IntN(4)/3)),
	}
	p.HasPorts = r.IntN(8) > 0 && p.Fragment&flowspec.IsFragment == 0
	return p
}

func serviceCases() []reasonCase {
	docs := docsWithServices(service(17, "198.51.100.53/32", 53), service(6, "", 443))
	named := func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{flowspec.One(53)} }
	return []reasonCase{
		{
			name: "the allowed port itself", docs: docs, req: signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.53/32"), named), kind: record.Refused,
			code: reason.AllAllowed, text: []string{"198.51.100.53", "uni-a", "udp/53"},
		},
		{
			name: "a blackhole of a server", docs: append(docs, rtbhRouter("bh", "192.0.2.77", 100, flowspec.IPv4)), req: blackhole("198.51.100.9/32"), kind: record.Refused,
			code: reason.AllAllowed, text: []string{"a blackhole takes every packet", "tcp/443"},
		},
	}
}
