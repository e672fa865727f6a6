package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// removeLinkBlock returns an apply that removes the block lb-7, so that only the link inside it
// stays protected.
func removeLinkBlock() *decide.ApplyRequest {
	docs := baseDocsWithout([]string{"lb-7"})
	for i, d := range docs {
		if c, ok := d.(*inventory.Customer); ok && c.ID == "uni-a" {
			cp := *c
			cp.Links = append([]inventory.Link{}, c.Links...)
			cp.Links[0].Block = ""
			docs[i] = &cp
		}
	}
	return &decide.ApplyRequest{Documents: docs, Prune: true, AllowRemovals: 1}
}

// TestSignalDoesNotWidenAfterProtectionIsRemoved checks that later signals of a running attack
// never extend its mitigation to addresses that were protected when it started. Only a new attack
// covers them.
func TestSignalDoesNotWidenAfterProtectionIsRemoved(t *testing.T) {
	// The block lb-7 protects 203.0.113.0/28, so an attack on the /27 is mitigated only in this
	// half. The block is removed before each update.
	half := pfxs("203.0.113.16/28")
	rows := []struct {
		name   string
		update *decide.SignalRequest
		code   reason.Code
		pieces []string // expected destinations of attack a's mitigation
	}{
		{"the same", signal("a", 2, dns, pfxs("203.0.113.0/27")), reason.Repetition, []string{"203.0.113.16/28"}},
		{"other vector", signal("a", 2, attack.VectorNTPAmplification, pfxs("203.0.113.0/27")), reason.Mitigated, []string{"203.0.113.16/28"}},
		{"more targets", signal("a", 2, dns, pfxs("203.0.113.0/27", "203.0.113.64/27")), reason.Mitigated, []string{"203.0.113.16/28", "203.0.113.64/27"}},
		{"wider", signal("a", 2, dns, pfxs("203.0.113.0/26")), reason.Mitigated, []string{"203.0.113.16/28", "203.0.113.32/27"}},
		{"only the excluded prefix", signal("a", 2, dns, pfxs("203.0.113.8/29")), reason.NothingLeft, []string{"203.0.113.16/28"}},
		{"another attack", signal("b", 1, dns, pfxs("203.0.113.0/27")), reason.Mitigated, []string{"203.0.113.16/28"}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("203.0.113.0/27"))).Mitigations[0]
			if diff := cmp.Diff(half, m.Cut.Pieces, comparePrefixes()); diff != "" {
				t.Fatalf("destinations (-want +got):\n%s", diff)
			}
			w.must(record.Mitigated, reason.Applied, removeLinkBlock())
			if d := w.decide(row.update); d.Verdict.Reason.Code != row.code {
				t.Fatalf("reason = %s (%s), want %s", d.Verdict.Reason.Code, d.Verdict.Reason.Text, row.code)
			}
			att, _ := w.s.Attack("fnm-1", "a")
			now := w.mitigation(att.Mitigation)
			if diff := cmp.Diff(pfxs(row.pieces...), now.Cut.Pieces, comparePrefixes()); diff != "" || now.Phase != record.Active {
				t.Errorf("phase = %s, want Active; pieces (-want +got):\n%s", phaseName(now.Phase), diff)
			}
		})
	}
	t.Run("a new attack covers the unprotected space", func(t *testing.T) {
		w := newWorld(t)
		w.decide(signal("a", 1, dns, pfxs("203.0.113.0/27")))
		w.must(record.Mitigated, reason.Applied, removeLinkBlock())
		m := w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("203.0.113.0/27"))).Mitigations[0]
		if diff := cmp.Diff(pfxs("203.0.113.0/30", "203.0.113.8/29", "203.0.113.16/28"), m.Cut.Pieces, comparePrefixes()); diff != "" {
			t.Errorf("destinations (-want +got):\n%s", diff)
		}
	})
}

// TestAttackNarrowingToDroppedPrefixIsMitigated checks that a prefix that was dropped to stay
// within the limit on destinations is mitigated if the attack narrows to it.
func TestAttackNarrowingToDroppedPrefixIsMitigated(t *testing.T) {
	// Twelve protected addresses split the /24 into more than the 32 permitted destinations.
	w := newWorld(t, baseDocsWithout(nil, scatteredBlock("198.51.100.", 6, 12))...)
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.0/24"))).Mitigations[0]
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, m.Cut.Unprotected[:1]))
	if diff := cmp.Diff(m.Cut.Unprotected[:1], d.Mitigations[0].Cut.Pieces, comparePrefixes()); diff != "" {
		t.Errorf("destinations (-want +got):\n%s", diff)
	}
}

