package decode

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Limits for one exporter, far above real use.
const (
	maxTemplates = 1024
	maxFields    = 512       // of a template; probes that inspect applications have about 100
	maxWaiting   = 256 << 10 // octets of flows whose template has not come yet
	maxWait      = 30 * time.Second
)

// variable is the length of a field in a template that stands before each value (RFC 7011 section 7).
const variable = 0xffff

// session is a series of messages with templates and options of its own (RFC 7011 section 8).
type session struct {
	domain  uint32
	version uint16
	// port is the sender's. It is 0 in the key of what was heard last from any port, because some exporters send templates or options
	// from another port than flows. What is replaced from another port stays under its own: two processes may share an address.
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

// template is the layout of records.
type template struct {
	fields  []field
	present slots
	least   int // octets of a record
	fixed   bool
	options bool

	port  uint16
	heard time.Time
	flips flips
	// replaced is the previous layout among unordered datagrams. Late ones still use it, and so may another router with the same address.
	replaced *template
	// The timeouts in the last record of options.
	active, inactive time.Duration
}

// size is about its memory in octets.
func (t *template) size() int {
	if t == nil {
		return 0
	}
	return 192 + 6*cap(t.fields) + t.replaced.size()
}

// fits reports whether a set is whole records and padding.
func (t *template) fits(records []byte) bool { return !t.fixed || len(records)%t.least < 4 }

var errTemplateCut = errors.New("a template is cut off")

// define reads a set of templates (RFC 3954 sections 5.2 and 6.1, RFC 7011 section 3.4).
func (d *Decoder) define(e *exporter, s session, options bool, b []byte) (err error) {
	for len(b) >= 4 {
		key := templateKey{s, binary.BigEndian.Uint16(b)}
		count := int(binary.BigEndian.Uint16(b[2:]))
		scopes := 0 // only those of NetFlow v9 differ from other fields
		b = b[4:]
		switch {
		case count == 0 && (!options || s.version == 10): // withdrawn (RFC 7011 section 8.1), or padding
			d.withdraw(e, key)
			continue
		case !options:
		case len(b) < 2 && key.id == 0: // padding
			return err
		case len(b) < 2:
			return errTemplateCut
		case s.version == 9: // it gives lengths in octets
			scopes = count / 4
			count = scopes + int(binary.BigEndian.Uint16(b))/4
			b = b[2:]
		default:
			b = b[2:]
		}
		if count > maxFields {
			d.withdraw(e, key)
			return fmt.Errorf("template %d has %d fields, and the limit is %d", key.id, count, maxFields)
		}
		t := template{fields: d.fields[:0], fixed: true, options: options, port: s.port, heard: d.now}
		for i := range count {
			var whole bool
			if b, whole = t.readField(b, s.version, i < scopes); !whole {
				return errTemplateCut
			}
		}
		switch {
		case key.id < firstDataSet:
		case t.least == 0:
			d.withdraw(e, key)
			err = fmt.Errorf("the records of template %d are empty", key.id)
		case !d.keep(e, key, &t):
			err = fmt.Errorf("there is no memory for template %d: raise --memory, or list the routers with --from", key.id)
		}
	}
	return err
}

// readField adds the field that b begins with, and returns what follows.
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
	case variable:
		t.least++
		t.fixed = false
	default:
		t.least += int(f.length)
	}
	t.fields = append(t.fields, f)
	t.present |= 1 << f.slot
	return b, true
}

