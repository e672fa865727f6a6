package decide_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func rate(bytes flowspec.BytesPerSecond) attack.Action {
	return attack.Action{Kind: attack.RateLimit, Rate: bytes}
}

// TestChangeReplacesMitigation checks that a change ends the mitigation and starts its replacement
// in the same log entry, and that the replacement keeps the settings that were not changed.
func TestChangeReplacesMitigation(t *testing.T) {
	const host = "198.51.100.7/32"
	dns := signal("a", 1, attack.VectorDNSAmplification, pfxs(host))
	web := match(t, "ipv4 proto tcp dport 80")
	// c.first starts M1. The field end is the expected End of M1, and rules are those of its
	// replacement. Rates are in bytes per second (1e6 is 8Mbps), and are shared by the rules.
	for _, c := range []struct {
		name   string
		first  decide.Request
		change decide.ChangeRequest
		end    record.EndCause
		rules  []string
	}{
		{"softer", discard(host), decide.ChangeRequest{Action: rate(1e6)}, record.EndSuperseded, []string{"dst 198.51.100.7/32 => rate 8Mbps"}},
		{"stricter", limit(1e6, host), decide.ChangeRequest{Action: attack.Action{Kind: attack.Discard}}, record.EndSuperseded, []string{"dst 198.51.100.7/32 => discard"}},
		{"other targets", discard(host), decide.ChangeRequest{Targets: pfxs("198.51.100.6/31")}, record.EndSuperseded, []string{"dst 198.51.100.6/31 => discard"}},
		{"another match", discard(host), decide.ChangeRequest{Match: &web}, record.EndSuperseded, []string{"dst 198.51.100.7/32 proto tcp dport 80 => discard"}},
		{"as the policy for a vector", discard(host), decide.ChangeRequest{Vector: attack.VectorUDPFlood}, record.EndSuperseded, []string{"dst 198.51.100.7/32 proto udp => rate 8Mbps"}},
		{
			"of a policy", dns,
			decide.ChangeRequest{Action: rate(2e6)},
			record.EndWithdrawn,
			[]string{"dst 198.51.100.7/32 proto udp sport 53 => rate 8Mbps", "dst 198.51.100.7/32 proto udp frag any:is-fragment => rate 8Mbps"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			w.decide(c.first)
			before := w.mitigation(1)
			w.now = w.now.Add(time.Minute)
			c.change.ID = 1
			d := w.must(record.Mitigated, reason.Started, &c.change)
			expectText(t, d.Verdict.Reason, "replaces M1")
			old, now := w.mitigation(1), w.mitigation(2)
			if old.Phase != record.Over || old.End != c.end || now.Phase != record.Active || old.Changed != now.Changed {
				t.Errorf("M1: phase %s (%s) at index %d, M2: phase %s at index %d, want Over (%s) and Active at the same index", phaseName(old.Phase), old.End, old.Changed, phaseName(now.Phase), now.Changed, c.end)
			}
			expectEqual(t, "rules", c.rules, ruleStrings(now.Rules))
			want := before.Expires
			if before.Origin == record.FromPolicy {
				// It gets a full lifetime, because reports no longer renew it.
				want = w.now.Add(before.Lifetime)
			}
			if !now.Expires.Equal(want) {
				t.Errorf("M2.Expires = %s, want %s", now.Expires, want)
			}
			if c.first == decide.Request(dns) {
				// The operator now owns the mitigation, so reports start nothing.
				again := *dns
				again.Signal.Seq = 2
				w.must(record.Observed, reason.StaysWithdrawn, &again)
			}
		})
	}
}

