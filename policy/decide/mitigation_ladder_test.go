package decide_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// ladderPolicy returns a policy for DNS amplification that first rate-limits, discards after two
// minutes and blackholes after five.
func ladderPolicy() *inventory.Policy {
	return &inventory.Policy{
		Name: "steps", Priority: 20, Vectors: []attack.Vector{dns}, Lifetime: 30 * time.Minute, Groups: []string{"edge"},
		Ladder: []inventory.Step{
			{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
			{Action: attack.Action{Kind: attack.Discard}, After: 2 * time.Minute, MinConfidence: 0.5},
			{Action: attack.Action{Kind: attack.RTBH}, After: 5 * time.Minute},
		},
	}
}

// ladderWorld returns a world with ladderPolicy and an RTBH router, in which M1 has mitigated an
// attack on one host since noon.
func ladderWorld(t testing.TB, docs ...inventory.Document) *world {
	t.Helper()
	docs = append(docs, ladderPolicy(), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))
	w := newWorld(t, append(baseDocs(), docs...)...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	return w
}

func withConfidence(c float64) func(*attack.Signal) {
	return func(s *attack.Signal) { s.Confidence = c }
}

// escalateM1 returns the leader's escalation request for M1, whose attack was last reported at the
// given age and confidence.
func (w *world) escalateM1(ago time.Duration, confidence float64) *decide.EscalateRequest {
	return &decide.EscalateRequest{Reports: []record.AttackReport{{ID: 1, At: w.now.Add(-ago), Confidence: confidence}}}
}

// TestEscalationStepsChangeAnnouncedRoutes checks that each escalation step happens exactly when it
// is due, replaces the routes, is recorded in the history, and leaves the lifetime unchanged.
func TestEscalationStepsChangeAnnouncedRoutes(t *testing.T) {
	w := ladderWorld(t)
	heard := func() string {
		var out []string
		for _, r := range w.s.Routes() {
			text := r.Rule.String()
			if r.Kind == wanted.RTBH {
				text = "rtbh " + r.Rule.Match.String()
			}
			out = append(out, text)
		}
		return strings.Join(out, "; ")
	}
	// The function step requests an escalation at the given time after noon, and checks the reason
	// code, the step index of M1 and the announced routes.
	step := func(after time.Duration, code reason.Code, at int, rules string) {
		t.Helper()
		w.now = noon().Add(after)
		if d := w.decide(w.escalateM1(time.Minute, 0.9)); d.Verdict.Reason.Code != code {
			t.Fatalf("after %s: reason = %s (%s), want %s", after, d.Verdict.Reason.Code, d.Verdict.Reason.Text, code)
		}
		if m := w.mitigation(1); m.Step != at || heard() != rules {
			t.Fatalf("after %s: step %d with routes %q, want step %d with %q", after, m.Step, heard(), at, rules)
		}
	}
	first := heard()
	if !strings.Contains(first, "rate") || strings.Contains(first, "discard") {
		t.Fatalf("routes of the first step = %s, want rate limits and no discard", first)
	}
	// The policy's limit of 8Mbps is shared by two rules, for DNS responses and for fragments. The
	// discard is due after two minutes, and the blackhole after five. The discard stays beside it.
	second := strings.NewReplacer("rate 4Mbps", "discard").Replace(first)
	step(2*time.Minute-1, reason.NothingToDo, 0, first)
	step(2*time.Minute, reason.Escalated, 1, second)
	step(5*time.Minute-1, reason.NothingToDo, 1, second)
	step(5*time.Minute, reason.Escalated, 2, "rtbh dst 198.51.100.7/32; "+second)
	step(25*time.Minute, reason.NothingToDo, 2, "rtbh dst 198.51.100.7/32; "+second)
	m := w.mitigation(1)
	if len(m.History) != 2 || m.History[0].What != record.EventEscalated || m.History[0].Index == 0 || !strings.Contains(m.History[0].Text, "discard instead of rate 8Mbps") {
		t.Errorf("history = %+v, want 2 events, the first an indexed escalation with \"discard instead of rate 8Mbps\"", m.History)
	}
	if !m.Created.Equal(noon()) || !m.Expires.Equal(noon().Add(30*time.Minute)) {
		t.Errorf("after escalating: lifetime from %s to %s, want 12:00 to 12:30", m.Created, m.Expires)
	}
}

// TestEscalationWaitsUntilPreconditionsAreMet checks that a due step needs a recent report, enough
// confidence, a router and an active mitigation. A refusal is recorded only once.
func TestEscalationWaitsUntilPreconditionsAreMet(t *testing.T) {
	// The discard step needs a confidence of 0.5. The field ago is the age of the last report.
	rows := []struct {
		name       string
		docs       []inventory.Document
		before     func(w *world)
		ago        time.Duration
		confidence float64
		code       reason.Code // expected Blocked.Code; empty if nothing is recorded
		text       string
	}{
		{name: "not reported lately", ago: record.EscalationFreshness + 1, confidence: 1},
		{name: "confidence too low", ago: time.Second, confidence: 0.4, code: reason.LowConfidence, text: "step 2 (discard) requires a confidence of 0.5, but the last signal states 0.4"},
		{name: "confidence not stated", ago: time.Second, code: reason.LowConfidence, text: "states none"},
		{
			// Both routers leave the group edge, for which M1 was started.
			name: "no router any more", ago: time.Second, confidence: 1, code: reason.NoRouter, text: "step 2 (discard): no router of group edge",
			before: func(w *world) {
				for _, n := range []string{"edge-1", "edge-2"} {
					r := router(n, "other", map[string]string{"edge-1": "127.0.0.11", "edge-2": "127.0.0.12"}[n], 3000, flowspec.IPv4, flowspec.IPv6)
					for _, name := range []string{"amplification", "floods", "steps"} {
						d, _ := w.s.Document(inventory.DocumentRef{Kind: inventory.KindPolicy, Name: name})
						cp := *d.(*inventory.Policy)
						cp.Groups = nil
						w.decide(&decide.ApplyRequest{Documents: []inventory.Document{&cp}})
					}
					w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{r}})
				}
			},
		},
		{
			name: "mitigation has ended", ago: time.Second, confidence: 1,
			before: func(w *world) { w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1}) },
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := ladderWorld(t, row.docs...)
			if row.before != nil {
				row.before(w)
			}
			w.now = noon().Add(10 * time.Minute)
			d := w.decide(w.escalateM1(row.ago, row.confidence))
			m := w.mitigation(1)
			if m.Step != 0 || m.Blocked.Code != row.code || (len(d.Changes) > 0) != (row.code != "") || !strings.Contains(m.Blocked.Text, row.text) {
				t.Fatalf("step %d, Blocked = %+v, %d changes, want step 0, code %q with %q, and changes only with a code", m.Step, m.Blocked, len(d.Changes), row.code, row.text)
			}
			w.now = w.now.Add(time.Second)
			if d := w.decide(w.escalateM1(row.ago, row.confidence)); len(d.Changes) > 0 {
				t.Errorf("second request made %d changes (%s), want 0", len(d.Changes), d.Verdict.Reason.Text)
			}
		})
	}
}

