package decide_test

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func revisions(m *record.Mitigation) (texts []string) {
	for _, event := range m.History {
		if event.What == record.EventRevised {
			texts = append(texts, event.Text)
		}
	}
	return texts
}

// TestRevisionReplacesAHarmfulDiscard checks that a detector can replace its discard with a rate
// limit without a hold-down time, and that both mitigations record its reason.
func TestRevisionReplacesAHarmfulDiscard(t *testing.T) {
	const why = "new connections to tcp/443 make no progress"
	held := &inventory.Policy{Name: "held", Priority: 2, Require: inventory.RequireCleanSignature, Quiet: time.Minute}
	held.Action.Kind = attack.Discard
	w := signatureWorld(t, nil, proposalPolicy(), held)
	discard := w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("flows", "ipv4 proto tcp len 1500")).Verdict.Mitigation

	limit := w.proposalSignal("flows-limit", 600e6, "ipv4 proto tcp len 1500")
	limit.Signal.PartOf = "flows"
	limit.Signal.Revision = why
	revised := w.must(record.Mitigated, reason.Mitigated, limit).Verdict.Mitigation
	// The detector ends the discard's attack with a reason, which must be a single line.
	end := w.signatureSignal("flows")
	end.Signal.Kind = attack.SignalEnd
	end.Signal.Revision = why + "\n"
	expectEqual(t, "a reason of two lines", record.Refused, w.decide(end).Verdict.Kind)
	end.Signal.Revision = why
	w.must(record.Ended, reason.AttackOver, end)

	w.expectRules("proto tcp len 1500 => rate 600Mbps")
	expectEqual(t, "history of the limit", []string{why}, revisions(w.mitigation(revised)))
	if m := w.mitigation(discard); m.Phase != record.Over || !strings.Contains(m.EndNote, why) {
		t.Errorf("discard: phase = %s, EndNote = %q, want Over with %q", phaseName(m.Phase), m.EndNote, why)
	}
}

// TestAttackOnlyRateLimitUsesCleanSignaturePolicy checks that a separable proposed limit is handled
// by the policy for clean signatures, but never becomes or escalates to a discard.
func TestAttackOnlyRateLimitUsesCleanSignaturePolicy(t *testing.T) {
	discard := attack.Action{Kind: attack.Discard}
	// The policy's own limit is 10e6 bytes/s, or 80Mbps. The detector proposes 600 Mbps, and then
	// 610 Mbps, which is too small a change to replace the rule.
	limit := attack.Action{Kind: attack.RateLimit, Rate: 10e6}
	for _, tc := range []struct {
		name   string
		stored inventory.Policy
		want   []string
	}{
		{"a discard becomes the limit", inventory.Policy{Action: discard}, []string{"proto gre => rate 600Mbps"}},
		{"its own limit stays", inventory.Policy{Action: limit}, []string{"proto gre => rate 80Mbps"}},
		{"it observes", inventory.Policy{Action: discard, Mode: inventory.ModeObserve}, nil},
		{
			"it does not escalate to a discard",
			inventory.Policy{Ladder: []inventory.Step{{Action: limit}, {Action: discard, After: time.Minute}}},
			[]string{"proto gre => rate 80Mbps"},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.stored.Name = "stored"
			tc.stored.Priority = 2
			tc.stored.Require = inventory.RequireCleanSignature
			w := signatureWorld(t, nil, &tc.stored, proposalPolicy())
			for _, proposed := range []float64{600e6, 610e6} {
				r := w.proposalSignal("a", proposed, "ipv4 proto gre")
				r.Signal.Proposal.Separable = true
				w.decide(r)
				w.expectRules(tc.want...)
			}
			for m := range w.s.Active() {
				expectEqual(t, "escalation steps", 0, len(m.Ladder))
			}
		})
	}
}

