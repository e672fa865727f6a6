package upstream

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// TestOnlyLoadsAtTheSameSpeedDisproveIt follows one port, whose load is averaged over 20 seconds.
func TestOnlyLoadsAtTheSameSpeedDisproveIt(t *testing.T) {
	history := speedHistory{}
	for _, step := range []struct {
		what        string
		second      int64
		speed, rate flowspec.BytesPerSecond
		want        bool
	}{
		{"a whole bundle", 0, 20, 18, true},
		{"an average from before a member failed", 30, 10, 16, false},
		{"an average since then", 60, 10, 10, true},
		{"a load above the speed", 90, 10, 16, false},
		{"a lower load at the disproved speed", 120, 10, 10, false},
		{"another speed", 150, 20, 10, true},
	} {
		now := time.Unix(step.second, 0)
		load := snmp.Load{Speed: step.speed, Rate: step.rate, At: now, Over: 20 * time.Second}
		if _, got := history.credibleSpeed(snmp.Port{}, load, now); got != step.want {
			t.Errorf("%s: the speed is credible: %t, want %t", step.what, got, step.want)
		}
	}
}
