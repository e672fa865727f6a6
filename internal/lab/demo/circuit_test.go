package demo

import (
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestCircuitStaysFullUntilProviderHasRuleAndRequest checks that the simulated circuit stays full
// until the provider has both a FlowSpec rule and the request, and that an unreadable request
// changes nothing.
func TestCircuitStaysFullUntilProviderHasRuleAndRequest(t *testing.T) {
	const request = `{"filters": [{"rule": "dst 198.51.100.7/32 proto udp sport 389 => discard"}]}`
	rule := []string{"dst " + collegeWeb + " proto udp sport 11211 => discard"}
	for _, tt := range []struct {
		name, request     string
		rules             []string
		wantErr, wantFull bool
	}{
		{name: "only the rule", request: "{}", rules: rule, wantFull: true},
		{name: "only the request", request: request, wantFull: true},
		{name: "a request as text", request: "Subject: Urgent", rules: rule, wantErr: true, wantFull: true},
		{name: "both", request: request, rules: rule},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := &circuit{collector: io.Discard, random: rand.New(rand.NewPCG(1, 0))}
			if _, err := c.acceptRequest([]byte(tt.request)); (err != nil) != tt.wantErr {
				t.Errorf("acceptRequest(%q) error = %v, want an error: %t", tt.request, err, tt.wantErr)
			}
			got := c.carry(time.Second, slices.Concat(collegeTraffic(), circuitFloods()), ruleSet(t, tt.rules...))
			if full := got == float64(circuitCapacity); full != tt.wantFull || got == 0 {
				t.Errorf("the circuit carries %.0f of %.0f bytes; want some traffic, and a full circuit: %t", got, float64(circuitCapacity), tt.wantFull)
			}
		})
	}
}
