package manual

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// DecideExtend sets the remaining lifetime of a mitigation. That duration also becomes the field
// Lifetime, which later renewals use. If the request adds time (r.By), that field never decreases.
// A later expiry is evaluated like a new start, and may need approval.
func DecideExtend(s *policy.State, r *ExtendRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	switch {
	case r.By == 0:
		vs.CheckLifetime(r.Lifetime, false)
	case r.By < 0 || r.Lifetime != 0:
		vs.Add("by", "send a positive duration, and no lifetime", "invalid combination of lifetime %s and extension by %s",
			reason.Span(r.Lifetime), reason.Span(r.By))
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	m, refusal := unendedMitigation(s, r.ID)
	if m == nil {
		return refusal
	}
	lifetime := r.Lifetime
	if r.By > 0 {
		lifetime = m.Expires.Sub(e.At) + r.By
	}
	if reason := lifecycle.CheckMaxLifetime(lifetime, s.Safeguards(), StartedByOperator(m)); reason.Code != "" {
		return decision.Refuse(reason)
	}
	if m.Phase == record.Pending {
		return refusePending(m)
	}
	if left := m.Expires.Sub(e.At).Truncate(time.Second); r.NotSooner && lifetime < left {
		vs.Add("lifetime", "to add time use --by, and to end it sooner add --shorten (in the API: by and shorten)",
			"M%d has %s left, so %s would shorten it", m.ID, reason.Span(left), reason.Span(lifetime))
		return decision.RefuseMalformed(vs)
	}
	var notes []string
	if e.At.Add(lifetime).After(m.Expires) {
		var refused, need reason.Reason
		notes, refused, need = EvaluateExtension(m, s, e.At.Add(lifetime))
		switch {
		case refused.Code != "":
			refused.Text = fmt.Sprintf("cannot extend M%d, because starting it now would be refused: %s; it stays active until %s",
				m.ID, refused.Text, m.Expires.UTC().Format(time.RFC3339))
			return decision.Refuse(refused)
		case need.Code != "":
			return requestExtensionApproval(m, lifetime, need, s.Safeguards(), e)
		}
	}
	cp := *m
	cp.Lifetime, cp.Expires = lifetime, e.At.Add(lifetime)
	if r.By > 0 {
		// Reports renew the mitigation for its Lifetime, so adding time must not reduce that field.
		cp.Lifetime = max(m.Lifetime, lifetime)
	}
	cp.Notes = withExtensionNote(m.Notes, lifetime, e)
	lifecycle.AddNotes(&cp, notes...)
	quiet := lifecycle.AdjustHoldDown(&cp, m.Expires, e)
	cp.AddEvent(record.Event{At: e.At, What: record.EventExtended, By: e.By, Code: reason.Extended, Text: strings.TrimSuffix(fmt.Sprintf("to end in %s: %s", reason.Span(lifetime.Round(time.Second)), e.Reason), ": ")})
	text := fmt.Sprintf("M%d now ends in %s, at %s%s", m.ID, reason.Span(lifetime.Round(time.Second)), cp.Expires.UTC().Format(time.RFC3339), quiet)
	if sooner := m.Expires.Sub(cp.Expires); sooner > 0 {
		text += fmt.Sprintf("; that is %s sooner than before", reason.Span(sooner.Truncate(time.Second)))
	}
	return decision.Decision{
		Verdict:     record.Verdict{Kind: record.Mitigated, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Extended, Text: text}},
		Mitigations: []*record.Mitigation{&cp},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: &cp}},
	}
}

// EvaluateExtension evaluates m as if it were started now, to run until the given time. It returns
// notes for the mitigation, a refusal if m would not be permitted, and the reason why approval is
// needed, if it is.
func EvaluateExtension(m *record.Mitigation, s *policy.State, until time.Time) (notes []string, refused, need reason.Reason) {
	p, found, refused := lifecycle.ReevaluateMitigation(m, s, m, true, m.Action)
	if refused.Code != "" {
		return nil, refused, reason.Reason{}
	}
	var approvalReasons []string
	if m.CapByBreakGlass(until).Before(until) {
		approvalReasons = append(approvalReasons, fmt.Sprintf("M%d bypassed approval, and ends at %s", m.ID, m.BreakGlassUntil.UTC().Format(time.RFC3339)))
	}
	if r := p.ApprovalReason(s); r.Code != "" {
		approvalReasons = append(approvalReasons, r.Text)
	}
	return slices.Concat(p.Notes, found.Notes), reason.Reason{}, inventory.Needed(approvalReasons)
}

