package decide_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// lengthRequest returns a manual discard that matches on packet length. No vector's rule does so,
// which makes the match unusual and calls for a canary trial.
func lengthRequest(change ...func(*decide.StartRequest)) *decide.StartRequest {
	r := discard("192.0.2.3/32")
	r.Match = flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{
		flowspec.Proto(17), {Type: flowspec.PacketLength, Ops: []flowspec.Op{{Flags: flowspec.EQ, Value: 468}}},
	}}
	for _, f := range change {
		f(r)
	}
	return r
}

// TestUnusualManualRuleGoesToCanaryFirst checks that a manual rule with an unusual match goes to
// one canary router first. It goes to all routers once the canary accepts it, and is withdrawn if
// the canary's session fails. Plain rules, rules of policies and requests with AtOnce skip the
// trial.
func TestUnusualManualRuleGoesToCanaryFirst(t *testing.T) {
	// The function held returns the routers from which a rule on trial is withheld. Of edge-1,
	// edge-2 and transit-1, the first by name is the canary unless another is configured.
	held := func(w *world) (out []string) {
		for _, k := range w.s.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld {
			if k.Code != wanted.RefusedCanary {
				w.t.Errorf("withheld route = %+v, want code RefusedCanary", k)
			}
			out = append(out, k.Router)
		}
		return out
	}
	for _, row := range []struct {
		name string
		req  decide.Request
		docs []inventory.Document
		held []string // routers from which the rule is withheld
	}{
		{name: "plain", req: discard("192.0.2.3/32")},
		{name: "a policy's", req: signal("a", 1, attack.VectorDNSAmplification, pfxs("192.0.2.3/32"))},
		{name: "unusual", req: lengthRequest(), held: []string{"edge-2", "transit-1"}},
		{name: "unusual, for one group", req: lengthRequest(func(r *decide.StartRequest) { r.Groups = []string{"edge"} }), held: []string{"edge-2"}},
		{name: "unusual, for one router", req: lengthRequest(func(r *decide.StartRequest) { r.Groups = []string{"transit"} })},
		{name: "unusual, at once", req: lengthRequest(func(r *decide.StartRequest) { r.AtOnce = "ordered by operator/alice" })},
		{
			name: "a configured canary router", req: lengthRequest(), held: []string{"edge-1", "transit-1"},
			docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.CanaryRouter = "edge-2" }),
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t, row.docs...)
			d := w.decide(row.req)
			if d.Verdict.Kind != record.Mitigated {
				t.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
			}
			if got := held(w); !slices.Equal(got, row.held) {
				t.Errorf("rule is withheld from %v, want %v", got, row.held)
			}
			told := strings.Contains(strings.Join(w.mitigation(1).Notes, "\n"), "first at ")
			if told != (len(row.held) > 0) {
				t.Errorf("notes = %q: mention a canary = %t, want %t", w.mitigation(1).Notes, told, !told)
			}
		})
	}
	// The canary either accepts the rule (borne is true) or loses its session. The deadline of 2m
	// is CanaryTime plus a BGP hold time of 30s and 30s of slack.
	for _, borne := range []bool{true, false} {
		w := finalizedWorld(t, docsWithSafeguards(func(d *inventory.Safeguards) { d.CanaryTime = time.Minute })...)
		w.must(record.Mitigated, reason.Started, lengthRequest())
		if m := w.mitigation(1); m.Canary != (record.Canary{Router: "edge-1", For: time.Minute, Until: w.now.Add(2 * time.Minute)}) || w.s.CanaryCount() != 1 {
			t.Errorf("Canary = %+v, CanaryCount() = %d, want 1 trial at edge-1 for 1m with a deadline in 2m", m.Canary, w.s.CanaryCount())
		}
		w.asNode(func() {
			if borne {
				w.must(record.Mitigated, reason.CanaryAccepted, &decide.CanaryRequest{ID: 1, Router: "edge-1", Accepted: true})
			} else {
				d := w.must(record.Ended, reason.CanaryFailed, &decide.CanaryRequest{ID: 1, Router: "edge-1", Said: "the connection broke"})
				expectText(t, d.Verdict.Reason, "edge-1", "the connection broke")
			}
			w.must(record.Observed, reason.NothingToDo, &decide.CanaryRequest{ID: 1, Router: "edge-1"})
		})
		m := w.mitigation(1)
		if got := held(w); len(got) > 0 || m.Announced() != borne || w.s.CanaryCount() != 0 {
			t.Errorf("canary accepted = %v: withheld from %v, phase %s, want the trial ended, nothing withheld, and M1 announced only if accepted", borne, got, phaseName(m.Phase))
		}
		if !borne && !strings.Contains(m.EndNote, "the connection broke") {
			t.Errorf("EndNote = %q, want substring \"the connection broke\"", m.EndNote)
		}
		if borne && (len(m.Notes) > 0 && strings.Contains(strings.Join(m.Notes, " "), "first at ") || m.History[len(m.History)-1].What != record.EventAccepted) {
			t.Errorf("after acceptance: notes = %q, history = %+v, want no canary note and EventAccepted last", m.Notes, m.History)
		}
	}
}

