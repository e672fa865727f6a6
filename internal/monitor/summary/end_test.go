package summary_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/monitor/summary"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestObservedAttackKeepsItsVerdict: the reports between an attack's last packets and its end do not replace what would have been done.
func TestObservedAttackKeepsItsVerdict(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.run(nil)
		var verdicts []string
		for _, text := range []string{"would have been mitigated", "would have been observed only"} {
			s := &attack.Signal{Source: "d", AttackID: "flows-203.0.113.10-1-a", Targets: []netip.Prefix{host}, Drill: true, RenewOnly: len(verdicts) > 0}
			w.book.Judged(w.State(), s, policy.Verdict{Kind: policy.Observed, Reason: reason.Drill.Textf("drill: %s", text)}, time.Now())
			wait(5 * time.Second)
			verdicts = append(verdicts, w.find(summary.Query{Target: host}).GetAttack().GetWhy())
		}
		if verdicts[0] != verdicts[1] {
			t.Errorf("the verdict changes: %q", verdicts)
		}
	})
}

// TestCompositionIsNotThatOfTheEnd: a period that has only the last seconds of a flood does not describe it.
func TestCompositionIsNotThatOfTheEnd(t *testing.T) {
	for _, lasts := range []time.Duration{47 * time.Second, 50 * time.Second, 53 * time.Second} {
		faketime.Test(t, func(t *testing.T) {
			w := newWorld(t)
			end := time.Now().Add(lasts)
			flood := w.Streams
			w.Streams = func(at time.Time) []sim.Stream {
				if at.Before(end) {
					return flood(at)
				}
				return sim.Office()
			}
			w.run(w)
			w.report(attack.SignalStart, "a", host)
			wait(90 * time.Second)
			ports := parts(w.find(summary.Query{Target: host}), "source_port")
			near(t, "the flood of "+lasts.String(), ports[0].GetBitsPerSecond(), 3e9)
		})
	}
}
