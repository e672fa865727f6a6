package policy

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// AuditKept is the minimum number of audit records that a State retains once the chain has reached
// that length.
const AuditKept = 10_000

// auditChunkSize is the number of audit records that are evicted at a time. On every node, chunks
// end at sequence numbers that are multiples of it.
const auditChunkSize = 500

// maxAuditObjects limits the number of objects that one audit record names. Further objects are
// only counted.
const maxAuditObjects = 8

// auditVersion is the prefix of the hashed data of an audit record. It must change if the hashing
// scheme changes, but existing records must keep the old value.
const auditVersion = "tidegate audit 1\n"

// AuditRecord is one element of the audit hash chain. It describes a log item that changed the
// State, with its author, time and reason.
//
// Hash covers all other fields and, through Prev, all earlier records, so that no record can be
// changed, removed or reordered undetected. All fields are derived from the log entry, so every
// node and every version produces the same record.
type AuditRecord struct {
	Seq uint64 // consecutive, starting at 1
	// Index is the index of the log entry. The records of the items in one batch share it.
	Index record.Index
	At    time.Time
	By    record.Principal
	// RequestID is empty for signals and for the leader's own actions.
	RequestID RequestID
	Reason    string
	// Kinds lists the types of the changes, in order of first appearance.
	Kinds []AuditKind
	// Objects names up to 8 distinct changed objects, in the form Kind/name.
	Objects []string
	More    int      // changes to objects after Objects was full
	Digest  [32]byte // SHA-256 of the item's bytes in the log
	// Prev is the Hash of the previous record. It is zero for the first record.
	Prev [32]byte
	Hash [32]byte
	// Differences lists up to 100 field-level changes to documents. It is empty in a cluster below
	// LevelRelease.
	Differences []string `level:"3"`
}

// AuditKind counts the changes of one type in a log item. Kind is the type's name in hashedNames,
// such as "PutDocument".
type AuditKind struct {
	Kind  string
	Count int
}

// Sum computes the expected value of r.Hash from the other fields.
func (r *AuditRecord) Sum() [32]byte {
	b := make([]byte, 0, 256+len(r.Reason))
	b = append(b, auditVersion...)
	b = append(b, r.Prev[:]...)
	b = binary.AppendUvarint(b, r.Seq)
	b = binary.AppendUvarint(b, uint64(r.Index))
	b = table.AppendTime(b, r.At)
	b = table.AppendText(b, string(r.By))
	b = table.AppendText(b, string(r.RequestID))
	b = table.AppendText(b, r.Reason)
	b = binary.AppendUvarint(b, uint64(len(r.Kinds)))
	for _, k := range r.Kinds {
		b = binary.AppendUvarint(table.AppendText(b, k.Kind), uint64(k.Count))
	}
	b = binary.AppendUvarint(b, uint64(len(r.Objects)))
	for _, o := range r.Objects {
		b = table.AppendText(b, o)
	}
	b = binary.AppendUvarint(b, uint64(r.More))
	b = append(b, r.Digest[:]...)
	for _, d := range r.Differences {
		// The field Differences is newer than the hashing scheme. Its length is not hashed, so that
		// a record without differences keeps its old hash.
		b = table.AppendText(b, d)
	}
	return sha256.Sum256(b)
}

// Follows reports whether r directly follows prev in the chain. If prev is nil, it reports whether
// r is the first record. It does not verify r.Hash; use Sum for that.
func (r *AuditRecord) Follows(prev *AuditRecord) bool {
	if prev == nil {
		return r.Seq == 1 && r.Prev == [32]byte{}
	}
	return r.Seq == prev.Seq+1 && r.Prev == prev.Hash
}

// restoreTo rejects a record that breaks the hash chain, because that means that the history in the
// snapshot was altered.
func (r *AuditRecord) restoreTo(b *restorer) error {
	if r.Seq == 0 || r.Hash != r.Sum() {
		return fmt.Errorf("audit record does not match its stored hash: %w", ErrBadChange)
	}
	last := b.s.audit.last()
	if last != nil && !r.Follows(last) {
		return fmt.Errorf("audit record %d does not follow record %d: %w", r.Seq, last.Seq, ErrBadChange)
	}
	b.s.audit.enabled = true
	b.s.audit.add(r)
	return nil
}