// TestRefusedOrTrivialChangeKeepsMitigation checks that a change to M1, a manual discard for one
// host, starts no replacement if it is invalid, changes nothing, or changes only the lifetime.
func TestRefusedOrTrivialChangeKeepsMitigation(t *testing.T) {
	v6 := pfxs("2001:db8:100::7/128")
	for _, c := range []struct {
		name   string
		first  []decide.Request
		change decide.ChangeRequest
		kind   record.VerdictKind
		code   reason.Code
		text   string
	}{
		{"empty request", nil, decide.ChangeRequest{}, record.Refused, reason.Malformed, "the request changes nothing"},
		{"nothing is changed", nil, decide.ChangeRequest{Action: attack.Action{Kind: attack.Discard}}, record.Merged, reason.AlreadyActive, "M1 already does exactly this"},
		{"the lifetime alone", nil, decide.ChangeRequest{Lifetime: 2 * time.Hour}, record.Mitigated, reason.Extended, "M1 now ends in 2h"},
		{"the other family", nil, decide.ChangeRequest{Targets: v6}, record.Refused, reason.Malformed, "the match of M1 is IPv4, but the targets are IPv6"},
		{"a link", nil, decide.ChangeRequest{Targets: pfxs("203.0.113.5/32")}, record.Refused, reason.TargetProtected, "never acted on"},
		{"an ended mitigation", []decide.Request{&decide.WithdrawRequest{ID: 1}}, decide.ChangeRequest{Action: rate(1e6)}, record.Refused, reason.MitigationOver, "M1 ended at"},
		{"inside a stronger one", []decide.Request{discard("198.51.100.0/28")}, decide.ChangeRequest{Action: rate(1e6)}, record.Mitigated, reason.Started, "M3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			w.decide(discard("198.51.100.7/32"))
			for _, r := range c.first {
				w.decide(r)
			}
			c.change.ID = 1
			expectText(t, w.must(c.kind, c.code, &c.change).Verdict.Reason, c.text)
		})
	}
}

// TestChangeKeepsOldRulesUntilItTakesEffect checks that the old mitigation stays active until its
// replacement is approved or accepted by the canary, and that a change fits into a full quota.
func TestChangeKeepsOldRulesUntilItTakesEffect(t *testing.T) {
	t.Run("approval", func(t *testing.T) {
		w := newWorld(t, edgeDocs(1000)...)
		w.must(record.Mitigated, reason.Started, discard("203.0.113.0/24"))
		sg := inventory.DefaultSafeguards()
		sg.ApprovalAddresses = 16
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{sg}})
		// Two different changes of M1 await approval, as M2 and M3. Only one can take effect.
		for _, id := range []record.MitigationID{2, 3} {
			w.as("operator/alice").must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ChangeRequest{ID: 1, Action: rate(flowspec.BytesPerSecond(id) * 1e6)})
			if m := w.mitigation(id); w.mitigation(1).Phase != record.Active || m.Phase != record.Pending || m.Replaces != 1 {
				t.Fatalf("M1.Phase = %s, M%d: phase %s and replaces M%d, want Active, Pending and M1", phaseName(w.mitigation(1).Phase), id, phaseName(m.Phase), m.Replaces)
			}
		}
		w.as("approver/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 2})
		if m := w.mitigation(2); w.mitigation(1).Phase != record.Over || m.Phase != record.Active || m.Replaces != 0 {
			t.Errorf("after the approval: M1.Phase = %s, M2.Phase = %s, want Over and Active, with Replaces cleared", phaseName(w.mitigation(1).Phase), phaseName(m.Phase))
		}
		d := w.must(record.Refused, reason.ApprovalChanged, &decide.ApproveRequest{Mitigation: 3})
		expectText(t, d.Verdict.Reason, "cannot start M3: it would replace M1, which has ended")
	})
	t.Run("canary", func(t *testing.T) {
		w := newWorld(t)
		w.must(record.Mitigated, reason.Started, discard("192.0.2.7/32"))
		long := match(t, "ipv4 len 1000-1500")
		w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Match: &long})
		m := w.mitigation(2)
		if m.Canary.Router == "" || w.mitigation(1).Phase != record.Active {
			t.Fatalf("M2's canary = %q, M1.Phase = %s, want a canary and Active", m.Canary.Router, phaseName(w.mitigation(1).Phase))
		}
		w.must(record.Mitigated, reason.CanaryAccepted, &decide.CanaryRequest{ID: 2, Router: m.Canary.Router, Accepted: true})
		if w.mitigation(1).Phase != record.Over || w.mitigation(2).Phase != record.Active {
			t.Errorf("after acceptance: M1.Phase = %s, M2.Phase = %s, want Over and Active", phaseName(w.mitigation(1).Phase), phaseName(w.mitigation(2).Phase))
		}
	})
	t.Run("a full quota", func(t *testing.T) { // solo-c may have two mitigations
		w := newWorld(t)
		w.must(record.Mitigated, reason.Started, discard("192.0.2.7/32"))
		w.must(record.Mitigated, reason.Started, discard("192.0.2.9/32"))
		w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: rate(1e6)})
	})
}

