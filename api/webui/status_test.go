package webui

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/health"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRecommendedActionCoversOneAddressFamily checks that when a customer is attacked over both
// IPv4 and IPv6, the recommended action covers the targets of only one address family.
func TestRecommendedActionCoversOneAddressFamily(t *testing.T) {
	targets := []string{"192.0.2.1/32", "192.0.2.2/32", "2001:db8::1/128"}
	var attacks []*pb.Attack
	for _, target := range targets {
		attacks = append(attacks, &pb.Attack{Targets: []string{target}, TargetCount: 1, Hit: true})
	}
	if got := withSameVectorTargets(attacks[0], attacks); !slices.Equal(got.GetTargets(), targets[:2]) || got.GetTargetCount() != 2 {
		t.Errorf("withSameVectorTargets() = %v, want only the 2 IPv4 targets", got)
	}
	// For an incident, the button covers only the target that the assessment names.
	leaking := &pb.Incident{Targets: targets, Assessment: &pb.Assessment{Action: "suggest_rule", Mitigation: "M1", Target: targets[2]}}
	if got := nextActionButton(nil, health.IncidentAsAttack(leaking), nil); got.Href != "/suggest?target=2001:db8::1/128" {
		t.Errorf("nextActionButton().Href = %s, want /suggest?target=2001:db8::1/128", got.Href)
	}
}

// TestStatusLineDoesNotRepeatDetectorReport checks that the sentence above the remedy does not
// repeat the detector's report, which would push the button off the first screen of a phone.
func TestStatusLineDoesNotRepeatDetectorReport(t *testing.T) {
	const verdict = "No harm is known: observe mode: it would have been mitigated with 1 rule: policy default-signature"
	const report = ": flows reports ntp_amplification on 203.0.113.10 of customer uni-a (2Gbps, confidence 0.95) [NTP answers. It is new.]"
	a := &pb.Attack{Assessment: &pb.Assessment{Sentence: verdict + report + "."}}
	if got, want := statusSentence(a), verdict+"."; got != want {
		t.Errorf("statusSentence(%v) = %q, want %q", a, got, want)
	}
}
