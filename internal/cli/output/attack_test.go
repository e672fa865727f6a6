package output

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// estimatedAttacks prints a list of attacks with estimates of their mitigations' effects.
func estimatedAttacks(p *Printer) error {
	effect := func(passed, lost float64, service string) *pb.Effect {
		return &pb.Effect{
			AsOf: stamp(0), AttackBitsPerSecond: new(9.12e9), MatchedShare: new(1 - passed), PassedShare: &passed, LegitimateLostShare: new(lost / 2),
			Service: service, ServiceLostShare: &lost, Harms: lost > 0, HarmedBy: "M12",
		}
	}
	attack := func(customer, target, id string, state pb.AttackState, code, why string, e *pb.Effect) *pb.Attack {
		status := "checking"
		if why != "" {
			status = "needs_you"
		}
		return &pb.Attack{
			Status:   status,
			Customer: customer, Targets: []string{target}, Vector: "memcached_amplification", BitsPerSecond: 1.5e9, FirstReported: stamp(-150 * time.Second),
			State: state, Mitigation: id, WhyCode: code, Why: why, Effect: e, PassedShare: e.PassedShare, Estimated: e.PassedShare != nil, Hit: why != "",
		}
	}
	return p.Attacks(&pb.ListAttacksResponse{
		AsOf: stamp(0), Total: 4, TotalOpen: 1, TotalHit: 2,
		Attacks: []*pb.Attack{
			attack("uni-a", "203.0.113.9/32", "M11", pb.AttackState_ATTACK_STATE_OPEN, "gets_through", "M11 lets 60 % through (estimate), mostly SYN flood", effect(0.6, 0, "")),
			attack("uni-a", "203.0.113.53/32", "M12", pb.AttackState_ATTACK_STATE_HELD, "harms", "M12 drops 98 % of legitimate udp/53 replies (estimate)", effect(0.01, 0.98, "udp/53 replies")),
			attack("polytechnic-institute", "2001:db8:1234::53/128", "M13", pb.AttackState_ATTACK_STATE_HELD, "held", "", effect(0, 0, "")),
			attack("uni-b", "198.51.100.1/32", "M14", pb.AttackState_ATTACK_STATE_UNPROVEN, "no_evidence", "", &pb.Effect{AsOf: stamp(0), Unknown: "an exporter is silent"}),
		},
		Unreported: []*pb.MitigationEffect{{Mitigation: "M3", Customer: "uni-b", Targets: []string{"198.51.100.7/32"}, Effect: effect(0, 0, "")}},
	})
}

// TestWideAttackListShowsEstimatesAndReasons checks that the wide list of attacks shows the
// estimated shares of matched, passed and lost traffic, why an attack gets through, and why an
// estimate is missing.
func TestWideAttackListShowsEstimatesAndReasons(t *testing.T) {
	var out strings.Builder
	if err := estimatedAttacks(&Printer{W: &out, Format: Table, Wide: true, Now: now}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		// The first string is from the row of M12 in estimatedAttacks, which matches 99 % of the
		// attack, passes 1 %, and drops 49 % of all legitimate traffic and 98 % of one service.
		"~99 %    ~1 %    ~49 %       ~98 %    udp/53 replies", "uni-a, 203.0.113.9/32: M11 lets 60 % through (estimate), mostly SYN flood.",
		"uni-b, 198.51.100.1/32: Not estimated: an exporter is silent.",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, &out)
		}
	}
}

// TestAttackRowsFit100Columns checks that an attack's row is one line of at most 100 columns for
// targets of any length, and keeps the whole target and the status.
func TestAttackRowsFit100Columns(t *testing.T) {
	const longest = "2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff/128"
	for n := 10; n <= len(longest); n++ {
		a := &pb.Attack{
			Customer: "line\nbreak-" + strings.Repeat("université-", 5), Targets: []string{longest[:n]}, TargetCount: 200, Vector: "memcached_amplification",
			State: pb.AttackState_ATTACK_STATE_OPEN, Status: "needs_you", Mitigation: "M12345", WhyCode: "gets_through", FirstReported: stamp(-150 * time.Second), Estimated: true,
			PassedShare: new(1.0), Effect: &pb.Effect{AttackBitsPerSecond: new(9.12e9), ServiceLostShare: new(1.0), Harms: true},
		}
		out := renderTable(t, Printer{}, func(p *Printer) error { return p.Attacks(&pb.ListAttacksResponse{Attacks: []*pb.Attack{a}}) })
		// Line 0 is the header. The row shows one of the 200 targets, followed by "+199".
		row := strings.Split(out, "\n")[1]
		if utf8.RuneCountInString(row) > 100 || !strings.Contains(row, longest[:n]+" +199 ") || !strings.Contains(row, "needs you") {
			t.Errorf("target %q: the row has %d columns, want at most 100 with the whole target and the status:\n%s", longest[:n], utf8.RuneCountInString(row), out)
		}
	}
}

func TestPastAttacksIncludeFullCircuits(t *testing.T) {
	circuit := &pb.Incident{Id: "I1", Kind: pb.IncidentKind_INCIDENT_KIND_CIRCUIT, Upstream: "north", Began: stamp(-time.Hour), Ended: stamp(0)}
	out := renderTable(t, Printer{}, func(p *Printer) error { return p.Attacks(&pb.ListAttacksResponse{Circuits: []*pb.Incident{circuit}}) })
	for _, want := range []string{"1 incident", "transit north", "circuit full"} {
		if !strings.Contains(out, want) {
			t.Errorf("output lacks %q:\n%s", want, out)
		}
	}
}
