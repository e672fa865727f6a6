package controller

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// applyWithTwoSteps returns a command that applies the base documents with a policy that starts
// with a rate limit and escalates to a discard after 3 minutes.
func applyWithTwoSteps() Command {
	docs := baseDocuments()
	docs[2] = &inventory.Policy{Name: "all", Lifetime: 10 * time.Minute, Ladder: []inventory.Step{
		{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
		{Action: attack.Action{Kind: attack.Discard}, After: 3 * time.Minute, MinConfidence: 0.5},
	}}
	return Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: docs}}
}

func (n *node) stepOf(id record.MitigationID) int {
	n.t.Helper()
	m, ok := n.c.State().Mitigation(id)
	if !ok {
		n.t.Fatalf("%s has no mitigation M%d", n.id, id)
	}
	return m.Step
}

// TestLeaderEscalatesOnlyReportedAttacks checks that the leader takes the next escalation step when
// it is due, but only for an attack that is still reported with enough confidence. A blocked step
// is recorded only once.
func TestLeaderEscalatesOnlyReportedAttacks(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithTwoSteps())
		// The three attacks become M1, M2 and M3. The discard step needs a confidence of 0.5, which
		// M3 lacks, and the attack of M2 is never reported again.
		still, silent, unsure := signal("fnm", "still", 1, "203.0.113.9/32"), signal("fnm", "silent", 1, "203.0.113.10/32"), signal("fnm", "unsure", 1, "203.0.113.11/32")
		still.Confidence, silent.Confidence, unsure.Confidence = 0.9, 0.9, 0.4
		begin := time.Now()
		l.report(still, silent, unsure)
		for time.Since(begin) < 3*time.Minute-time.Second {
			time.Sleep(30 * time.Second)
			if time.Since(begin) < 3*time.Minute-time.Second && l.stepOf(1)+l.stepOf(2)+l.stepOf(3) != 0 {
				t.Fatalf("a mitigation escalated after %s, want none before 3m", time.Since(begin))
			}
			l.report(still, unsure)
		}
		cl.wait("M1 to escalate", func() bool { return l.stepOf(1) == 1 })
		if d := time.Since(begin); d < 3*time.Minute || d > 3*time.Minute+3*time.Second {
			t.Errorf("M1 escalated after %s, want 3m to 3m3s", d)
		}
		time.Sleep(15 * time.Second)
		entries := l.entryCount()
		l.report(still, unsure)
		// The blocked step is requested again, with no change.
		time.Sleep(25 * time.Second)
		if n := l.entryCount() - entries; n > 1 { // one entry may be a lease
			t.Errorf("got %d log entries without a change, want at most 1", n)
		}
		m, _ := l.c.State().Mitigation(3)
		if l.stepOf(2) != 0 || m.Step != 0 || m.Blocked.Code != reason.LowConfidence || len(m.History) != 1 {
			t.Errorf("M2 at step %d, M3 at step %d blocked by %+v with %d events; want both at step 0, M3 blocked by LowConfidence with 1 event", l.stepOf(2), m.Step, m.Blocked, len(m.History))
		}
		cl.waitForSync()
		for _, n := range cl.nodes {
			set, _ := n.speaker.get()
			discards := 0
			for _, r := range set.Routes {
				// FlowSpec encodes a discard as a traffic rate of 0.
				if r.Rule.Actions[0].Rate == 0 {
					discards++
				}
			}
			if one, _ := n.c.State().Mitigation(1); discards != len(one.Rules) {
				t.Errorf("%s announces %d discards, want %d", n.id, discards, len(one.Rules))
			}
		}
	})
}

// TestEscalationNeedsASignalInThisTerm checks that a new leader does not escalate on the basis of
// reports that only the previous leader received.
func TestEscalationNeedsASignalInThisTerm(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithTwoSteps())
		sig := signal("fnm", "a", 1, "203.0.113.9/32")
		sig.Confidence = 0.9
		begin := time.Now()
		l.report(sig)
		time.Sleep(3*time.Minute - 5*time.Second)
		l.report(sig) // recent enough for the step that is due at 3m
		cl.kill(l)
		l2 := cl.leader(l)
		time.Sleep(time.Minute)
		if l2.stepOf(1) != 0 {
			t.Fatalf("the new leader escalated %s after the start without a report, want step 0", time.Since(begin))
		}
		l2.report(sig)
		cl.wait("M1 to escalate", func() bool { return l2.stepOf(1) == 1 })
	})
}