// BeginAudit starts the audit chain, and the item that contains it becomes the first record. A new
// cluster has it in its first entry. An older cluster gets it when it is raised to LevelMembers.
type BeginAudit struct{}

func (*BeginAudit) applyTo(s *State, _ Entry) error {
	s.audit.enabled = true
	return nil
}

// NoteDifferences adds a description of document changes to the audit record of the log item that
// contains it. The leader writes the text, so that it is the same on every node.
type NoteDifferences struct{ Lines []string }

// applyTo does nothing, because this change affects only the audit record.
func (*NoteDifferences) applyTo(*State, Entry) error { return nil }

// auditTrail holds the newest part of the audit chain. It is a persistent data structure: an
// extended trail shares its records with the original, and two trails may grow from the same one,
// as happens when an entry is applied tentatively before it is committed.
type auditTrail struct {
	enabled   bool
	chunks    [][]*AuditRecord // completed chunks, oldest first
	openChunk *auditNode       // newest node of the incomplete chunk
	n         int              // total number of records
}

// auditNode is an element of the linked list that holds the incomplete chunk of an auditTrail.
type auditNode struct {
	*AuditRecord
	prev *auditNode
	n    int // list length up to this node
}

// last returns the newest record, or nil if the trail is empty.
func (t *auditTrail) last() *AuditRecord {
	switch {
	case t.openChunk != nil:
		return t.openChunk.AuditRecord
	case len(t.chunks) > 0:
		run := t.chunks[len(t.chunks)-1]
		return run[len(run)-1]
	}
	return nil
}

// add appends r, which must follow the last record. When r completes a chunk, the oldest chunk is
// evicted, provided that at least AuditKept records remain.
func (t *auditTrail) add(r *AuditRecord) {
	link := &auditNode{AuditRecord: r, prev: t.openChunk, n: 1}
	if t.openChunk != nil {
		link.n += t.openChunk.n
	}
	t.openChunk = link
	t.n++
	if r.Seq%auditChunkSize != 0 {
		return
	}
	runs := slices.Clone(t.chunks)
	if t.n-auditChunkSize >= AuditKept && len(runs) > 0 {
		t.n -= len(runs[0])
		runs = runs[1:]
	}
	t.chunks, t.openChunk = append(runs, link.records()), nil
}

// records returns the records of the list that ends at l, oldest first.
func (l *auditNode) records() []*AuditRecord {
	if l == nil {
		return nil
	}
	out := make([]*AuditRecord, l.n)
	for ; l != nil; l = l.prev {
		out[l.n-1] = l.AuditRecord
	}
	return out
}

// appendAuditRecord appends a record for the item e if the audit chain has started. It skips
// entries without a digest, which are not part of the log: Decide uses them to try out changes.
func (s *State) appendAuditRecord(e Entry, cs []Change) {
	if !s.audit.enabled || e.Digest == [32]byte{} {
		return
	}
	r := &AuditRecord{
		Seq: 1, Index: s.index, At: s.at, By: e.By, RequestID: e.RequestID, Reason: e.Reason, Digest: e.Digest,
		Kinds: make([]AuditKind, 0, min(len(cs), 4)),
	}
	if last := s.audit.last(); last != nil {
		r.Seq, r.Prev = last.Seq+1, last.Hash
	}
	for _, c := range cs {
		r.addChange(c)
	}
	r.Hash = r.Sum()
	s.audit.add(r)
}

// addChange adds the type of c and the object that it changes to r.
func (r *AuditRecord) addChange(c Change) {
	kind := hashedNames[reflect.TypeOf(c)]
	if i := slices.IndexFunc(r.Kinds, func(k AuditKind) bool { return k.Kind == kind }); i >= 0 {
		r.Kinds[i].Count++
	} else {
		r.Kinds = append(r.Kinds, AuditKind{kind, 1})
	}
	if n, ok := c.(*NoteDifferences); ok {
		r.Differences = append(r.Differences, n.Lines...)
	}
	o := auditObject(c)
	switch {
	case o == "":
	case len(r.Objects) == maxAuditObjects:
		r.More++
	case !slices.Contains(r.Objects, o):
		r.Objects = append(r.Objects, o)
	}
}