// TestEscalationNeedsSecondReport checks that a mitigation does not escalate on the report that
// started it, however short the step is, but does on a later one.
func TestEscalationNeedsSecondReport(t *testing.T) {
	quick := ladderPolicy()
	quick.Name, quick.Priority = "quick", 30
	quick.Ladder = []inventory.Step{quick.Ladder[0], {Action: attack.Action{Kind: attack.Discard}, After: time.Minute}}
	w := ladderWorld(t, quick)
	w.now = noon().Add(time.Minute)
	// The first request cites the report from noon, and the second one from a nanosecond later.
	w.must(record.Observed, reason.NothingToDo, w.escalateM1(time.Minute, 1))
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(time.Minute-1, 1))
}

// TestManualMitigationDoesNotEscalate checks that an operator's mitigation never escalates, even if
// its record has escalation steps.
func TestManualMitigationDoesNotEscalate(t *testing.T) {
	w := ladderWorld(t)
	w.must(record.Mitigated, reason.Started, limit(1e6, "198.51.100.9/32"))
	order := *w.mitigation(2)
	order.Ladder = ladderPolicy().Ladder // Decide never produces such a record
	w.index++
	w.s, _ = w.s.Apply(policy.Entry{Index: w.index, At: w.now}, []policy.Change{&policy.PutMitigation{Mitigation: &order}})
	w.now = noon().Add(10 * time.Minute)
	d := w.decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: 2, At: w.now, Confidence: 1}}})
	if len(d.Changes) > 0 || w.mitigation(2).Step != 0 {
		t.Errorf("escalating the manual mitigation M2: %d changes and step %d (%s), want 0 and 0", len(d.Changes), w.mitigation(2).Step, d.Verdict.Reason.Text)
	}
}

