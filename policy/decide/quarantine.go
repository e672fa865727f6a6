package decide

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// MaxQuarantines limits the number of detectors that are quarantined at the same time.
const MaxQuarantines = 256

// QuarantineRequest quarantines a detector, so that its signals start no new mitigations. An
// operator submits it, or the leader with Automatic set.
type QuarantineRequest struct {
	Source    string
	Duration  time.Duration // 0 means until it is released
	Automatic bool
}

// ReleaseRequest ends the quarantine of a detector.
type ReleaseRequest struct{ Source string }

func (*QuarantineRequest) isRequest() {}
func (*ReleaseRequest) isRequest()    {}

func decideQuarantine(s *policy.State, r *QuarantineRequest, e policy.Entry) Decision {
	var vs violations
	vs.checkOptionalDuration("duration", r.Duration)
	if !inventory.IsName(r.Source) {
		vs.add("source", "send the name of a detector as it appears in its certificate", "%q is not a valid name", inventory.Clip(r.Source))
	}
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	old, quarantined := s.Quarantined(r.Source, e.At)
	if quarantined && r.Automatic {
		return observef(reason.NothingToDo, 0, "%s is already in quarantine", r.Source)
	}
	if _, kept := s.Quarantine(r.Source); !kept && s.QuarantineCount() >= MaxQuarantines {
		return refusef(reason.MitigationLimit, "%d detectors are in quarantine, and the maximum is %d: release some detectors first",
			s.QuarantineCount(), MaxQuarantines)
	}
	q := policy.Quarantine{Source: r.Source, By: e.By, Reason: e.Reason, Since: e.At, Automatic: r.Automatic}
	if r.Duration > 0 {
		q.Until = e.At.Add(r.Duration)
	}
	started, _ := s.StartedBy(r.Source)
	text := fmt.Sprintf("%s is in quarantine %s: its signals start no new mitigations; "+
		"%s that it started %s while the attack is reported: withdraw any that are wrong",
		r.Source, quarantineUntilText(&q), format.Plural(started, "active mitigation"), reason.Choose(started, "stays", "stay"))
	if quarantined {
		text += fmt.Sprintf("; this replaces the quarantine by %s", old.By)
	}
	if !isKnownDetector(s, r.Source) {
		text += fmt.Sprintf("; Caution: no detector of that name is known from any document or signal: "+
			"if it is misspelt, release %s and quarantine the right one", r.Source)
	}
	return Decision{Verdict: policy.Verdict{Kind: policy.Mitigated, Reason: reason.Reason{Code: reason.SourceQuarantined, Text: text}}, Changes: []policy.Change{&policy.PutQuarantine{Quarantine: q}}}
}

// isKnownDetector reports whether the detector has a document or a recorded attack.
func isKnownDetector(s *policy.State, source string) bool {
	_, documented := s.Detector(source)
	return documented || s.HasAttacksOf(source)
}

func quarantineUntilText(q *policy.Quarantine) string {
	if q.Until.IsZero() {
		return "until it is released"
	}
	return "until " + q.Until.UTC().Format(time.RFC3339)
}

func decideReleaseDetector(s *policy.State, r *ReleaseRequest) Decision {
	q, ok := s.Quarantine(r.Source)
	if !ok {
		return observef(reason.NothingToDo, 0, "%q is not in quarantine", inventory.Clip(r.Source))
	}
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Ended, Reason: reason.SourceReleased.Textf("%s is released, and its signals count again: "+
			"the quarantine by %s since %s has ended",
			q.Source, q.By, q.Since.UTC().Format(time.RFC3339))},
		Changes: []policy.Change{&policy.EndQuarantine{Source: q.Source}},
	}
}

// observeIfQuarantined returns an Observed decision and true if the signal's detector is
// quarantined. End signals are handled before this check, so they still take effect.
func observeIfQuarantined(s *policy.State, sig *attack.Signal, att policy.Attack, e policy.Entry) (d Decision, quarantined bool) {
	q, quarantined := s.Quarantined(sig.Source, e.At)
	if !quarantined {
		return Decision{}, false
	}
	stays := ""
	id := policy.MitigationID(0)
	if m, ok := s.Mitigation(att.Mitigation); ok && m.Phase == policy.Active {
		id, stays = m.ID, fmt.Sprintf("; M%d stays while the attack is reported", m.ID)
	}
	return observef(reason.SourceQuarantined, id, "%s is in quarantine by %s, %s (%s): its signals start nothing new%s",
		sig.Source, q.By, quarantineUntilText(&q), cmp.Or(q.Reason, "no reason is given"), stays), true
}

// hasUnquarantinedSource reports whether an attack of m comes from a detector that is not
// quarantined at time t. It also returns true if m has no causes, or has more than it lists
// (MoreCauses).
func hasUnquarantinedSource(m *policy.Mitigation, s *policy.State, t time.Time) bool {
	if s.QuarantineCount() == 0 || m.MoreCauses > 0 || len(m.Causes) == 0 {
		return true
	}
	for i := range m.Causes {
		if _, quarantined := s.Quarantined(m.Causes[i].Source, t); !quarantined {
			return true
		}
	}
	return false
}

// expireFreezeAndQuarantines adds changes that end an expired freeze and the expired detector
// quarantines, and returns their number.
func (d *Decision) expireFreezeAndQuarantines(s *policy.State, e policy.Entry) (ended int) {
	before := len(d.Changes)
	if f, ok := s.Frozen(); ok && !f.HoldsAt(e.At) {
		d.Changes = append(d.Changes, &policy.EndFreeze{})
	}
	for q := range s.Quarantines() {
		if _, still := s.Quarantined(q.Source, e.At); !still {
			d.Changes = append(d.Changes, &policy.EndQuarantine{Source: q.Source})
		}
	}
	return len(d.Changes) - before
}