// MaxExtensions limits the number of extension notes in a mitigation. The most recent ones are
// kept.
const MaxExtensions = 16

// withExtensionNote returns a copy of notes with a note that records who extended the mitigation,
// when, to which lifetime and why.
func withExtensionNote(notes []string, d time.Duration, e policy.Entry) []string {
	out := slices.Clone(notes)
	count := 0
	for _, n := range out {
		if decision.IsExtensionNote(n) {
			count++
		}
	}
	if count >= MaxExtensions {
		i := slices.IndexFunc(out, decision.IsExtensionNote)
		out = slices.Delete(out, i, i+1)
	}
	note := fmt.Sprintf("%s%s at %s to end in %s", decision.ExtensionNotePrefix, e.By, e.At.UTC().Format(time.RFC3339), reason.Span(d.Round(time.Second)))
	if e.Reason != "" {
		note += ": " + e.Reason
	}
	return append(out, note)
}

// refusePending refuses an operation that is possible only after m has been approved.
func refusePending(m *record.Mitigation) decision.Decision {
	d := decision.Refusef(reason.MitigationPending, "M%d is not active yet: it awaits approval until %s; withdraw it, or have it approved first", m.ID,
		m.Awaits.Until.UTC().Format(time.RFC3339))
	d.Verdict.Mitigation = m.ID
	return d
}

// requestExtensionApproval returns the decision that requests approval for a longer lifetime of m.
// It refuses if m already has an approval request of another kind.
func requestExtensionApproval(m *record.Mitigation, lifetime time.Duration, need reason.Reason, sg *inventory.Safeguards, e policy.Entry) decision.Decision {
	if m.Awaits.Kind != "" && m.Awaits.Kind != record.AskExtend {
		return decision.Refusef(reason.MitigationPending, "another request for M%d (%s) awaits approval: have it approved or rejected first",
			m.ID, m.Asked())
	}
	if m.Awaits.Kind == record.AskExtend && m.Awaits.Lifetime == lifetime {
		return lifecycle.PendingDecision(m, fmt.Sprintf("%s for M%d already awaits approval", m.Asked(), m.ID))
	}
	cp := *m
	lifecycle.RequestApproval(&cp, record.PendingApproval{Kind: record.AskExtend, Lifetime: lifetime, Why: need}, sg, e)
	d := lifecycle.PendingDecision(&cp, fmt.Sprintf("%s for M%d awaits approval: %s", cp.Asked(), m.ID, need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: &cp}}
	return d
}

// unendedMitigation returns the mitigation with the given ID if it exists and has not ended, and
// otherwise nil and the refusal. The mitigation may be pending.
func unendedMitigation(s *policy.State, id record.MitigationID) (*record.Mitigation, decision.Decision) {
	m, ok := s.Mitigation(id)
	switch {
	case !ok:
		return nil, decision.Refusef(reason.UnknownMitigation, "there is no mitigation M%d", id)
	case m.Phase == record.Over:
		d := decision.Refusef(reason.MitigationOver, "M%d ended at %s (%s)", id, m.EndedAt.UTC().Format(time.RFC3339), m.End)
		d.Verdict.Mitigation = id
		return nil, d
	}
	return m, decision.Decision{}
}

// StartedByOperator reports whether m is a manual mitigation that an operator, not a customer,
// started.
func StartedByOperator(m *record.Mitigation) bool { return m.Precedence() == record.FromOperator }

// ExtendRequest changes the remaining lifetime of an active mitigation. Exactly one of the fields
// Lifetime and By must be set.
type ExtendRequest struct {
	ID       record.MitigationID
	Lifetime time.Duration // new lifetime, counted from now
	By       time.Duration `level:"3"` // time added to the current expiry
	// NotSooner refuses a lifetime with which the mitigation would end sooner than before.
	NotSooner bool `level:"9"`
}

// IsRequest marks the type as a request.
func (*ExtendRequest) IsRequest() {}