// TestApprovedChangeInheritsCurrentExpiry checks that an approved change without a lifetime
// inherits the current expiry time of the mitigation that it replaces. A stated lifetime counts
// from the approval.
func TestApprovedChangeInheritsCurrentExpiry(t *testing.T) {
	for _, c := range []struct {
		name   string
		change time.Duration         // lifetime in the change request
		then   *decide.ExtendRequest // extends M1 before the approval
		// Remaining lifetime at the approval, 10 minutes after the request.
		ends time.Duration
	}{
		{"as it is", 0, nil, 50 * time.Minute},
		{"extended meanwhile", 0, &decide.ExtendRequest{ID: 1, By: 30 * time.Minute}, 80 * time.Minute},
		{"its own", 20 * time.Minute, nil, 20 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, edgeDocs(1000)...)
			w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("203.0.113.0/24"), Action: rate(1e6), Lifetime: time.Hour})
			sg := inventory.DefaultSafeguards()
			// 256 addresses may be rate-limited without approval, but not discarded.
			sg.ApprovalAddresses = 300
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{sg}})
			w.as("operator/alice").must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ChangeRequest{ID: 1, Action: attack.Action{Kind: attack.Discard}, Lifetime: c.change})
			if c.then != nil {
				w.must(record.Mitigated, reason.Extended, c.then)
			}
			w.now = w.now.Add(10 * time.Minute)
			w.as("approver/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 2})
			if m := w.mitigation(2); !m.Expires.Equal(w.now.Add(c.ends)) {
				t.Errorf("M2 ends in %s, want %s", m.Expires.Sub(w.now), c.ends)
			}
		})
	}
}

// TestChangeReusesCapacityOfReplacedRules checks that a replaced mitigation frees capacity only on
// the routers that have its rules, and not while they stay during a canary trial.
func TestChangeReusesCapacityOfReplacedRules(t *testing.T) {
	hosts := []string{"198.51.100.1/32", "198.51.100.3/32", "198.51.100.5/32", "198.51.100.7/32"}
	large := match(t, "ipv4 len 1000-1500")
	gives := &inventory.Policy{Name: "gives", Priority: 99, Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: attack.Action{Kind: attack.RTBH}}
	// A max_prefix of 5 permits 4 routes, and M1 has one rule for each of the four hosts. A match
	// on length needs a canary trial unless AtOnce is set. The change applies to M1 by default.
	full := router("full", "edge", "127.0.0.41", 5, flowspec.IPv4)
	full6 := router("full6", "edge", "127.0.0.43", 5, flowspec.IPv6)
	for _, c := range []struct {
		name   string
		docs   []inventory.Document
		first  []decide.Request
		change decide.ChangeRequest
		code   reason.Code
	}{
		{"other rules", []inventory.Document{full}, nil, decide.ChangeRequest{Action: rate(1e6)}, reason.Started},
		{"rules on trial", []inventory.Document{full}, nil, decide.ChangeRequest{Match: &large}, reason.RouterBudget},
		{"rules on trial, at once", []inventory.Document{full}, nil, decide.ChangeRequest{Match: &large, AtOnce: "now"}, reason.Started},
		{
			"the same rules with another action",
			[]inventory.Document{full},
			[]decide.Request{&decide.ChangeRequest{ID: 1, Match: &large, AtOnce: "now"}},
			decide.ChangeRequest{ID: 2, Action: rate(1e6)},
			reason.Started,
		},
		{
			"IPv6 in place of IPv4",
			[]inventory.Document{full6},
			[]decide.Request{discard("2001:db8:100::1/128")},
			decide.ChangeRequest{Targets: pfxs("2001:db8:100::3/128", "2001:db8:100::5/128", "2001:db8:100::7/128", "2001:db8:100::9/128"), Match: &flowspec.Match{}},
			reason.RouterBudget,
		},
		{
			"blackholes in place of rules",
			[]inventory.Document{rtbhRouter("bh-1", "127.0.0.42", 5, flowspec.IPv4), gives},
			[]decide.Request{blackhole("203.0.112.1/32")},
			decide.ChangeRequest{Vector: attack.VectorUDPFlood},
			reason.RouterBudget,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := finalizedWorld(t, baseDocsWithout(nil, c.docs...)...)
			w.must(record.Mitigated, reason.Started, discard(hosts...))
			for _, r := range c.first {
				w.must(record.Mitigated, reason.Started, r)
			}
			c.change.ID = max(c.change.ID, 1)
			if d := w.decide(&c.change); d.Verdict.Reason.Code != c.code {
				t.Errorf("verdict = %+v, want %s", d.Verdict, c.code)
			}
		})
	}
}

