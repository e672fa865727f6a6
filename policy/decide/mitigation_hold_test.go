package decide_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// holdingWorld returns a transitWorld in which M1 escalated to its upstream blackhole at 12:01.
func holdingWorld(t testing.TB, p *inventory.Policy) *world {
	t.Helper()
	w := transitWorld(t, p)
	w.now = noon().Add(time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	return w
}

// expectHold checks that one upstream blackhole route is announced, that the hold of M1 ends at
// until, and that M1 does not expire earlier. It returns M1.
func (w *world) expectHold(until time.Time) *record.Mitigation {
	w.t.Helper()
	m := w.mitigation(1)
	if len(w.blackholedUpstream()) != 1 || !m.Hold.Until.Equal(until) || m.Expires.Before(until) || m.Left(w.now) < until.Sub(w.now) {
		w.t.Fatalf("blackholed upstream = %v with hold until %s, want one route until %s and no earlier expiry; M1 expires at %s, in %s", w.blackholedUpstream(), m.Hold.Until, until, m.Expires, m.Left(w.now))
	}
	return m
}

// expireAt checks that nothing expires one nanosecond before at, and that something expires at that
// time. It leaves the clock there.
func (w *world) expireAt(at time.Time) {
	w.t.Helper()
	w.now = at.Add(-1)
	w.must(record.Observed, reason.NothingToDo, &decide.ExpireRequest{})
	w.now = at
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
}

// TestUpstreamBlackholeStaysIfReportsEndOrStop checks that neither a reported end nor missing
// reports lift an upstream blackhole. The blackhole stays for 30 minutes, even beyond the
// mitigation's lifetime and without a hold-down time. It is then lifted for a probe, after which
// the mitigation ends normally.
func TestUpstreamBlackholeStaysIfReportsEndOrStop(t *testing.T) {
	// M1 discards with two rules from 12:00 and is blackholed upstream at 12:01. Its lifetime is 10
	// minutes, and a probe lasts 5. The number passed to expectPhase counts the announced routes.
	begun, lifted := noon().Add(time.Minute), noon().Add(31*time.Minute)
	t.Run("end", func(t *testing.T) {
		w := holdingWorld(t, upstreamLastPolicy())
		w.now = begun.Add(10 * time.Second)
		d := w.must(record.Ended, reason.AttackOver, end("a", 2))
		expectText(t, d.Verdict.Reason, "is recorded", "M1 stays", "it holds until 2026-05-04T12:31:00Z")
		if a, _ := w.s.Attack("fnm-1", "a"); !a.Ended {
			t.Error("attack a: Ended = false, want true")
		}
		if m := w.expectHold(lifted); m.Phase != record.Ending || !m.EndsAt.Equal(lifted) {
			t.Errorf("phase = %s until %s, want Ending until %s", phaseName(m.Phase), m.EndsAt, lifted)
		}
		w.expireAt(lifted)
		if m := w.expectPhase(record.Ending, 2); m.Step != 0 || m.Action.Kind != attack.Discard || !m.EndsAt.Equal(lifted.Add(5*time.Minute)) {
			t.Errorf("during the probe: step %d with %s until %s, want step 0 with a discard until 12:36", m.Step, m.Action, m.EndsAt)
		}
		w.expireAt(lifted.Add(5 * time.Minute))
		if m := w.expectPhase(record.Over, 0); m.End != record.EndAttackOver || m.EndNote != "the attack did not fill the circuit again" {
			t.Errorf("End = %q with note %q, want EndAttackOver with \"the attack did not fill the circuit again\"", m.End, m.EndNote)
		}
		w.expectHistory(1, record.EventEscalated, record.EventQuiet, record.EventRelaxed)
	})
	t.Run("silence", func(t *testing.T) {
		w := holdingWorld(t, upstreamLastPolicy())
		w.expectHold(lifted)
		w.expireAt(lifted)
		w.expectPhase(record.Active, 2)
		w.expireAt(lifted.Add(10 * time.Minute)) // its lifetime
		if m := w.expectPhase(record.Over, 0); m.End != record.EndExpired {
			t.Errorf("End = %q (%s), want EndExpired", m.End, m.EndNote)
		}
	})
	t.Run("relax", func(t *testing.T) {
		// The steps are a rate limit, a discard and the blackhole. After the hold, M1 goes back one
		// step at a time, and stays at each for the hold-down time of 8 minutes.
		p := upstreamLastPolicy()
		p.Ladder = append([]inventory.Step{{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}}, p.Ladder...)
		p.Ladder[1].After, p.Ladder[2].After = 10*time.Second, time.Minute
		p.Quiet, p.Relax, p.Lifetime = 8*time.Minute, inventory.RelaxAuto, time.Hour
		w := transitWorld(t, p)
		w.now = noon().Add(30 * time.Second)
		w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
		w.now = noon().Add(2 * time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.must(record.Ended, reason.AttackOver, end("a", 2))
		for i, step := range []int{1, 0} {
			w.expireAt(w.mitigation(1).EndsAt)
			if m := w.expectPhase(record.Ending, 2); m.Step != step || !m.EndsAt.Equal(w.now.Add(8*time.Minute)) {
				t.Fatalf("de-escalation %d: step %d until %s, want step %d for 8m from %s", i, m.Step, m.EndsAt, step, w.now)
			}
		}
		w.expireAt(w.mitigation(1).EndsAt)
		w.expectPhase(record.Over, 0)
	})
}

// TestUpstreamHoldDoublesAfterFailedProbe checks that if the attack fills the circuit again while
// the upstream blackhole is lifted for a probe, the blackhole returns immediately and stays twice
// as long. That period and the probe together never exceed max_lifetime.
func TestUpstreamHoldDoublesAfterFailedProbe(t *testing.T) {
	// If ended is true, the detector reports the end of the attack during each hold.
	for _, ended := range []bool{true, false} {
		sg := inventory.DefaultSafeguards()
		sg.MaxLifetime = 3 * time.Hour
		w := holdingWorld(t, upstreamLastPolicy())
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{sg}})
		seq := uint64(1)
		// The longest hold is MaxLifetime minus the probe of 5 minutes, or 175 minutes.
		for _, hold := range []time.Duration{30 * time.Minute, time.Hour, 2 * time.Hour, 175 * time.Minute, 175 * time.Minute} {
			m := w.expectHold(w.now.Add(hold))
			if most := w.now.Add(3 * time.Hour); m.Expires.After(most) {
				t.Fatalf("Expires = %s, want at most %s", m.Expires, most)
			}
			if ended {
				seq++
				w.must(record.Ended, reason.AttackOver, end("a", seq))
			}
			w.expireAt(m.Hold.Until)
			w.now = w.now.Add(4 * time.Minute)
			seq++
			w.decide(signal("a", seq, dns, pfxs("198.51.100.7/32")))
			// The circuit of 10 Gbps is full from 9 Gbps. The second rate is that of the attack.
			w.must(record.Observed, reason.LinkNotFull, w.escalateRequest(w.transitLoad(8*gbps), 2*gbps))
			w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		}
	}
}

