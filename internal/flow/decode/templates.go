package decode

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// These limits apply to each exporter, and are far above the values seen in practice.
const (
	maxTemplates = 1024
	// maxFields limits the fields of one template. Probes that inspect applications use about 100.
	maxFields = 512
	// maxPendingSize limits the octets of data sets that wait for their template.
	maxPendingSize  = 256 << 10
	maxTemplateWait = 30 * time.Second
)

// variableFieldLength is the field length in a template that marks a variable-length field, whose
// actual length precedes each value (RFC 7011 section 7).
const variableFieldLength = 0xffff

// session identifies a series of messages that has its own templates and options (RFC 7011 section
// 8).
type session struct {
	domain  uint32
	version uint16
	// port is the sender's UDP port. The latest template or rate from any port is stored under port
	// 0, because some exporters send templates or options from a different port than their flows.
	// When an entry from another port replaces it, the old entry is kept under its own port,
	// because two exporting processes may share an address.
	port uint16
}

func (s session) anyPort() session {
	s.port = 0
	return s
}

type templateKey struct {
	session
	id uint16
}

type field struct {
	element, length uint16
	slot            slot
}

// template describes the layout of the records in a data set.
type template struct {
	fields        []field
	present       slotSet
	minRecordSize int // octets
	fixedLength   bool
	isOptions     bool

	port     uint16
	lastSeen time.Time
	changes  changeCounter
	// replaced is the previous template with the same ID. It is kept only if datagrams are
	// unordered, because late datagrams still use it, and so may another router with the same
	// address.
	replaced *template
	// activeTimeout and inactiveTimeout are the timeouts from the last options record with this
	// template.
	activeTimeout, inactiveTimeout time.Duration
}

// memorySize returns the approximate memory of t in octets, or 0 if t is nil.
func (t *template) memorySize() int {
	if t == nil {
		return 0
	}
	return 192 + 6*cap(t.fields) + t.replaced.memorySize()
}

// fitsSetLength reports whether the length of a data set equals a whole number of the template's
// records plus padding. It is always true for a template with variable-length fields.
func (t *template) fitsSetLength(records []byte) bool {
	return !t.fixedLength || len(records)%t.minRecordSize < 4
}

var errTemplateTruncated = errors.New("a template is truncated")

// readTemplateSet parses a template set or an options template set, and stores or withdraws its
// templates (RFC 3954 sections 5.2 and 6.1, RFC 7011 section 3.4).
func (d *Decoder) readTemplateSet(e *exporter, s session, options bool, b []byte) (err error) {
	for len(b) >= 4 {
		key := templateKey{s, binary.BigEndian.Uint16(b)}
		count := int(binary.BigEndian.Uint16(b[2:]))
		scopes := 0 // Scope fields need special handling only in NetFlow v9.
		b = b[4:]
		switch {
		case count == 0 && (!options || s.version == 10):
			// Withdrawal (RFC 7011 section 8.1) or padding.
			d.withdrawTemplate(e, key)
			continue
		case !options:
		case len(b) < 2 && key.id == 0: // padding
			return err
		case len(b) < 2:
			return errTemplateTruncated
		case s.version == 9: // NetFlow v9 specifies lengths in octets, not field counts.
			scopes = count / 4
			count = scopes + int(binary.BigEndian.Uint16(b))/4
			b = b[2:]
		default:
			b = b[2:]
		}
		if count > maxFields {
			d.withdrawTemplate(e, key)
			return fmt.Errorf("template %d has %d fields, and the limit is %d", key.id, count, maxFields)
		}
		t := template{fields: d.fields[:0], fixedLength: true, isOptions: options, port: s.port, lastSeen: d.now}
		for i := range count {
			var whole bool
			b, whole = t.readField(b, s.version, i < scopes)
			if !whole {
				return errTemplateTruncated
			}
		}
		switch {
		case key.id < firstDataSet:
		case t.minRecordSize == 0:
			d.withdrawTemplate(e, key)
			err = fmt.Errorf("the records of template %d are empty", key.id)
		case !d.storeTemplate(e, key, &t):
			err = fmt.Errorf("not enough memory for template %d: raise --memory, or list the routers with --from", key.id)
		}
	}
	return err
}

// readField appends the field specifier at the start of b to t, and returns the remaining bytes. It
// returns false if b is truncated.
func (t *template) readField(b []byte, version uint16, scope bool) (rest []byte, whole bool) {
	const enterpriseBit = 0x8000
	if len(b) < 4 {
		return nil, false
	}
	f := field{element: binary.BigEndian.Uint16(b), length: binary.BigEndian.Uint16(b[2:])}
	b = b[4:]
	switch {
	case scope:
		f.slot = scopeSlot(f.element)
	case version == 9 || f.element&enterpriseBit == 0:
		f.slot = slotOf(0, f.element)
	case len(b) < 4:
		return nil, false
	default:
		f.slot = slotOf(binary.BigEndian.Uint32(b), f.element&^enterpriseBit)
		b = b[4:]
	}
	switch f.length {
	case 0:
		// Omit empty fields, so that reading a record never takes more steps than it has octets.
		return b, true
	case variableFieldLength:
		t.minRecordSize++
		t.fixedLength = false
	default:
		t.minRecordSize += int(f.length)
	}
	t.fields = append(t.fields, f)
	t.present |= 1 << f.slot
	return b, true
}

