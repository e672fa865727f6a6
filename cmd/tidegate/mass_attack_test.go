package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// manyAttacksCase describes simultaneous attacks that must all be mitigated. Each detector reports
// each vector on each target.
type manyAttacksCase struct {
	name, inventory string
	vectors         []string
	detectors       []string
	targets         []string
	// If set, this detector then reports the end of the first vector on each target.
	endingDetector string
}

// TestPropertyVariedAttacksAreAllMitigated checks that the default policies and safeguards mitigate
// every attack while the routers have capacity. The cases cover many customers, several vectors,
// IPv6, more attacks than a customer's quota, and two detectors of which one reports the end.
func TestPropertyVariedAttacksAreAllMitigated(t *testing.T) {
	var customers strings.Builder
	var each, hosts, hosts6, subnets []string
	for i := range 1000 {
		fmt.Fprintf(&customers, "---\nkind: Customer\nid: c%d\nofficial: [10.%d.%d.0/24]\n", i, i/250, i%250)
		each = append(each, fmt.Sprintf("10.%d.%d.%d", i/250, i%250, i%200+7))
	}
	for _, at := range rand.New(rand.NewPCG(1, 1)).Perm(1 << 16)[:200] {
		hosts = append(hosts, fmt.Sprintf("10.0.%d.%d", at>>8, at&255))
		hosts6 = append(hosts6, fmt.Sprintf("2001:db8:1:%x::%x", at, at+1))
		subnets = append(subnets, fmt.Sprintf("2001:db8:1:%x::/64", at))
	}
	const dns, udp, memcached, carpet = "dns_amplification", "udp_flood", "memcached_amplification", "carpet_bombing"
	one := "---\nkind: Customer\nid: campus\nofficial: [10.0.0.0/16, '2001:db8:1::/48']\n"
	for _, row := range []manyAttacksCase{
		{"1,000 customers", customers.String(), []string{dns}, []string{"a"}, each, ""},
		{"1,000 customers, discards", customers.String(), []string{memcached}, []string{"a"}, each, ""},
		{"IPv6 hosts", one, []string{carpet}, []string{"a"}, hosts6, ""},
		{"IPv6 subnets", one, []string{dns}, []string{"a"}, subnets, ""},
		{"three vectors", one, []string{dns, udp, memcached}, []string{"a"}, hosts, ""},
		{"two detectors, and one ends", one, []string{dns}, []string{"a", "b"}, hosts, "a"},
		{"a quota of mitigations", one + "max_mitigations: 3\n", []string{dns}, []string{"a"}, hosts, ""},
	} {
		t.Run(row.name, row.run)
	}
}

// run reports the attacks to an offline rehearsal of a cluster. It checks that every signal is
// mitigated or merged, and that an active mitigation covers each target for each vector in the end.
func (row manyAttacksCase) run(t *testing.T) {
	docs, err := manifest.Parse("many.yaml", []byte(defaults.Policies+massRouter+row.inventory))
	if err != nil {
		t.Fatal(err)
	}
	r, wrong, text := api.NewRehearsal(manifest.Protos(docs))
	if r == nil {
		t.Fatalf("NewRehearsal rejected the documents: %v %s", wrong, text)
	}
	named := map[string]bool{}
	for _, detector := range row.detectors {
		for _, target := range row.targets {
			for _, vector := range row.vectors {
				v, _ := r.Judge(detector, &pb.Signal{
					AttackId: vector + target, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: vector, Targets: []string{target}, Protocols: []uint32{17},
				}, nil)
				if k := v.GetKind(); k != pb.VerdictKind_VERDICT_KIND_MITIGATED && k != pb.VerdictKind_VERDICT_KIND_MERGED {
					t.Fatalf("%s on %s, reported by %s: got %s (%s), want mitigated or merged", vector, target, detector, v.GetCode(), v.GetText())
				}
				named[v.GetMitigation()] = true
			}
		}
	}
	for _, target := range row.targets {
		if row.endingDetector != "" {
			r.Judge(row.endingDetector, &pb.Signal{AttackId: row.vectors[0] + target, Seq: 2, Kind: pb.SignalKind_SIGNAL_KIND_END}, nil)
		}
	}
	covered := map[string][]netip.Prefix{} // active targets, keyed by vector
	for id := range named {
		if m := r.Mitigation(id); m.GetPhase() == "active" {
			for _, p := range m.GetTargets() {
				covered[m.GetVector()] = append(covered[m.GetVector()], netip.MustParsePrefix(p))
			}
		}
	}
	for _, vector := range row.vectors {
		for _, target := range row.targets {
			addr, _, _ := strings.Cut(target, "/")
			if !slices.ContainsFunc(covered[vector], func(p netip.Prefix) bool { return p.Contains(netip.MustParseAddr(addr)) }) {
				t.Fatalf("no active mitigation covers %s on %s", vector, target)
			}
		}
	}
}