// TestChangeOfActionSkipsCanary checks that changing only the action of an unusual match needs no
// canary trial, because the routers have that match already. A new target does need one.
func TestChangeOfActionSkipsCanary(t *testing.T) {
	long := match(t, "ipv4 len 1000-1500")
	w := finalizedWorld(t)
	w.must(record.Mitigated, reason.Started, discard("198.51.100.1/32"))
	// Each change applies to the mitigation that the previous one started. The field tried reports
	// whether a trial is expected.
	for _, c := range []struct {
		change decide.ChangeRequest
		tried  bool
	}{
		{decide.ChangeRequest{ID: 1, Match: &long, AtOnce: "now"}, false},
		{decide.ChangeRequest{ID: 2, Action: rate(1e6)}, false},
		{decide.ChangeRequest{ID: 3, Match: &long, Targets: pfxs("198.51.100.3/32")}, true},
	} {
		d := w.must(record.Mitigated, reason.Started, &c.change)
		if m := d.Mitigations[0]; (m.Canary.Router != "") != c.tried {
			t.Errorf("M%d: canary = %q, want a trial = %t", m.ID, m.Canary.Router, c.tried)
		}
	}
}

// TestObsoleteReplacementIsNotPromotedFromCanary checks that a replacement on trial is not promoted
// once the original has ended or been changed differently, and that repeating the change does not
// start it twice.
func TestObsoleteReplacementIsNotPromotedFromCanary(t *testing.T) {
	long, short := match(t, "ipv4 len 1000-1500"), match(t, "ipv4 len 500-600")
	accepted := &decide.CanaryRequest{ID: 2, Accepted: true}
	// M2 is on trial as the replacement of M1 when the request c.then arrives.
	for _, c := range []struct {
		name   string
		then   decide.Request
		kind   record.VerdictKind
		code   reason.Code
		active []record.MitigationID // after the request and the canary's acceptance of M2
	}{
		{"withdrawn", &decide.WithdrawRequest{ID: 1}, record.Ended, reason.Withdrawn, nil},
		{"again", &decide.ChangeRequest{ID: 1, Match: &long}, record.Merged, reason.AlreadyActive, []record.MitigationID{2}},
		{"again, at once", &decide.ChangeRequest{ID: 1, Match: &long, AtOnce: "now"}, record.Mitigated, reason.Started, []record.MitigationID{2}},
		{"a different change", &decide.ChangeRequest{ID: 1, Match: &short}, record.Mitigated, reason.Started, []record.MitigationID{1, 3}},
		{"a different change without a trial", &decide.ChangeRequest{ID: 1, Action: rate(1e6)}, record.Mitigated, reason.Started, []record.MitigationID{3}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			w.must(record.Mitigated, reason.Started, discard("198.51.100.7/32"))
			w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Match: &long})
			accepted.Router = w.mitigation(2).Canary.Router
			w.must(c.kind, c.code, c.then)
			w.decide(accepted)
			var active []record.MitigationID
			for m := range w.s.Active() {
				active = append(active, m.ID)
			}
			slices.Sort(active)
			if diff := cmp.Diff(c.active, active); diff != "" {
				t.Errorf("active mitigations (-want +got):\n%s", diff)
			}
		})
	}
	t.Run("the original has expired", func(t *testing.T) {
		w := newWorld(t)
		w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Minute})
		w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Match: &long, Lifetime: time.Hour})
		w.now = w.now.Add(2 * time.Minute)
		w.decide(&decide.ExpireRequest{})
		accepted.Router = w.mitigation(2).Canary.Router
		w.must(record.Ended, reason.Withdrawn, accepted)
	})
}

