package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// TestBadSignalsCountTowardDetectorQuarantine checks that a detector reaches a quarantine threshold
// if, within the 10-minute window, it reports 4 wrong targets that make up more than half of its
// attacks, or causes 3 sequence number conflicts. Exceeding its start rate in 3 consecutive minutes
// also does, if the last of them is the current or the previous minute.
func TestBadSignalsCountTowardDetectorQuarantine(t *testing.T) {
	limits := &inventory.QuarantineThresholds{WrongTargets: 4, SeqConflicts: 3, TooFastMinutes: 3}
	wrong, right, conflict, fast := reason.TargetNotOfficial, reason.Mitigated, reason.SeqConflict, reason.StartRate
	at := func(after time.Duration) time.Time { return time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC).Add(after) }
	type noted struct {
		after time.Duration
		codes []reason.Code
	}
	// notes lists the reason codes of the detector's verdicts by time. beyond is whether a
	// threshold counts as reached at the time asked.
	for _, row := range []struct {
		name   string
		notes  []noted
		asked  time.Duration
		beyond bool
	}{
		{"nothing", nil, 0, false},
		{"wrong targets", []noted{{0, []reason.Code{wrong, wrong, wrong, right, wrong}}}, time.Second, true},
		{"links and infrastructure", []noted{{0, slices.Repeat([]reason.Code{reason.TargetProtected, reason.Infrastructure}, 9)}}, time.Second, false},
		{"too few", []noted{{0, []reason.Code{wrong, wrong, wrong}}}, time.Second, false},
		{"half of its targets are valid", []noted{{0, []reason.Code{wrong, wrong, wrong, wrong, right, right, right, right}}}, time.Second, false},
		{"over two halves of the window", []noted{{0, []reason.Code{wrong, wrong}}, {6 * time.Minute, []reason.Code{wrong, wrong}}}, 7 * time.Minute, true},
		{"too long ago", []noted{{0, []reason.Code{wrong, wrong}}, {11 * time.Minute, []reason.Code{wrong, wrong}}}, 11 * time.Minute, false},
		{"expired from the window", []noted{{0, []reason.Code{wrong, wrong, wrong, wrong}}}, 10 * time.Minute, false},
		{"conflicts", []noted{{0, []reason.Code{conflict, right, right, right, right, conflict, conflict}}}, time.Second, true},
		{"too fast", []noted{{0, []reason.Code{fast, fast}}, {time.Minute, []reason.Code{fast}}, {2 * time.Minute, []reason.Code{fast}}}, 2 * time.Minute, true},
		{"too fast, with a break", []noted{{0, []reason.Code{fast}}, {time.Minute, []reason.Code{fast}}, {3 * time.Minute, []reason.Code{fast}}}, 3 * time.Minute, false},
		{"too fast, a while ago", []noted{{0, []reason.Code{fast}}, {time.Minute, []reason.Code{fast}}, {2 * time.Minute, []reason.Code{fast}}}, 4 * time.Minute, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := &schedule.DetectorRecord{Began: at(0)}
			for _, n := range row.notes {
				for _, code := range n.codes {
					c.RecordVerdict(code, at(n.after))
				}
			}
			if why := describeReachedThreshold(c, limits, at(row.asked)); (why != "") != row.beyond {
				t.Errorf("describeReachedThreshold = %q, want a description = %t", why, row.beyond)
			}
			if why := describeReachedThreshold(c, &inventory.QuarantineThresholds{}, at(row.asked)); why != "" {
				t.Errorf("describeReachedThreshold without thresholds = %q, want \"\"", why)
			}
		})
	}
}

// TestDetectorRecordsAreBounded checks that at most MaxTrackedDetectors detectors are tracked, and
// that the records of idle detectors are deleted.
func TestDetectorRecordsAreBounded(t *testing.T) {
	w, now := make(schedule.DetectorRecords), time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for i := range schedule.MaxTrackedDetectors + 10 {
		w.RecordEvents([]schedule.DetectorEvent{{Source: "d" + itoa(i), Code: reason.Mitigated}}, now)
	}
	if len(w) != schedule.MaxTrackedDetectors {
		t.Errorf("%d detectors are tracked, want %d", len(w), schedule.MaxTrackedDetectors)
	}
	if cmds := quarantineCommands(w, policy.NewState(), now.Add(time.Hour)); len(cmds) != 0 || len(w) != 0 {
		t.Errorf("after an idle hour: %d quarantine commands and %d tracked detectors, want 0 and 0", len(cmds), len(w))
	}
}

