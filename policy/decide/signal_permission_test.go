package decide_test

import (
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// docsWithSafeguards returns baseDocs plus safeguardsWith(change).
func docsWithSafeguards(change func(*inventory.Safeguards)) []inventory.Document {
	return baseDocsWithout(nil, safeguardsWith(change))
}

// docsWithSoloC returns baseDocs in which solo-c has no quota or links and is modified by change.
func docsWithSoloC(change func(*inventory.Customer)) []inventory.Document {
	docs := baseDocsWithout([]string{"solo-c"})
	c := &inventory.Customer{ID: "solo-c", Name: "Solo C", Official: pfxs("192.0.2.0/25"), Contacts: []string{"noc@solo.example"}}
	change(c)
	return append(docs, c)
}

// dnsSignals returns the signals of n DNS amplification attacks, each on a different address of
// uni-a.
func dnsSignals(n int) []decide.Request {
	var out []decide.Request
	for i := range n {
		out = append(out, signal(fmt.Sprint("h", i), 1, attack.VectorDNSAmplification, pfxs(fmt.Sprintf("198.51.100.%d/32", i+1))))
	}
	return out
}

// fromSecondDetector sets the source of a signal to fnm-2.
func fromSecondDetector(s *attack.Signal) { s.Source = "fnm-2" }

// synSignals returns the signals of n SYN floods. The policy "syn" discards their SYNs, which is
// harmful if the detector is wrong.
func synSignals(n int) []decide.Request { return asSYNFloods(dnsSignals(n)) }

func asSYNFloods(signals []decide.Request) []decide.Request {
	for _, r := range signals {
		r.(*decide.SignalRequest).Signal.Vector = attack.VectorSYNFlood
	}
	return signals
}

// synDiscardDocs returns baseDocs plus the policy "syn" and safeguardsWith(change), without
// aggregation.
func synDiscardDocs(change func(*inventory.Safeguards)) []inventory.Document {
	return withoutAggregation(append(docsWithSYNPolicy(func(*inventory.Policy) {}), safeguardsWith(change)))
}

// permissionCases returns the reason cases for freezes, quarantines, opt-outs, safeguards and start
// rates.
func permissionCases() []reasonCase {
	dns := attack.VectorDNSAmplification
	freeze := []decide.Request{&decide.FreezeRequest{Duration: time.Hour}}
	quarantine := []decide.Request{&decide.QuarantineRequest{Source: "fnm-1"}}
	one := signal("a", 1, dns, pfxs("192.0.2.3/32"))
	wide := signal("a", 1, dns, pfxs("203.0.112.0/24"))
	unsure := signal("a", 1, dns, pfxs("192.0.2.3/32"), withConfidence(0.6))
	narrow := docsWithSafeguards(func(d *inventory.Safeguards) { d.Widest.Discard = inventory.Widths{IPv4: 25, IPv6: 64} })
	ten := withoutAggregation(docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxMitigations, d.SourceShare = 10, 0 }))
	return []reasonCase{
		{name: "freeze", req: freeze[0], kind: record.Mitigated, code: reason.Frozen, text: []string{"2026-05-04T13:00:00Z"}},
		{name: "freeze again", first: freeze, req: &decide.FreezeRequest{}, kind: record.Mitigated, code: reason.Frozen, text: []string{"until it is unfrozen", "replaces the freeze"}},
		{name: "freeze with a negative duration", req: &decide.FreezeRequest{Duration: -1}, kind: record.Refused, code: reason.Malformed, text: []string{"duration"}},
		{name: "while frozen", first: freeze, req: one, kind: record.Observed, code: reason.Frozen, text: []string{"operator/alice", "ticket 4711", "manually", "unfreeze"}},
		{name: "by hand while frozen", first: freeze, req: discard("192.0.2.3/32"), kind: record.Mitigated, code: reason.Started},
		{name: "unfreeze", first: freeze, req: &decide.UnfreezeRequest{}, kind: record.Ended, code: reason.Unfrozen, text: []string{"operator/alice"}},
		{name: "unfreeze what is not frozen", req: &decide.UnfreezeRequest{}, kind: record.Observed, code: reason.NothingToDo},
		{name: "withdraw all and freeze", first: dnsSignals(2), req: &decide.WithdrawAllRequest{Freeze: true}, kind: record.Ended, code: reason.Withdrawn, text: []string{"2 mitigations are withdrawn", "frozen"}},
		{name: "freeze for one customer", req: &decide.WithdrawAllRequest{Freeze: true, Customer: "uni-a"}, kind: record.Refused, code: reason.Malformed, text: []string{"all customers"}},

		{name: "quarantine", first: dnsSignals(1), req: quarantine[0], kind: record.Mitigated, code: reason.SourceQuarantined, text: []string{"fnm-1", "until it is released", "1 active mitigation"}},
		{name: "quarantine of an unknown detector", req: &decide.QuarantineRequest{Source: "fmn-1"}, kind: record.Mitigated, code: reason.SourceQuarantined, text: []string{"no detector of that name is known from any document or signal", "release fmn-1"}},
		{name: "quarantine with an invalid name", req: &decide.QuarantineRequest{Source: "a b"}, kind: record.Refused, code: reason.Malformed, text: []string{"source"}},
		{name: "quarantined already", first: quarantine, req: &decide.QuarantineRequest{Source: "fnm-1", Automatic: true}, kind: record.Observed, code: reason.NothingToDo},
		{name: "in quarantine", first: quarantine, req: one, kind: record.Observed, code: reason.SourceQuarantined, text: []string{"fnm-1", "operator/alice", "ticket 4711"}},
		{name: "another one in quarantine", first: []decide.Request{&decide.QuarantineRequest{Source: "fnm-2"}}, req: one, kind: record.Mitigated, code: reason.Mitigated},
		{name: "drill in quarantine", first: quarantine, req: signal("a", 1, dns, pfxs("192.0.2.3/32"), func(s *attack.Signal) { s.Drill = true }), kind: record.Observed, code: reason.Drill, text: []string{"would not have been mitigated", "fnm-1 is in quarantine"}},
		{name: "release", first: quarantine, req: &decide.ReleaseRequest{Source: "fnm-1"}, kind: record.Ended, code: reason.SourceReleased},
		{name: "release of a detector that is not quarantined", req: &decide.ReleaseRequest{Source: "x"}, kind: record.Observed, code: reason.NothingToDo},

		{name: "manual", docs: docsWithSoloC(func(c *inventory.Customer) { c.Mitigation = inventory.ConsentManual }), req: one, kind: record.Observed, code: reason.CustomerOptedOut, text: []string{"solo-c", "manual", "noc@solo.example"}},
		{name: "manual, by hand", docs: docsWithSoloC(func(c *inventory.Customer) { c.Mitigation = inventory.ConsentManual }), req: discard("192.0.2.3/32"), kind: record.Mitigated, code: reason.Started},
		{name: "none", docs: docsWithSoloC(func(c *inventory.Customer) { c.Mitigation = inventory.ConsentNone }), req: one, kind: record.Observed, code: reason.CustomerOptedOut},
		{name: "none, by hand", docs: docsWithSoloC(func(c *inventory.Customer) { c.Mitigation = inventory.ConsentNone }), req: discard("192.0.2.3/32"), kind: record.Refused, code: reason.CustomerOptedOut, text: []string{"solo-c", "noc@solo.example", "mitigation: auto"}},
		{name: "one vector by hand", docs: docsWithSoloC(func(c *inventory.Customer) { c.ManualVectors = []attack.Vector{dns} }), req: one, kind: record.Observed, code: reason.CustomerOptedOut, text: []string{"dns_amplification"}},
		{name: "another vector", docs: docsWithSoloC(func(c *inventory.Customer) { c.ManualVectors = []attack.Vector{attack.VectorUDPFlood} }), req: one, kind: record.Mitigated, code: reason.Mitigated},

		{name: "wider than its action may be", docs: narrow, req: wide, kind: record.Refused, code: reason.TooWide, text: []string{"203.0.112.0/24", "/25", "discard"}},
		{name: "wider, by hand", docs: narrow, req: discard("203.0.112.0/24"), kind: record.Refused, code: reason.TooWide},
		{name: "wider in IPv6", docs: narrow, req: discard("2001:db8:100::/63"), kind: record.Refused, code: reason.TooWide, text: []string{"/64"}},
		{name: "as wide with another action", docs: narrow, req: limit(1e6, "203.0.112.0/24"), kind: record.Mitigated, code: reason.Started},
		{name: "below the floor", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MinConfidence.Discard = 0.7 }), req: unsure, kind: record.Observed, code: reason.LowConfidence, text: []string{"0.7", "0.6", "min_confidence", "discard"}},
		{name: "at the floor", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MinConfidence.Discard = 0.6 }), req: unsure, kind: record.Mitigated, code: reason.Mitigated},

		{name: "reserved for operators", docs: ten, first: dnsSignals(8), req: one, kind: record.Refused, code: reason.OperatorShare, text: []string{"8 active mitigations of at most 10", "last 2 (20 %)", "manually", "max_mitigations"}},
		{name: "an operator uses the reserve", docs: ten, first: dnsSignals(8), req: discard("192.0.2.3/32"), kind: record.Mitigated, code: reason.Started},
		{name: "a small budget has no reserve", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxMitigations, d.SourceShare = 4, 0 }), first: dnsSignals(3), req: one, kind: record.Mitigated, code: reason.Mitigated},
		{name: "a customer's rule quota", docs: singleDetectorDocs(func(c *inventory.Customer) { c.MaxRules = 5 }), first: []decide.Request{signal("b", 1, dns, pfxs("192.0.2.9/32")), signal("c", 1, dns, pfxs("192.0.2.8/32"))}, req: one, kind: record.Refused, code: reason.CustomerQuota, text: []string{"customer solo-c", "4 rules of at most 5", "2 more", "max_rules"}},
		{name: "operator reserve of a customer's rule quota", docs: singleDetectorDocs(func(c *inventory.Customer) { c.MaxRules = 6 }), first: []decide.Request{signal("b", 1, dns, pfxs("192.0.2.9/32")), signal("c", 1, dns, pfxs("192.0.2.8/32"))}, req: one, kind: record.Refused, code: reason.OperatorShare, text: []string{"customer solo-c", "4 rules of at most 6"}},
		{name: "all rules", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxRules = 1 }), req: one, kind: record.Refused, code: reason.MitigationLimit, text: []string{"the cluster has 0 rules of at most 1", "2 more", "max_rules in the safeguards"}},
		{name: "source share is used up", docs: synDiscardDocs(func(d *inventory.Safeguards) { d.MaxMitigations = 10 }), first: synSignals(4), req: synSignals(5)[4], kind: record.Refused, code: reason.SourceShare, text: []string{"fnm-1", "4 active mitigations", "may have 4", "50 %"}},
		{name: "low-risk rules beyond the source share", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxMitigations = 10 }), first: dnsSignals(4), req: one, kind: record.Mitigated, code: reason.Mitigated},
		{name: "another detector's share", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxMitigations = 10 }), first: dnsSignals(4), req: signal("a", 1, dns, pfxs("192.0.2.3/32"), fromSecondDetector), kind: record.Mitigated, code: reason.Mitigated},

		{name: "too many in a minute", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource = 3, 0 }), first: dnsSignals(3), req: one, kind: record.Retry, code: reason.StartRate, text: []string{"3 mitigations", "1m0s", "max_starts_per_minute"}},
		{name: "too many of one source", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxStartsPerMinutePerSource = 3 }), first: dnsSignals(3), req: one, kind: record.Retry, code: reason.StartRate, text: []string{"fnm-1", "per_source"}},
		{name: "another source", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxStartsPerMinutePerSource = 3 }), first: dnsSignals(3), req: signal("a", 1, dns, pfxs("192.0.2.3/32"), fromSecondDetector), kind: record.Mitigated, code: reason.Mitigated},
		{name: "too many rules in a minute", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxRulesPerMinute = 5 }), first: dnsSignals(2), req: one, kind: record.Retry, code: reason.StartRate, text: []string{"4 rules", "2 more", "max_rules_per_minute"}},
		{name: "too many, by hand", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource = 3, 0 }), first: dnsSignals(3), req: discard("192.0.2.3/32"), kind: record.Mitigated, code: reason.Started},
		{
			name: "too many of a policy within an hour", docs: docsWithSYNPolicy(func(p *inventory.Policy) { p.MaxPerHour = 1 }), first: []decide.Request{signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.8/32"))},
			req: signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")), kind: record.Retry, code: reason.StartRate, text: []string{"policy syn", "1h0m0s", "max_per_hour"},
		},
	}
}

