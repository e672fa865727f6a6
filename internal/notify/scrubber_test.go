package notify

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestUnusableScrubberRaisesAlert checks the alerts for a scrubber that is down, in an unknown
// state or full, and for a mitigation that is suspended without one. A scrubber that is up,
// disabled or not checked yet must raise no alert of its own.
func TestUnusableScrubberRaisesAlert(t *testing.T) {
	t.Parallel()
	now := time.Now()
	// status sets the scrubber's health, and the time for which it counts as full.
	status := func(health record.ScrubberState, full time.Duration) policy.Change {
		return &policy.PutScrubberStatus{Status: record.ScrubberStatus{Name: "dc1", Health: health, Since: now, FullUntil: now.Add(full)}}
	}
	disabled := &policy.PutDocument{Document: &inventory.Scrubber{Name: "dc1", Disabled: true}}
	suspended := &policy.PutMitigation{Mitigation: &record.Mitigation{
		ID: 1, Origin: record.FromOperator, Phase: record.Active, Diversion: record.Diversion{Scrubber: "dc1", Standby: reason.ScrubberUnavailable.Textf("disabled")},
	}}
	for name, row := range map[string]struct {
		changes []policy.Change
		want    string
	}{
		"just applied": {nil, ""},
		"up":           {[]policy.Change{status(record.ScrubberUp, 0)}, ""},
		"down":         {[]policy.Change{status(record.ScrubberDown, 0)}, "TidegateScrubberDown"},
		"unknown":      {[]policy.Change{status(record.ScrubberUnknown, 0)}, "TidegateScrubberDown"},
		"overloaded":   {[]policy.Change{status(record.ScrubberUp, time.Minute)}, "TidegateScrubberFull"},
		"disabled":     {[]policy.Change{status(record.ScrubberDown, 0), disabled}, ""},
		"suspended":    {[]policy.Change{disabled, suspended}, "TidegateMitigationSuspended"},
	} {
		changes := append([]policy.Change{&policy.PutDocument{Document: &inventory.Scrubber{Name: "dc1", Capacity: 1e9}}}, row.changes...)
		s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: now}, changes)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, a := range scrubberAlerts(s, now) {
			got = append(got, a.Labels["alertname"])
		}
		if strings.Join(got, " ") != row.want {
			t.Errorf("%s: scrubberAlerts() = %v, want %q", name, got, row.want)
		}
	}
}

// TestExpiryOfDiversionPages checks that only the last mitigation that shares a diverted prefix pages
// before it expires, and that a short diversion does not page at its start.
func TestExpiryOfDiversionPages(t *testing.T) {
	t.Parallel()
	start := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	prefixes := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	// The page is due 30 minutes before the expiry, or after half the lifetime if that is later. A
	// row has the lifetimes of M1 and M2, the time since their start, and the one that must page.
	for name, row := range map[string]struct {
		lifetimes []time.Duration
		elapsed   time.Duration
		want      string
	}{
		"31 minutes left":           {[]time.Duration{time.Hour * 4}, 209 * time.Minute, ""},
		"30 minutes left":           {[]time.Duration{time.Hour * 4}, 210 * time.Minute, "M1"},
		"another keeps the route":   {[]time.Duration{time.Hour, 2 * time.Hour}, 50 * time.Minute, ""},
		"both expire":               {[]time.Duration{time.Hour, 70 * time.Minute}, 50 * time.Minute, "M2"},
		"start of a short one":      {[]time.Duration{20 * time.Minute}, time.Minute, ""},
		"later half of a short one": {[]time.Duration{20 * time.Minute}, 10 * time.Minute, "M1"},
	} {
		changes := []policy.Change{&policy.PutDocument{Document: &inventory.Upstream{Name: "centre", Diverts: prefixes}}}
		for i, lifetime := range row.lifetimes {
			changes = append(changes, &policy.PutMitigation{Mitigation: &record.Mitigation{
				ID: record.MitigationID(i + 1), Origin: record.FromOperator, Phase: record.Active, Targets: prefixes,
				Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(prefixes[0])}}}},
				Action: attack.Action{Kind: attack.RTBH, Upstreams: "centre", Divert: true}, Lifetime: lifetime, Expires: start.Add(lifetime),
			}})
		}
		s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start}, changes)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, a := range expiringDiversionAlerts(s, start.Add(row.elapsed)) {
			got = append(got, a.Labels["mitigation"])
		}
		if strings.Join(got, " ") != row.want {
			t.Errorf("%s: expiringDiversionAlerts() pages for %v, want %q", name, got, row.want)
		}
	}
}
