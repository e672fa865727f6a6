package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// Record is one element of a State's snapshot.
//
// The implementations are *MetaRecord, *RouteRecord, *AuditRecord, *PutDocument, *PutMitigation,
// *PutAttack, *PutResult, *PutOrder, *PutFreeze, *PutQuarantine, *PutToken, *PutMember,
// *PutQuarantinedRule, *RevokeSignIns, *RevokeCertificate, *PutScrubberStatus, *PutException,
// *PutMailedAlert, *PutQualification, *PutQualificationRun, *PutDetectionMode,
// *PutLegacyConfidence, *PutLinks, *PutLinkPlan, *PutLinkBlock and *PutLetter.
type Record interface{ isRecord() }

// MetaRecord is the first record of a State.
type MetaRecord struct {
	Index   record.Index
	At      time.Time
	LeaseAt time.Time
	NextID  record.MitigationID
	// NextOrder is the last ApprovalID that was assigned, or 0 if none has been.
	NextOrder record.ApprovalID
	// Level is the cluster level, or 0 if it was never raised.
	Level Level
	// Count is the number of records that follow. It lets Restore reject a truncated snapshot.
	Count uint64
}

// RouteRecord stores the data of a route that cannot be derived from the mitigations: the index of
// its last change.
type RouteRecord struct {
	Key     flowspec.Key
	Changed record.Index
}

func (*MetaRecord) isRecord()    {}
func (*RouteRecord) isRecord()   {}
func (*PutDocument) isRecord()   {}
func (*PutMitigation) isRecord() {}
func (*PutAttack) isRecord()     {}
func (*PutResult) isRecord()     {}

// Records yields the complete contents of s in a fixed order, starting with the MetaRecord, the
// documents, the mitigations and the routes. Equal States yield equal records.
func (s *State) Records() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		count := s.requests.N + s.mitigations.N + s.routes.N + s.attacks.N + s.results.N + s.inv.Count() + s.quarantines.N + s.tokens.N + s.members.N +
			s.quarantinedRules.N + s.signInRevocations.N + s.revokedCertificates.N + s.scrubbers.N + s.exceptions.N + s.mailedAlerts.N + s.linkRecordCount()
		if s.freeze != nil {
			count++
		}
		if s.qualificationRun != nil {
			count++
		}
		count += s.audit.n + s.qualifications.N + s.modes.N + s.legacyConfidence.N
		if !yield(&MetaRecord{Index: s.index, At: s.at, LeaseAt: s.leaseAt, NextID: s.nextID, NextOrder: s.nextApprovalID - 1, Level: s.level, Count: uint64(count)}) {
			return
		}
		for _, k := range inventory.AllDocumentKinds() {
			for d := range s.Documents(k) {
				if !yield(&PutDocument{Document: d}) {
					return
				}
			}
		}
		for m := range s.Mitigations() {
			if !yield(&PutMitigation{Mitigation: m}) {
				return
			}
		}
		for k, r := range s.Routes() {
			if !yield(&RouteRecord{Key: k, Changed: r.Changed}) {
				return
			}
		}
		for a := range s.attacks.Values() {
			if !yield(&PutAttack{Attack: *a}) {
				return
			}
		}
		if s.yieldRequestRecords(yield) && s.yieldAuditRecords(yield) && s.yieldLinkRecords(yield) && s.yieldQualificationRecords(yield) && s.yieldDetectionRecords(yield) {
			s.yieldControlRecords(yield)
		}
	}
}

// yieldRequestRecords yields the snapshot records of the write results and the PendingRequests. It
// returns false if yield stopped the iteration.
func (s *State) yieldRequestRecords(yield func(Record) bool) bool {
	for r := range s.results.Values() {
		if !yield(&PutResult{Result: *r}) {
			return false
		}
	}
	for o := range s.Orders() {
		if !yield(&PutOrder{Order: *o}) {
			return false
		}
	}
	return true
}

