package decide_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const ban = attack.BanPrefix + "198.51.100.7-1"

// TestBanKeepsItsRuleUntilTheUnban checks that the mitigation of a ban needs no further report, also
// on a node that knows only the stored state. It ends after the unban, or at the maximum lifetime.
func TestBanKeepsItsRuleUntilTheUnban(t *testing.T) {
	for _, unbanned := range []bool{true, false} {
		w := newWorld(t, append(baseDocs(), holdDownPolicy(inventory.RelaxNever), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)
		w.must(record.Mitigated, reason.Mitigated, signal(ban, 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		longest := w.now.Add(w.s.Safeguards().MaxLifetime)
		w.s = restored(t, w.s)
		w.now = w.now.Add(5 * time.Hour)
		w.decide(&decide.ExpireRequest{})
		expectEqual(t, "phase after five hours", record.Active, w.mitigation(1).Phase)
		if unbanned {
			w.must(record.Ended, reason.AttackOver, end(ban, 2))
			expectEqual(t, "phase after the unban", record.Ending, w.mitigation(1).Phase)
			w.now = w.now.Add(4 * time.Minute)
		} else {
			w.now = longest
		}
		w.decide(&decide.ExpireRequest{})
		expectEqual(t, "final phase", record.Over, w.mitigation(1).Phase)
	}
}

// TestBanExtendsASharedMitigationOnlyWhileItLasts checks a ban that joins the mitigation of another
// attack.
func TestBanExtendsASharedMitigationOnlyWhileItLasts(t *testing.T) {
	w := holdDownWorld(t, holdDownPolicy(inventory.RelaxNever))
	w.must(record.Merged, reason.Merged, signal(ban, 1, dns, pfxs("198.51.100.7/32")))
	expectEqual(t, "time left during the ban", w.s.Safeguards().MaxLifetime, w.mitigation(1).Expires.Sub(w.now))
	w.must(record.Ended, reason.AttackOver, end(ban, 2))
	expectEqual(t, "time left after the ban", time.Hour, w.mitigation(1).Expires.Sub(w.now))
}