// TestRepeatedChangeCreatesOnePendingMitigation checks that repeating a change that needs approval
// refers to the same pending mitigation instead of creating a second one.
func TestRepeatedChangeCreatesOnePendingMitigation(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Started, discard("203.0.113.0/24"))
	sg := inventory.DefaultSafeguards()
	sg.ApprovalAddresses = 16
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{sg}})
	for range 2 {
		if d := w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ChangeRequest{ID: 1, Action: rate(1e6)}); d.Verdict.Mitigation != 2 {
			t.Errorf("verdict names M%d, want M2 both times", d.Verdict.Mitigation)
		}
	}
}

// TestChangeDoesNotSilentlyDropProtection checks that a change cannot drop a reported target from a
// policy's mitigation, and that a note names a router at which the new rules are quarantined.
func TestChangeDoesNotSilentlyDropProtection(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.7/32", "198.51.100.9/32")))
	d := w.must(record.Refused, reason.Malformed, &decide.ChangeRequest{ID: 1, Targets: pfxs("198.51.100.7/32")})
	expectText(t, d.Verdict.Reason, "M1 also mitigates reported attacks on 198.51.100.9")
	// The rule of M2 is quarantined at edge-1, and the change gives M1 that same rule.
	web, refused := match(t, "ipv4 proto tcp dport 80"), match(t, "ipv4 dst 198.51.100.7/32 proto tcp dport 80")
	w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Match: web, Action: attack.Action{Kind: attack.Discard}})
	w.must(record.Mitigated, reason.RuleQuarantined, &decide.QuarantineRuleRequest{Router: "edge-1", Key: refused.Key(), Said: "code 3(update message error)"})
	d = w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Match: &web})
	if notes := strings.Join(w.mitigation(d.Verdict.Mitigation).Notes, "\n"); !strings.Contains(notes, "at edge-1, which does not take these rules") {
		t.Errorf("notes = %q, want substring \"at edge-1, which does not take these rules\"", notes)
	}
}

// TestReportAfterChangeStartsNoMitigation checks that after an operator has changed a policy's
// mitigation, a further report starts nothing, and its verdict names the replacement.
func TestReportAfterChangeStartsNoMitigation(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.must(record.Mitigated, reason.Started, &decide.ChangeRequest{ID: 1, Action: rate(1e6)})
	d := w.must(record.Observed, reason.StaysWithdrawn, signal("a", 2, dns, pfxs("198.51.100.7/32")))
	expectText(t, d.Verdict.Reason, "M2 takes its place")
}

// TestExtendByAddsToCurrentExpiry checks that ExtendRequest.By is added to the current expiry time,
// and that invalid values are refused.
func TestExtendByAddsToCurrentExpiry(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Started, discard("198.51.100.7/32"))
	before := w.mitigation(1).Expires
	w.now = w.now.Add(time.Minute)
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, By: 30 * time.Minute})
	if got, want := w.mitigation(1).Expires, before.Add(30*time.Minute); !got.Equal(want) {
		t.Errorf("Expires = %s, want %s", got, want)
	}
	// A short extension just before the expiry does not shorten the recorded lifetime.
	full := w.mitigation(1).Lifetime
	w.now = w.mitigation(1).Expires.Add(-time.Minute)
	if w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, By: time.Minute}); w.mitigation(1).Lifetime != full {
		t.Errorf("Lifetime = %s, want it unchanged at %s", w.mitigation(1).Lifetime, full)
	}
	w.must(record.Refused, reason.Malformed, &decide.ExtendRequest{ID: 1, By: time.Minute, Lifetime: time.Hour})
	w.must(record.Refused, reason.Malformed, &decide.ExtendRequest{ID: 1, By: -time.Minute})
	w.must(record.Refused, reason.LifetimeTooLong, &decide.ExtendRequest{ID: 1, By: 1000 * time.Hour})
}