// TestUpstreamHoldResetsAfterQuietProbe checks that an upstream blackhole stays for 30 minutes
// again, not twice as long, if the circuit fills only after the probe has ended.
func TestUpstreamHoldResetsAfterQuietProbe(t *testing.T) {
	w := holdingWorld(t, upstreamLastPolicy())
	// The blackhole is lifted at 12:31, for a probe of 5 minutes.
	w.expireAt(noon().Add(31 * time.Minute))
	w.now = w.now.Add(5 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	w.expectHold(w.now.Add(30 * time.Minute))
}

// TestUpstreamBlackholeStaysWhenTargetsChange checks that a report with fewer targets does not
// narrow an upstream blackhole, because the provider hides the traffic from the detector. A report
// with more targets starts a second mitigation, and the first keeps its hold.
func TestUpstreamBlackholeStaysWhenTargetsChange(t *testing.T) {
	one, all := pfxs("198.51.100.7/32"), pfxs("198.51.100.7/32", "198.51.100.20/32", "198.51.100.40/32")
	// The function begin returns a world at 12:06 in which M1 has blackholed the targets upstream
	// since 12:01, with a hold until 12:31.
	begin := func(t *testing.T, targets []netip.Prefix, others ...*decide.SignalRequest) *world {
		t.Helper()
		w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), upstreamLastPolicy())...)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, targets))
		for _, sig := range others {
			w.must(record.Merged, reason.Merged, sig)
		}
		w.now = noon().Add(time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.now = noon().Add(6 * time.Minute)
		return w
	}
	// The function expectAsked checks the owner of each upstream route. There is one route per
	// address, so 1, 1, 1 means three addresses of M1.
	expectAsked := func(t *testing.T, w *world, want ...record.MitigationID) {
		t.Helper()
		if diff := cmp.Diff(want, w.blackholedUpstream()); diff != "" {
			t.Fatalf("owners of the upstream routes (-want +got):\n%s", diff)
		}
	}
	t.Run("fewer", func(t *testing.T) {
		w := begin(t, all)
		d := w.must(record.Merged, reason.Repetition, signal("a", 2, dns, one))
		expectText(t, d.Verdict.Reason, "proves nothing while the provider discards it: it holds until 2026-05-04T12:31:00Z")
		expectAsked(t, w, 1, 1, 1)
	})
	t.Run("fewer, of two attacks", func(t *testing.T) {
		w := begin(t, all, signal("b", 1, dns, one))
		w.must(record.Merged, reason.Repetition, signal("a", 2, dns, one))
		expectAsked(t, w, 1, 1, 1)
	})
	t.Run("fewer, during the probe", func(t *testing.T) {
		w := begin(t, all)
		w.expireAt(noon().Add(31 * time.Minute))
		w.now = w.now.Add(2 * time.Minute)
		d := w.must(record.Merged, reason.Repetition, signal("a", 2, dns, one))
		expectText(t, d.Verdict.Reason, "it stays as it is until the probe is over at 2026-05-04T12:36:00Z")
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		expectAsked(t, w, 1, 1, 1)
		if m := w.mitigation(1); m.Hold.For != time.Hour {
			t.Errorf("Hold.For = %s, want 1h", m.Hold.For)
		}
	})
	t.Run("more", func(t *testing.T) {
		w := begin(t, all[:2])
		d := w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, all))
		expectText(t, d.Verdict.Reason, "M1 stays; it holds until 2026-05-04T12:31:00Z")
		expectAsked(t, w, 1, 1)
		w.now = w.now.Add(time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 0, 2*gbps))
		expectAsked(t, w, 1, 1, 2, 2, 2)
		w.expireAt(noon().Add(31 * time.Minute))
		expectAsked(t, w, 2, 2, 2)
	})
	t.Run("more, with approval", func(t *testing.T) {
		w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), upstreamOnlyPolicy())...)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, all[:2]))
		w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		w.now = noon().Add(time.Minute)
		w.as(detector).must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 2, dns, all))
		w.as(bob).must(record.Mitigated, reason.Approved, approve(2))
		expectAsked(t, w, 1, 1, 2, 2, 2)
	})
}