// storeTemplate stores a copy of t, and reports whether there was enough memory. If t replaces a
// different template from another source port, the old template stays valid for that port.
func (d *Decoder) storeTemplate(e *exporter, key templateKey, t *template) bool {
	shared := templateKey{key.anyPort(), key.id}
	if key != shared {
		d.deleteTemplate(e, key)
	}
	before := e.templates[shared]
	switch {
	case before == nil:
	case before.isOptions == t.isOptions && slices.Equal(before.fields, t.fields):
		before.lastSeen = t.lastSeen
		before.port = t.port
		return true
	case before.port != t.port && before.port != 0:
		delete(e.templates, shared)
		theirs := shared
		theirs.port = before.port
		d.deleteTemplate(e, theirs)
		e.templates[theirs] = before
	default:
		t.changes = d.recordChange(e, before.changes)
		d.deleteTemplate(e, shared)
		if d.in.Unordered {
			before.replaced = nil
			t.replaced = before
		}
	}
	if len(e.templates) >= maxTemplates {
		d.evictOldTemplate(e)
	}
	kept := *t
	kept.fields = slices.Clone(t.fields)
	if !d.memory.reserve(kept.memorySize()) {
		return false
	}
	e.templates[shared] = &kept
	return true
}

// withdrawTemplate deletes the template with the given key. It also deletes the shared entry under
// port 0 if that entry came from the same source port.
func (d *Decoder) withdrawTemplate(e *exporter, key templateKey) {
	d.deleteTemplate(e, key)
	shared := templateKey{key.anyPort(), key.id}
	if t := e.templates[shared]; t != nil && t.port == key.port {
		d.deleteTemplate(e, shared)
	}
}

func (d *Decoder) deleteTemplate(e *exporter, key templateKey) {
	if t := e.templates[key]; t != nil {
		d.memory.release(t.memorySize())
		delete(e.templates, key)
	}
}

// evictOldTemplate deletes the least recently received among a few randomly chosen templates.
// Exporters resend the templates that they still use.
func (d *Decoder) evictOldTemplate(e *exporter) {
	const candidates = 16
	var oldest templateKey
	at := d.now.Add(time.Second)
	tried := 0
	for key, t := range e.templates {
		if t.lastSeen.Before(at) {
			oldest = key
			at = t.lastSeen
		}
		tried++
		if tried == candidates {
			break
		}
	}
	d.deleteTemplate(e, oldest)
}

// findTemplate returns the template for a data set, or nil if none is known. It prefers a template
// from the same source port, and accepts one from another port if the set's length fits.
func (e *exporter) findTemplate(key templateKey, records []byte) *template {
	t := e.templates[templateKey{key.anyPort(), key.id}]
	hasOldLayout := t != nil && t.replaced != nil
	if hasOldLayout && !t.fitsSetLength(records) && t.replaced.fitsSetLength(records) {
		return t.replaced
	}
	if t != nil && t.port == key.port {
		return t
	}
	if own := e.templates[key]; own != nil {
		return own
	}
	if t != nil && t.fitsSetLength(records) {
		return t
	}
	return nil
}

// pendingSet is a data set that arrived before its template.
type pendingSet struct {
	key      templateKey
	records  []byte
	received time.Time
	sent     exportTime
}

// memorySize returns the approximate memory of w in octets.
func (w *pendingSet) memorySize() int { return 96 + len(w.records) }

// Unordered datagrams may arrive before their template. For such datagrams the buffer limit is
// therefore raised to maxUnorderedPendingSize octets, until the oldest buffered set has waited for
// unorderedPendingPeriod.
const (
	maxUnorderedPendingSize = 16 << 20
	unorderedPendingPeriod  = 2 * time.Second
)

// bufferSet keeps a copy of a data set until its template arrives. It drops the set if the buffer
// or the memory budget is exhausted.
func (d *Decoder) bufferSet(e *exporter, key templateKey, records []byte) {
	w := pendingSet{key, records, d.now, e.sent}
	room := maxPendingSize
	if d.in.Unordered && len(e.pendingSets) > 0 && d.now.Sub(e.pendingSets[0].received) < unorderedPendingPeriod {
		room = maxUnorderedPendingSize
	}
	if e.pendingSize+w.memorySize() > room || !d.memory.reserveOptional(w.memorySize()) {
		d.recordDroppedSet(e)
		return
	}
	w.records = bytes.Clone(records)
	e.pendingSets = append(e.pendingSets, w)
	e.pendingSize += w.memorySize()
}

// recordDroppedSet counts a data set that was dropped because its template is missing.
func (d *Decoder) recordDroppedSet(e *exporter) {
	d.Counts.WithoutTemplate++
	e.templateMissed = d.now
}

// popReadySets removes and returns the pending sets whose templates are now known. It drops the
// sets that have waited longer than maxTemplateWait.
func (d *Decoder) popReadySets(e *exporter) (sets []dataSet) {
	e.pendingSets = slices.DeleteFunc(e.pendingSets, func(w pendingSet) bool {
		switch t := e.findTemplate(w.key, w.records); {
		case d.now.Sub(w.received) > maxTemplateWait:
			d.recordDroppedSet(e)
		case t == nil:
			return false
		default:
			sets = append(sets, dataSet{w.key, t, w.records, w.sent, max(d.now.Sub(w.received), 0)})
		}
		e.pendingSize -= w.memorySize()
		d.memory.release(w.memorySize())
		return true
	})
	if len(e.pendingSets) == 0 {
		e.pendingSets = nil
	}
	return sets
}
