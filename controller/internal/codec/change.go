package codec

import (
	"fmt"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// packChange converts a change to its protobuf form. It records an error and returns nil for an
// unknown type.
func (c *codec) packChange(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutDocument:
		return &raftv1.Change{Change: &raftv1.Change_PutDocument{PutDocument: &raftv1.PutDocument{
			Document: c.packDocument(ch.Document),
		}}}
	case *policy.DeleteDocument:
		return &raftv1.Change{Change: &raftv1.Change_DeleteDocument{DeleteDocument: &raftv1.DeleteDocument{
			Kind: stringToEnum[raftv1.DocumentKind](c, ch.Ref.Kind, DocumentKinds(), "document kind"), Name: ch.Ref.Name,
		}}}
	case *policy.PutMitigation:
		return &raftv1.Change{Change: &raftv1.Change_PutMitigation{PutMitigation: &raftv1.PutMitigation{
			Mitigation: c.packMitigation(ch.Mitigation),
		}}}
	case *policy.EndMitigation:
		return &raftv1.Change{Change: &raftv1.Change_EndMitigation{EndMitigation: &raftv1.EndMitigation{
			Id: uint64(ch.ID), Cause: stringToEnum[raftv1.EndCause](c, ch.Cause, endCauses(), "end"), By: string(ch.By), Note: ch.Note,
		}}}
	case *policy.PutAttack:
		return &raftv1.Change{Change: &raftv1.Change_PutAttack{PutAttack: &raftv1.PutAttack{Attack: c.packAttack(ch.Attack)}}}
	case *policy.PutResult:
		return &raftv1.Change{Change: &raftv1.Change_PutResult{PutResult: &raftv1.PutResult{Result: c.packResult(ch.Result)}}}
	case *policy.BeginAudit:
		return &raftv1.Change{Change: &raftv1.Change_BeginAudit{BeginAudit: &raftv1.BeginAudit{}}}
	case *policy.NoteDifferences:
		return &raftv1.Change{Change: &raftv1.Change_NoteDifferences{NoteDifferences: &raftv1.NoteDifferences{Lines: ch.Lines}}}
	case *policy.PutOrder:
		return &raftv1.Change{Change: &raftv1.Change_PutOrder{PutOrder: &raftv1.PutOrder{Order: c.packPendingRequest(ch.Order)}}}
	case *policy.PutScrubberStatus:
		return &raftv1.Change{Change: &raftv1.Change_PutScrubberStatus{PutScrubberStatus: c.packFields(&ch.Status)}}
	case *policy.PutException:
		return &raftv1.Change{Change: &raftv1.Change_PutException{PutException: c.packFields(&ch.Exception)}}
	case *policy.PutMailedAlert:
		return &raftv1.Change{Change: &raftv1.Change_PutMailedAlert{PutMailedAlert: c.packFields(&ch.Alert)}}
	case *policy.PutProviderRequest:
		return &raftv1.Change{Change: &raftv1.Change_PutProviderRequest{PutProviderRequest: c.packFields(&ch.Request)}}
	case *policy.PutQualification:
		return &raftv1.Change{Change: &raftv1.Change_PutQualification{PutQualification: c.packFields(&ch.Qualification)}}
	case *policy.PutQualificationRun:
		return &raftv1.Change{Change: &raftv1.Change_PutQualificationRun{PutQualificationRun: c.packFields(&ch.Run)}}
	case *policy.PutDetectionMode:
		return &raftv1.Change{Change: &raftv1.Change_PutDetectionMode{PutDetectionMode: c.packFields(ch)}}
	case *policy.PutLegacyConfidence:
		return &raftv1.Change{Change: &raftv1.Change_PutLegacyConfidence{PutLegacyConfidence: c.packFields(ch)}}
	case *policy.PutLease:
		return &raftv1.Change{Change: &raftv1.Change_PutLease{PutLease: &raftv1.PutLease{}}}
	}
	if out := packFreezeOrQuarantine(ch); out != nil {
		return out
	}
	if out := packCredentialChange(ch); out != nil {
		return out
	}
	if out := packMembershipChange(ch); out != nil {
		return out
	}
	if out := packRuleQuarantine(ch); out != nil {
		return out
	}
	if m, ok := ch.(*policy.NoteMailed); ok {
		return packMailRecord(m)
	}
	if out := c.packLinkChange(ch); out != nil {
		return out
	}
	c.failUnknown("change of type", fmt.Sprintf("%T", ch))
	return nil
}