// TestPolicyDoesNotWidenAttackOnlyRateLimit checks that a proposed rate limit for attack traffic
// that is separable from legitimate traffic keeps its own match, regardless of the policy's
// match_on.
func TestPolicyDoesNotWidenAttackOnlyRateLimit(t *testing.T) {
	stored := &inventory.Policy{Name: "stored", Priority: 2, MatchOn: []inventory.Hint{inventory.HintProtocols}}
	stored.Action.Kind = attack.Discard
	w := signatureWorld(t, nil, stored)
	r := w.proposalSignal("a", 600e6, "ipv4 proto udp len 900")
	r.Signal.Vector = attack.VectorUDPFlood
	r.Signal.Proposal.Separable = true
	w.decide(r)
	w.expectRules("proto udp len 900 => rate 600Mbps")
}

// carpetLimit returns a proposal of 1 Gbit/s for a /24, of which the given share is for one server.
func (w *world) carpetLimit(server string, share float64) *decide.SignalRequest {
	r := w.proposalSignal("a", 1e9, "ipv4 proto udp dport 443")
	r.Signal.Targets = pfxs("198.51.100.0/24")
	r.Signal.Proposal.Shares = []attack.LimitShare{{Prefix: pfxs(server)[0], Share: share}, {Prefix: r.Signal.Targets[0], Share: 1 - share}}
	return r
}

// expectShare checks the share of a mitigation's rate limit that applies to an address, and that
// the rates of all its rules sum to the limit.
func (w *world) expectShare(id record.MitigationID, address string, want float64) {
	w.t.Helper()
	m := w.mitigation(id)
	var got, sum float64
	for i := range m.Rules {
		share := record.RateOf(&m.Rules[i]) / m.Action.Limit()
		sum += share
		if dst, _ := m.Rules[i].Match.Destination(); dst.Contains(netip.MustParseAddr(address)) {
			got += share
		}
	}
	if math.Abs(got-want) > 0.02 || sum > 1 || sum < 0.999 {
		w.t.Errorf("%s gets %.3f of the limit, want %.2f; all shares sum to %f, want 1", address, got, want, sum)
	}
}

// TestSplitRateLimitFollowsTrafficShares checks that when a link splits a proposed limit, the rate
// is divided by the proposal's shares. It is rebalanced only for a large change, and not too often.
func TestSplitRateLimitFollowsTrafficShares(t *testing.T) {
	var customer inventory.Customer
	w := signatureWorld(t, func(c *inventory.Customer, _ *inventory.Router, _ *inventory.Policy) {
		c.Links = []inventory.Link{{Prefix: pfxs("198.51.100.252/30")[0], State: inventory.LinkInUse}}
		customer = *c
	}, proposalPolicy())
	// The server gets 0.4 of the traffic, and the rest is spread over the /24, which gives the
	// server's rule about 0.41. The link, .252/30, gets no rule.
	id := w.must(record.Mitigated, reason.Mitigated, w.carpetLimit("198.51.100.249/32", 0.4)).Verdict.Mitigation
	w.expectShare(id, "198.51.100.249", 0.41)
	w.expectShare(id, "198.51.100.253", 0)

	w.decide(w.carpetLimit("198.51.100.241/32", 0.4)) // too soon
	w.now = w.now.Add(20 * time.Second)
	w.decide(w.carpetLimit("198.51.100.249/32", 0.5)) // too small a change
	w.expectShare(id, "198.51.100.249", 0.41)

	// All traffic moves to .241. The idle prefixes keep about 0.09 of the limit between them.
	w.decide(w.carpetLimit("198.51.100.241/32", 1))
	w.expectShare(id, "198.51.100.241", 0.91)
	w.expectShare(id, "198.51.100.1", 0.05) // the idle half keeps a minimum share
	expectEqual(t, "revisions", 1, len(revisions(w.mitigation(id))))

	// The shares survive a further split by a new link.
	customer.Links = append(slices.Clone(customer.Links), inventory.Link{Prefix: pfxs("198.51.100.0/31")[0], State: inventory.LinkInUse})
	w.must(record.Mitigated, reason.Applied, applyOne(&customer))
	w.expectShare(id, "198.51.100.241", 0.91)
	w.expectShare(id, "198.51.100.1", 0)
}