// TestNewAttackMergesIntoEscalatedMitigation checks that another attack on the same target joins an
// escalated mitigation, instead of starting a rate limit that would shadow it.
func TestNewAttackMergesIntoEscalatedMitigation(t *testing.T) {
	w := ladderWorld(t)
	// M1 escalates to a discard after two minutes and to a blackhole after five. A new attack joins
	// it each time.
	for i, at := range []time.Duration{2 * time.Minute, 5 * time.Minute} {
		w.now = noon().Add(at)
		w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
		w.must(record.Merged, reason.Merged, signal(fmt.Sprint("b", i), 1, dns, pfxs("198.51.100.7/32")))
		w.must(record.Merged, reason.Repetition, signal("a", uint64(2+i), dns, pfxs("198.51.100.7/32")))
	}
	if m := w.mitigation(1); m.Step != 2 || len(m.Causes) != 3 {
		t.Errorf("M1 is at step %d with %d causes, want step 2 with 3", m.Step, len(m.Causes))
	}
}

// TestPolicyChangeKeepsStepsOfActiveMitigation checks that a mitigation follows the escalation
// steps that its policy had when it started.
func TestPolicyChangeKeepsStepsOfActiveMitigation(t *testing.T) {
	w := ladderWorld(t)
	// The changed policy blackholes after one second. The original one discards after two minutes.
	changed := ladderPolicy()
	changed.Ladder = changed.Ladder[:1:1]
	changed.Ladder = append(changed.Ladder, inventory.Step{Action: attack.Action{Kind: attack.RTBH}, After: time.Second})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{changed}})
	w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	w.now = noon().Add(time.Minute)
	w.must(record.Observed, reason.NothingToDo, w.escalateM1(0, 1))
	w.now = noon().Add(2 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	if m := w.mitigation(1); m.Action.Kind != attack.Discard {
		t.Errorf("action after escalating = %s, want discard", m.Action)
	}
}

// TestInvalidEscalationLaddersAreReported checks that each kind of invalid escalation ladder yields
// one violation for the right field, and that a blackhole step is refused if no router carries RTBH
// routes.
func TestInvalidEscalationLaddersAreReported(t *testing.T) {
	change := func(f func(p *inventory.Policy)) *inventory.Policy {
		p := ladderPolicy()
		f(p)
		return p
	}
	rows := []struct {
		name  string
		doc   *inventory.Policy
		field string
		text  string
	}{
		{"both action and ladder", change(func(p *inventory.Policy) { p.Action = attack.Action{Kind: attack.Discard} }), "action", "both an action and a ladder"},
		{"neither action nor ladder", change(func(p *inventory.Policy) { p.Ladder = nil }), "action", "the action is missing"},
		{"too many", change(func(p *inventory.Policy) { p.Ladder = make([]inventory.Step, 9) }), "ladder", "9 steps, but the maximum is 8"},
		{"first step is delayed", change(func(p *inventory.Policy) { p.Ladder[0].After = 1 }), "ladder[0].after", "applies immediately"},
		{"same time", change(func(p *inventory.Policy) { p.Ladder[2].After = p.Ladder[1].After }), "ladder[2].after", "not later"},
		{"delay exceeds any lifetime", change(func(p *inventory.Policy) { p.Ladder[2].After = 1e6 * time.Hour }), "ladder[2].after", "any lifetime"},
		{"confidence", change(func(p *inventory.Policy) { p.Ladder[1].MinConfidence = 2 }), "ladder[1].min_confidence", "2 is not"},
		{"milder", change(func(p *inventory.Policy) {
			p.Ladder[1].Action, p.Ladder[2].Action = p.Ladder[2].Action, p.Ladder[1].Action
		}), "ladder[2].action", "is not stronger than"},
		{"equal", change(func(p *inventory.Policy) { p.Ladder[1].Action = p.Ladder[0].Action }), "ladder[1].action", "is not stronger than"},
		{"no action", change(func(p *inventory.Policy) { p.Ladder[1].Action = attack.Action{} }), "ladder[1].action", "the action is missing"},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			vs := row.doc.Validate()
			if len(vs) != 1 || vs[0].Field != row.field || !strings.Contains(vs[0].Problem, row.text) {
				t.Errorf("Validate() = %+v, want one violation of %s with %q", vs, row.field, row.text)
			}
		})
	}
	// A lower rate limit counts as a stronger step.
	lower := change(func(p *inventory.Policy) { p.Ladder[1].Action = attack.Action{Kind: attack.RateLimit, Rate: 1e3} })
	if vs := append(ladderPolicy().Validate(), lower.Validate()...); len(vs) > 0 {
		t.Errorf("Validate() of valid ladders = %+v, want none", vs)
	}
	d := newWorld(t).decide(&decide.ApplyRequest{Documents: []inventory.Document{ladderPolicy()}})
	if len(d.Violations) != 1 || d.Violations[0].Field != "ladder[2].action.rtbh" {
		t.Errorf("apply without an RTBH router: violations = %+v, want one of ladder[2].action.rtbh", d.Violations)
	}
}