// TestLeaderQuarantinesMisbehavingDetector checks that the leader quarantines a detector that keeps
// reporting targets outside all official prefixes, without writing an entry for each signal. Other
// detectors are unaffected, and the quarantine expires on time.
func TestLeaderQuarantinesMisbehavingDetector(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		sg := inventory.DefaultSafeguards()
		sg.Quarantine.WrongTargets, sg.Quarantine.Duration = 10, 5*time.Minute
		cmd := apply("a")
		cmd.Request = &decide.ApplyRequest{Documents: append(baseDocuments(), sg)}
		l.write(cmd)
		mine := l.report(signal("mad", "before", 1, "203.0.113.9/32"))
		entries := l.entryCount()
		for i := range 12 {
			if v := l.report(signal("mad", "wrong-"+itoa(i), 1, "192.0.2."+itoa(i)+"/32")); v[0].Kind != record.Refused {
				t.Fatalf("signal for the unowned target 192.0.2.%d: verdicts = %+v, want Refused", i, v)
			}
		}
		if n := l.entryCount() - entries; n > 1 {
			t.Errorf("refused signals wrote %d log entries, want at most 1", n)
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		q, ok := l.c.State().Quarantined("mad", l.c.State().At())
		if !ok || !q.Automatic || q.Until.Sub(q.Since) != 5*time.Minute {
			t.Fatalf("Quarantined = %v, %+v; want an automatic quarantine of 5m", ok, q)
		}
		// The quarantine is replicated, so it survives a leader change.
		cl.kill(l)
		l = cl.leader(l)
		before := l.entryCount()
		for seq := range uint64(50) {
			v := l.report(signal("mad", "before", seq+1, "203.0.113.9/32"))
			if v[0].Reason.Code != reason.SourceQuarantined {
				t.Fatalf("sequence number %d: verdict = %+v, want reason SourceQuarantined", seq+1, v[0])
			}
		}
		if n := l.entryCount() - before; n > 2 {
			t.Errorf("quarantined signals wrote %d log entries, want at most 2", n)
		}
		if v := l.report(signal("fnm", "other", 1, "203.0.113.10/32")); v[0].Kind != record.Mitigated {
			t.Errorf("signal from another detector: verdict = %+v, want Mitigated", v[0])
		}
		if m, _ := l.c.State().Mitigation(mine[0].Mitigation); m == nil || m.Phase != record.Active {
			t.Errorf("mitigation started before the quarantine = %+v, want it Active", m)
		}
		time.Sleep(6 * time.Minute)
		synctest.Wait()
		if v := l.report(signal("mad", "after", 1, "203.0.113.11/32")); v[0].Kind != record.Mitigated {
			t.Errorf("after the quarantine: verdict = %+v, want Mitigated", v[0])
		}
	})
}

// TestQuarantinedDetectorStillRenewsMitigation checks that the reports of a quarantined detector
// start nothing, but keep its existing mitigation active whether or not their sequence numbers
// advance. The mitigation expires one lifetime after the last report.
func TestQuarantinedDetectorStillRenewsMitigation(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		first := l.report(signal("mad", "x", 5, "203.0.113.9/32"))
		l.write(Command{By: operator, Reason: "it lies", RequestID: "q", Request: &decide.QuarantineRequest{Source: "mad"}})
		m, _ := l.c.State().Mitigation(first[0].Mitigation)
		for i := range uint64(9) {
			time.Sleep(m.Lifetime / 3)
			// The sequence number advances only with every third report.
			if v := l.report(signal("mad", "x", 5+i/3, "203.0.113.9/32")); v[0].Reason.Code != reason.SourceQuarantined {
				t.Fatalf("report %d: verdict = %+v, want reason SourceQuarantined", i, v[0])
			}
			if v := l.report(signal("mad", "new", 1+i, "203.0.113.10/32")); v[0].Reason.Code != reason.SourceQuarantined || l.c.State().ActiveCount() != 1 {
				t.Fatalf("new attack: verdict %+v with %d active mitigations, want reason SourceQuarantined and 1", v[0], l.c.State().ActiveCount())
			}
		}
		time.Sleep(m.Lifetime - time.Second)
		if n := l.c.State().ActiveCount(); n != 1 {
			t.Errorf("1s before a lifetime has passed since the last report: %d active mitigations, want 1", n)
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if m, _ = l.c.State().Mitigation(m.ID); m.End != record.EndExpired {
			t.Errorf("after the lifetime: End = %q, want %q", m.End, record.EndExpired)
		}
	})
}

// TestTimedFreezeExpires checks that the leader ends a freeze after its duration, and that a signal
// that the freeze blocked then starts a mitigation.
func TestTimedFreezeExpires(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(Command{By: operator, Reason: "review", RequestID: "f", Request: &decide.FreezeRequest{Duration: 10 * time.Minute}})
		sig := signal("fnm", "x", 1, "203.0.113.9/32")
		for range 2 {
			if v := l.report(sig); v[0].Reason.Code != reason.Frozen {
				t.Fatalf("during the freeze: verdict = %+v, want reason Frozen", v[0])
			}
		}
		time.Sleep(10*time.Minute + time.Second)
		synctest.Wait()
		if _, frozen := l.c.State().Frozen(); frozen {
			t.Error("the cluster is still frozen after 10m1s, want the freeze to have ended")
		}
		if v := l.report(sig); v[0].Kind != record.Mitigated {
			t.Errorf("after the freeze: verdict = %+v, want Mitigated", v[0])
		}
	})
}