// TestObserveModeStopsEscalation checks that an attack report from before observe mode was set does
// not escalate a mitigation, whereas a signal that is accepted afterwards does.
func TestObserveModeStopsEscalation(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithTwoSteps())
		sig := signal("fnm", "a", 1, "203.0.113.9/32")
		sig.Confidence = 0.9
		l.report(sig)
		time.Sleep(3*time.Minute - 5*time.Second)
		l.report(sig)
		l.write(Command{By: operator, Reason: "test", RequestID: "b", Request: &decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true}})
		time.Sleep(time.Minute)
		if l.stepOf(1) != 0 {
			t.Fatal("a report from before observe mode caused an escalation, want step 0")
		}
		l.report(sig) // in observe mode, the API forwards only external detectors' signals
		cl.wait("M1 to escalate", func() bool { return l.stepOf(1) == 1 })
	})
}

// TestOnlySameAttackClearsMayBeLegitimateFlag checks that a signal's statement that the traffic may
// be legitimate is cleared by a later signal for the same attack, but not by one from another
// detector.
func TestOnlySameAttackClearsMayBeLegitimateFlag(t *testing.T) {
	b := &batch{state: policy.NewState(), batchCache: schedule.NewCache(), termCache: schedule.NewCache(), at: time.Now()}
	// The rows are consecutive signals for one mitigation. crowd is the signal's MayBeLegitimate,
	// and want is the mitigation's flag afterwards.
	for i, row := range []struct {
		source      string
		crowd, want bool
	}{{"flows", true, true}, {"fnm", false, true}, {"flows", false, false}} {
		sig := signal(row.source, "a", 1, "203.0.113.9/32")
		sig.Proposal = &attack.Proposal{MayBeLegitimate: row.crowd}
		b.recordOngoingAttack(&sig, record.Verdict{Kind: record.Merged, Mitigation: 1})
		if last := b.batchCache.Reported[1]; last.MayBeLegitimate(b.at) != row.want {
			t.Errorf("after report %d: mayBeLegitimate = %t, want %t (last report: %+v)", i+1, !row.want, row.want, last)
		}
	}
}

// TestHoldDownEndsOnTimeAfterLeaderChange checks that a mitigation stays announced during the
// hold-down time after its attack, and that a new leader ends it when that time expires.
func TestHoldDownEndsOnTimeAfterLeaderChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		cmd := applyWithTwoSteps()
		if apply, ok := cmd.Request.(*decide.ApplyRequest); ok {
			if p, ok := apply.Documents[2].(*inventory.Policy); ok {
				p.Quiet = 2 * time.Minute
			}
		}
		l.write(cmd)
		phase := func(n *node) record.Phase {
			m, _ := n.c.State().Mitigation(1)
			return m.Phase
		}
		// The attack starts and ends twice, a minute apart. Quiet is the hold-down time.
		for pulse := range uint64(2) {
			l.report(signal("fnm", "a", 2*pulse+1, "203.0.113.9/32"))
			over := signal("fnm", "a", 2*pulse+2, "203.0.113.9/32")
			over.Kind = attack.SignalEnd
			if v := l.report(over)[0]; v.Kind != record.Ended || phase(l) != record.Ending {
				t.Fatalf("after the end signal: phase %d, verdict %+v; want phase %d (Ending) and verdict Ended", phase(l), v, record.Ending)
			}
			time.Sleep(time.Minute)
		}
		cl.waitForSync()
		cl.kill(l)
		l2 := cl.leader(l)
		// The second pulse doubled the hold-down time to 4m.
		time.Sleep(2*time.Minute + 50*time.Second)
		if p := phase(l2); p != record.Ending {
			t.Fatalf("before the hold-down time expires: phase = %d, want %d (Ending)", p, record.Ending)
		}
		if set, _ := l2.speaker.get(); len(set.Routes) == 0 {
			t.Error("no routes are announced during the hold-down time, want at least 1")
		}
		cl.wait("the mitigation to end", func() bool { return phase(l2) == record.Over })
		cl.wait("the routes to be withdrawn", func() bool { set, _ := l2.speaker.get(); return len(set.Routes) == 0 })
		if m, _ := l2.c.State().Mitigation(1); m.End != record.EndAttackOver || m.EndedAt.Sub(m.EndsAt) > time.Second {
			t.Errorf("ended as %q at %s, want EndAttackOver within 1s of %s", m.End, m.EndedAt, m.EndsAt)
		}
	})
}