// TestNoteWarnsIfLifetimeEndsBeforeCanaryTrial checks that a mitigation that would expire during
// its canary trial, and thus reach only one router, gets a warning.
func TestNoteWarnsIfLifetimeEndsBeforeCanaryTrial(t *testing.T) {
	// By default a trial lasts one minute, and its result is due after 90 seconds.
	for life, short := range map[time.Duration]bool{time.Minute: true, 2 * time.Minute: false} {
		w := finalizedWorld(t)
		w.must(record.Mitigated, reason.Started, lengthRequest(func(r *decide.StartRequest) { r.Lifetime = life }))
		if notes := strings.Join(w.mitigation(1).Notes, "\n"); strings.Contains(notes, "unless it is extended it ends before that, at 2026-05-04T12:01:00Z") != short {
			t.Errorf("lifetime %s: notes = %q, want warning = %t", life, notes, short)
		}
	}
}

// TestRuleQuarantineAtCanaryEndsMitigation checks that when a speaker reports that the canary
// answered the rule with a NOTIFICATION, the mitigation ends and no rule is quarantined.
func TestRuleQuarantineAtCanaryEndsMitigation(t *testing.T) {
	w := finalizedWorld(t)
	w.must(record.Mitigated, reason.Started, lengthRequest())
	w.asNode(func() {
		d := w.must(record.Ended, reason.CanaryFailed, &decide.QuarantineRuleRequest{Router: "edge-1", Key: w.keyOf(1), Said: "code 3(update message error)"})
		expectText(t, d.Verdict.Reason, "edge-1", "code 3(update message error)")
	})
	if m := w.mitigation(1); m.Announced() || w.s.CanaryCount()+w.s.QuarantinedRuleCount() != 0 {
		t.Errorf("phase = %s with %d trials and %d quarantined rules, want M1 not announced, 0 and 0", phaseName(m.Phase), w.s.CanaryCount(), w.s.QuarantinedRuleCount())
	}
}

// TestCanaryWithoutResultMovesToNextRouter checks that a trial without a result, for example
// because the canary is down, full or removed, moves to each other router in turn. The mitigation
// then ends, so that an untested rule neither reaches all routers nor waits forever.
func TestCanaryWithoutResultMovesToNextRouter(t *testing.T) {
	for _, row := range []struct {
		name  string
		docs  []inventory.Document
		after func(*world)
		turns []string
	}{
		{name: "by name", turns: []string{"edge-1", "edge-2", "transit-1"}},
		{name: "the named one first", docs: docsWithSafeguards(func(d *inventory.Safeguards) { d.CanaryRouter = "edge-2" }), turns: []string{"edge-2", "edge-1", "transit-1"}},
		{name: "the first is removed", turns: []string{"edge-1", "edge-2", "transit-1"}, after: func(w *world) {
			w.decide(&decide.ApplyRequest{Documents: baseDocsWithout([]string{"edge-1"}), Prune: true})
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t, row.docs...)
			w.must(record.Mitigated, reason.Started, lengthRequest())
			if row.after != nil {
				row.after(w)
			}
			for i, name := range row.turns {
				m := w.mitigation(1)
				if m.Canary.Router != name || !strings.Contains(strings.Join(m.Notes, "\n"), "first at "+name) {
					t.Fatalf("turn %d: canary = %q, want %q and a note that names it; notes %q", i, m.Canary.Router, name, m.Notes)
				}
				// By default the result of a trial is due 90 seconds after its start.
				due, ok := w.s.NextDue()
				if want := w.now.Add(90 * time.Second); !ok || !due.Equal(want) {
					t.Fatalf("NextDue() = %s, want %s", due, want)
				}
				w.now = due
				w.asNode(func() {
					d := w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
					expectText(t, d.Verdict.Reason, "1 canary trial gave no result")
					// The result arrives after the trial has moved on.
					w.must(record.Observed, reason.NothingToDo, &decide.CanaryRequest{ID: 1, Router: name, Accepted: true})
				})
			}
			m := w.mitigation(1)
			if m.Announced() || !strings.Contains(m.EndNote, "transit-1") || !strings.Contains(m.EndNote, "--at-once") {
				t.Errorf("phase = %s, EndNote = %q, want M1 ended with a note that names transit-1 and --at-once", phaseName(m.Phase), m.EndNote)
			}
			w.expectHistory(1, record.EventNextTries, record.EventNextTries)
		})
	}
}