// TestWithdrawnTargetsStayExcludedFromAttack checks that the targets of a mitigation that an
// operator withdrew stay excluded, whichever targets the same attack adds later.
func TestWithdrawnTargetsStayExcludedFromAttack(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.must(record.Observed, reason.StaysWithdrawn, signal("a", 2, dns, pfxs("198.51.100.7/32")))
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 3, dns, pfxs("198.51.100.7/32", "198.51.100.9/32"))).Mitigations[0]
	if diff := cmp.Diff(pfxs("198.51.100.9/32"), m.Cut.Pieces, comparePrefixes()); diff != "" || len(m.Rules) != len(m.Variants) {
		t.Errorf("the mitigation has %d rules, want %d (one per variant); destinations (-want +got):\n%s", len(m.Rules), len(m.Variants), diff)
	}
	if diff := cmp.Diff(pfxs("198.51.100.7/32"), m.Cut.Unprotected, comparePrefixes()); diff != "" {
		t.Errorf("unprotected prefixes (-want +got):\n%s", diff)
	}
	if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, "operator/alice withdrew M1") {
		t.Errorf("notes = %q, want substring \"operator/alice withdrew M1\"", m.Notes)
	}
	// The target stays excluded when the attack is repeated, gains a target, or widens to a prefix
	// around it.
	w.must(record.Merged, reason.Repetition, signal("a", 4, dns, pfxs("198.51.100.7/32", "198.51.100.9/32")))
	m = w.must(record.Mitigated, reason.Mitigated, signal("a", 5, dns, pfxs("198.51.100.7/32", "198.51.100.9/32", "198.51.100.11/32"))).Mitigations[0]
	if diff := cmp.Diff(pfxs("198.51.100.9/32", "198.51.100.11/32"), m.Cut.Pieces, comparePrefixes()); diff != "" {
		t.Errorf("with a third target: pieces (-want +got):\n%s", diff)
	}
	m = w.must(record.Mitigated, reason.Mitigated, signal("a", 6, dns, pfxs("198.51.100.0/28"))).Mitigations[0]
	if diff := cmp.Diff(pfxs("198.51.100.0/30", "198.51.100.4/31", "198.51.100.6/32", "198.51.100.8/29"), m.Cut.Pieces, comparePrefixes()); diff != "" {
		t.Errorf("with a covering prefix: pieces (-want +got):\n%s", diff)
	}
	// The withdrawal does not apply to a different attack.
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.7/32")))
}

// TestExpiredMitigationIsNotRenewed checks that a renewal that arrives at a mitigation's expiry
// time changes nothing, and that the mitigation then expires.
func TestExpiredMitigationIsNotRenewed(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.7/32")))
	// The lifetime of the policy "amplification" is 30 minutes.
	w.now = noon().Add(30 * time.Minute)
	w.must(record.Observed, reason.NothingToDo, &decide.RenewRequest{IDs: []record.MitigationID{1}})
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
}

// TestRenewalStoresNewerSequenceNumbers checks that a renewal stores the sequence number and digest
// of an attack only if the number is newer and the attack belongs to a renewed mitigation.
func TestRenewalStoresNewerSequenceNumbers(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 5, dns, pfxs("198.51.100.7/32")))
	w.decide(signal("b", 5, dns, pfxs("198.51.100.7/32")))
	w.decide(signal("c", 5, dns, pfxs("198.51.100.9/32")))
	w.now = noon().Add(20 * time.Minute)
	heard := func(id string, seq uint64) record.Attack {
		return record.Attack{Source: "fnm-1", AttackID: id, Seq: seq, Digest: [32]byte{9}}
	}
	// Only M1, for the attacks a and b, is renewed. The number of b is older than the stored one, c
	// belongs to M2, and x is unknown.
	d := w.must(record.Mitigated, reason.Renewed, &decide.RenewRequest{
		IDs: []record.MitigationID{1}, Attacks: []record.Attack{heard("a", 7), heard("b", 4), heard("c", 7), heard("x", 7)},
	})
	if len(d.Changes) != 2 {
		t.Errorf("the renewal made %d changes, want 2: the mitigation and one attack", len(d.Changes))
	}
	for id, want := range map[string]uint64{"a": 7, "b": 5, "c": 5} {
		if att, _ := w.s.Attack("fnm-1", id); att.Seq != want || (att.Digest == [32]byte{9}) != (id == "a") {
			t.Errorf("attack %s: Seq = %d, want %d, and the new digest only for attack a", id, att.Seq, want)
		}
	}
	// An end with number 6 is now older than the stored 7.
	w.must(record.Observed, reason.Stale, end("a", 6))
}
