package analyzer

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// unmeasuredEvidence returns the evidence for 2 Gbit/s of anomalous traffic to a customer that has
// a configured capacity of 5 Gbit/s and no baseline TCP traffic.
func unmeasuredEvidence(senders impact.Health) *harmEvidence {
	senders.Baseline = true
	senders.Usual = gbps(0.1)
	senders.Kept = gbps(0.1)
	senders.Unusual = gbps(2)
	return &harmEvidence{Health: &senders, line: signature.Bottleneck{Capacity: gbps(5)}, recentBaseline: true, freshBaseline: true}
}

// TestCustomerNotConfirmedOnlinePagesAtEachThreshold checks each threshold at which a customer that
// cannot be shown to be online causes a page. Each row gives one value that must not page and one
// that must.
func TestCustomerNotConfirmedOnlinePagesAtEachThreshold(t *testing.T) {
	// With fall, a row's values are the share of the baseline TCP traffic that is left.
	fall := func(e *harmEvidence, v float64) { e.Left = remainingShare(v) }
	// With dip, that share rests on many samples, and the traffic normally varies by 15 %.
	dip := func(e *harmEvidence, v float64) {
		e.Left = impact.Remainder{Share: v, Samples: 1000, BaselineSamples: 10_000, Lull: 0.85}
	}
	// Each row starts from unmeasuredEvidence, and set applies the value quiet or pages to it.
	for name, row := range map[string]struct {
		senders      impact.Health
		quiet, pages float64
		set          func(*harmEvidence, float64)
	}{
		"the load":            {quiet: 0.89, pages: 0.91, set: func(e *harmEvidence, v float64) { e.Unusual = gbps(v) }},
		"the usual load":      {quiet: 0.53, pages: 0.52, set: func(e *harmEvidence, v float64) { e.Usual = gbps(v) }},
		"the stated capacity": {quiet: 20.1, pages: 19.9, set: func(e *harmEvidence, v float64) { e.line.Capacity = gbps(v) }},
		"no capacity":         {quiet: 100, pages: 0, set: func(e *harmEvidence, v float64) { e.line.Capacity = gbps(v) }},
		"the usual TCP":       {quiet: 0.81, pages: 0.79, set: fall},
		"the number of TCP samples": {quiet: 12, pages: 9, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(1)
			e.Left.Samples = v
		}},
		"a dip beside a flood": {impact.Health{Unresponsive: true}, 0.86, 0.84, dip},
		"a dip beside a flood without a capacity": {impact.Health{Unresponsive: true}, 0.86, 0.84, func(e *harmEvidence, v float64) {
			dip(e, v)
			e.line.Capacity = gbps(0)
		}},
		"a dip beside a known service": {impact.Health{Unresponsive: true, Requests: true}, 1, 0, func(e *harmEvidence, v float64) {
			dip(e, 0.84)
			e.Familiar = v > 0
		}},
		"a dip beside senders that back off": {impact.Health{}, 0, 1, func(e *harmEvidence, v float64) {
			dip(e, 0.84)
			e.Unresponsive = v > 0
		}},
		"a small load beside a probable fall": {impact.Health{Left: remainingShare(0.6)}, 0.09, 0.11, func(e *harmEvidence, v float64) { e.Unusual = gbps(v) }},
		"discards beside a SYN flood": {impact.Health{TCP: true, Requests: true}, 0.01, 0.03, func(e *harmEvidence, v float64) {
			e.addPort(congestion.Reading{Load: 2e9, Discards: v})
		}},
		"a limit":                    {impact.Health{Limited: true}, 0.67, 0.66, fall},
		"a limit without a capacity": {impact.Health{Limited: true}, 5, 0, func(e *harmEvidence, v float64) { e.line.Capacity = gbps(v) }},
		"a crowd":                    {impact.Health{Familiar: true}, 0.67, 0.66, fall},
		"queries":                    {impact.Health{Familiar: true}, 0, 1, func(e *harmEvidence, v float64) { e.Requests = v > 0 }},
		"transfers":                  {impact.Health{Transfer: true}, 0.51, 0.49, fall},
		"transfers from strangers":   {impact.Health{Transfer: true}, 1, 0, func(e *harmEvidence, v float64) { e.Partners = v > 0 }},
		"strangers without congestion control": {impact.Health{Transfer: true, Left: remainingShare(0.7)}, 0, 1, func(e *harmEvidence, v float64) {
			e.Unresponsive = v > 0
		}},
		"a single bulk transfer": {impact.Health{Transfer: true, Partners: true, Left: remainingShare(0.4)}, 1, 0, func(e *harmEvidence, v float64) {
			e.FullSize = v > 0
		}},
	} {
		for value, want := range map[float64]bool{row.quiet: false, row.pages: true} {
			e := unmeasuredEvidence(row.senders)
			row.set(e, value)
			if got := e.isUnverified() && e.looksLikeFlood(true); got != want {
				t.Errorf("%s at %g: isUnverified() && looksLikeFlood() = %v, want %v", name, value, got, want)
			}
		}
	}
}

// TestUnverifiedFindingIsDebounced checks that the finding that a customer cannot be shown to be
// online appears only at the sixth check of a flood. It must remain for nine minutes without flow
// samples, and be gone after twelve.
func TestUnverifiedFindingIsDebounced(t *testing.T) {
	var c suspect
	now := time.Now()
	// after runs a check with the evidence e every ten seconds for period, and then checks whether
	// there is a finding.
	after := func(period time.Duration, e *harmEvidence, pages bool, when string) {
		t.Helper()
		for range period / checkInterval {
			now = now.Add(checkInterval)
			c.updateVerification(nil, e, checkInterval, now)
		}
		if (c.verification.finding != nil) != pages {
			t.Fatalf("%s: finding = %v, want a finding: %t", when, c.verification.finding, pages)
		}
	}
	flood := unmeasuredEvidence(impact.Health{})
	missing := unmeasuredEvidence(impact.Health{Incomplete: true})
	missing.Unusual = signature.Rate{}
	after(time.Hour, unmeasuredEvidence(impact.Health{Familiar: true, Requests: true}), false, "many more requests than hours ago")
	after(time.Hour, missing, false, "without traffic")
	after(50*time.Second, flood, false, "after five checks")
	after(10*time.Second, flood, true, "after six")
	after(9*time.Minute, missing, true, "while flows are missing")
	after(3*time.Minute, missing, false, "when they stay missing")
}

// TestMarkingTrafficLegitimateDoesNotCoverOtherHosts checks that marking traffic to one host as
// legitimate does not cover traffic to another host.
func TestMarkingTrafficLegitimateDoesNotCoverOtherHosts(t *testing.T) {
	d := dismissal{load: 3e9, targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}
	for host, want := range map[string]bool{"192.0.2.1": true, "192.0.2.2": false} {
		if got := d.covers(unmeasuredEvidence(impact.Health{Host: netip.MustParseAddr(host)})); got != want {
			t.Errorf("covers(traffic to %s) = %v, want %v", host, got, want)
		}
	}
}
