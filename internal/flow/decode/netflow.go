package decode

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// decodeNetFlow5 decodes a NetFlow v5 datagram (Cisco, "NetFlow Export Datagram Format", tables B-3
// and B-4).
func (d *Decoder) decodeNetFlow5(e *exporter, b []byte) error {
	const headerSize, recordSize = 24, 48
	if len(b) < headerSize {
		return fmt.Errorf("cannot read NetFlow v5: %w", errTruncated)
	}
	announced := int(be16(b[2:]))
	whole := min(announced, (len(b)-headerSize)/recordSize)
	engine := uint32(be16(b[20:]))
	// The top two bits hold the sampling mode.
	rate := samplingRate{oneIn: uint64(be16(b[22:]) & 0x3fff)}
	rate.wholeFlows = e.isIptNetflow5(b)
	d.checkClock(e, be32(b[8:]), be32(b[4:]))
	d.trackSequence(e, streamKey{5, engine}, whole, whole)
	for i := range whole {
		r := b[headerSize+i*recordSize:][:recordSize]
		f := &d.current
		*f = Flow{
			Source: netip.AddrFrom4([4]byte(r)), Destination: netip.AddrFrom4([4]byte(r[4:])),
			Input: uint32(be16(r[12:])), Output: uint32(be16(r[14:])),
			Packets: uint64(be32(r[16:])), Bytes: uint64(be32(r[20:])),
			SourcePort: be16(r[32:]), DestinationPort: be16(r[34:]), TCPFlags: r[37], Protocol: r[38], SourceAS: uint32(be16(r[40:])),
		}
		t := flowTimes{start: timestamp{sinceBoot, int64(be32(r[24:]))}, end: timestamp{sinceBoot, int64(be32(r[28:]))}}
		f.Duration, f.Age = t.durationAndAge(e.sent)
		d.normalizeDeltaRecord(e, f, &t, uint64(engine)<<8|uint64(r[39]))
		d.markAndCountFields(e, f)
		d.emitFlow(e, f, rate)
	}
	if whole < announced {
		return fmt.Errorf("cannot read NetFlow v5: the datagram is truncated after %d of %d flows", whole, announced)
	}
	return nil
}

func be16(b []byte) uint16 { return binary.BigEndian.Uint16(b) }
func be32(b []byte) uint32 { return binary.BigEndian.Uint32(b) }

// firstDataSet is the lowest valid template ID, and therefore the lowest ID of a data set.
const firstDataSet = 256

// dataSet holds the undecoded records of one set together with their template.
type dataSet struct {
	key      templateKey
	template *template
	records  []byte
	sent     exportTime
	waited   time.Duration // time spent waiting for the template
}

// decodeTemplated decodes a NetFlow v9 (RFC 3954) or IPFIX (RFC 7011) datagram. The boolean result
// is true if none of its records is waiting for a template.
func (d *Decoder) decodeTemplated(e *exporter, b []byte) (whole bool, err error) {
	s := session{version: be16(b), port: d.in.From.Port()}
	switch {
	case s.version == 10:
		s.domain = be32(b[12:])
		d.checkClock(e, be32(b[4:]), 0)
		b = b[16:max(16, min(len(b), int(be16(b[2:]))))]
	case len(b) < 20:
		return false, fmt.Errorf("cannot read NetFlow v9: %w", errTruncated)
	default:
		s.domain = be32(b[16:])
		d.checkClock(e, be32(b[8:]), be32(b[4:]))
		b = b[20:]
	}
	defined, complete, err := d.splitSets(e, s, b)
	if d.in.Stale {
		d.sets = slices.DeleteFunc(d.sets, func(set dataSet) bool { return !set.template.isOptions })
	}
	records := 0
	for _, set := range d.sets {
		records += set.template.countRecords(set.records)
	}
	switch key := (streamKey{s.version, s.domain}); {
	case d.in.Stale:
	case s.version == 9:
		d.trackSequence(e, key, 1, records)
	case complete && err == nil:
		d.trackSequence(e, key, records, records)
	default:
		e.invalidateSequence(key)
	}
	sets := d.sets
	// A new template may release buffered sets, including sets that precede it in this datagram.
	if defined && len(e.pendingSets) > 0 {
		sets = append(d.popReadySets(e), sets...)
	}
	// Options are read first, because they may hold the sampling rate of flows that precede them.
	for i := range sets {
		if sets[i].template.isOptions {
			err = cmp.Or(err, d.readSet(e, &sets[i]))
		}
	}
	for i := range sets {
		if !sets[i].template.isOptions {
			err = cmp.Or(err, d.readSet(e, &sets[i]))
		}
	}
	clear(d.sets)
	if err != nil {
		return false, fmt.Errorf("cannot read part of a datagram: %w", err)
	}
	return complete || len(e.pendingSets) == 0, nil
}

