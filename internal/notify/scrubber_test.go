package notify

import (
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestUnusableScrubberRaisesAlert checks the alerts for a scrubber that is down, in an unknown
// state or full, and for a mitigation that is suspended without one. A scrubber that is up,
// disabled or not checked yet must raise no alert of its own.
func TestUnusableScrubberRaisesAlert(t *testing.T) {
	t.Parallel()
	now := time.Now()
	status := func(health policy.ScrubberState, full time.Duration) policy.Change {
		return &policy.PutScrubberStatus{Status: policy.ScrubberStatus{Name: "dc1", Health: health, Since: now, FullUntil: now.Add(full)}}
	}
	disabled := &policy.PutDocument{Document: &inventory.Scrubber{Name: "dc1", Disabled: true}}
	suspended := &policy.PutMitigation{Mitigation: &policy.Mitigation{
		ID: 1, Origin: policy.FromOperator, Phase: policy.Active, Diversion: policy.Diversion{Scrubber: "dc1", Standby: reason.ScrubberUnavailable.Textf("disabled")},
	}}
	for name, row := range map[string]struct {
		changes []policy.Change
		want    string
	}{
		"just applied": {nil, ""},
		"up":           {[]policy.Change{status(policy.ScrubberUp, 0)}, ""},
		"down":         {[]policy.Change{status(policy.ScrubberDown, 0)}, "TidegateScrubberDown"},
		"unknown":      {[]policy.Change{status(policy.ScrubberUnknown, 0)}, "TidegateScrubberDown"},
		"overloaded":   {[]policy.Change{status(policy.ScrubberUp, time.Minute)}, "TidegateScrubberFull"},
		"disabled":     {[]policy.Change{status(policy.ScrubberDown, 0), disabled}, ""},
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
