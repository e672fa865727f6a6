package decide

import (
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// RenewRequest lengthens mitigations whose attack is still reported, to their full lifetime after the last report. Asked by
// the leader itself from what it has seen in this term, at most once a second.
type RenewRequest struct {
	IDs []policy.MitigationID
	// Attacks are the last signals of their attacks: Source, AttackID, Seq and Digest. What is newer than in the State is
	// remembered, so that sequence numbers survive the leader.
	Attacks []policy.Attack
	// Reported is when each of the IDs was last reported; nil: now.
	Reported []time.Time `level:"3"`
}

func (*RenewRequest) isRequest() {}

// Renews reports whether a signal that got this verdict says that the attack of the verdict's mitigation goes on: then the
// mitigation stays for its full lifetime from now on. A detector in quarantine and a number that is too low start nothing
// and change nothing, and still say that.
func Renews(v *policy.Verdict, sig *attack.Signal) bool {
	switch {
	case v.Mitigation == 0 || sig.Drill || sig.Kind == attack.SignalEnd:
		return false
	case v.Kind == policy.Mitigated, v.Kind == policy.Merged:
		return true
	}
	return v.Reason.Code == reason.SourceQuarantined || v.Reason.Code == reason.Stale
}

// RenewalDue reports whether an active mitigation whose attack was last reported at that time gets a later end now. That
// waits until half of the lifetime is over, so that renewals are logged about twice in a lifetime and not with every report.
func RenewalDue(m *policy.Mitigation, reported, now time.Time) bool {
	until := m.CapByBreakGlass(reported.Add(m.Lifetime))
	halfElapsed := m.Phase == policy.Active && m.Expires.Sub(now) < m.Lifetime/2
	extends := until.After(m.Expires) && until.After(now)
	return halfElapsed && reported.Before(m.Expires) && extends
}

// decideRenew gives mitigations their full lifetime, counted from the last report of their attack.
func decideRenew(s *policy.State, r *RenewRequest, e policy.Entry) Decision {
	var d Decision
	seen := make(map[policy.MitigationID]bool, len(r.IDs))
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
		return observe(reason.NothingToDo, 0, "no mitigation needs to be renewed")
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
	d.Verdict = policy.Verdict{Kind: policy.Mitigated, Reason: reason.Renewed.Textf("%s %s full lifetime again",
		format.Plural(len(d.Mitigations), "mitigation"), reason.Choose(len(d.Mitigations), "has its", "have their"))}
	return d
}