// splitSets processes the templates of a message, and collects its data sets in d.sets. Sets whose
// template is unknown are buffered instead. The result defined is true if the message had a
// template set, and complete is true if no set had to be buffered.
func (d *Decoder) splitSets(e *exporter, s session, b []byte) (defined, complete bool, err error) {
	templateSet := uint16(0) // Options templates use the next ID.
	if s.version == 10 {
		templateSet = 2
	}
	d.sets = d.sets[:0]
	complete = true
	for len(b) >= 4 {
		id := be16(b)
		length := int(be16(b[2:]))
		if id == 0 && length == 0 { // Cisco ACI pads its datagrams with zeros.
			break
		}
		if length < 4 || length > len(b) {
			return defined, false, fmt.Errorf("set %d has an invalid length of %d, with %d bytes left in the datagram", id, length, len(b))
		}
		body := b[4:length]
		b = b[length:]
		switch {
		case id == templateSet, id == templateSet+1:
			err = cmp.Or(err, d.readTemplateSet(e, s, id != templateSet, body))
			defined = true
		case id < firstDataSet:
			err = cmp.Or(err, fmt.Errorf("set ID %d is unknown", id))
		default:
			key := templateKey{s, id}
			if t := e.findTemplate(key, body); t != nil {
				d.sets = append(d.sets, dataSet{key, t, body, e.sent, 0})
			} else if !d.in.Stale {
				d.bufferSet(e, key, body)
				complete = false
			}
		}
	}
	return defined, complete, err
}

var errRecordTruncated = errors.New("a record is truncated")

// readSet decodes and processes the records of a data set. Trailing bytes that are shorter than a
// record are padding.
func (d *Decoder) readSet(e *exporter, set *dataSet) error {
	d.setsRead++
	r := &d.record
	useLayout := set.template.fixedLength && len(set.records) >= minLayoutRecords*set.template.minRecordSize
	if useLayout {
		d.layout.prepare(set.template)
		*r = record{present: set.template.present}
	}
	for b := set.records; len(b) >= set.template.minRecordSize; {
		whole := true
		if useLayout && d.layout.canRead(b) {
			b = d.layout.read(r, b)
		} else {
			b, whole = r.read(set.template, b)
		}
		if !whole {
			return errRecordTruncated
		}
		if set.template.isOptions {
			d.processOptionsRecord(e, set, r)
		} else {
			d.processFlowRecord(e, set, r)
		}
	}
	return nil
}

// processOptionsRecord stores the sampling rate, timeouts and interface name in an options record.
func (d *Decoder) processOptionsRecord(e *exporter, set *dataSet, r *record) {
	d.learnRate(e, set, r)
	if r.present.has(slotActiveTimeout) {
		e.setTimeouts(set.template, timeoutFromSeconds(r.values[slotActiveTimeout]), timeoutFromSeconds(r.values[slotInactiveTimeout]))
	}
	name := r.name
	if len(name) == 0 || name[0] == 0 {
		name = r.description // IOS XR sends only the description.
	}
	if index := r.values[slotInput]; index > 0 && index < 1<<32 && len(name) > 0 {
		d.setInterfaceName(e, uint32(index), strings.ToValidUTF8(strings.TrimRight(string(name), "\x00 "), ""))
	}
}

// timeoutFromSeconds converts a timeout in seconds to a duration of at most maxDuration.
func timeoutFromSeconds(n uint64) time.Duration {
	return time.Duration(min(n, uint64(maxDuration/time.Second))) * time.Second
}

// setTimeouts stores the timeouts from an options record in its template t. It sets the exporter's
// timeouts to the longest among all its templates.
func (e *exporter) setTimeouts(t *template, active, inactive time.Duration) {
	if t.activeTimeout == active && t.inactiveTimeout == inactive {
		return
	}
	t.activeTimeout = active
	t.inactiveTimeout = inactive
	e.activeTimeout = 0
	e.inactiveTimeout = 0
	for _, other := range e.templates {
		e.activeTimeout = max(e.activeTimeout, other.activeTimeout)
		e.inactiveTimeout = max(e.inactiveTimeout, other.inactiveTimeout)
	}
}

// processFlowRecord converts a data record to a flow and emits it. For a biflow it also emits the
// reverse direction.
func (d *Decoder) processFlowRecord(e *exporter, set *dataSet, r *record) {
	f := &d.current
	exact := r.fillForward(f)
	switch {
	case f.Source.IsValid() && f.Destination.IsValid():
	case r.frame != nil:
		d.recordUnreadable(e, 1, unreadableCause(etherFrame, r.frame))
	default:
		d.recordUnreadable(e, 1, causeNoAddresses)
	}
	f.Domain = set.key.domain
	f.Duration, f.Age = r.times.durationAndAge(set.sent)
	f.Age += set.waited
	rate := r.statedRate()
	if rate.oneIn == 0 {
		rate = e.lookUpRate(set.key, r, f)
	}
	twoWay := r.fillReverse(f, &d.reverse)
	r.times.twoWay = twoWay
	// Exporters distinguish flows by more fields than addresses and ports.
	extra := uint64(set.key.id)<<32 | r.values[slotVLAN]<<8&0xffffff00 | r.values[slotClass]&0xff
	d.normalizeAndEmit(e, r, extra, rate, exact)
	if twoWay {
		*f = d.reverse
		d.normalizeAndEmit(e, r, ^extra, rate, false)
	}
}

// normalizeAndEmit normalizes the counters and duration of d.current, and passes the flow to the
// callback. The argument exact is true if the flow was parsed from a packet header. Such a flow
// needs no normalization, except that its duration is capped.
func (d *Decoder) normalizeAndEmit(e *exporter, r *record, extra uint64, rate samplingRate, exact bool) {
	f := &d.current
	if exact {
		f.Duration = min(f.Duration, maxDuration)
		d.emitFlow(e, f, rate)
		return
	}
	if r.counterKind() == totalCounters {
		d.convertTotalsToDeltas(e, f, r, extra)
	} else {
		d.normalizeDeltaRecord(e, f, &r.times, extra)
	}
	d.markAndCountFields(e, f)
	d.emitFlow(e, f, rate)
}
