package controller

import (
	"net/netip"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const healthURL = "tcp://192.0.2.50:443"

// reportHealthChecks reports a health check of the scrubber dc1 once per second for the given
// duration. An empty problem means success.
func (n *node) reportHealthChecks(problem string, lasts time.Duration) {
	check := record.ScrubberCheck{Name: "dc1", URL: healthURL, Problem: problem, Since: n.c.deps.Now()}
	for range lasts / time.Second {
		check.At, check.Count = n.c.deps.Now(), check.Count+1
		n.c.ReportScrubbers([]record.ScrubberCheck{check}, nil)
		time.Sleep(time.Second)
	}
}

// useScrubber applies a policy that diverts every attack to a scrubber and has priority over the
// discard policy.
func (n *node) useScrubber() {
	docs := append(baseDocuments(), &inventory.Policy{Name: "scrub", Priority: 1, Action: attack.Scrub("dc1")}, &inventory.Scrubber{
		Name: "dc1", IPv4: inventory.ScrubberTarget{NextHop: netip.MustParseAddr("192.0.2.9")}, Capacity: 10e9 / 8, HealthCheck: inventory.HealthCheck{URL: healthURL},
	})
	docs[1].(*inventory.Router).Profile = "gobgp"
	n.write(Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: docs}})
}

// TestScrubberStateSurvivesLeaderChange checks that a scrubber's health and hold-down time survive
// an election. When the scrubber fails, the next policy must take over in the same log entry,
// without a new report.
func TestScrubberStateSurvivesLeaderChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 5, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.useScrubber()
		// expect checks that mitigation want is the customer's only active one and has the given
		// action.
		expect := func(n *node, want record.MitigationID, action string) *record.Mitigation {
			t.Helper()
			m, ok := n.c.State().Mitigation(want)
			if !ok || !m.Announced() || m.Action.String() != action || n.c.State().ActiveCountOf("uni") != 1 {
				t.Fatalf("M%d = %+v, want it to be the only active mitigation, with the action %s", want, m, action)
			}
			return m
		}
		l.reportHealthChecks("", 2*time.Second)
		l.report(signal("fnm", "a", 1, "203.0.113.9/32"))
		expect(l, 1, "scrubber dc1")

		// A new leader keeps the diversion, and replaces it with a discard when the checks fail.
		cl.kill(l)
		l2 := cl.leader(l)
		time.Sleep(10 * time.Second)
		l2.report(signal("fnm", "a", 1, "203.0.113.9/32"))
		expect(l2, 1, "scrubber dc1")
		l2.reportHealthChecks("timeout", 5*time.Second)
		if old, _ := l2.c.State().Mitigation(1); old.Changed != expect(l2, 2, "discard").Changed {
			t.Error("the redirect ended and the discard started in different entries, want the same entry")
		}

		// The scrubber is used again only after a minute of successful checks. Two series of 50 s,
		// one under each leader, do not add up, but one of 62 s is enough.
		l2.reportHealthChecks("", 50*time.Second)
		cl.kill(l2)
		l3 := cl.leader(l, l2)
		l3.reportHealthChecks("", 50*time.Second)
		l3.report(signal("fnm", "a", 2, "203.0.113.9/32"))
		expect(l3, 2, "discard")
		l3.reportHealthChecks("", 62*time.Second)
		l3.report(signal("fnm", "a", 3, "203.0.113.9/32"))
		expect(l3, 3, "scrubber dc1")

		// Without fresh health checks, the discard takes over again.
		time.Sleep(record.CheckFreshness + 2*time.Second) // the prober hangs
		expect(l3, 4, "discard")
	})
}

// TestScrubberFailureGivesUnlistedAttackItsOwnRule checks that when the scrubber fails, an attack
// gets its own rule even if the mitigation only counts it in MoreCauses because the list of causes
// is full.
func TestScrubberFailureGivesUnlistedAttackItsOwnRule(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.useScrubber()
		l.reportHealthChecks("", 2*time.Second)
		for i := range record.MaxCauses {
			l.report(signal("fnm", strconv.Itoa(i), 1, "203.0.113.9/32"))
		}
		last := signal("fnm", "last", 1, "203.0.113.9/32")
		last.Vector = attack.VectorGREFlood
		l.report(last)
		if m, ok := l.c.State().Mitigation(1); !ok || m.MoreCauses != 1 {
			t.Fatalf("M1 is %+v, want one unlisted cause", m)
		}
		l.reportHealthChecks("timeout", 5*time.Second)
		var rules []string
		for _, r := range l.c.State().Routes() {
			rules = append(rules, r.Rule.String())
		}
		if !slices.Contains(rules, "dst 203.0.113.9/32 proto gre => discard") {
			t.Errorf("rules = %q, want a discard for the GRE attack", rules)
		}
	})
}