// unpackChange converts a change from its protobuf form. It records an error and returns nil for an
// unknown type.
func (c *codec) unpackChange(ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutDocument:
		return &policy.PutDocument{Document: c.unpackDocument(ch.PutDocument.GetDocument())}
	case *raftv1.Change_DeleteDocument:
		return &policy.DeleteDocument{Ref: inventory.DocumentRef{
			Kind: enumToString(c, ch.DeleteDocument.GetKind(), DocumentKinds(), "document kind"),
			Name: ch.DeleteDocument.GetName(),
		}}
	case *raftv1.Change_PutMitigation:
		return &policy.PutMitigation{Mitigation: c.unpackMitigation(ch.PutMitigation.GetMitigation())}
	case *raftv1.Change_EndMitigation:
		end := ch.EndMitigation
		return &policy.EndMitigation{
			ID: record.MitigationID(end.GetId()), Cause: enumToString(c, end.GetCause(), endCauses(), "end"),
			By: record.Principal(end.GetBy()), Note: end.GetNote(),
		}
	case *raftv1.Change_PutAttack:
		return &policy.PutAttack{Attack: c.unpackAttack(ch.PutAttack.GetAttack())}
	case *raftv1.Change_PutResult:
		return &policy.PutResult{Result: c.unpackResult(ch.PutResult.GetResult())}
	case *raftv1.Change_BeginAudit:
		return &policy.BeginAudit{}
	case *raftv1.Change_NoteDifferences:
		return &policy.NoteDifferences{Lines: ch.NoteDifferences.GetLines()}
	case *raftv1.Change_PutOrder:
		return &policy.PutOrder{Order: c.unpackPendingRequest(ch.PutOrder.GetOrder())}
	case *raftv1.Change_PutScrubberStatus:
		return &policy.PutScrubberStatus{Status: unpackFields[record.ScrubberStatus](c, ch.PutScrubberStatus)}
	case *raftv1.Change_PutException:
		return &policy.PutException{Exception: unpackFields[record.Exception](c, ch.PutException)}
	case *raftv1.Change_PutMailedAlert:
		return &policy.PutMailedAlert{Alert: unpackFields[record.MailedAlert](c, ch.PutMailedAlert)}
	case *raftv1.Change_PutProviderRequest:
		return &policy.PutProviderRequest{Request: unpackFields[record.ProviderRequest](c, ch.PutProviderRequest)}
	case *raftv1.Change_PutQualification:
		return &policy.PutQualification{Qualification: unpackFields[record.Qualification](c, ch.PutQualification)}
	case *raftv1.Change_PutQualificationRun:
		return &policy.PutQualificationRun{Run: unpackFields[record.QualificationRun](c, ch.PutQualificationRun)}
	case *raftv1.Change_PutDetectionMode:
		put := unpackFields[policy.PutDetectionMode](c, ch.PutDetectionMode)
		return &put
	case *raftv1.Change_PutLegacyConfidence:
		put := unpackFields[policy.PutLegacyConfidence](c, ch.PutLegacyConfidence)
		return &put
	case *raftv1.Change_PutLease:
		return &policy.PutLease{}
	case *raftv1.Change_NoteMailed:
		return c.unpackMailRecord(ch.NoteMailed)
	case *raftv1.Change_Link:
		return c.unpackLinkChange(ch.Link)
	}
	if out := c.unpackFreezeOrQuarantine(ch); out != nil {
		return out
	}
	if out := c.unpackCredentialChange(ch); out != nil {
		return out
	}
	if out := c.unpackMembershipChange(ch); out != nil {
		return out
	}
	if out := unpackRuleQuarantine(c, ch); out != nil {
		return out
	}
	c.failUnknown("change", "without a kind")
	return nil
}
