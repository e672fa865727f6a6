package webui

import (
	"html"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestPagesShowUpstreamLoadAndBlackholes checks that pages show the load of transit circuits and
// the blackholes at providers, and offer operators further blackholes. Customers see none of this.
func TestPagesShowUpstreamLoadAndBlackholes(t *testing.T) {
	s := newSite(t)
	// M1 is a blackhole at transit-a, and M2 is an ordinary discard rule.
	p, now := netip.MustParsePrefix("203.0.113.9/32"), time.Now()
	if err := s.cluster.Put(
		&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 100e9 / 8, Tag: "65001:9001", Routers: []inventory.UpstreamRouter{{Router: "edge1"}}}},
		&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-b", Capacity: 100e9 / 8, Tag: "65001:9001", Routers: []inventory.UpstreamRouter{{Router: "edge1"}}}},
		&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}},
			Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}},
			Action: attack.AskUpstream("transit-a"), Created: now, Lifetime: time.Hour, Expires: now.Add(time.Hour),
		}},
	); err != nil {
		t.Fatal(err)
	}
	if _, err := s.api.Mitigations.Start(t.Context(), &pb.StartRequest{RequestId: "m", Reason: "test", Targets: []string{"203.0.113.10"}, Match: "proto udp", Action: &pb.Action{Discard: true}}); err != nil {
		t.Fatal(err)
	}
	// The provider blackholes of M3 and M4 are suspended to test whether the attack continues.
	// Meanwhile M3 applies its first escalation step, and M4 has no rules.
	probing := func(id record.MitigationID, step int, a attack.Action, rules []flowspec.Rule) *policy.PutMitigation {
		return &policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: id, Origin: record.FromPolicy, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}}, Rules: rules,
			Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.AskUpstream("transit-b/ntp")}, {Action: attack.AskUpstream("transit-a", "transit-b")}},
			Action: a, Step: step, StepSince: now, Hold: record.Hold{Step: 2, For: 30 * time.Minute, Until: now.Add(5 * time.Minute)},
			Created: now, Lifetime: time.Hour, Expires: now.Add(time.Hour),
		}}
	}
	// A provider discards the attack of M5, so the detector no longer sees it and reports that it
	// has ended. M6 awaits approval.
	all := []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}}
	holds, pending := probing(5, 2, attack.AskUpstream("transit-a", "transit-b"), all), probing(6, 2, attack.AskUpstream("transit-a"), all)
	holds.Mitigation.Policy, holds.Mitigation.Phase, holds.Mitigation.EndsAt = "floods", record.Ending, holds.Mitigation.Hold.Until
	pending.Mitigation.Phase, pending.Mitigation.Hold = record.Pending, record.Hold{}
	if err := s.cluster.Put(
		holds, pending,
		probing(3, 0, attack.Action{Kind: attack.Discard}, []flowspec.Rule{{
			Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}, Actions: []flowspec.Action{flowspec.Discard()},
		}}),
		probing(4, -1, attack.AskUpstream("transit-a", "transit-b"), nil),
		&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-c", Routers: []inventory.UpstreamRouter{{Router: "edge1"}}}},
	); err != nil {
		t.Fatal(err)
	}
	for i, kind := range []attack.SignalKind{attack.SignalStart, attack.SignalEnd} {
		one := attack.Signal{Source: "flowmon", AttackID: "a", Seq: uint64(i + 1), Kind: kind, Vector: attack.VectorUDPFlood, Targets: []netip.Prefix{p}, BitsPerSecond: 97e9}
		s.attacks.Add(s.cluster.State(), &one, record.Verdict{Mitigation: 5}, now, incident.Facts{})
	}
	// This load fills transit-b. The state of transit-c is unknown because it has no capacity, and
	// that of transit-a because it has no load report.
	for _, name := range []string{"transit-b", "transit-c"} {
		if _, err := s.api.Upstreams.ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: name, Rate: "97Gbps"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, row := range []struct {
		who, page string
		has       []string
		lacks     []string
	}{
		{"viewer/vera", "/routers", []string{
			"1 of 3 transit circuits are full", "<th>Blackholed</th>", `<span class="s hurt">Full</span><small>97Gbps of 100Gbps`, `<span class="s no">Unknown</span></td>`, `<span class="s no">Unknown</span><small>97Gbps, `, "<code>203.0.113.9</code> until", `<a href="/attacks/M1">M1</a>`,
		}, nil},
		{"operator/olga", "/start", []string{`value="upstream"`, `<option value="transit-b">transit-b (circuit full)</option><option value="transit-a">transit-a</option>`}, nil},
		{"operator/olga", "/start?do=upstream&upstream=transit-a", []string{`value="upstream" checked`, `<option value="transit-a" selected>`}, nil},
		{"operator/olga", "/attacks/M2", []string{"Blackhole at transit-b (circuit full)", `href="/start?do=upstream&reason=the+circuit+to+transit-b+is+full&target=203.0.113.10%2F32&upstream=transit-b"`}, nil},
		{"operator/olga", "/attacks/M1", []string{"tidegate asks transit-a to discard all traffic to the targets"}, []string{"do=upstream", "Once it is approved"}},
		{"operator/olga", "/attacks/M3", []string{"the circuit to transit-a or transit-b is full"}, []string{"to discard all traffic", "is lifted"}},
		{"operator/olga", "/attacks/M4", []string{"the circuit to transit-a or transit-b is full", "M4 ends if the circuit does not fill again"}, []string{"to discard all traffic", "is lifted"}},
		{"operator/olga", "/attacks/M5", []string{
			"<b>The attack may come back in full:</b> no detector can see it while the provider discards it.", "The blackhole is lifted for 5 minutes",
			`<time datetime="` + holds.Mitigation.Expires.UTC().Format(time.RFC3339) + `">`, "M5 ends if no detector reports the attack again",
		}, []string{"would reach"}},
		{"approver/amir", "/attacks/M6", []string{"Once it is approved, tidegate asks transit-a to discard all traffic"}, nil},
		{"viewer/vera", "/attacks/M2", nil, []string{"do=upstream"}},
		{"customer/uni-a/carl", "/start", nil, []string{"transit", `value="upstream"`}},
		{"customer/uni-a/carl", "/attacks/M2", nil, []string{"transit"}},
	} {
		code, body, _ := s.do(row.who, http.MethodGet, row.page, nil)
		if code != http.StatusOK {
			t.Errorf("GET %s as %s = %d, want 200", row.page, row.who, code)
		}
		body = html.UnescapeString(body)
		for _, text := range row.has {
			if !strings.Contains(body, text) {
				t.Errorf("GET %s as %s lacks %q; body:\n%s", row.page, row.who, text, body)
			}
		}
		for _, text := range row.lacks {
			if strings.Contains(body, text) {
				t.Errorf("GET %s as %s contains %q, want it absent", row.page, row.who, text)
			}
		}
	}
}

