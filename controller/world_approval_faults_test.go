//go:build slow

package controller

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// alterSafeguards returns a fault that changes the safeguards before they are stored in the State.
func alterSafeguards(change func(*inventory.Safeguards)) faults {
	return faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
		if s, ok := d.(*inventory.Safeguards); ok {
			cp := *s
			change(&cp)
			return &cp
		}
		return nil
	})}
}

// alterPolicies returns a fault that changes each policy before it is stored in the State.
func alterPolicies(change func(*inventory.Policy)) faults {
	return faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
		if p, ok := d.(*inventory.Policy); ok {
			cp := *p
			change(&cp)
			return &cp
		}
		return nil
	})}
}

// forgeRequester returns a fault that replaces the requester of every pending mitigation and order
// with another principal.
func forgeRequester() func(*codec.Envelope) bool {
	const nobody record.Principal = "operator/nobody"
	asks := alterMitigations(func(m *record.Mitigation) bool {
		if m.Awaits.Kind == "" {
			return false
		}
		m.Awaits.By = nobody
		return true
	})
	return func(e *codec.Envelope) bool {
		changed := asks(e)
		for _, it := range e.Items {
			for i, c := range it.Changes {
				if put, ok := c.(*policy.PutOrder); ok && put.Order.Status == record.OrderPending {
					o := put.Order
					o.By = nobody
					it.Changes[i], changed = &policy.PutOrder{Order: o}, true
				}
			}
		}
		return changed
	}
}

// narrowedNow reports whether c narrows a mitigation to the targets that its attacks report.
func narrowedNow(c policy.Change) bool {
	put, ok := c.(*policy.PutMitigation)
	if !ok || len(put.Mitigation.History) == 0 {
		return false
	}
	ev := put.Mitigation.History[len(put.Mitigation.History)-1]
	return ev.Code == reason.Narrowed && ev.Index == 0
}

// TestPropertyWorldApprovalAndDetectorFaults injects one fault at a time into the simulation and
// checks that the expected invariant about approvals, change requests, detectors or aggregation
// detects it.
func TestPropertyWorldApprovalAndDetectorFaults(t *testing.T) {
	// invariant is the name of the invariant that must report the fault.
	for _, row := range []struct {
		name, invariant string
		fault           faults
	}{
		{"a pending mitigation is announced", "what awaits approval announces nothing", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if m.Phase != record.Pending {
				return false
			}
			m.Phase = record.Active
			return true
		})}},
		{"the requester is forgotten", "nobody approves what they asked for", faults{entry: forgeRequester()}},
		{"the approval threshold is ignored", "what takes a second person waits for one", alterSafeguards(func(s *inventory.Safeguards) { s.ApprovalAddresses = 0 })},
		{"policies skip approval", "what takes a second person waits for one", alterPolicies(func(p *inventory.Policy) {
			if p.Mode == inventory.ModeApprove {
				p.Mode = inventory.ModeAuto
			}
		})},
		{"steps skip approval", "what takes a second person waits for one", alterPolicies(func(p *inventory.Policy) {
			p.Ladder = append([]inventory.Step(nil), p.Ladder...)
			for i := range p.Ladder {
				p.Ladder[i].Mode = inventory.ModeAuto
			}
		})},
		{"pending mitigations never time out", "what nobody approves lapses", faults{entry: withoutChanges(isEnd(record.EndNotApproved))}},
		{"the break-glass lifetime is too long", "who does not wait for approval has little time", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if m.BreakGlassUntil.IsZero() {
				return false
			}
			m.Expires, m.BreakGlassUntil = m.Expires.Add(time.Hour), m.BreakGlassUntil.Add(time.Hour)
			return true
		})}},
		{"a changed mitigation stays beside its replacement", "a change leaves no gap", faults{latest: true, entry: withoutChanges(func(c policy.Change) bool {
			end, ok := c.(*policy.EndMitigation)
			return ok && strings.HasPrefix(end.Note, "changed: ")
		})}},
		{"the replacement of a changed mitigation is not stored", "a change leaves no gap", faults{latest: true, entry: func(e *codec.Envelope) (changed bool) {
			for i, it := range e.Items {
				if slices.ContainsFunc(it.Changes, func(c policy.Change) bool {
					end, ok := c.(*policy.EndMitigation)
					return ok && strings.HasPrefix(end.Note, "changed: ")
				}) {
					e.Items[i].Changes = slices.DeleteFunc(it.Changes, func(c policy.Change) bool { _, put := c.(*policy.PutMitigation); return put })
					changed = true
				}
			}
			return changed
		}}},
		{"one detector is enough", "a quorum comes first", alterPolicies(func(p *inventory.Policy) { p.Quorum = 0 })},
		{"no confidence is asked for", "nothing is done that nobody is sure of", alterSafeguards(func(s *inventory.Safeguards) { s.MinConfidence = inventory.ConfidenceByAction{} })},
		{"detector trust is ignored", "nothing is done that nobody is sure of", faults{entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if x, ok := d.(*inventory.Detector); ok && x.Trust < 1 {
				return &inventory.Detector{Name: x.Name, Trust: 1}
			}
			return nil
		})}},
		{"a discard may be as wide as a mark", "nothing is wider than its action may be", alterSafeguards(func(s *inventory.Safeguards) { s.Widest = inventory.WidestByAction{} })},
		{"start rate limits are ignored", "a pace is kept", alterSafeguards(func(s *inventory.Safeguards) {
			s.MaxStartsPerMinute, s.MaxStartsPerMinutePerSource, s.MaxRulesPerMinute = 0, 0, 0
		})},
		{"one detector may fill everything", "one detector fills no more than its share", alterSafeguards(func(s *inventory.Safeguards) { s.SourceShare = 0 })},
		{"no detector is quarantined", "a detector that misbehaves is put aside, and no other", faults{entry: withoutChanges(func(c policy.Change) bool {
			put, ok := c.(*policy.PutQuarantine)
			return ok && put.Quarantine.Automatic
		})}},
		{"one wrong target causes a quarantine", "a detector that misbehaves is put aside, and no other", alterSafeguards(func(s *inventory.Safeguards) { s.Quarantine.WrongTargets = 1 })},
		{"an aggregate is wider than permitted", "an aggregate is what was permitted, and told", alterPolicies(func(p *inventory.Policy) {
			p.Aggregate = inventory.Aggregate{MinTargets: 2, MinShare: 1, WidestIPv4: 20, WidestIPv6: 45}
		})},
		{"an aggregate is wider than its verdict states", "an aggregate is what was permitted, and told", faults{entry: alterMitigations(func(m *record.Mitigation) bool {
			if len(m.Reported) == 0 || len(m.History) > 0 {
				return false
			}
			widen(m)
			return true
		})}},
		{"mitigations never narrow", "what is wide narrows back", faults{entry: withoutChanges(narrowedNow)}},
	} {
		t.Run(row.name, func(t *testing.T) { expectViolation(t, row.invariant, row.fault) })
	}
}