// massRouter is a router with a typical rule capacity.
const massRouter = `
---
kind: Router
name: edge1
address: 192.0.2.11
asn: 64500
group: edge
families: [ipv4, ipv6]
validation: ibgp-9117
profile: frr
max_prefix: 3000
`

// massInventory is one customer with a /16.
const massInventory = `
---
kind: Customer
id: campus
name: Campus
official: [10.0.0.0/16]
`

// TestPropertyMassAttacksAreAggregated checks that the default policies and safeguards mitigate
// many single-host attacks that one detector reports within a minute. When rules run short, hosts
// must be aggregated into prefixes that keep the match of their vector.
func TestPropertyMassAttacksAreAggregated(t *testing.T) {
	for _, row := range []struct {
		name       string
		signal     *pb.Signal
		attacks    int
		matches    []string // expected matches of the rules, without the destination
		collateral float64  // maximum number of covered addresses that were not reported
	}{
		{
			"1,000 attacks", &pb.Signal{Vector: "dns_amplification"}, 1000,
			[]string{"proto udp sport 53", "proto udp frag any:is-fragment"},
			36_000,
		},
		{
			"a carpet of 20,000 hosts", &pb.Signal{Vector: "carpet_bombing", Protocols: []uint32{17}}, 20_000,
			[]string{"proto udp"},
			// At most all the other addresses of the /16.
			1<<16 - 20_000,
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			docs, err := manifest.Parse("mass.yaml", []byte(defaults.Policies+massRouter+massInventory))
			if err != nil {
				t.Fatal(err)
			}
			r, wrong, text := api.NewRehearsal(manifest.Protos(docs))
			if r == nil {
				t.Fatalf("NewRehearsal rejected the documents: %v %s", wrong, text)
			}
			started := map[string]bool{}
			for i, host := range rand.New(rand.NewPCG(1, 1)).Perm(1 << 16)[:row.attacks] {
				s := row.signal
				s.Targets = []string{netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, 10<<24|uint32(host)))).String()}
				s.AttackId, s.Seq, s.Kind = s.GetTargets()[0], 1, pb.SignalKind_SIGNAL_KIND_START
				v, _ := r.Judge("flowmon", s, nil)
				if k := v.GetKind(); k != pb.VerdictKind_VERDICT_KIND_MITIGATED && k != pb.VerdictKind_VERDICT_KIND_MERGED {
					t.Fatalf("attack %d on %s: got %s (%s), want mitigated or merged", i+1, s.GetTargets()[0], v.GetCode(), v.GetText())
				}
				started[v.GetMitigation()] = true
			}
			rules, collateral := 0, 0.0
			for id := range started {
				m := r.Mitigation(id)
				if m.GetPhase() != "active" {
					continue
				}
				rules += len(m.GetRules())
				collateral += m.GetCollateral().GetAddresses()
				for _, target := range m.GetTargets() {
					if netip.MustParsePrefix(target).Bits() < 20 {
						t.Errorf("%s has target %s, want /20 or longer, as the safeguards require", id, target)
					}
				}
				// The rules of each target repeat the matches in the same order.
				for i, rule := range m.GetRules() {
					if !strings.Contains(rule, " "+row.matches[i%len(row.matches)]+" =>") {
						t.Errorf("%s has rule %q, want the match %q", id, rule, row.matches[i%len(row.matches)])
					}
				}
			}
			if rules == 0 || rules > 1080 { // half of the router's rule budget for policies
				t.Errorf("the mitigations have %d rules in total, want 1 to 1080", rules)
			}
			if collateral == 0 || collateral > row.collateral {
				t.Errorf("the rules cover %v unreported addresses, want more than 0 and at most %v", collateral, row.collateral)
			}
			t.Logf("%d mitigations were started, %d rules, a collateral of %v addresses", len(started), rules, collateral)
		})
	}
}
