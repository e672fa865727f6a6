package decide_test

import (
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

// synPolicyDocs returns baseDocs plus two policies. "handshake" rate-limits SYN floods, and "great"
// discards SYN and ACK floods of at least 8 Gbps that fnm-1 reports.
func synPolicyDocs() []inventory.Document {
	return append(baseDocs(), &inventory.Policy{
		Name: "great", Priority: 30, Vectors: []attack.Vector{attack.VectorSYNFlood, attack.VectorACKFlood}, MinRate: 1_000_000_000, Sources: []string{"fnm-1"},
		Action: attack.Action{Kind: attack.Discard},
	}, &inventory.Policy{
		Name: "handshake", Priority: 20, Vectors: []attack.Vector{attack.VectorSYNFlood}, Lifetime: 45 * time.Minute, Groups: []string{"edge"},
		Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.RateLimit, Rate: 1_250_000}}, {Action: attack.Action{Kind: attack.RateLimit, Rate: 125_000}, After: time.Minute}},
	})
}

// TestStartByVectorUsesPolicyDefaults checks that a manual request that names a vector gets the
// rules that the vector's policy would give a signal, except where the request overrides the match
// or action.
func TestStartByVectorUsesPolicyDefaults(t *testing.T) {
	const target = "198.51.100.7/32"
	for _, c := range []struct {
		name   string
		change func(*decide.StartRequest)
		vector attack.Vector
		rules  []string
		note   string
	}{
		{"as the policy", nil, attack.VectorSYNFlood, []string{"dst 198.51.100.7/32 proto tcp tcp-flags syn&!any:ack => rate 10Mbps"}, "action of policy handshake for syn_flood: rate 10Mbps; its next step, rate 1Mbps,"},
		{
			"a port", func(r *decide.StartRequest) { r.Match = match(t, "ipv4 dport 443") }, attack.VectorSYNFlood,
			[]string{"dst 198.51.100.7/32 proto tcp dport 443 tcp-flags syn&!any:ack => rate 10Mbps"},
			"pass unfiltered",
		},
		{
			"other flags", func(r *decide.StartRequest) { r.Match = match(t, "ipv4 proto tcp tcp-flags syn+ack") }, attack.VectorSYNFlood,
			[]string{"dst 198.51.100.7/32 proto tcp tcp-flags syn+ack => rate 10Mbps"},
			"",
		},
		{
			"another action", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.RateLimit, Rate: 250_000} }, attack.VectorSYNFlood,
			[]string{"dst 198.51.100.7/32 proto tcp tcp-flags syn&!any:ack => rate 2Mbps"},
			"",
		},
		{"a policy for large attacks only", nil, attack.VectorACKFlood, []string{"dst 198.51.100.7/32 proto tcp tcp-flags ack&!any:syn+rst => discard"}, "policy great"},
		{
			"fragments keep no port", func(r *decide.StartRequest) { r.Match = match(t, "ipv4 dport 80") }, attack.VectorDNSAmplification,
			[]string{"dst 198.51.100.7/32 proto udp dport 80 sport 53 => discard", "dst 198.51.100.7/32 proto udp frag any:is-fragment => discard"},
			"",
		},
		{
			"an action where there is no policy", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.Discard} }, attack.VectorGREFlood,
			[]string{"dst 198.51.100.7/32 proto gre => discard"},
			"",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, synPolicyDocs()...)
			r := &decide.StartRequest{Targets: pfxs(target), Vector: c.vector}
			if c.change != nil {
				c.change(r)
			}
			m := w.must(record.Mitigated, reason.Started, r).Mitigations[0]
			expectEqual(t, "rules", c.rules, ruleStrings(m.Rules))
			if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, c.note) {
				t.Errorf("notes = %q, want substring %q", notes, c.note)
			}
			// In the first case, a signal must also give the same lifetime, groups and matches.
			if c.change != nil || c.vector != attack.VectorSYNFlood {
				return
			}
			asked := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, c.vector, pfxs("198.51.100.8/32"))).Mitigations[0]
			expectEqual(t, "lifetime", asked.Lifetime, m.Lifetime)
			expectEqual(t, "groups", asked.Groups, m.Groups)
			expectEqual(t, "variants", asked.Variants, m.Variants)
		})
	}
}