// auditObject returns the name of the object that c changes, or "" if there is none. The result is
// hashed into the audit chain, so it must never change for an existing change type. A new change
// type must implement its own auditObject method from its first release.
func auditObject(c Change) string {
	switch c := c.(type) {
	case *PutDocument:
		ref := inventory.RefOf(c.Document)
		return string(ref.Kind) + "/" + ref.Name
	case *DeleteDocument:
		return string(c.Ref.Kind) + "/" + c.Ref.Name
	case *PutMitigation:
		return mitigationObject(c.Mitigation.ID)
	case *EndMitigation:
		return mitigationObject(c.ID)
	case *PutAttack:
		return "Attack/" + c.Attack.Source + "/" + c.Attack.AttackID
	case *PutQuarantine:
		return "Detector/" + c.Quarantine.Source
	case *EndQuarantine:
		return "Detector/" + c.Source
	case interface{ auditObject() string }:
		return c.auditObject()
	}
	return ""
}

func mitigationObject(id record.MitigationID) string {
	return "Mitigation/M" + strconv.FormatUint(uint64(id), 10)
}

// AuditOutcome describes the outcome of the log item that the audit record r stands for, as far as
// the State still has the data. For a write request, it returns the reason code of the stored
// result, which is kept for a day. Otherwise it reports what happened to the mitigations and
// approval requests that r names, or "" if that is unknown. The text is for display and is not part
// of the audit chain.
func (s *State) AuditOutcome(r *AuditRecord) string {
	if r.RequestID != "" {
		if res, ok := s.Result(r.RequestID); ok && res.Index == r.Index {
			return string(res.Verdict.Reason.Code)
		}
	}
	var out []string
	note := func(what string) {
		if what != "" && !slices.Contains(out, what) {
			out = append(out, what)
		}
	}
	for _, o := range r.Objects {
		kind, name, _ := strings.Cut(o, "/")
		if len(name) < 2 {
			continue
		}
		id, err := strconv.ParseUint(name[1:], 10, 64)
		if err != nil {
			continue
		}
		switch kind {
		case "Mitigation":
			if m, ok := s.Mitigation(record.MitigationID(id)); ok {
				note(outcomeAt(m, r.Index))
			}
		case "Approval":
			if a, ok := s.Order(record.ApprovalID(id)); ok && a.Changed == r.Index {
				note(string(a.Status))
			}
		}
	}
	return strings.Join(out, " ")
}

// outcomeAt returns the end cause or the kind of the last event that the entry at index i recorded
// for m, or "" if there is none.
func outcomeAt(m *record.Mitigation, i record.Index) string {
	if m.Phase == record.Over && m.Changed == i {
		return string(m.End)
	}
	for _, ev := range slices.Backward(m.History) {
		if ev.Index == i {
			return string(ev.What)
		}
	}
	return ""
}

// AuditHead returns the newest record of the audit chain, and whether the chain has begun.
func (s *State) AuditHead() (head *AuditRecord, begun bool) { return s.audit.last(), s.audit.enabled }

// AuditFrom yields the retained audit records whose sequence number is at least seq, in order.
func (s *State) AuditFrom(seq uint64) iter.Seq[*AuditRecord] {
	return func(yield func(*AuditRecord) bool) {
		for _, run := range s.audit.chunks {
			if run[len(run)-1].Seq < seq {
				continue
			}
			for _, r := range run[max(int64(seq)-int64(run[0].Seq), 0):] {
				if !yield(r) {
					return
				}
			}
		}
		if s.audit.openChunk == nil || s.audit.openChunk.Seq < seq {
			return
		}
		for _, r := range s.audit.openChunk.records() {
			if r.Seq >= seq && !yield(r) {
				return
			}
		}
	}
}