// TestManualUpstreamBlackholeIsNotProbed checks that a manual upstream blackhole stays unchanged
// until its lifetime ends.
func TestManualUpstreamBlackholeIsNotProbed(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.9/32"), Action: attack.AskUpstream("transit-a"), Lifetime: 2 * time.Hour})
	w.expireAt(noon().Add(10 * time.Minute)) // M1 expires
	w.expireAt(noon().Add(2 * time.Hour))
	if m := w.mitigation(2); m.End != record.EndExpired || len(m.History) != 0 {
		t.Errorf("M2: End = %q at %s after %d events, want EndExpired and no events", m.End, m.EndedAt, len(m.History))
	}
}

// TestOperatorCanModifyHeldUpstreamBlackhole checks that a mitigation can be extended, shortened,
// changed and withdrawn while its upstream blackhole is in place, whether or not the attack has
// ended.
func TestOperatorCanModifyHeldUpstreamBlackhole(t *testing.T) {
	for _, row := range []struct {
		name  string
		req   decide.Request
		text  string
		asked int           // expected number of upstream routes afterwards
		until time.Duration // expected remaining lifetime of M1; 0 skips the check
	}{
		{"longer", &decide.ExtendRequest{ID: 1, Lifetime: 3 * time.Hour}, "at the latest; its action is upstream transit-a: it holds until 2026-05-04T12:31:00Z", 1, 3 * time.Hour},
		{"shorter than the hold", &decide.ExtendRequest{ID: 1, Lifetime: 10 * time.Minute}, "M1 now ends in 10m", 1, 10 * time.Minute},
		{"another action", &decide.ChangeRequest{ID: 1, Action: attack.Action{Kind: attack.Discard}}, "replaces M1", 0, 0},
		{"withdrawn", &decide.WithdrawRequest{ID: 1}, "M1 is withdrawn", 0, 0},
	} {
		for _, ended := range []bool{false, true} {
			t.Run(row.name, func(t *testing.T) {
				w := holdingWorld(t, upstreamLastPolicy())
				if ended {
					w.must(record.Ended, reason.AttackOver, end("a", 2))
				}
				w.now = w.now.Add(time.Minute)
				expectText(t, w.decide(row.req).Verdict.Reason, row.text)
				m := w.mitigation(1)
				if len(w.blackholedUpstream()) != row.asked || row.until != 0 && !m.Expires.Equal(w.now.Add(row.until)) {
					t.Errorf("blackholed upstream = %v, M1 expires in %s, want %d routes and %s (0s: any)", w.blackholedUpstream(), m.Expires.Sub(w.now), row.asked, row.until)
				}
			})
		}
	}
}