// restored returns the State that a snapshot of s restores, and checks that it has the same digest.
func restored(t *testing.T, s *policy.State) *policy.State {
	t.Helper()
	out, err := policy.Restore(func(yield func(policy.Record, error) bool) {
		for r := range s.Records() {
			if !yield(r, nil) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if out.Digest() != s.Digest() {
		t.Errorf("digest after the restore = %x, want %x", out.Digest(), s.Digest())
	}
	return out
}

// TestFreezeBlocksStartsAndEscalations checks that a freeze blocks automatic starts and escalation
// steps, but not merges and ends, and that it expires after its duration.
func TestFreezeBlocksStartsAndEscalations(t *testing.T) {
	w := ladderWorld(t)
	w.must(record.Mitigated, reason.Frozen, &decide.FreezeRequest{Duration: 10 * time.Minute})
	w.s = restored(t, w.s)

	// A due step is not taken, and the refusal is recorded once.
	w.now = noon().Add(3 * time.Minute)
	w.decide(w.escalateM1(time.Second, 1))
	m := w.mitigation(1)
	if m.Step != 0 || m.Blocked.Code != reason.Frozen || len(m.History) != 1 {
		t.Fatalf("step = %d, Blocked = %+v, history = %+v, want step 0, Frozen and 1 event", m.Step, m.Blocked, m.History)
	}
	w.must(record.Observed, reason.NothingToDo, w.escalateM1(time.Second, 1))
	// A further cause changes no routes and is accepted, and so is a repetition.
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	w.must(record.Merged, reason.Repetition, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	// An attack that grows keeps its mitigation, but gets no wider one.
	d := w.must(record.Observed, reason.Frozen, signal("a", 2, dns, pfxs("198.51.100.0/28"), withConfidence(0.9)))
	if d.Verdict.Mitigation != 1 {
		t.Errorf("verdict = %+v, want it to name M1", d.Verdict)
	}
	// End signals still take effect.
	w.must(record.Ended, reason.AttackOver, end("a", 3))
	w.must(record.Ended, reason.AttackOver, end("b", 2))
	if w.s.ActiveCount() != 0 {
		t.Errorf("after both attacks ended: ActiveCount() = %d, want 0", w.s.ActiveCount())
	}
	if due, ok := w.s.NextDue(); !ok || !due.Equal(noon().Add(10*time.Minute)) {
		t.Errorf("NextDue() = %s, %v, want the end of the freeze at 12:10", due, ok)
	}
	w.now = noon().Add(10 * time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if _, frozen := w.s.Frozen(); frozen {
		t.Error("after the freeze expired: Frozen() = true, want false")
	}
	w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
}

// TestFreezeBlocksReactivationDuringHoldDown checks that during a freeze, an attack that returns
// within the hold-down time does not revive its mitigation.
func TestFreezeBlocksReactivationDuringHoldDown(t *testing.T) {
	w := newWorld(t, baseDocsWithout(nil, &inventory.Policy{
		Name: "pulsing", Priority: 30, Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Quiet: 5 * time.Minute,
	})...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")))
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.must(record.Mitigated, reason.Frozen, &decide.FreezeRequest{})
	w.must(record.Observed, reason.Frozen, signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")))
	if m := w.mitigation(1); m.Phase != record.Ending || m.Pulses != 0 {
		t.Errorf("M1 = %+v, want phase Ending and no pulses", m)
	}
	w.now = noon().Add(5 * time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	w.must(record.Ended, reason.Unfrozen, &decide.UnfreezeRequest{})
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")))
}

// TestWithdrawAllAndFreezeIsAtomic checks that one log entry withdraws all mitigations and freezes
// the cluster, so that no signal starts a new one.
func TestWithdrawAllAndFreezeIsAtomic(t *testing.T) {
	w := newWorld(t)
	for _, r := range dnsSignals(3) {
		w.must(record.Mitigated, reason.Mitigated, r)
	}
	before := w.s.Index()
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawAllRequest{Freeze: true, FreezeFor: time.Hour})
	if _, frozen := w.s.Frozen(); w.s.ActiveCount() != 0 || !frozen || w.s.Index() != before+1 {
		t.Errorf("ActiveCount() = %d, frozen = %v, index %d after %d, want 0, true and one new entry", w.s.ActiveCount(), frozen, w.s.Index(), before)
	}
	w.must(record.Observed, reason.Frozen, signal("new", 1, attack.VectorDNSAmplification, pfxs("198.51.100.9/32")))
	// Nothing is left to withdraw.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawAllRequest{Freeze: true})
	if f, _ := w.s.Frozen(); !f.Until.IsZero() {
		t.Errorf("after the second freeze: %+v, want it to replace the first and have no end", f)
	}
}

// TestQuarantinedDetectorCannotEscalate checks that a quarantined detector's mitigation is still
// renewed and ended, but escalates only after a second detector reports the attack.
func TestQuarantinedDetectorCannotEscalate(t *testing.T) {
	w := ladderWorld(t)
	w.must(record.Mitigated, reason.SourceQuarantined, &decide.QuarantineRequest{Source: "fnm-1", Duration: time.Hour})
	w.s = restored(t, w.s)
	for _, seq := range []uint64{1, 2} {
		d := w.must(record.Observed, reason.SourceQuarantined, signal("a", seq, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		if len(d.Changes) != 0 || d.Verdict.Mitigation != 1 {
			t.Errorf("sequence number %d: verdict = %+v with %d changes, want it to name M1 and 0 changes", seq, d.Verdict, len(d.Changes))
		}
	}
	w.now = noon().Add(20 * time.Minute) // past half of the lifetime, and the next step is due
	w.decide(w.escalateM1(time.Second, 1))
	if m := w.mitigation(1); m.Step != 0 || m.Blocked.Code != reason.SourceQuarantined {
		t.Errorf("step = %d, Blocked = %+v, want step 0 and SourceQuarantined", m.Step, m.Blocked)
	}
	// The refusal is recorded only once.
	w.must(record.Observed, reason.NothingToDo, w.escalateM1(time.Second, 1))
	w.must(record.Mitigated, reason.Renewed, &decide.RenewRequest{IDs: []record.MitigationID{1}})

	w.must(record.Merged, reason.Merged, signal("x", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9), fromSecondDetector))
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(time.Second, 1))

	w.must(record.Ended, reason.AttackOver, end("a", 3))
	w.must(record.Ended, reason.AttackOver, signal("x", 2, "", nil, fromSecondDetector, func(s *attack.Signal) { s.Kind = attack.SignalEnd }))
	if w.s.ActiveCount() != 0 {
		t.Errorf("after both attacks ended: ActiveCount() = %d, want 0", w.s.ActiveCount())
	}
	w.now = noon().Add(time.Hour)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if w.s.QuarantineCount() != 0 {
		t.Errorf("after the quarantine expired: QuarantineCount() = %d, want 0", w.s.QuarantineCount())
	}
	w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
}

// TestNumberOfQuarantinedDetectorsIsBounded checks that at most MaxQuarantines detectors can be
// quarantined, since any name is accepted. An existing quarantine can still be changed.
func TestNumberOfQuarantinedDetectorsIsBounded(t *testing.T) {
	w := newWorld(t)
	for i := range decide.MaxQuarantines {
		w.must(record.Mitigated, reason.SourceQuarantined, &decide.QuarantineRequest{Source: fmt.Sprint("d", i)})
	}
	w.must(record.Refused, reason.MitigationLimit, &decide.QuarantineRequest{Source: "one-more"})
	w.must(record.Mitigated, reason.SourceQuarantined, &decide.QuarantineRequest{Source: "d7", Duration: time.Minute})
}

// TestEscalationStepsRespectSafeguards checks that a step is blocked by the minimum confidence and
// maximum width of its own action, and by the start rate. The end of the attack is still accepted.
func TestEscalationStepsRespectSafeguards(t *testing.T) {
	// M1 rate-limits a /31, and its discard is due after two minutes. The field confidence is that
	// of the latest report.
	for _, row := range []struct {
		name       string
		change     func(*inventory.Safeguards)
		confidence float64
		code       reason.Code
	}{
		{"floor", func(d *inventory.Safeguards) { d.MinConfidence.Discard = 0.8 }, 0.7, reason.LowConfidence},
		{"width", func(d *inventory.Safeguards) { d.Widest.Discard.IPv4 = 32 }, 1, reason.TooWide},
		{"rate", func(d *inventory.Safeguards) { d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource = 1, 0 }, 1, reason.StartRate},
	} {
		t.Run(row.name, func(t *testing.T) {
			sg := inventory.DefaultSafeguards()
			row.change(sg)
			w := newWorld(t, append(baseDocs(), sg, ladderPolicy(), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.0/31"), withConfidence(0.9)))
			w.now = noon().Add(3 * time.Minute)
			if row.code == reason.StartRate { // another start uses up the limit for this minute
				w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.8/32"), withConfidence(0.9)))
			}
			w.decide(w.escalateM1(time.Second, row.confidence))
			if m := w.mitigation(1); m.Step != 0 || m.Blocked.Code != row.code {
				t.Errorf("step = %d, Blocked = %+v, want step 0 and %s", m.Step, m.Blocked, row.code)
			}
			w.must(record.Ended, reason.AttackOver, end("a", 2))
		})
	}
}

// TestStartRateUsesSlidingMinute checks that a signal that exceeds the start rate is accepted
// exactly when its RetryAfter has passed.
func TestStartRateUsesSlidingMinute(t *testing.T) {
	w := newWorld(t, docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource = 2, 0 })...)
	requests := dnsSignals(3)
	w.must(record.Mitigated, reason.Mitigated, requests[0])
	w.now = noon().Add(20 * time.Second)
	w.must(record.Mitigated, reason.Mitigated, requests[1])
	w.now = noon().Add(30 * time.Second)
	// Two starts are allowed per minute, and the first leaves the window at 12:01.
	d := w.must(record.Retry, reason.StartRate, requests[2])
	if d.Verdict.RetryAfter != 30*time.Second {
		t.Errorf("RetryAfter = %s, want 30s", d.Verdict.RetryAfter)
	}
	// A merge is not a start.
	w.must(record.Merged, reason.Merged, signal("x", 1, attack.VectorDNSAmplification, pfxs("198.51.100.1/32")))
	// A withdrawal refunds no start.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.now = noon().Add(60*time.Second - 1)
	w.must(record.Retry, reason.StartRate, requests[2])
	w.now = noon().Add(60 * time.Second)
	w.must(record.Mitigated, reason.Mitigated, requests[2])
}

// TestPolicyMayReplaceMitigationWhenItsBudgetIsFull checks that a policy may replace one of its
// mitigations while only the operators' share of the budget is free, because the count does not
// grow.
func TestPolicyMayReplaceMitigationWhenItsBudgetIsFull(t *testing.T) {
	w := newWorld(t, withoutAggregation(docsWithSafeguards(func(d *inventory.Safeguards) { d.MaxMitigations, d.SourceShare = 10, 0 }))...)
	// Policies may use 8 of the 10 mitigations. An operator starts a ninth, and then the first
	// attack, h0, moves to other targets.
	for _, r := range dnsSignals(8) {
		w.must(record.Mitigated, reason.Mitigated, r)
	}
	w.must(record.Mitigated, reason.Started, discard("192.0.2.3/32"))
	d := w.must(record.Mitigated, reason.Mitigated, signal("h0", 2, attack.VectorDNSAmplification, pfxs("198.51.100.128/31")))
	if w.s.ActiveCount() != 9 {
		t.Errorf("ActiveCount() = %d after %q, want 9", w.s.ActiveCount(), d.Verdict.Reason.Text)
	}
}

// TestRouterBudgetIsSplitAmongOperatorsAndDetectors checks that policies leave a part of a router's
// rules to operators, and that one detector leaves a part to other detectors.
func TestRouterBudgetIsSplitAmongOperatorsAndDetectors(t *testing.T) {
	// The function fill sends signals of one rule each until one is refused, checks that an
	// operator can still start a mitigation, and returns the refusal.
	fill := func(t *testing.T, change func(*inventory.Safeguards), r *inventory.Router) reason.Reason {
		t.Helper()
		docs := slices.DeleteFunc(synDiscardDocs(change), func(d inventory.Document) bool { return d.Ref().Kind == inventory.KindRouter })
		w := newWorld(t, append(docs, r)...)
		for _, req := range synSignals(70) {
			if d := w.decide(req); d.Verdict.Kind == record.Refused {
				order := discard("198.51.100.200/32")
				order.Groups = []string{"edge"}
				w.must(record.Mitigated, reason.Started, order)
				return d.Verdict.Reason
			}
		}
		t.Fatal("none of 70 signals was refused, want a refusal")
		return reason.Reason{}
	}
	// A max_prefix of 100 permits 80 rules. Operators keep 20 % of them, and one detector may use
	// half of the other 64 unless SourceShare is 0.
	for _, row := range []struct {
		name   string
		change func(*inventory.Safeguards)
		router *inventory.Router
		code   reason.Code
		text   []string
	}{
		{
			"operators", func(d *inventory.Safeguards) { d.SourceShare = 0 }, router("edge-1", "edge", "127.0.0.11", 100, flowspec.IPv4, flowspec.IPv6), reason.OperatorShare,
			[]string{"router edge-1", "64 rules of at most 80", "last 16 (20 %)"},
		},
		{
			"one detector", func(*inventory.Safeguards) {}, router("edge-1", "edge", "127.0.0.11", 100, flowspec.IPv4, flowspec.IPv6), reason.SourceShare,
			[]string{"fnm-1", "32 rules of router edge-1", "may have 32"},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			r := fill(t, row.change, row.router)
			if r.Code != row.code {
				t.Fatalf("reason = %s (%s), want %s", r.Code, r.Text, row.code)
			}
			expectText(t, r, row.text...)
		})
	}
}

// TestOptOutEndsOrStopsActiveMitigations checks that setting a customer to mitigation: none ends
// its mitigations. With mitigation: manual they stay, but no longer escalate.
func TestOptOutEndsOrStopsActiveMitigations(t *testing.T) {
	// The field active is the expected number of mitigations, and plan lists those that the apply
	// ends.
	for _, row := range []struct {
		consent inventory.Consent
		active  int
		plan    []record.MitigationID
	}{{inventory.ConsentNone, 0, []record.MitigationID{1}}, {inventory.ConsentManual, 1, nil}} {
		w := ladderWorld(t)
		doc, _ := w.s.Customer("uni-a")
		out := *doc
		out.Mitigation = row.consent
		d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&out}})
		if diff := cmp.Diff(row.plan, d.Plan.Ended); diff != "" || w.s.ActiveCount() != row.active {
			t.Errorf("consent %q: ActiveCount() = %d, want %d; Plan.Ended (-want +got):\n%s", row.consent, w.s.ActiveCount(), row.active, diff)
		}
		w.now = noon().Add(3 * time.Minute)
		w.decide(w.escalateM1(time.Second, 1))
		if m := w.mitigation(1); m.Step != 0 || row.active == 1 && m.Blocked.Code != reason.CustomerOptedOut {
			t.Errorf("consent %q: step = %d, Blocked = %+v, want step 0, and CustomerOptedOut if M1 is active", row.consent, m.Step, m.Blocked)
		}
	}
}

// TestStartedByCountsMitigationsPerDetector checks that Sources lists each detector that has active
// mitigations or is quarantined, and that StartedBy counts its mitigations and rules.
func TestStartedByCountsMitigationsPerDetector(t *testing.T) {
	w := newWorld(t)
	for _, r := range dnsSignals(2) {
		w.must(record.Mitigated, reason.Mitigated, r)
	}
	w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorDNSAmplification, pfxs("192.0.2.3/32"), fromSecondDetector))
	w.must(record.Mitigated, reason.SourceQuarantined, &decide.QuarantineRequest{Source: "fnm-1"})
	w.must(record.Mitigated, reason.SourceQuarantined, &decide.QuarantineRequest{Source: "aside"})
	// Each value holds the numbers of mitigations and rules. A DNS mitigation has two rules.
	got := map[string][2]int{}
	for s := range unique(t, w.s.Sources()) {
		m, r := w.s.StartedBy(s)
		got[s] = [2]int{m, r}
	}
	if diff := cmp.Diff(map[string][2]int{"fnm-1": {2, 4}, "fnm-2": {1, 2}, "aside": {}}, got); diff != "" {
		t.Errorf("mitigations and rules by detector (-want +got):\n%s", diff)
	}
}

// unique returns the names of seq as a set, and reports an error for each duplicate.
func unique(t *testing.T, seq iter.Seq[string]) map[string]bool {
	t.Helper()
	out := map[string]bool{}
	for s := range seq {
		if out[s] {
			t.Errorf("the sequence yields %q twice, want it once", s)
		}
		out[s] = true
	}
	return out
}
