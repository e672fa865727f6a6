//go:build slow

package controller

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPropertyWorldScrubberFaults injects one fault at a time into simulations with scrubbers, and
// checks that the expected invariant detects it.
func TestPropertyWorldScrubberFaults(t *testing.T) {
	// problem returns a fault that gives every health check the given result. An empty text means
	// success.
	problem := func(text string) func(*scrubberReport) {
		return func(r *scrubberReport) {
			for i := range r.checks {
				if r.checks[i].Problem = text; text != "" {
					r.checks[i].Count = record.FailedChecks
				}
			}
		}
	}
	for _, row := range []struct {
		name, invariant string
		fault           faults
	}{
		{"a redirect takes its whole target", "nothing protected is acted on", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if m.Action.Scrubber == "" || len(m.Rules) == 0 || len(m.Cut.Exempt) == 0 {
				return false
			}
			whole := flowspec.Match{Family: m.Family(), Components: []flowspec.Component{flowspec.Destination(m.Targets[0])}}
			m.Rules = []flowspec.Rule{{Match: whole, Actions: m.Rules[0].Actions}}
			return true
		})}},
		{"every check succeeds", leavesFailed, faults{probe: problem("")}},
		{"every check fails", usesRecovered, faults{probe: problem("timeout")}},
		{"no load is reported", notOverloaded, faults{probe: func(r *scrubberReport) { r.rates = nil }}},
		{"a fallback has no rules", keepsFallback, faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			m.Rules = nil
			return m.Diversion.Standby.Code != ""
		})}},
	} {
		row.fault.scrubbers = true
		t.Run(row.name, func(t *testing.T) { expectViolation(t, row.invariant, row.fault) })
	}
}
