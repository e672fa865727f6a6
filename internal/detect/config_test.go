package detect

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestWarnsIfOnlyOneOfTwoThresholdsIsRaised checks that the log, once, and the explanation of
// an attack name the threshold whose default still applies if only the other one is raised.
func TestWarnsIfOnlyOneOfTwoThresholdsIsRaised(t *testing.T) {
	for config, missing := range map[string]string{
		"min_rate: 20Gbps":                        "min_packets",
		"min_packets: 9Mpps":                      "min_rate",
		"min_rate: 50Mbps":                        "",
		"{min_rate: 20Gbps, min_packets: 30kpps}": "",
	} {
		w := newSimulation(t, config)
		w.SetCustomers(customers)
		explanation := lastRunning(t, w.play(4, host, sim.ReflectionFlood())).Result.Explanation
		// The warning is expected once, or not at all if no key is missing.
		want := min(len(missing), 1)
		if got := strings.Count(w.output.String(), "missing="+missing); got != want {
			t.Errorf("%s: the log names the missing key %q %d times, want %d: %s", config, missing, got, want, w.output.String())
		}
		if got := strings.Count(explanation, missing+" is not set"); got != want {
			t.Errorf("%s: explanation %q names the missing key %q %d times, want %d", config, explanation, missing, got, want)
		}
	}
}
