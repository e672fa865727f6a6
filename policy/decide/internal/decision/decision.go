// Package decision holds the declarations that all parts of package decide share: the Decision,
// refusals, the validation of a request's fields, and the texts that stored records contain.
package decision

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// Request is the input of Decide. It is implemented by pointers to the types in this package whose
// names end in Request.
type Request interface{ IsRequest() }

// Decision is the result of evaluating a request, before anything is logged. If Verdict.Kind is
// Refused, Changes is empty.
type Decision struct {
	Verdict record.Verdict
	// Violations lists the invalid fields of a malformed request. If it is not empty, Verdict is
	// Refused with the code reason.Malformed.
	Violations []reason.Violation
	// Mitigations holds the mitigations that the decision starts, changes or ends, as they will be
	// after the changes. If the request merely repeats an existing mitigation, it holds that one.
	Mitigations []*record.Mitigation
	// Plan describes the effect of an Request on documents and mitigations.
	Plan *ApplyPlan
	// Changes holds the changes that must be passed to State.Apply for the decision to take effect.
	Changes []policy.Change
}

// StaffName returns the lower-case name of an operator, approver or admin. It returns false for any
// other principal.
func StaffName(p record.Principal) (name string, ok bool) {
	who := strings.ToLower(p.Who())
	_, name, _ = strings.Cut(who, "/")
	return name, name != "" && record.Principal(who).IsStaff()
}

// MitigationUpdateDecision returns a decision that stores m, with the verdict Mitigated and the given reason.
func MitigationUpdateDecision(code reason.Code, m *record.Mitigation, text string) Decision {
	return Decision{
		Verdict:     record.Verdict{Kind: record.Mitigated, Mitigation: m.ID, Reason: reason.Reason{Code: code, Text: text}},
		Mitigations: []*record.Mitigation{m},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: m}},
	}
}

// EndMitigation adds the end of m to the decision. The change omits a note that equals the entry's
// reason, since the entry already holds it.
func (d *Decision) EndMitigation(m *record.Mitigation, cause record.EndCause, note string, e policy.Entry) {
	cp := *m
	cp.Finish(cause, note, e.At, e.By)
	d.Mitigations = append(d.Mitigations, &cp)
	if note == e.Reason {
		note = ""
	}
	d.Changes = append(d.Changes, &policy.EndMitigation{ID: m.ID, Cause: cause, Note: note})
}

// Observef returns a decision with the verdict Observed, a formatted reason and no changes.
func Observef(code reason.Code, id record.MitigationID, format string, args ...any) Decision {
	return Decision{Verdict: record.Verdict{Kind: record.Observed, Reason: reason.Reason{Code: code, Text: fmt.Sprintf(format, args...)}, Mitigation: id}}
}
