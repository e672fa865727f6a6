package display

import (
	"slices"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestAction(t *testing.T) {
	for want, a := range map[string]*pb.Action{
		"":                                     nil,
		"discard":                              {Discard: true},
		"discard, sample":                      {Discard: true, Sample: true},
		"rate 5kpps, continue":                 {Rate: "5kpps", Continue: true},
		"redirect to 65001:666":                {Redirect: "65001:666"},
		"redirect to 192.0.2.1":                {RedirectIp: "192.0.2.1"},
		"copy to 192.0.2.1":                    {RedirectIp: "192.0.2.1", Copy: true},
		"mark 0, sample, continue":             {Mark: "0", Sample: true, Continue: true},
		"blackhole":                            {Rtbh: true},
		"blackhole at a and b":                 {Upstream: "a,b"},
		"discard at a/ntp":                     {Upstream: "a/ntp"},
		"blackhole at b, and discard at a/ntp": {Upstream: "a/ntp,b"},
		"divert to centre":                     {Upstream: "centre", Diversion: &pb.Action_Divert{Divert: true}},
		"divert to scrubber dc1":               {Scrubber: "dc1"},
		"divert to a scrubber":                 {Scrubber: pb.UndisclosedScrubber},
	} {
		if got := Action(a); got != want {
			t.Errorf("Action(%v) = %q, want %q", a, got, want)
		}
	}
}

func TestRulesShowTheWholeLimit(t *testing.T) {
	const match = "dst 192.0.2.0/25"
	m := &pb.Mitigation{Action: &pb.Action{Rate: "800Mbps", Sample: true}, Rules: []string{match + " => rate 6.2992125Mbps, sample"}}
	if got := Rules(m); !slices.Equal(got, m.GetRules()) {
		t.Errorf("Rules() without shares = %q, want %q", got, m.GetRules())
	}
	m.RateShares = []*pb.RateShare{{Match: match, Rate: "6.2992125Mbps"}}
	if got, want := Rules(m)[0], match+" => rate 800Mbps, sample (shared)"; got != want {
		t.Errorf("Rules() = %q, want %q", got, want)
	}
	if got, want := RuleWithShare(match, m.GetAction(), "6.2992125Mbps"), match+" => rate 800Mbps, sample (share 6.3Mbps)"; got != want {
		t.Errorf("RuleWithShare() = %q, want %q", got, want)
	}
}

// TestNextStepKeepsStoredAdvice includes an assessment that was stored before it had a command.
func TestNextStepKeepsStoredAdvice(t *testing.T) {
	const advice = "Check the nodes: tidegate status"
	for command, want := range map[string]string{"tidegate status": "Check the nodes:", "": advice} {
		if text, got := NextStep(&pb.Assessment{Advice: advice, Command: command}); text != want || got != command {
			t.Errorf("NextStep() = %q, %q; want %q, %q", text, got, want, command)
		}
	}
}
