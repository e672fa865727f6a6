package decode

import (
	"encoding/binary"
	"net/netip"
)

const (
	// loadSize is the number of octets that are loaded for a number of any length.
	loadSize = 8
	// minLayoutRecords is the number of records from which a fixedLayout is used. Preparing one
	// walks the whole template, so it cannot pay off for very few records.
	minLayoutRecords = 4
)

// fixedLayout holds the positions of the fields in a record of fixed length. It reads such records
// with the same result as record.read, but without examining the template for each.
type fixedLayout struct {
	size    int // octets
	numbers []numberPosition
	others  []fieldPosition
}

// numberPosition locates the first field of a numeric slot.
type numberPosition struct {
	offset uint32
	shift  uint8 // bits by which loadSize octets exceed the field
	slot   slot
}

// fieldPosition locates any other field.
type fieldPosition struct {
	field
	offset uint32
}

// prepare makes l the layout of template t, whose records must have a fixed length.
func (l *fixedLayout) prepare(t *template) {
	l.size = t.minRecordSize
	l.numbers = l.numbers[:0]
	l.others = l.others[:0]
	var seen slotSet
	offset := uint32(0)
	for _, f := range t.fields {
		switch {
		case f.slot == slotIgnored:
		case f.slot >= numNumericSlots || seen.has(f.slot):
			l.others = append(l.others, fieldPosition{f, offset})
		case f.length <= loadSize:
			l.numbers = append(l.numbers, numberPosition{offset, uint8(8 * (loadSize - f.length)), f.slot})
			seen |= 1 << f.slot
		}
		offset += uint32(f.length)
	}
}

// canRead reports whether b is long enough for read, which may load octets behind the record.
func (l *fixedLayout) canRead(b []byte) bool { return len(b) >= l.size+loadSize }

// read parses one record from the start of b into r, and returns the remaining bytes. The previous
// record in r must have the same template, because slots that the template lacks are not cleared.
func (l *fixedLayout) read(r *record, b []byte) (rest []byte) {
	for _, n := range l.numbers {
		r.values[n.slot] = binary.BigEndian.Uint64(b[n.offset:]) >> (n.shift & 63)
	}
	r.source = netip.Addr{}
	r.destination = netip.Addr{}
	r.times = flowTimes{}
	for i := range l.others {
		f := &l.others[i]
		r.setField(&f.field, b[f.offset:][:f.length])
	}
	return b[l.size:]
}