// yieldControlRecords yields the snapshot records of the freeze, quarantines, tokens, members,
// revocations, scrubber statuses, mailed alerts and exceptions.
func (s *State) yieldControlRecords(yield func(Record) bool) {
	if s.freeze != nil && !yield(&PutFreeze{Freeze: *s.freeze}) {
		return
	}
	for q := range s.quarantines.Values() {
		if !yield(&PutQuarantine{Quarantine: *q}) {
			return
		}
	}
	for t := range s.tokens.Values() {
		if !yield(&PutToken{Token: *t}) {
			return
		}
	}
	for m := range s.members.Values() {
		if !yield(&PutMember{Member: *m}) {
			return
		}
	}
	for u := range s.quarantinedRules.Values() {
		if !yield(&PutQuarantinedRule{Rule: *u}) {
			return
		}
	}
	for r := range s.signInRevocations.Values() {
		if !yield(r) {
			return
		}
	}
	for st := range s.scrubbers.Values() {
		if !yield(&PutScrubberStatus{*st}) {
			return
		}
	}
	for r := range s.revokedCertificates.Values() {
		if !yield(r) {
			return
		}
	}
	for r := range s.mailedAlerts.Values() {
		if !yield(r) {
			return
		}
	}
	for r := range s.exceptions.Values() {
		if !yield(r) {
			return
		}
	}
}

// Restore builds a State from records in the order in which Records yields them. The result yields
// the same records again. Restore returns an error if the records are inconsistent or if rs yields
// an error.
func Restore(rs iter.Seq2[Record, error]) (s *State, err error) {
	defer func() { // As in Apply, an unreadable snapshot must not crash the process.
		if r := recover(); r != nil {
			s, err = nil, fmt.Errorf("cannot restore state: %w: %v", ErrBadChange, r)
		}
	}()
	b := &restorer{s: NewState()}
	b.s.inv.Own()
	for r, err := range rs {
		if err != nil {
			return nil, fmt.Errorf("cannot restore state: %w", err)
		}
		if err := b.add(r); err != nil {
			return nil, fmt.Errorf("cannot restore state: record %d: %w", b.n, err)
		}
		b.n++
	}
	if err := b.verifyAndSetNextIDs(); err != nil {
		return nil, fmt.Errorf("cannot restore state: %w", err)
	}
	b.s.recountTableEntries()
	b.s.commit()
	return b.s, nil
}

// restorer builds a State from snapshot records.
type restorer struct {
	s      *State
	meta   *MetaRecord
	n      uint64 // records read, including the MetaRecord
	routes int    // route records read
}

func (b *restorer) add(r Record) error {
	if m, ok := r.(*MetaRecord); ok {
		if b.n != 0 || m == nil {
			return fmt.Errorf("the meta record must come first and only once: %w", ErrOrder)
		}
		b.meta = m
		b.s.index = m.Index
		b.s.at = m.At
		b.s.leaseAt = m.LeaseAt
		b.s.level = m.Level
		return nil
	}
	if b.meta == nil {
		return fmt.Errorf("the meta record must come first: %w", ErrOrder)
	}
	if a, ok := r.(*AuditRecord); ok {
		return b.addAuditRecord(a)
	}
	switch r := r.(type) {
	case *PutDocument:
		return b.s.putDocument(r)
	case *PutMitigation:
		return b.addMitigation(r)
	case *PutQualification:
		return b.s.putQualification(r)
	case *PutQualificationRun:
		return b.s.putQualificationRun(r)
	case *PutDetectionMode:
		return b.s.putDetectionMode(r)
	case *PutLegacyConfidence:
		return b.s.putLegacyConfidence(r)
	case *RouteRecord:
		return b.addRoute(r)
	case *PutAttack:
		if r == nil {
			return fmt.Errorf("empty attack record: %w", ErrBadChange)
		}
		a := r.Attack
		b.s.putAttack(&a)
		return nil
	case *PutResult:
		if r == nil || r.Result.RequestID == "" {
			return fmt.Errorf("result without a request id: %w", ErrBadChange)
		}
		res := r.Result
		b.s.putResult(&res)
		return nil
	}
	return b.addControlRecord(r)
}

