package detect

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestAttackOutrunsRulesOnlyIfAChangeCausesAnOutage follows an NTP amplification attack with another
// flood, and checks whether the detector then reports that the attack outruns its rules. That
// report must end when the attack stops changing.
func TestAttackOutrunsRulesOnlyIfAChangeCausesAnOutage(t *testing.T) {
	reflection := func(port int, bits float64) sim.Stream {
		return sim.Stream{PPS: bits / 8 / 1000, Protocol: 17, From: sim.Values{{port}}, Size: sim.Values{{1000}}}
	}
	for name, tt := range map[string]struct {
		target     netip.Prefix
		second     sim.Stream
		late, want bool
	}{
		"another amplifier":           {target: host, second: reflection(389, 2e9), late: true, want: true},
		"another target":              {target: prefix("10.1.7.7/32"), second: reflection(123, 2e9), late: true, want: true},
		"no change":                   {target: host, second: reflection(123, 2e9), late: true},
		"a change that fits the line": {target: host, second: reflection(389, 2e8), late: true},
		"prompt flow records":         {target: host, second: reflection(389, 2e9)},
	} {
		l := newClosedLoop(t, 1e9)
		if tt.late {
			l.export = func(f *decode.Flow) { f.Age = 10 * time.Second }
		}
		outruns := false
		l.onReport = func(r AttackUpdate) {
			if slices.ContainsFunc(r.Targets, tt.target.Overlaps) {
				outruns = r.OutrunsRules
			}
		}
		l.run(40, reflection(123, 2e9))
		l.play(40, tt.target, tt.second)
		if outruns != tt.want {
			t.Errorf("%s: OutrunsRules = %t, want %t", name, outruns, tt.want)
		}
		if tt.want {
			l.play(outrunningTime, tt.target, tt.second)
		}
		if outruns {
			t.Errorf("%s: OutrunsRules = true after the attack has stopped changing, want false", name)
		}
	}
}