// TestPagesDistinguishDiversionFromBlackhole checks that no page presents a diversion as a
// blackhole, or offers a blackhole at a scrubbing centre.
func TestPagesDistinguishDiversionFromBlackhole(t *testing.T) {
	s := newSite(t)
	prefixes := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	now := time.Now()
	if err := s.cluster.Put(
		&policy.PutDocument{Document: &inventory.Upstream{Name: "centre", Tag: "65001:9100", Routers: []inventory.UpstreamRouter{{Router: "edge1"}}, Diverts: prefixes}},
		&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: prefixes, Cut: record.Cut{Pieces: prefixes},
			Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(prefixes[0])}}}},
			Action: attack.Action{Kind: attack.RTBH, Upstreams: "centre", Divert: true}, Created: now, Lifetime: time.Hour, Expires: now.Add(time.Hour),
		}},
	); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct{ who, page, want string }{
		{"operator/olga", "/", "divert to centre"},
		{"operator/olga", "/attacks/M1", "Ending a diversion can lose traffic for minutes"},
		{"operator/olga", "/routers", "is diverted, not blackholed"},
		{"operator/olga", "/routers", "The diversions to centre end too"},
		{"operator/olga", "/start", `value="rtbh"`},
		{"customer/uni-a/carl", "/attacks/M1", "divert to centre"},
	} {
		code, body, _ := s.do(row.who, http.MethodGet, row.page, nil)
		if code != http.StatusOK || !strings.Contains(body, row.want) {
			t.Errorf("GET %s as %s = %d, want 200 and %q:\n%s", row.page, row.who, code, row.want, body)
		}
		for _, text := range []string{"blackhole at", "Blackhole at", "discard all traffic"} {
			if strings.Contains(body, text) {
				t.Errorf("GET %s as %s contains %q, want it absent", row.page, row.who, text)
			}
		}
	}
}
