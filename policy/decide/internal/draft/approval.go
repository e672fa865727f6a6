package draft

import (
	"fmt"
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// BlastRadius returns the number of addresses in pieces multiplied by the weight of the action.
// IPv6 is counted in /64s, the smallest assignment to a host, and a part of a /64 counts as one.
func BlastRadius(pieces []netip.Prefix, a attack.Action) float64 {
	sum := 0.0
	for _, p := range pieces {
		bits := 32
		if space.FamilyOf(p) == flowspec.IPv6 {
			bits = 64
		}
		sum += math.Exp2(float64(max(bits-p.Bits(), 0)))
	}
	return sum * float64(a.Weight())
}

// ExcessBlastRadiusText explains that the blast radius of the action on pieces exceeds the limit
// that one person may decide alone. It returns "" if it does not.
func ExcessBlastRadiusText(sg *inventory.Safeguards, pieces []netip.Prefix, a attack.Action) string {
	most := sg.ApprovalAddresses
	r := BlastRadius(pieces, a)
	if most == 0 || r <= float64(most) {
		return ""
	}
	unit := "addresses"
	if len(pieces) > 0 && space.FamilyOf(pieces[0]) == flowspec.IPv6 {
		unit = "/64s"
	}
	return fmt.Sprintf("%.0f %s × %d for %s are %.0f, above %d (approval_addresses)", r/float64(a.Weight()), unit, a.Weight(), a.Words().Noun, r, most)
}

// ApprovalReason returns the reason why the draft needs approval, or the zero Reason if it does
// not.
func (p *Draft) ApprovalReason(s *policy.State) reason.Reason {
	var approvalReasons []string
	if p.needsApproval {
		approvalReasons = append(approvalReasons, fmt.Sprintf("policy %s asks for approval", p.PolicyName))
	}
	if text := ExcessBlastRadiusText(s.Safeguards(), p.Cut.Pieces, p.Action); text != "" {
		approvalReasons = append(approvalReasons, text)
	}
	if p.Origin == record.FromOperator {
		if r := CheckSources(s, p.Variants); r.Code != "" {
			approvalReasons = append(approvalReasons, r.Text)
		}
		if text := p.lastAddressText(s, nil); text != "" {
			approvalReasons = append(approvalReasons, text)
		}
	}
	if p.Action.Divert && len(approvalReasons) > 0 {
		approvalReasons = append(approvalReasons, record.DiversionROACaution)
	}
	return inventory.Needed(approvalReasons)
}

// CheckQuorum returns a refusal if fewer detectors report the attack than the policy requires.
func (p *Draft) CheckQuorum(s *policy.State) reason.Reason {
	if p.SelectedPolicy == nil || p.SelectedPolicy.Quorum <= 1 {
		return reason.Reason{}
	}
	have := p.Signal.QuorumSources(s, p.SelectedPolicy)
	if len(have) >= p.SelectedPolicy.Quorum {
		return reason.Reason{}
	}
	lack := p.SelectedPolicy.Quorum - len(have)
	text := fmt.Sprintf("policy %s asks for %d detectors, %s %s %s on %s so far: %d more %s to",
		p.PolicyName, p.SelectedPolicy.Quorum, selection.SourceListText(have), reason.Choose(max(len(have), 1), "reports", "report"), p.Vector, space.List(p.Targets), lack, reason.Choose(lack, "has", "have"))
	return reason.Reason{Code: reason.Quorum, Text: text + p.Signal.DisagreementText()}
}

// AddConfirmingCauses adds other detectors' unmitigated attacks that confirm the signal as causes
// of the new mitigation m. It also records the joint confidence and any contradicting reports in m.
func (p *Draft) AddConfirmingCauses(d *decision.Decision, m *record.Mitigation, e policy.Entry) {
	if p.Signal == nil {
		return
	}
	m.Confidence = p.Signal.JointConfidence
	m.Notes = append(m.Notes, p.Signal.ContradictionNotes()...)
	for _, a := range p.Signal.Confirming {
		if !a.Unanswered || !inventory.Selects(p.SelectedPolicy.Sources, a.Source) {
			continue
		}
		if len(m.Causes) < record.MaxCauses {
			m.Causes = append(m.Causes, record.Cause{Source: a.Source, AttackID: a.AttackID, Since: a.At})
		} else {
			m.MoreCauses++
		}
		cp := *a
		cp.Mitigation = m.ID
		cp.Unanswered = false
		cp.At = e.At
		d.Changes = append(d.Changes, &policy.PutAttack{Attack: cp})
	}
}
