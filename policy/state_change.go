package policy

import (
	"fmt"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// applyChange applies one change in place. The State must not have been published yet.
func (s *State) applyChange(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutDocument:
		return s.putDocument(c)
	case *DeleteDocument:
		return s.deleteDocument(c)
	case *PutMitigation:
		if c == nil || c.Mitigation == nil {
			return fmt.Errorf("cannot store mitigation: %w", ErrBadChange)
		}
		m := *c.Mitigation
		m.Changed, m.History = s.index, record.WithEntryIndex(m.History, s.index)
		old, _ := s.Mitigation(m.ID)
		s.queueNotice(old, &m)
		return s.putMitigation(&m)
	case *EndMitigation:
		return s.endMitigation(c, e)
	case *PutAttack:
		if c == nil {
			return fmt.Errorf("cannot store attack: %w", ErrBadChange)
		}
		a := c.Attack
		a.At = s.at
		s.putAttack(&a)
		return nil
	case *PutResult:
		if c == nil || c.Result.RequestID == "" {
			return fmt.Errorf("cannot store a result without a request id: %w", ErrBadChange)
		}
		r := c.Result
		r.Index, r.At = s.index, s.at
		s.putResult(&r)
		return nil
	case *PutLease:
		s.leaseAt = s.at
		return nil
	case *BeginAudit:
		s.audit.enabled = true
		return nil
	case *NoteDifferences: // This change affects only the audit record.
		return nil
	case *PutQualification:
		return s.putQualification(c)
	case *PutQualificationRun:
		return s.putQualificationRun(c)
	case *PutDetectionMode:
		return s.putDetectionMode(c)
	case *PutLegacyConfidence:
		return s.putLegacyConfidence(c)
	case *NoteMailed:
		return s.applyMailResult(c, e)
	}
	return s.applyControlChange(c, e)
}

// applyControlChange applies changes to approval requests, the freeze, detector quarantines,
// scrubber statuses, exceptions, mailed alerts and revocations, and dispatches the remaining change
// types. It continues the switch in applyChange.
func (s *State) applyControlChange(c Change, e Entry) error {
	switch c := c.(type) {
	case *PutOrder:
		if c == nil {
			return fmt.Errorf("cannot store approval request: %w", ErrBadChange)
		}
		o := c.Order
		o.Changed = s.index
		return s.putRequest(&o)
	case *PutFreeze:
		if c == nil {
			return fmt.Errorf("cannot store freeze: %w", ErrBadChange)
		}
		f := c.Freeze
		f.Since = s.at
		s.freeze = &f
		return nil
	case *EndFreeze:
		s.freeze = nil
		return nil
	case *PutQuarantine:
		if c == nil {
			return fmt.Errorf("cannot store quarantine: %w", ErrBadChange)
		}
		q := c.Quarantine
		q.Since = s.at
		return s.putQuarantine(q)
	case *EndQuarantine:
		if c == nil {
			return fmt.Errorf("cannot end quarantine: %w", ErrBadChange)
		}
		s.quarantines.Remove([]byte(c.Source))
		return nil
	case *PutScrubberStatus:
		return s.putScrubberStatus(c)
	case *PutException:
		return s.putException(c)
	case *PutMailedAlert:
		return s.putMailedAlert(c)
	case *RevokeCertificate:
		return s.revokeCertificate(c)
	case *RevokeSignIns:
		return s.revokeSignIns(c)
	}
	switch c.(type) {
	case *PutQuarantinedRule, *EndQuarantinedRule:
		return s.applyRuleQuarantineChange(c, e)
	case *NoteLinkDay, *PutLinks, *PutLinkPlan, *PutLinkBlock, *PutLetter:
		return s.applyLinkChange(c)
	}
	return s.applyMembershipChange(c, e)
}

func (s *State) putDocument(c *PutDocument) error {
	if c == nil || inventory.RefOf(c.Document).Name == "" {
		return fmt.Errorf("cannot store a document without a name: %w", ErrBadChange)
	}
	if err := s.inv.Put(c.Document); err != nil {
		return err
	}
	s.resetDocumentCaches(inventory.RefOf(c.Document).Kind)
	return nil
}

// resetDocumentCaches discards the caches that depend on documents of kind k.
func (s *State) resetDocumentCaches(k inventory.DocumentKind) {
	s.speakerInventory = &speakerInventory{}
	if k == inventory.KindPolicy {
		s.policyCache = &compiledPolicies{}
	}
}

func (s *State) deleteDocument(c *DeleteDocument) error {
	if c == nil {
		return fmt.Errorf("cannot delete document: %w", ErrBadChange)
	}
	if err := s.inv.Remove(c.Ref); err != nil {
		return fmt.Errorf("%w: %w", ErrBadChange, err)
	}
	if c.Ref.Kind == inventory.KindScrubber {
		s.scrubbers.Remove([]byte(c.Ref.Name))
	}
	s.resetDocumentCaches(c.Ref.Kind)
	return nil
}
