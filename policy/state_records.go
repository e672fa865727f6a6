package policy

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// Record is one element of a State's snapshot.
type Record interface {
	// restoreTo adds the record to the State that b builds. Unlike Change.applyTo, it keeps the times
	// and indexes that the record holds.
	restoreTo(b *restorer) error
}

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

func (r *MetaRecord) restoreTo(b *restorer) error {
	if b.n != 0 {
		return fmt.Errorf("the meta record must come first and only once: %w", ErrOrder)
	}
	b.meta = r
	b.s.index = r.Index
	b.s.at = r.At
	b.s.leaseAt = r.LeaseAt
	b.s.level = r.Level
	return nil
}

func (r *RouteRecord) restoreTo(b *restorer) error {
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

// Records yields the complete contents of s in a fixed order, starting with the MetaRecord, the
// documents, the mitigations and the routes. Equal States yield equal records.
func (s *State) Records() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		sections := s.snapshotSections()
		meta := &MetaRecord{Index: s.index, At: s.at, LeaseAt: s.leaseAt, NextID: s.nextID, NextOrder: s.nextApprovalID - 1, Level: s.level}
		for _, section := range sections {
			meta.Count += uint64(section.count)
		}
		if !yield(meta) {
			return
		}
		for _, section := range sections {
			for r := range section.records {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// snapshotSection holds the records of one kind in a snapshot.
type snapshotSection struct {
	count   int
	records iter.Seq[Record]
}

// snapshotSections lists all that a snapshot stores. The other tables of s are indexes, which
// Restore rebuilds. The digest depends on this order, so a new section goes at the end.
func (s *State) snapshotSections() []snapshotSection {
	return []snapshotSection{
		{s.inv.Count(), s.documentRecords},
		tableSection(&s.mitigations, func(m *keyedMitigation) Record { return &PutMitigation{m.Mitigation} }),
		tableSection(&s.routes, func(r *route) Record { return &RouteRecord{Key: r.key, Changed: r.changed} }),
		tableSection(&s.attacks, func(a *record.Attack) Record { return &PutAttack{*a} }),
		tableSection(&s.results, func(r *Result) Record { return &PutResult{*r} }),
		tableSection(&s.requests, func(r *record.PendingRequest) Record { return &PutOrder{*r} }),
		sectionOf(s.audit.n, s.AuditFrom(0), asRecord),
		{s.ledgerRecordCount(), s.ledgerRecords},
		tableSection(&s.linkPlans, func(p *links.Plan) Record { return &PutLinkPlan{*p} }),
		tableSection(&s.linkBlocks, func(b *links.Block) Record { return &PutLinkBlock{*b} }),
		tableSection(&s.letters, func(l *links.Letter) Record { return &PutLetter{*l} }),
		tableSection(&s.qualifications, asRecord),
		optionalSection(s.qualificationRun, func(r *record.QualificationRun) Record { return &PutQualificationRun{*r} }),
		tableSection(&s.modes, asRecord),
		tableSection(&s.legacyConfidence, asRecord),
		optionalSection(s.freeze, func(f *record.Freeze) Record { return &PutFreeze{*f} }),
		tableSection(&s.quarantines, func(q *record.Quarantine) Record { return &PutQuarantine{*q} }),
		tableSection(&s.tokens, func(t *record.Token) Record { return &PutToken{*t} }),
		tableSection(&s.members, func(m *record.Member) Record { return &PutMember{*m} }),
		tableSection(&s.quarantinedRules, func(r *QuarantinedRule) Record { return &PutQuarantinedRule{*r} }),
		tableSection(&s.signInRevocations, asRecord),
		tableSection(&s.scrubbers, func(st *record.ScrubberStatus) Record { return &PutScrubberStatus{*st} }),
		tableSection(&s.revokedCertificates, asRecord),
		tableSection(&s.mailedAlerts, asRecord),
		tableSection(&s.exceptions, asRecord),
		tableSection(&s.providerRequests, asRecord),
	}
}

func sectionOf[V any](count int, values iter.Seq[V], toRecord func(V) Record) snapshotSection {
	return snapshotSection{count, func(yield func(Record) bool) {
		values(func(v V) bool { return yield(toRecord(v)) })
	}}
}

func tableSection[V any](t *table.Table[V], toRecord func(V) Record) snapshotSection {
	return sectionOf(t.N, t.Values(), toRecord)
}

// optionalSection returns a section with one record, or with none if v is nil.
func optionalSection[V any](v *V, toRecord func(*V) Record) snapshotSection {
	var values []*V
	if v != nil {
		values = append(values, v)
	}
	return sectionOf(len(values), slices.Values(values), toRecord)
}

// asRecord is the conversion for values that are records already.
func asRecord[R Record](r R) Record { return r }

func (s *State) documentRecords(yield func(Record) bool) {
	for _, k := range inventory.AllDocumentKinds() {
		for d := range s.Documents(k) {
			if !yield(&PutDocument{Document: d}) {
				return
			}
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
	if meta, _ := r.(*MetaRecord); b.meta == nil && meta == nil {
		return fmt.Errorf("the meta record must come first: %w", ErrOrder)
	}
	if err := checkNotNil(r); err != nil {
		return err
	}
	return r.restoreTo(b)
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