// TestCanaryTrialStartsAtApproval checks that the deadline of a trial is counted from the approval,
// not from the request. By default it is 90 seconds.
func TestCanaryTrialStartsAtApproval(t *testing.T) {
	w := finalizedWorld(t, docsWithSafeguards(func(d *inventory.Safeguards) { d.ApprovalAddresses = 1 })...)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, lengthRequest(func(r *decide.StartRequest) { r.Targets = pfxs("192.0.2.0/28") }))
	w.now = w.now.Add(5 * time.Minute)
	w.as("operator/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1})
	if m := w.mitigation(1); !m.Canary.Until.Equal(w.now.Add(90*time.Second)) || strings.Count(strings.Join(m.Notes, "\n"), "first at ") != 1 {
		t.Errorf("Canary = %+v, notes = %q, want a deadline 90s after the approval and one canary note", m.Canary, m.Notes)
	}
}

// TestApprovalKeepsCanaryTrialOfLaterMatch checks that an approved mitigation with several matches
// starts with a canary trial even if its first match is a usual one.
func TestApprovalKeepsCanaryTrialOfLaterMatch(t *testing.T) {
	w := finalizedWorld(t, docsWithSafeguards(func(d *inventory.Safeguards) { d.ApprovalAddresses = 1 })...)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, lengthRequest(func(r *decide.StartRequest) {
		r.Targets = pfxs("192.0.2.0/28")
		r.Others = []flowspec.Match{{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(attack.ProtoTCP)}}}
	}))
	w.as("operator/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1})
	if m := w.mitigation(1); m.Canary.Router == "" {
		t.Errorf("the matches %v went to all routers at once, want a canary trial", m.Variants)
	}
}

// TestReplacedMitigationUsesQuotaDuringTrial checks that a mitigation that stays until a canary
// trial ends still counts toward the customer's quota, both at the request and at its approval.
func TestReplacedMitigationUsesQuotaDuringTrial(t *testing.T) {
	long := func(s *attack.Signal) { s.PacketLengths = []flowspec.Range{{Lo: 468, Hi: 468}} }
	weaker := func(w *world) { // fills solo-c's quota of two
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUDPFlood, pfxs("192.0.2.3/32"), long))
		w.must(record.Mitigated, reason.Started, discard("192.0.2.99/32"))
	}
	floods := &inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: rateOf(1e6)}
	order := func(atOnce string) *decide.StartRequest {
		return lengthRequest(func(r *decide.StartRequest) { r.Targets, r.AtOnce = pfxs("192.0.2.2/31"), atOnce })
	}
	// The discard would supersede the rate limit M1. With a trial it needs a third mitigation, but
	// without one it takes the place of M1 at once.
	w := finalizedWorld(t, baseDocsWithout([]string{"floods"}, floods)...)
	weaker(w)
	expectText(t, w.must(record.Refused, reason.CustomerQuota, order("")).Verdict.Reason, "solo-c", "replaces M1 only when the canary edge-1 has accepted it", "--at-once")
	expectText(t, w.must(record.Mitigated, reason.Started, order("ordered by operator/alice")).Verdict.Reason, "takes the place of M1")

	// The discard awaits approval as M1, and the quota fills up meanwhile.
	strict := inventory.DefaultSafeguards()
	strict.ApprovalAddresses = 3 // a discard counts twice for each address
	w = finalizedWorld(t, baseDocsWithout([]string{"floods"}, floods, strict)...)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, order(""))
	weaker(w)
	w.as("operator/bob").must(record.Refused, reason.CustomerQuota, &decide.ApproveRequest{Mitigation: 1})
}