// TestUpstreamHoldRespectsBreakGlassLimit checks that the hold of an upstream step that bypassed
// its approval does not extend the mitigation beyond BreakGlassUntil.
func TestUpstreamHoldRespectsBreakGlassLimit(t *testing.T) {
	p := upstreamLastPolicy()
	p.Ladder[1].Mode = inventory.ModeApprove
	w := transitWorld(t, p)
	w.now = noon().Add(time.Minute)
	w.must(record.Observed, reason.LinkNotFull, w.escalateRequest(w.transitLoad(gbps), 2*gbps))
	if d := w.decide(w.escalateRequest(w.transitLoad(10*gbps), 2*gbps)); w.mitigation(1).Awaits.Kind != record.AskStep {
		t.Fatalf("M1 awaits no approval, want AskStep; verdict %q", d.Verdict.Reason.Text)
	}
	w.must(record.Mitigated, reason.BreakGlass, &decide.ApproveRequest{Mitigation: 1, BreakGlass: true, Report: &record.AttackReport{ID: 1, At: w.now}, Loads: []record.LinkLoad{w.transitLoad(10 * gbps)}})
	if m := w.mitigation(1); len(w.blackholedUpstream()) != 1 || m.Expires.After(m.BreakGlassUntil) || m.BreakGlassUntil.IsZero() {
		t.Errorf("blackholed upstream = %v, Expires = %s, want one route that expires by a non-zero BreakGlassUntil (%s)", w.blackholedUpstream(), m.Expires, m.BreakGlassUntil)
	}
}