// addControlRecord restores the record types that add does not handle itself, such as the freeze,
// quarantines, approval requests, tokens, members and link data.
func (b *restorer) addControlRecord(r Record) error {
	switch r := r.(type) {
	case *PutFreeze:
		if r == nil {
			return fmt.Errorf("empty freeze record: %w", ErrBadChange)
		}
		f := r.Freeze
		b.s.freeze = &f
		return nil
	case *PutQuarantine:
		if r == nil {
			return fmt.Errorf("empty quarantine record: %w", ErrBadChange)
		}
		return b.s.putQuarantine(r.Quarantine)
	case *PutOrder:
		if r == nil {
			return fmt.Errorf("empty approval request record: %w", ErrBadChange)
		}
		o := r.Order
		return b.s.putRequest(&o)
	case *PutToken:
		if r == nil {
			return fmt.Errorf("empty token record: %w", ErrBadChange)
		}
		t := r.Token
		return b.s.putToken(&t)
	case *PutMember:
		if r == nil || r.Member.Name == "" {
			return fmt.Errorf("member without a name: %w", ErrBadChange)
		}
		m := r.Member
		b.s.members.Set([]byte(m.Name), &m)
		return nil
	case *PutQuarantinedRule:
		if r == nil {
			return fmt.Errorf("empty rule quarantine record: %w", ErrBadChange)
		}
		u := r.Rule
		return b.s.putQuarantinedRule(&u)
	case *PutScrubberStatus:
		return b.s.putScrubberStatus(r)
	case *PutException:
		return b.s.putException(r)
	case *PutMailedAlert:
		return b.s.putMailedAlert(r)
	case *RevokeCertificate:
		return b.s.revokeCertificate(r)
	case *RevokeSignIns:
		if r == nil {
			return fmt.Errorf("empty sign-in revocation record: %w", ErrBadChange)
		}
		return b.s.putRevokedSignIns(r)
	case *PutLinks, *PutLinkPlan, *PutLinkBlock, *PutLetter:
		if c, ok := r.(Change); ok {
			return b.s.applyLinkChange(c)
		}
	}
	return fmt.Errorf("record of type %T: %w", r, ErrUnknownChange)
}

func (b *restorer) addMitigation(r *PutMitigation) error {
	if r == nil || r.Mitigation == nil {
		return fmt.Errorf("empty mitigation record: %w", ErrBadChange)
	}
	if b.routes > 0 {
		return fmt.Errorf("mitigation record after route records: %w", ErrOrder)
	}
	m := *r.Mitigation
	return b.s.putMitigation(&m)
}

func (b *restorer) addRoute(r *RouteRecord) error {
	if r == nil {
		return fmt.Errorf("empty route record: %w", ErrBadChange)
	}
	old, ok := b.s.routes.Get([]byte(r.Key))
	if !ok {
		return fmt.Errorf("no mitigation has the route %q: %w", r.Key, ErrIncomplete)
	}
	next := *old
	next.changed = r.Changed
	b.s.routes.Set([]byte(r.Key), &next)
	b.routes++
	return nil
}

// verifyAndSetNextIDs verifies that the restored records are complete, and sets the next IDs from
// the MetaRecord.
func (b *restorer) verifyAndSetNextIDs() error {
	switch {
	case b.meta == nil:
		return fmt.Errorf("no records: %w", ErrIncomplete)
	case b.n-1 != b.meta.Count:
		return fmt.Errorf("found %d records, expected %d: %w", b.n-1, b.meta.Count, ErrIncomplete)
	case b.routes != b.s.routes.N:
		return fmt.Errorf("%d route records for %d routes: %w", b.routes, b.s.routes.N, ErrIncomplete)
	case b.meta.NextID < b.s.nextID:
		return fmt.Errorf("the next mitigation ID is %d, but ID %d is already in use: %w", b.meta.NextID, b.s.nextID-1, ErrIncomplete)
	}
	b.s.nextID = b.meta.NextID
	b.s.nextApprovalID = max(b.s.nextApprovalID, b.meta.NextOrder+1)
	return nil
}
