package decode

import (
	"math"
	"time"
)

const storedProtocol = "stored"

// Stored is a flow record that another collector has already decoded, with the rate and counters as
// its exporter sent them.
type Stored struct {
	Flow
	// First and Last are the times of the first and last packet, in Unix milliseconds on the
	// exporter's clock. They are 0 if the store does not record them.
	First, Last int64
}

// ReadStored normalizes a stored record in the same way as Read normalizes the records of a
// datagram, and passes it to the decoder's callback. Records must be passed in chronological order.
func (d *Decoder) ReadStored(at time.Time, record *Stored) {
	d.beginDatagram(Input{At: at})
	e, err := d.findOrAddExporter(record.Exporter, storedProtocol)
	if err != nil {
		d.Counts.TooMany++
		return
	}
	e.protocol = storedProtocol
	e.stats.rotatePeriodIfDue(at)
	e.learners.ageIfDue(at)
	f := &d.current
	*f = record.Flow
	var t flowTimes
	if record.Last != 0 {
		t = flowTimes{start: timestamp{sinceEpoch, record.First}, end: timestamp{sinceEpoch, record.Last}}
		f.Duration, f.Age = t.durationAndAge(exportTime{unix: e.skew.exportTime(at, record.Last)})
	}
	d.normalizeDeltaRecord(e, f, &t, 0)
	d.markAndCountFields(e, f)
	d.emitFlow(e, f, samplingRate{oneIn: record.Rate})
}

// subtractPreviousTotals subtracts the counters of a flow's previous record from its next record f,
// if the exporter appears to send running totals as a Juniper SRX does. A store does not record
// whether counters are totals or deltas. Totals always grow, whereas deltas grow only about half of
// the time. Without evidence the counters are treated as totals, which yields the lower rate.
func (t *timerProfile) subtractPreviousTotals(f *Flow, last *longFlow) {
	const resetsAtMost = 20 // One in this many totals may have wrapped.
	grown := f.Packets > last.packets && f.Bytes > last.bytes
	t.continued++
	t.notGrown += boolToInt(!grown)
	if grown && resetsAtMost*t.notGrown < t.continued {
		f.setCounts(f.Packets-last.packets, f.Bytes-last.bytes)
	}
}

// clockSkew estimates the offset of an exporter's clock, because stores do not keep the export
// time. It assumes that the freshest record of the last one to two minutes was exported as soon as
// its flow ended.
type clockSkew struct {
	minute int64
	// current and previous hold the shortest time from the end of a flow to its receipt, in
	// milliseconds, for this minute and the one before.
	current, previous int64
}

// exportTime updates the estimate with a record, and returns the time of its export in Unix
// milliseconds on the exporter's clock.
func (s *clockSkew) exportTime(received time.Time, end int64) int64 {
	switch minute := received.Unix() / 60; minute {
	case s.minute:
	case s.minute + 1:
		*s = clockSkew{minute: minute, current: math.MaxInt64, previous: s.current}
	default:
		*s = clockSkew{minute: minute, current: math.MaxInt64, previous: math.MaxInt64}
	}
	s.current = min(s.current, received.UnixMilli()-end)
	return received.UnixMilli() - min(s.current, s.previous)
}