// TestSecondRequestForRuleDoesNotSkipCanary checks that when two mitigations share a rule, only
// their canaries receive it. It goes to all routers only if one of them is not on trial.
func TestSecondRequestForRuleDoesNotSkipCanary(t *testing.T) {
	// M1 is on trial at edge-1. The function again returns a request for the same match with
	// another action, and held lists the routers from which the rule must then be withheld.
	again := func(groups []string, atOnce string) *decide.StartRequest {
		return lengthRequest(func(r *decide.StartRequest) {
			r.Action, r.Groups, r.AtOnce = attack.Action{Kind: attack.Discard, Sample: true}, groups, atOnce
		})
	}
	for _, row := range []struct {
		name string
		then *decide.StartRequest
		held []string
	}{
		{"for all", again(nil, ""), []string{"edge-2", "transit-1"}},
		{"for a group", again([]string{"edge"}, ""), []string{"edge-2", "transit-1"}},
		{"for one router", again([]string{"transit"}, ""), []string{"edge-2"}},
		{"at once", again(nil, "ordered by operator/alice"), nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t)
			w.must(record.Mitigated, reason.Started, lengthRequest())
			w.must(record.Mitigated, reason.Started, row.then)
			if w.keyOf(1) != w.keyOf(2) {
				t.Fatal("M1 and M2 have different rule keys, want the same")
			}
			var held []string
			for _, k := range w.s.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld {
				held = append(held, k.Router)
			}
			if !slices.Equal(held, row.held) {
				t.Errorf("rule is withheld from %v, want %v", held, row.held)
			}
		})
	}
}

// TestRepeatedRequestWithAtOnceFlagEndsCanaryTrial checks that repeating a request with AtOnce
// sends the existing mitigation to all routers, instead of starting a second one.
func TestRepeatedRequestWithAtOnceFlagEndsCanaryTrial(t *testing.T) {
	w := finalizedWorld(t)
	w.must(record.Mitigated, reason.Started, lengthRequest())
	w.must(record.Merged, reason.AlreadyActive, lengthRequest())
	d := w.must(record.Mitigated, reason.Started, lengthRequest(func(r *decide.StartRequest) { r.AtOnce = "ordered so by operator/alice" }))
	if kept := w.s.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld; len(kept) > 0 || d.Verdict.Mitigation != 1 || w.s.ActiveCount() != 1 {
		t.Errorf("verdict names M%d, %d mitigations are active, withheld = %+v, want M1, 1 and nothing withheld", d.Verdict.Mitigation, w.s.ActiveCount(), kept)
	}
	if notes := strings.Join(w.mitigation(1).Notes, "\n"); strings.Contains(notes, "first at ") || !strings.Contains(notes, "ordered so by operator/alice") {
		t.Errorf("notes = %q, want the AtOnce reason and no canary note", notes)
	}
	w.must(record.Merged, reason.AlreadyActive, lengthRequest(func(r *decide.StartRequest) { r.AtOnce = "ordered so by operator/alice" }))
}

// TestCanaryIsReevaluatedWhenAccepted checks that a rule does not reach the other routers if a
// limit that was lowered during its trial would refuse it.
func TestCanaryIsReevaluatedWhenAccepted(t *testing.T) {
	w := finalizedWorld(t)
	w.must(record.Mitigated, reason.Started, lengthRequest())
	w.must(record.Mitigated, reason.Started, discard("192.0.2.9/32"))
	customer := baseDocs()[2].(*inventory.Customer)
	customer.MaxMitigations = 1
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customer}})
	w.asNode(func() {
		d := w.decide(&decide.CanaryRequest{ID: 1, Router: "edge-1", Accepted: true})
		expectText(t, d.Verdict.Reason, "a start would now be refused")
	})
	if w.mitigation(1).Announced() {
		t.Error("M1 is still announced, want it withdrawn")
	}
}