// keep stores a copy of a template, and reports whether there was memory for it.
func (d *Decoder) keep(e *exporter, key templateKey, t *template) bool {
	shared := templateKey{key.anyPort(), key.id}
	if key != shared {
		d.drop(e, key)
	}
	before := e.templates[shared]
	switch {
	case before == nil:
	case before.options == t.options && slices.Equal(before.fields, t.fields):
		before.heard = t.heard
		before.port = t.port
		return true
	case before.port != t.port && before.port != 0:
		delete(e.templates, shared)
		theirs := shared
		theirs.port = before.port
		d.drop(e, theirs)
		e.templates[theirs] = before
	default:
		t.flips = d.flip(e, before.flips)
		d.drop(e, shared)
		if d.in.Unordered {
			before.replaced = nil
			t.replaced = before
		}
	}
	if len(e.templates) >= maxTemplates {
		d.dropOldest(e)
	}
	kept := *t
	kept.fields = slices.Clone(t.fields)
	if !d.memory.take(kept.size()) {
		return false
	}
	e.templates[shared] = &kept
	return true
}

func (d *Decoder) withdraw(e *exporter, key templateKey) {
	d.drop(e, key)
	shared := templateKey{key.anyPort(), key.id}
	if t := e.templates[shared]; t != nil && t.port == key.port {
		d.drop(e, shared)
	}
}

func (d *Decoder) drop(e *exporter, key templateKey) {
	if t := e.templates[key]; t != nil {
		d.memory.release(t.size())
		delete(e.templates, key)
	}
}

// dropOldest drops the oldest of a few templates: exporters repeat those that they use.
func (d *Decoder) dropOldest(e *exporter) {
	const candidates = 16
	var oldest templateKey
	at := d.now.Add(time.Second)
	tried := 0
	for key, t := range e.templates {
		if t.heard.Before(at) {
			oldest = key
			at = t.heard
		}
		tried++
		if tried == candidates {
			break
		}
	}
	d.drop(e, oldest)
}

// template returns the one for a set of records, or nil.
func (e *exporter) template(key templateKey, records []byte) *template {
	t := e.templates[templateKey{key.anyPort(), key.id}]
	hasOldLayout := t != nil && t.replaced != nil
	if hasOldLayout && !t.fits(records) && t.replaced.fits(records) {
		return t.replaced
	}
	if t != nil && t.port == key.port {
		return t
	}
	if own := e.templates[key]; own != nil {
		return own
	}
	if t != nil && t.fits(records) {
		return t
	}
	return nil
}

// waiting is a set of records that came before its template.
type waiting struct {
	key     templateKey
	records []byte
	came    time.Time
	sent    exportTime
}

// size is about its memory in octets.
func (w *waiting) size() int { return 96 + len(w.records) }

// Among unordered datagrams, so many octets may overtake their template for so long.
const (
	maxOvertaking = 16 << 20
	overtaking    = 2 * time.Second
)

// wait keeps a set for a moment.
func (d *Decoder) wait(e *exporter, key templateKey, records []byte) {
	w := waiting{key, records, d.now, e.sent}
	room := maxWaiting
	if d.in.Unordered && len(e.waiting) > 0 && d.now.Sub(e.waiting[0].came) < overtaking {
		room = maxOvertaking
	}
	if e.waitingSize+w.size() > room || !d.memory.takeSpare(w.size()) {
		d.giveUp(e)
		return
	}
	w.records = bytes.Clone(records)
	e.waiting = append(e.waiting, w)
	e.waitingSize += w.size()
}

// giveUp notes a set that is dropped for lack of its template.
func (d *Decoder) giveUp(e *exporter) {
	d.Counts.WithoutTemplate++
	e.templateMissed = d.now
}

// arrived returns the sets whose templates are known by now, and gives up those that waited too long.
func (d *Decoder) arrived(e *exporter) (sets []dataSet) {
	e.waiting = slices.DeleteFunc(e.waiting, func(w waiting) bool {
		switch t := e.template(w.key, w.records); {
		case d.now.Sub(w.came) > maxWait:
			d.giveUp(e)
		case t == nil:
			return false
		default:
			sets = append(sets, dataSet{w.key, t, w.records, w.sent, max(d.now.Sub(w.came), 0)})
		}
		e.waitingSize -= w.size()
		d.memory.release(w.size())
		return true
	})
	if len(e.waiting) == 0 {
		e.waiting = nil
	}
	return sets
}
