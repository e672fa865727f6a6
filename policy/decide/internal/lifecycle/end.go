package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// IgnoredEndText returns a verdict suffix that explains why a stale or conflicting end signal ends
// nothing.
func IgnoredEndText(s *policy.State, att record.Attack) string {
	switch m, ok := s.Mitigation(att.Mitigation); {
	case att.Ended:
		return "; nothing ended now: the end of the attack was recorded before"
	case ok && m.Phase == record.Active:
		return fmt.Sprintf("; nothing ended: M%d stays active until an end with a number above %d comes or its lifetime is over", m.ID, att.Seq)
	}
	return fmt.Sprintf("; nothing ended: send the end with a number above %d", att.Seq)
}

// RemoveCause removes an attack from the causes of m, which may be nil. When the last cause is
// removed, m ends, unless it enters its hold-down time.
//
// Causes beyond record.MaxCauses are counted in MoreCauses and not listed. An attack that belongs
// to m but is not listed is one of those, so m does not end before the last of them.
func RemoveCause(d *decision.Decision, m *record.Mitigation, attack *policy.PutAttack, end record.EndCause, note string, e policy.Entry) {
	if m == nil || m.Phase != record.Active && m.Phase != record.Pending {
		return
	}
	cp := *m
	cp.Causes = slices.DeleteFunc(slices.Clone(m.Causes), func(c record.Cause) bool {
		return c.Source == attack.Attack.Source && c.AttackID == attack.Attack.AttackID
	})
	if len(cp.Causes) == len(m.Causes) && cp.MoreCauses > 0 {
		cp.MoreCauses--
	}
	if len(cp.Causes) == 0 && cp.MoreCauses == 0 {
		mayHoldDown := m.Phase == record.Active && (end == record.EndAttackOver || m.Hold.Until.After(e.At))
		if mayHoldDown && tryHoldDown(d, m, end, note, e) {
			return
		}
		// End m rather than its modified copy, so that the final record still lists its last cause.
		d.EndMitigation(m, end, note, e)
		return
	}
	cp.AddEvent(record.Event{
		At: e.At, What: record.EventCauseOver, By: e.By, Code: reason.AttackOver,
		Text: fmt.Sprintf("%s, %s: %s", note, reason.Choose(len(cp.Causes)+cp.MoreCauses, "one cause stays", "other causes stay"), draft.CauseList(&cp)),
	})
	d.Mitigations = append(d.Mitigations, &cp)
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// DecideAttackEnd evaluates a signal that reports the end of an attack. It records the end, and
// removes the attack from the causes of its active and pending mitigations.
func DecideAttackEnd(s *policy.State, sig *attack.Signal, att record.Attack, known bool, digest [32]byte, e policy.Entry) decision.Decision {
	if !known {
		return decision.Observef(reason.UnknownAttack, 0, "attack %q of %s is not known: nothing was done for it", sig.AttackID, sig.Source)
	}
	if att.Ended {
		if d, ended := endHoldDownEarly(s, sig, &att, e); ended {
			return d
		}
		return decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Reason: reason.Repetition.Textf("the end of attack %q of %s was recorded before",
			sig.AttackID, sig.Source)}}
	}
	endsBan := attack.IsBan(sig.AttackID)
	attack := &policy.PutAttack{Attack: record.Attack{Source: sig.Source, AttackID: sig.AttackID, Seq: sig.Seq, Digest: digest, Ended: true, At: e.At}}
	d := decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Mitigation: att.Mitigation}}
	m, ok := s.Mitigation(att.Mitigation)
	if att.Unanswered {
		attack.Attack.Unanswered = true
		d.Verdict.Reason = reason.AttackOver.Textf("the end of attack %q of %s is recorded; nothing was done about it", sig.AttackID, sig.Source)
		d.Changes = []policy.Change{attack}
		return d
	}
	note := fmt.Sprintf("%s reports the end of attack %q", sig.Source, sig.AttackID)
	if !ok || m.Phase != record.Active {
		d.Verdict.Reason = reason.AttackOver.Textf("the end of attack %q of %s is recorded; its mitigation is already over", sig.AttackID, sig.Source)
		if ended := DetachFromPending(&d, s, attack, 0, record.EndAttackOver, note, e); len(ended) > 0 {
			d.Verdict.Reason.Text = fmt.Sprintf("attack %q of %s is over: %s, which nobody had approved yet, ends", sig.AttackID, sig.Source, record.MitigationList(ended))
		} else if ok && m.Phase == record.Pending {
			d.Verdict.Reason.Text = fmt.Sprintf("the end of attack %q of %s is recorded; M%d still awaits approval for other causes", sig.AttackID, sig.Source, m.ID)
		}
		d.Changes = append(d.Changes, attack)
		return d
	}
	end := record.EndAttackOver
	if sig.Revision != "" { // A hold-down time would keep a harmful rule in force.
		end = record.EndSuperseded
		note = fmt.Sprintf("%s revised its rules: %s", sig.Source, sig.Revision)
	}
	RemoveCause(&d, m, attack, end, note, e)
	now := d.Mitigations[0]
	if endsBan {
		restorePolicyLifetime(now, s, e)
	}
	text := fmt.Sprintf("attack %q of %s is over: M%d ends", sig.AttackID, sig.Source, m.ID)
	if now.Phase == record.Active {
		text = fmt.Sprintf("attack %q of %s is over: M%d stays for %s", sig.AttackID, sig.Source, m.ID,
			format.Plural(len(now.Causes)+now.MoreCauses, "other cause"))
	}
	if now.Phase == record.Ending && now.Held() {
		text = fmt.Sprintf("the end of attack %q of %s is recorded, and proves nothing while the provider discards it: M%d stays; %s", sig.AttackID, sig.Source, m.ID, UpstreamHoldText(now))
	} else if now.Phase == record.Ending {
		text = fmt.Sprintf("attack %q of %s is over: M%d stays announced for a hold-down time of %s%s", sig.AttackID, sig.Source, m.ID, reason.Span(now.EndsAt.Sub(e.At)), pulseDampingText(now.Pulses))
	}
	d.Verdict.Reason = reason.Reason{Code: reason.AttackOver, Text: text}
	DetachFromPending(&d, s, attack, 0, record.EndAttackOver, note, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// endHoldDownEarly handles a further end signal that has a revision, by which a detector reports that
// the rules of its ended attack do harm. It ends the mitigations that are in their hold-down time
// after that attack, and reports whether there were any.
func endHoldDownEarly(s *policy.State, sig *attack.Signal, att *record.Attack, e policy.Entry) (d decision.Decision, ended bool) {
	if sig.Revision == "" {
		return d, false
	}
	for m := range s.Active() {
		// An upstream hold has timers of its own.
		if m.Phase == record.Ending && !m.Hold.Until.After(e.At) && slices.ContainsFunc(m.Causes, att.IsCause) {
			d.EndMitigation(m, record.EndAttackOver, fmt.Sprintf("%s cut the hold-down time short: %s", sig.Source, sig.Revision), e)
		}
	}
	if len(d.Mitigations) == 0 {
		return d, false
	}
	why := reason.AttackOver.Textf("attack %q of %s is over: the hold-down time of %s ends", sig.AttackID, sig.Source, record.MitigationList(IDsOf(d.Mitigations)))
	d.Verdict = record.Verdict{Kind: record.Ended, Mitigation: d.Mitigations[0].ID, Reason: why}
	return d, true
}

// restorePolicyLifetime gives m the lifetime of its policy again after a ban has ended, unless another
// ban may keep it active. Otherwise the rules would outlast a failure of the remaining detectors by the
// maximum lifetime. It modifies m, which must be an unshared copy.
func restorePolicyLifetime(m *record.Mitigation, s *policy.State, e policy.Entry) {
	isBan := func(c record.Cause) bool { return attack.IsBan(c.AttackID) }
	stillBanned := m.Phase == record.Active && (m.MoreCauses > 0 || slices.ContainsFunc(m.Causes, isBan))
	pol, known := s.Policy(m.Policy)
	if !known || stillBanned || m.Phase == record.Over || m.Hold.For > 0 {
		return
	}
	m.Lifetime = min(m.Lifetime, max(pol.LifetimeUnder(s.Safeguards()), m.EndsAt.Sub(e.At)))
	if end := e.At.Add(m.Lifetime); end.Before(m.Expires) {
		m.Expires = end
	}
}

// Each collector reports an attack under an ID of its own, and may use a new ID after a restart. A
// collector has only one attack on an address at a time, so all ongoing reports of collectors on
// the same targets describe one attack. They share its rate limit and its withdrawals.

const (
	// collectorIDPrefix begins the attack IDs of every version of the collector.
	collectorIDPrefix = "flows-"
	// WithdrawalMemory is how long after a collector's last report of a withdrawn attack the
	// withdrawal applies to new IDs too. It allows for a restart and the learning period. It must
	// be short, because a collector that has crashed never reports the end of its attack.
	WithdrawalMemory = 3 * time.Minute
	// WithdrawnLogInterval is how often the reports of a withdrawn attack are logged, so that
	// WithdrawalMemory survives a change of leader.
	WithdrawnLogInterval = 30 * time.Second
	// LimitTakeoverAge is the age from which any collector may revise a shared rate limit. The
	// collector that set the limit may have failed.
	LimitTakeoverAge = time.Minute
)

// IsCollectorAttack reports whether id belongs to an attack that one of tidegate's collectors
// reported.
func IsCollectorAttack(id string) bool { return strings.HasPrefix(id, collectorIDPrefix) }

func hasCollectorCause(m *record.Mitigation) bool {
	return slices.ContainsFunc(m.Causes, func(c record.Cause) bool { return IsCollectorAttack(c.AttackID) })
}

// OtherMitigationsOfAttack returns the active and pending mitigations that collectors have started
// against the same traffic as m. It leaves out those that also protect other targets, and those
// against another vector unless their rules are the same.
func OtherMitigationsOfAttack(s *policy.State, m *record.Mitigation) []*record.Mitigation {
	if !hasCollectorCause(m) {
		return nil
	}
	all := slices.AppendSeq(slices.Collect(s.ActiveNear(m.Customer, m.Cut.Pieces, true)), s.PendingOf(m.Customer))
	matches := m.AttackMatches()
	return slices.DeleteFunc(all, func(other *record.Mitigation) bool {
		sameMatches := attack.NearlyCovers(matches, other.AttackMatches()) && attack.NearlyCovers(other.AttackMatches(), matches)
		sameRules := sameMatches && draft.FirstAction(other).Kind == draft.FirstAction(m).Kind
		sameTraffic := (other.Vector == m.Vector || sameRules) && draft.TargetsWithin(other.Targets, m.Targets)
		return other.ID == m.ID || !hasCollectorCause(other) || !sameTraffic
	})
}

// ReviewUnassignedRequest ends the mitigations on unassigned space that the outbound flows do not
// justify any more. The leader submits it.
type ReviewUnassignedRequest struct{}

// IsRequest marks the type as a request.
func (*ReviewUnassignedRequest) IsRequest() {}

// DecideReviewUnassigned ends the mitigations of unassigned addresses that may be in use.
func DecideReviewUnassigned(s *policy.State, e policy.Entry) decision.Decision {
	var d decision.Decision
	for m := range s.ActiveOf(record.UnassignedID) {
		if problem := draft.OutboundCheckProblem(m.Cut.Pieces, e, draft.OutboundGrace); problem != "" {
			d.EndMitigation(m, record.EndNothingLeft, "the unassigned addresses may be in use: "+problem, e)
		}
	}
	if len(d.Changes) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no mitigation on unassigned space needs to end")
	}
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.NothingLeft.Textf("%s ended on unassigned addresses that may be in use",
		record.MitigationList(IDsOf(d.Mitigations)))}
	return d
}
