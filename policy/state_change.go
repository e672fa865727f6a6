package policy

import (
	"cmp"
	"fmt"
	"reflect"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// applyChange applies one change in place. The State must not have been published yet.
func (s *State) applyChange(c Change, e Entry) error {
	if err := checkNotNil(c); err != nil {
		return err
	}
	return c.applyTo(s, e)
}

// checkNotNil returns an error if a change or record is nil or a nil pointer.
func checkNotNil(v any) error {
	switch {
	case v == nil:
		return ErrUnknownChange
	case reflect.ValueOf(v).IsNil():
		return fmt.Errorf("empty %T: %w", v, ErrBadChange)
	}
	return nil
}

func (c *PutDocument) applyTo(s *State, _ Entry) error {
	if inventory.RefOf(c.Document).Name == "" {
		return fmt.Errorf("cannot store a document without a name: %w", ErrBadChange)
	}
	if err := s.inv.Put(c.Document); err != nil {
		return err
	}
	s.resetDocumentCaches(inventory.RefOf(c.Document).Kind)
	return nil
}

func (c *PutDocument) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *DeleteDocument) applyTo(s *State, _ Entry) error {
	if err := s.inv.Remove(c.Ref); err != nil {
		return fmt.Errorf("%w: %w", ErrBadChange, err)
	}
	if c.Ref.Kind == inventory.KindScrubber {
		s.scrubbers.Remove([]byte(c.Ref.Name))
	}
	s.resetDocumentCaches(c.Ref.Kind)
	return nil
}

func (c *PutMitigation) applyTo(s *State, _ Entry) error {
	if c.Mitigation == nil {
		return fmt.Errorf("cannot store mitigation: %w", ErrBadChange)
	}
	m := *c.Mitigation
	m.Changed, m.History = s.index, record.WithEntryIndex(m.History, s.index)
	old, _ := s.Mitigation(m.ID)
	s.queueNotice(old, &m)
	return s.putMitigation(&m)
}

func (c *PutMitigation) restoreTo(b *restorer) error {
	if c.Mitigation == nil {
		return fmt.Errorf("empty mitigation record: %w", ErrBadChange)
	}
	if b.routes > 0 {
		return fmt.Errorf("mitigation record after route records: %w", ErrOrder)
	}
	m := *c.Mitigation
	return b.s.putMitigation(&m)
}

// applyTo replaces the stored mitigation with a copy in phase Over, and queues a notice to
// the customer if one is needed.
func (c *EndMitigation) applyTo(s *State, e Entry) error {
	old, ok := s.mitigations.Get(table.NumberKey(uint64(c.ID)))
	if !ok || old.Phase == record.Over {
		return fmt.Errorf("cannot end mitigation %d, which is not active: %w", c.ID, ErrBadChange)
	}
	if c.Cause == "" {
		return fmt.Errorf("cannot end mitigation %d without a cause: %w", c.ID, ErrBadChange)
	}
	m := *old.Mitigation
	m.Finish(c.Cause, cmp.Or(c.Note, e.Reason), s.at, cmp.Or(c.By, e.By))
	m.Changed = s.index
	s.queueNotice(old.Mitigation, &m)
	s.replaceMitigation(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	return nil
}

func (c *PutAttack) applyTo(s *State, _ Entry) error {
	a := c.Attack
	a.At = s.at
	s.putAttack(&a)
	return nil
}

func (c *PutAttack) restoreTo(b *restorer) error {
	a := c.Attack
	b.s.putAttack(&a)
	return nil
}

func (c *PutResult) applyTo(s *State, _ Entry) error {
	if c.Result.RequestID == "" {
		return fmt.Errorf("cannot store a result without a request id: %w", ErrBadChange)
	}
	r := c.Result
	r.Index, r.At = s.index, s.at
	s.putResult(&r)
	return nil
}

func (c *PutResult) restoreTo(b *restorer) error {
	if c.Result.RequestID == "" {
		return fmt.Errorf("result without a request id: %w", ErrBadChange)
	}
	res := c.Result
	b.s.putResult(&res)
	return nil
}

func (*PutLease) applyTo(s *State, _ Entry) error {
	s.leaseAt = s.at
	return nil
}

// resetDocumentCaches discards the caches that depend on documents of kind k.
func (s *State) resetDocumentCaches(k inventory.DocumentKind) {
	s.speakerInventory = &speakerInventory{}
	if k == inventory.KindPolicy {
		s.policyCache = &compiledPolicies{}
	}
}