// TestPropertyEscalationNeverWidensMitigations changes the inventory at random while mitigations
// escalate. It checks against the reference model that no step covers a new address or a protected
// one.
func TestPropertyEscalationNeverWidensMitigations(t *testing.T) {
	r := rand.New(rand.NewPCG(20260504, 4))
	var steps, refused, blackholed int
	for range 250 {
		f := flowspec.Family(1 + r.IntN(2))
		now := randomModel(r, f)
		w := &world{t: t, s: stateWithSafeguards(t, now, wideRTBHSafeguards(8+r.IntN(40))), index: 1, now: noon()}
		pol := ladderPolicy()
		pol.Groups, pol.Lifetime = nil, 10*time.Hour
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{pol}})
		for i := range 6 {
			w.decide(signal(fmt.Sprint(i), 1, dns, randomTargets(r, now, f), withConfidence(1)))
		}
		for range 8 {
			before := map[record.MitigationID]*record.Mitigation{}
			for m := range w.s.Active() {
				before[m.ID] = m
			}
			if next := mutateModel(r, now, f); r.IntN(2) == 0 {
				req := &decide.ApplyRequest{Documents: append(append(next.documents(), w.s.Safeguards(), pol), propertyRouters()...), Prune: true}
				d := w.decide(req)
				if d.Verdict.Reason.Code == reason.RemovalsNeedNumber {
					req.AllowRemovals = d.Plan.RemovalsToAllow
					d = w.decide(req)
				}
				if d.Verdict.Kind != record.Refused {
					now = next
				}
			}
			w.now = w.now.Add(time.Duration(1+r.IntN(4)) * time.Minute)
			var req decide.EscalateRequest
			for m := range w.s.Active() {
				req.Reports = append(req.Reports, record.AttackReport{ID: m.ID, At: w.now, Confidence: 1})
			}
			w.decide(&req)
			for id, old := range before {
				m := w.mitigation(id)
				checkRecomputed(t, now, old, m)
				if m.Step > old.Step {
					steps++
				}
				if m.Blocked.Code != "" {
					refused++
				}
				if m.Phase == record.Active && m.Action.Kind == attack.RTBH {
					blackholed++
				}
			}
			checkRoutes(t, now, w.s)
		}
	}
	t.Logf("%d steps, %d times refused, %d times blackholed", steps, refused, blackholed)
	if steps < 300 || refused < 20 || blackholed < 50 {
		t.Errorf("got %d steps, %d refusals and %d blackholes, want at least 300, 20 and 50 for adequate coverage", steps, refused, blackholed)
	}
}

// checkRoutes checks that no announced route covers a protected address or one that belongs to no
// customer.
func checkRoutes(t *testing.T, w *inventoryModel, s *policy.State) {
	t.Helper()
	for _, r := range s.Routes() {
		dst, _ := r.Rule.Match.Destination()
		for a := dst.Addr(); dst.Contains(a); a = a.Next() {
			if w.protected(a) || w.owner(a) == "" {
				t.Fatalf("%s covers %s, want no protected or unowned address", r.Rule, a)
			}
		}
	}
}

