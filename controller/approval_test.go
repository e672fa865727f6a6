package controller

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// applyWithApproval returns a command that applies the base documents with a policy that requires
// approval.
func applyWithApproval(id policy.RequestID) Command {
	docs := baseDocuments()
	docs[2] = &inventory.Policy{Name: "all", Lifetime: 10 * time.Minute, Mode: inventory.ModeApprove, Action: attack.Action{Kind: attack.Discard}}
	return Command{By: operator, Reason: "test", RequestID: id, Request: &decide.ApplyRequest{Documents: docs}}
}

// TestPendingApprovalsSurviveLeaderChange checks that mitigations that await approval are still
// pending and not announced after an election. The new leader can approve them, and ends an
// unapproved one after 15 minutes. Every node counts a break-glass approval.
func TestPendingApprovalsSurviveLeaderChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithApproval("a"))
		begin := time.Now()
		for i, attack := range []string{"one", "two", "three"} {
			if v := l.report(signal("fnm", attack, 1, "203.0.113."+itoa(9+i)+"/32")); v[0].Kind != record.AwaitsApproval {
				t.Fatalf("verdicts for attack %q = %+v, want AwaitsApproval", attack, v)
			}
		}
		cl.waitForSync()
		cl.kill(l)
		now := cl.leader(l)
		for _, n := range cl.others(l) {
			if set, _ := n.speaker.get(); len(set.Routes) != 0 || n.c.State().PendingCount() != 3 {
				t.Errorf("%s announces %d rules with %d mitigations pending, want 0 rules and 3 pending", n.id, len(set.Routes), n.c.State().PendingCount())
			}
		}
		// M1 is approved by a second person and M2 by break-glass. M3 stays pending.
		now.write(Command{By: "approver/bob", Reason: "seen", RequestID: "b", Request: &decide.ApproveRequest{Mitigation: 1}})
		now.write(Command{By: operator, Reason: "nobody there", RequestID: "c", Request: &decide.ApproveRequest{Mitigation: 2, BreakGlass: true}})
		if v := now.report(signal("fnm", "one", 1, "203.0.113.9/32")); v[0].Kind != record.Merged {
			t.Errorf("signal after the approval: verdicts = %+v, want Merged", v)
		}
		// Each of the two mitigations has two rules.
		for _, n := range cl.others(l) {
			cl.wait("4 rules to be announced", func() bool { set, _ := n.speaker.get(); return len(set.Routes) == 4 })
			if got := testutil.ToFloat64(n.c.metrics.breakGlass); got != 1 {
				t.Errorf("%s: break-glass counter = %v, want 1", n.id, got)
			}
		}
		time.Sleep(15*time.Minute - 10*time.Second - time.Since(begin))
		if n := now.c.State().PendingCount(); n != 1 {
			t.Errorf("10s before the approval timeout: PendingCount() = %d, want 1", n)
		}
		cl.wait("the unapproved mitigation to end", func() bool { return now.c.State().PendingCount() == 0 })
		if d := time.Since(begin); d < 15*time.Minute || d > 15*time.Minute+5*time.Second {
			t.Errorf("the unapproved mitigation ended after %s, want 15m to 15m5s", d)
		}
		if m, _ := now.c.State().Mitigation(3); m.End != record.EndNotApproved {
			t.Errorf("M3: End = %q, want %q", m.End, record.EndNotApproved)
		}
	})
}

// TestApprovalIncludesLinkLoadsAndAttackReport checks that the approval of a mitigation receives
// the link loads and the latest attack report of this term, whether that report is in the current
// batch or an earlier one. It also checks that the report times, which Preview reads, are published
// and are cleared in a new term.
func TestApprovalIncludesLinkLoadsAndAttackReport(t *testing.T) {
	noon := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	term := schedule.NewCache()
	var heard schedule.SharedReportTimes
	term.ReportTimes = heard.Reset()
	loads := newLinkLoads()
	loads.record(record.LinkLoad{Upstream: "transit", Rate: 1e9, At: noon.Add(-time.Minute)})
	b := &batch{batchCache: schedule.NewCache(), termCache: term, at: noon, loads: loads}
	// M1 was reported in an earlier batch, M2 also in the current batch, and M3 never.
	term.Reported[1] = schedule.LastReport{At: noon}
	term.Reported[2] = schedule.LastReport{At: noon}
	b.batchCache.Reported[2] = schedule.LastReport{At: noon.Add(time.Minute), Source: "flowmon", Confidence: 0.5}
	for id, want := range map[record.MitigationID]record.AttackReport{
		1: {ID: 1, At: noon},
		2: {ID: 2, At: noon.Add(time.Minute), Source: "flowmon", Confidence: 0.5},
		3: {ID: 3},
	} {
		r, ok := b.withLeaderObservations(&decide.ApproveRequest{Mitigation: id}).(*decide.ApproveRequest)
		if !ok || r.Report == nil || len(r.Loads) != 1 {
			t.Fatalf("withLeaderObservations(approval of M%d) = %+v, want an ApproveRequest with a Report and one entry in Loads", id, r)
		}
		if diff := cmp.Diff(want, *r.Report); diff != "" {
			t.Errorf("attack report in the approval of M%d (-want +got):\n%s", id, diff)
		}
	}
	// An order is a pending apply or bulk withdrawal, so it concerns no attack.
	if r, ok := b.withLeaderObservations(&decide.ApproveRequest{Order: 1}).(*decide.ApproveRequest); !ok || r.Report != nil {
		t.Error("the approval of an order has an attack report, want none")
	}
	// Merging the batch into the term's cache publishes its report times.
	term.Merge(b.batchCache, noon.Add(time.Minute))
	if got := heard.LastReportTime(2); !got.Equal(noon.Add(time.Minute)) || !heard.LastReportTime(3).IsZero() {
		t.Errorf("lastReportTime(2) = %s, lastReportTime(3) = %s; want %s and the zero time", got, heard.LastReportTime(3), noon.Add(time.Minute))
	}
	if heard.Reset(); !heard.LastReportTime(2).IsZero() {
		t.Error("after reset: lastReportTime(2) is set, want the zero time")
	}
}