// TestUpstreamStepApprovalNeedsFullCircuit checks that the request for approval states the
// circuit's load, and that the approval is refused while the circuit is no longer full.
func TestUpstreamStepApprovalNeedsFullCircuit(t *testing.T) {
	p := upstreamLastPolicy()
	p.Ladder[1].Mode = inventory.ModeApprove
	w := transitWorld(t, p)
	w.now = noon().Add(time.Minute)
	// The circuit carries 10 Gbps, and counts as full from 9 Gbps.
	w.decide(w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	expectText(t, w.mitigation(1).Awaits.Why, "policy upstream-last requires approval for this step; 10Gbps of 10Gbps (100 %) arrive from transit-a", "to protect up to 2 other customers")
	w.as(bob).now = w.now.Add(time.Minute)
	r := approve(1)
	r.Report, r.Loads = &record.AttackReport{ID: 1, At: w.now}, []record.LinkLoad{w.transitLoad(4 * gbps)}
	d := w.must(record.Refused, reason.LinkNotFull, r)
	expectText(t, d.Verdict.Reason, "the circuit to transit-a is not full any more: approve the step if it fills again")
	r.Loads = []record.LinkLoad{w.transitLoad(9.5 * gbps)}
	w.must(record.Mitigated, reason.Approved, r)
}

// TestConsecutiveUpstreamApprovalsAreAccepted checks that several upstream steps can be approved in
// a row, although the load was measured a minute ago, before the first blackhole, or not at all.
func TestConsecutiveUpstreamApprovalsAreAccepted(t *testing.T) {
	p := upstreamLastPolicy()
	p.Ladder[1].Mode = inventory.ModeApprove
	w := transitWorld(t, p)
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
	w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.40/32")))
	w.now = noon().Add(time.Minute)
	loads := []record.LinkLoad{w.transitLoad(10 * gbps)}
	// The three attacks are so small that all their steps are needed, and each awaits approval.
	w.decide(w.escalateRequest(loads[0], 0.1*gbps, 0.1*gbps, 0.1*gbps))
	w.as(bob).now = w.now.Add(time.Minute)
	for i, known := range [][]record.LinkLoad{loads, loads, nil} {
		r := approve(record.MitigationID(i + 1))
		r.Report, r.Loads = &record.AttackReport{ID: r.Mitigation, At: w.now}, known
		w.must(record.Mitigated, reason.Approved, r)
		w.now = w.now.Add(10 * time.Second)
	}
}

// TestApprovedStepResumesAfterFailedProbe checks that an upstream step that was approved once needs
// no second approval when the same attack fills the circuit during the probe.
func TestApprovedStepResumesAfterFailedProbe(t *testing.T) {
	p := upstreamLastPolicy()
	p.Ladder[1].Mode = inventory.ModeApprove
	w := transitWorld(t, p)
	w.now = noon().Add(time.Minute)
	w.decide(w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
	// The hold of 30 minutes ends at 12:31. The blackhole then returns for twice as long.
	w.expireAt(noon().Add(31 * time.Minute))
	w.now = w.now.Add(time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	w.expectHold(w.now.Add(time.Hour))
}

// TestFreezePostponesUpstreamProbe checks that an upstream blackhole is not lifted for a probe
// while the cluster is frozen, because a frozen cluster could not restore it.
func TestFreezePostponesUpstreamProbe(t *testing.T) {
	w := holdingWorld(t, upstreamLastPolicy())
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.must(record.Mitigated, reason.Frozen, &decide.FreezeRequest{})
	// The hold would end at 12:31. Each expiry during the freeze prolongs it by 5 minutes.
	for i := range 20 {
		w.now = noon().Add(31*time.Minute + time.Duration(i)*5*time.Minute)
		d := w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		if want := "0 mitigations expired, and 1 mitigation stays as it is until the cluster is unfrozen"; d.Verdict.Reason.Text != want {
			t.Fatalf("verdict = %q, want %q", d.Verdict.Reason.Text, want)
		}
		w.expectHold(w.now.Add(5 * time.Minute))
	}
	w.expectHistory(1, record.EventEscalated, record.EventQuiet, record.EventHeld)
	w.must(record.Ended, reason.Unfrozen, &decide.UnfreezeRequest{})
	w.expireAt(w.mitigation(1).Hold.Until)
	// The blackhole is lifted, and only the two discard rules remain.
	w.expectPhase(record.Ending, 2)
}

// TestUpstreamHoldSurvivesSnapshot checks that after a snapshot is restored, an upstream blackhole
// is still due to be lifted at the same time.
func TestUpstreamHoldSurvivesSnapshot(t *testing.T) {
	w := holdingWorld(t, upstreamLastPolicy())
	restored, err := policy.Restore(func(yield func(policy.Record, error) bool) {
		for rec := range w.s.Records() {
			if !yield(rec, nil) {
				return
			}
		}
	})
	if err != nil || restored.Digest() != w.s.Digest() {
		t.Fatalf("Restore error = %v, want nil and an unchanged digest", err)
	}
	was, _ := w.s.NextDue()
	if now, ok := restored.NextDue(); !ok || !now.Equal(was) || !now.Equal(noon().Add(31*time.Minute)) {
		t.Errorf("NextDue() = %s before and %s after the restore, want 12:31 for both", was, now)
	}
}

// TestApplyDuringProbeAnnouncesNothing checks that a mitigation without routes during its probe
// stays without routes when an apply recomputes it, and resumes with the reduced destinations.
func TestApplyDuringProbeAnnouncesNothing(t *testing.T) {
	w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), upstreamOnlyPolicy())...)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, pfxs("198.51.100.7/32", "198.51.100.20/32")))
	w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
	// The policy's only action is the blackhole, with one route per address. It is lifted for the
	// probe after 30 minutes, and one of the two addresses then becomes protected.
	w.expectPhase(record.Active, 2)
	w.expireAt(noon().Add(30 * time.Minute))
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "server", Kind: inventory.BlockResolver, Prefixes: pfxs("198.51.100.20/32")},
	}})
	if m := w.expectPhase(record.Active, 0); len(m.Cut.Pieces) != 1 {
		t.Errorf("after the apply: destinations = %v, want 1", m.Cut.Pieces)
	}
	w.now = w.now.Add(time.Minute)
	w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.7/32")))
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	w.expectPhase(record.Active, 1)
}