// TestInvalidStartByVectorIsRefusedWithReason checks the reason code and text for manual requests
// by vector that cannot be started.
func TestInvalidStartByVectorIsRefusedWithReason(t *testing.T) {
	for _, c := range []struct {
		name string
		by   record.Principal
		r    decide.StartRequest
		code reason.Code
		text string
	}{
		{"no policy", "", decide.StartRequest{Vector: attack.VectorGREFlood}, reason.NoPolicy, "specify an action, e.g. a rate of 10Mbps"},
		{"a typing error", "", decide.StartRequest{Vector: "syn_flod"}, reason.Malformed, "write syn_flood"},
		{"no vector and no action", "", decide.StartRequest{}, reason.Malformed, "the action is missing"},
		{"too vague", "", decide.StartRequest{Vector: attack.VectorUnknown}, reason.TooVague, "name at least a protocol"},
		{
			"more protocols than a signal may name", "",
			decide.StartRequest{Vector: attack.VectorCarpetBombing, Match: match(t, "ipv4 proto >=18 len 1000-1500"), Action: attack.Action{Kind: attack.Discard}},
			reason.UnsafeMatch, "names more than 64 protocols",
		},
		{"another protocol", "", decide.StartRequest{Vector: attack.VectorSYNFlood, Match: match(t, "ipv4 proto udp")}, reason.Contradiction, "no packet is both"},
		{"the policy's action is not allowed for customers", "customer/uni-a/bob", decide.StartRequest{Vector: attack.VectorRSTFlood}, reason.SelfService, "not redirect"},
	} {
		t.Run(c.name, func(t *testing.T) {
			docs := append(synPolicyDocs(), &inventory.Policy{
				Name: "scrubbed", Vectors: []attack.Vector{attack.VectorRSTFlood},
				Action: attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 65001, Local: 666}},
			})
			for _, d := range docs {
				if customer, ok := d.(*inventory.Customer); ok {
					customer.SelfService = []inventory.SelfService{inventory.SelfStart}
				}
			}
			w := newWorld(t, docs...)
			if c.by != "" {
				w.by = c.by
			}
			c.r.Targets = pfxs("198.51.100.7/32")
			expectText(t, w.must(record.Refused, c.code, &c.r).Verdict.Reason, c.text)
		})
	}
}

// TestDiscardingAllSYNsToPortGetsWarning checks that a discard that matches the SYN of every new
// TCP connection to a port gets a warning as its first note, and that other rules get none.
func TestDiscardingAllSYNsToPortGetsWarning(t *testing.T) {
	// The action is a discard unless rate is set. An empty c.says means that no warning is
	// expected.
	for _, c := range []struct {
		match, says string
		rate        bool
	}{
		{match: "proto tcp dport 443 tcp-flags syn&!ack", says: "every new TCP connection to port 443 of 198.51.100.7"},
		{match: "proto tcp tcp-flags syn", says: "to every port"},
		{match: "proto tcp port 80|443", says: "to port 80, 443"},
		{match: "proto tcp dport 443 len 40-100", says: "to port 443"},
		{match: "proto tcp dport 443 tcp-flags syn", rate: true},
		{match: "src 192.0.2.0/28 proto tcp dport 443 tcp-flags syn"},
		{match: "proto tcp sport 53 dport 443"},
		{match: "proto tcp tcp-flags ack"},
		{match: "proto udp dport 443"},
		{match: "proto tcp frag is-fragment"},
	} {
		t.Run(c.match, func(t *testing.T) {
			r := &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Match: match(t, "ipv4 "+c.match), Action: attack.Action{Kind: attack.Discard}}
			if c.rate {
				r.Action = attack.Action{Kind: attack.RateLimit, Rate: 1_000_000}
			}
			w := newWorld(t)
			m := w.must(record.Mitigated, reason.Started, r).Mitigations[0]
			text := m.CutsOff()
			if (text == "") != (c.says == "") || !strings.Contains(text, c.says) {
				t.Errorf("CutsOff() = %q, want substring %q (if that is empty, no warning)", text, c.says)
			}
			if text != "" && m.Notes[0] != text {
				t.Errorf("first note = %q, want %q", m.Notes[0], text)
			}
		})
	}
}