// TestInvalidLimitSharesAreRefused checks that a signal is refused if a traffic share of its rate
// limit lacks a prefix, is NaN or is negative, or if there are too many shares.
func TestInvalidLimitSharesAreRefused(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	host := pfxs("198.51.100.7/32")[0]
	for name, shares := range map[string][]attack.LimitShare{
		"no prefix":    {{Share: 1}},
		"not a number": {{Prefix: host, Share: math.NaN()}},
		"negative":     {{Prefix: host, Share: -1}},
		"too many":     slices.Repeat([]attack.LimitShare{{Prefix: host}}, attack.MaxLimitShares+1),
	} {
		r := w.proposalSignal("a", 1e9, "ipv4 proto udp")
		r.Signal.Proposal.Shares = shares
		expectEqual(t, name, record.Refused, w.decide(r).Verdict.Kind)
	}
}

// TestRuleOnAFullRouterCanBeRevised checks that a detector may replace one rule with another when
// the router's table is full, but may neither add a rule nor replace one with two.
func TestRuleOnAFullRouterCanBeRevised(t *testing.T) {
	w := signatureWorld(t, func(_ *inventory.Customer, r *inventory.Router, _ *inventory.Policy) { r.MaxPrefix = 20 }, proposalPolicy())
	limit := func(attackID, port int) record.VerdictKind {
		return w.decide(w.proposalSignal(fmt.Sprint(attackID), 600e6, fmt.Sprint("ipv4 proto udp dport ", port))).Verdict.Kind
	}
	// Twenty attacks of one rule each are more than a max_prefix of 20 admits.
	for i := range 20 {
		limit(i, 1000+i)
	}
	full := w.s.RulesActive()
	expectEqual(t, "a further attack", record.Refused, limit(20, 2000))
	expectEqual(t, "another rule for the first attack", record.Mitigated, limit(0, 3000))
	expectEqual(t, "rules", full, w.s.RulesActive())
	expectEqual(t, "two rules for one", record.Refused, w.decide(w.proposalSignal("0", 600e6, "ipv4 proto tcp", "ipv4 proto gre")).Verdict.Kind)
}

// TestSmallRevisionIsNotIgnoredAsNoise checks that a very small change to a signature is ignored
// unless the detector marks it as a revision.
func TestSmallRevisionIsNotIgnoredAsNoise(t *testing.T) {
	w := signatureWorld(t, nil)
	w.decide(w.signatureSignal("a", "ipv4 proto tcp len 1000-1500"))
	narrower := w.signatureSignal("a", "ipv4 proto tcp len 1000-1499")
	w.decide(narrower)
	w.expectRules("proto tcp len 1000-1500 => discard")
	narrower.Signal.Revision = "connections need full segments"
	w.decide(narrower)
	w.expectRules("proto tcp len 1000-1499 => discard")
}

// TestSecondCollectorDoesNotUndoARevision has two collectors revise a shared rule in turn. It
// checks that neither restores the harmful original rule and that both reasons are recorded.
func TestSecondCollectorDoesNotUndoARevision(t *testing.T) {
	const harmful, corrected = "ipv4 proto tcp len 1000-1500", "ipv4 proto tcp len 1000-1499"
	w := signatureWorld(t, nil)
	w.decide(w.signatureSignal("a", harmful))
	w.decide(w.signatureSignal("b", harmful))
	var last record.MitigationID
	for _, collector := range []string{"a", "b"} {
		revision := w.signatureSignal(collector, corrected)
		revision.Signal.Revision = "found by " + collector
		w.decide(revision)
		last = w.decide(w.signatureSignal(collector, corrected)).Verdict.Mitigation
	}
	w.expectRules("proto tcp len 1000-1499 => discard")
	expectEqual(t, "reasons", []string{"found by a", "found by b"}, revisions(w.mitigation(last)))
}
