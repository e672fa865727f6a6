package admin

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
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

// IsRequest marks the type as a request.
func (*QuarantineRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*ReleaseRequest) IsRequest() {}

// DecideQuarantine evaluates a QuarantineRequest.
func DecideQuarantine(s *policy.State, r *QuarantineRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	vs.CheckOptionalDuration("duration", r.Duration)
	if !inventory.IsName(r.Source) {
		vs.Add("source", "send the name of a detector as it appears in its certificate", "%q is not a valid name", inventory.Clip(r.Source))
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	old, quarantined := s.Quarantined(r.Source, e.At)
	if quarantined && r.Automatic {
		return decision.Observef(reason.NothingToDo, 0, "%s is already in quarantine", r.Source)
	}
	if _, kept := s.Quarantine(r.Source); !kept && s.QuarantineCount() >= MaxQuarantines {
		return decision.Refusef(reason.MitigationLimit, "%d detectors are in quarantine, and the maximum is %d: release some detectors first",
			s.QuarantineCount(), MaxQuarantines)
	}
	q := record.Quarantine{Source: r.Source, By: e.By, Reason: e.Reason, Since: e.At, Automatic: r.Automatic}
	if r.Duration > 0 {
		q.Until = e.At.Add(r.Duration)
	}
	started, _ := s.StartedBy(r.Source)
	text := fmt.Sprintf("%s is in quarantine %s: its signals start no new mitigations; "+
		"%s that it started %s while the attack is reported: withdraw any that are wrong",
		r.Source, lifecycle.QuarantineUntilText(&q), format.Plural(started, "active mitigation"), reason.Choose(started, "stays", "stay"))
	if quarantined {
		text += fmt.Sprintf("; this replaces the quarantine by %s", old.By)
	}
	if !isKnownDetector(s, r.Source) {
		text += fmt.Sprintf("; Caution: no detector of that name is known from any document or signal: "+
			"if it is misspelt, release %s and quarantine the right one", r.Source)
	}
	return decision.Decision{Verdict: record.Verdict{Kind: record.Mitigated, Reason: reason.Reason{Code: reason.SourceQuarantined, Text: text}}, Changes: []policy.Change{&policy.PutQuarantine{Quarantine: q}}}
}

// isKnownDetector reports whether the detector has a document or a recorded attack.
func isKnownDetector(s *policy.State, source string) bool {
	_, documented := s.Detector(source)
	return documented || s.HasAttacksOf(source)
}

// DecideReleaseDetector evaluates a ReleaseRequest.
func DecideReleaseDetector(s *policy.State, r *ReleaseRequest) decision.Decision {
	q, ok := s.Quarantine(r.Source)
	if !ok {
		return decision.Observef(reason.NothingToDo, 0, "%q is not in quarantine", inventory.Clip(r.Source))
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Ended, Reason: reason.SourceReleased.Textf("%s is released, and its signals count again: "+
			"the quarantine by %s since %s has ended",
			q.Source, q.By, q.Since.UTC().Format(time.RFC3339))},
		Changes: []policy.Change{&policy.EndQuarantine{Source: q.Source}},
	}
}

// ExpireFreezeAndQuarantines adds changes that end an expired freeze and the expired detector
// quarantines, and returns their number.
func ExpireFreezeAndQuarantines(d *decision.Decision, s *policy.State, e policy.Entry) (ended int) {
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