// TestHistoryIsBounded checks that when a mitigation's history is full, its oldest merge events are
// dropped first and the escalation event is kept.
func TestHistoryIsBounded(t *testing.T) {
	w := ladderWorld(t)
	w.now = noon().Add(2 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	// MaxEvents is 32, so the attacks b0 to b63 merge into M1.
	for i := range 2 * record.MaxEvents {
		w.must(record.Merged, reason.Merged, signal(fmt.Sprint("b", i), 1, dns, pfxs("198.51.100.7/32")))
	}
	m := w.mitigation(1)
	var kinds []record.EventKind
	for _, ev := range m.History {
		kinds = append(kinds, ev.What)
		if ev.Index == 0 {
			t.Errorf("event = %+v, want a non-zero Index", ev)
		}
	}
	want := append([]record.EventKind{record.EventEscalated}, slices.Repeat([]record.EventKind{record.EventMerged}, record.MaxEvents-1)...)
	if diff := cmp.Diff(want, kinds); diff != "" {
		t.Errorf("event kinds (-want +got):\n%s", diff)
	}
	if last := m.History[len(m.History)-1].Text; !strings.Contains(last, `"b63"`) {
		t.Errorf("last event = %q, want it to name attack b63", last)
	}
}

// TestHistoryRecordsCausesAndEscalation checks that a mitigation's reason and history record the
// reported rates, the attacks that joined and ended, and the confidence for an escalation.
func TestHistoryRecordsCausesAndEscalation(t *testing.T) {
	w := ladderWorld(t)
	host := pfxs("198.51.100.8/32")
	stated := func(bps, pps, confidence float64) func(*attack.Signal) {
		return func(s *attack.Signal) { s.BitsPerSecond, s.PacketsPerSecond, s.Confidence = bps, pps, confidence }
	}
	m := w.must(record.Mitigated, reason.Mitigated, signal("x", 1, dns, host, stated(4e9, 400e3, 0.7))).Mitigations[0]
	if want := "reports dns_amplification on 198.51.100.8 of customer uni-a (4Gbps, 400kpps, confidence 0.7)"; !strings.Contains(m.Reason.Text, want) {
		t.Errorf("reason %q, want %q in it", m.Reason.Text, want)
	}
	w.must(record.Merged, reason.Merged, signal("y", 1, dns, host, stated(2.5e9, 0, 0)))
	end := signal("x", 2, dns, nil)
	end.Signal.Kind = attack.SignalEnd
	w.must(record.Ended, reason.AttackOver, end)
	w.now = noon().Add(2 * time.Minute)
	report := record.AttackReport{ID: m.ID, At: w.now.Add(-time.Second), Confidence: 0.9}
	w.must(record.Mitigated, reason.Escalated, &decide.EscalateRequest{Reports: []record.AttackReport{report}})
	var got []string
	for _, ev := range w.mitigation(m.ID).History {
		got = append(got, fmt.Sprintf("%s: %s", ev.What, ev.Text))
	}
	for i, want := range []string{
		`merged: attack "y" of fnm-1 became cause 2 (2.5Gbps)`,
		`cause-over: fnm-1 reports the end of attack "x", one cause stays: "y" of fnm-1`,
		"before began (confidence 0.9)",
	} {
		if i >= len(got) || !strings.Contains(got[i], want) {
			t.Errorf("event %d: want substring %q, got history %q", i, want, got)
		}
	}
}

// stepCases returns the reason cases for escalation steps and approvals.
func stepCases() []reasonCase {
	hesitant := ladderPolicy()
	hesitant.Ladder = hesitant.Ladder[:2]
	hesitant.Ladder[0].MinConfidence = 0.75
	return []reasonCase{
		{
			name: "confidence too low for the first step", docs: baseDocsWithout(nil, hesitant), req: signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.5)), kind: record.Observed,
			code: reason.LowConfidence, text: []string{"policy steps", "0.75", "0.5"},
		},
		{name: "no such mitigation to approve", req: &decide.ApproveRequest{Mitigation: 9}, kind: record.Refused, code: reason.UnknownApproval, text: []string{"M9"}},
		{name: "no such pending request", req: &decide.RejectRequest{Order: 9}, kind: record.Refused, code: reason.UnknownApproval, text: []string{"A9"}},
		{name: "no step is due", req: &decide.EscalateRequest{Reports: []record.AttackReport{{ID: 1}}}, kind: record.Observed, code: reason.NothingToDo},
	}
}
