package lifecycle

import (
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// RenewRequest extends mitigations whose attack is still reported, to a full lifetime after the
// last report. The leader submits it at most once a second, based on the reports that it has
// received in its current term.
type RenewRequest struct {
	IDs []record.MitigationID
	// Attacks holds the Source, AttackID, Seq and Digest of the last signal of each attack. An
	// entry that is newer than the State's record is stored if its mitigation is renewed, so that
	// sequence numbers survive a change of leader.
	Attacks []record.Attack
	// Reported holds the time of the last report for each entry of IDs. A missing time means now.
	Reported []time.Time `level:"3"`
}

// IsRequest marks the type as a request.
func (*RenewRequest) IsRequest() {}

// Renews reports whether a signal with this verdict shows that the attack of the verdict's
// mitigation continues, so that the mitigation is renewed for its full lifetime. This includes
// stale signals and those of a quarantined detector, although they start and change nothing.
func Renews(v *record.Verdict, sig *attack.Signal) bool {
	switch {
	case v.Mitigation == 0 || sig.Drill || sig.Kind == attack.SignalEnd:
		return false
	case v.Kind == record.Mitigated, v.Kind == record.Merged:
		return true
	}
	return v.Reason.Code == reason.SourceQuarantined || v.Reason.Code == reason.Stale
}

// RenewalDue reports whether the expiry of an active mitigation should be extended now, given the
// time at which its attack was last reported. Renewal waits until half of the lifetime has passed,
// so that it is logged about twice per lifetime and not for every report.
func RenewalDue(m *record.Mitigation, reported, now time.Time) bool {
	until := m.CapByBreakGlass(reported.Add(m.Lifetime))
	halfElapsed := m.Phase == record.Active && m.Expires.Sub(now) < m.Lifetime/2
	extends := until.After(m.Expires) && until.After(now)
	return halfElapsed && reported.Before(m.Expires) && extends
}

// DecideRenew extends mitigations to their full lifetime, counted from the last report of their
// attack.
func DecideRenew(s *policy.State, r *RenewRequest, e policy.Entry) decision.Decision {
	var d decision.Decision
	seen := make(map[record.MitigationID]bool, len(r.IDs))
	for i, id := range r.IDs {
		reported := e.At
		if i < len(r.Reported) {
			reported = r.Reported[i]
		}
		m, ok := s.Mitigation(id)
		if !ok || seen[id] || !RenewalDue(m, reported, e.At) {
			continue
		}
		cp := *m
		cp.Expires = m.CapByBreakGlass(reported.Add(m.Lifetime))
		seen[id] = true
		d.Mitigations = append(d.Mitigations, &cp)
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	}
	if len(d.Changes) == 0 {
		return decision.Observef(reason.NothingToDo, 0, "no mitigation needs to be renewed")
	}
	for _, a := range r.Attacks {
		known, ok := s.Attack(a.Source, a.AttackID)
		advances := ok && !known.Ended && a.Seq > known.Seq
		if !advances || !seen[known.Mitigation] {
			continue
		}
		known.Seq = a.Seq
		known.Digest = a.Digest
		known.At = e.At
		d.Changes = append(d.Changes, &policy.PutAttack{Attack: known})
	}
	d.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Renewed.Textf("%s renewed to %s full lifetime",
		format.Plural(len(d.Mitigations), "mitigation"), reason.Choose(len(d.Mitigations), "its", "their"))}
	return d
}

// ExpireRequest processes the timers that are due: it ends expired mitigations, hold-down times,
// approval requests, freezes and quarantines. The leader submits it.
type ExpireRequest struct{}

// LeaseRequest records that a leader with a quorum is alive.
type LeaseRequest struct{}

// IsRequest marks the type as a request.
func (*ExpireRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*LeaseRequest) IsRequest() {}
