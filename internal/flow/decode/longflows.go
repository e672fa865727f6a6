package decode

import (
	"math/bits"
	"time"
)

// A long flow is exported at each active timeout. Some exporters do not start a new record then:
// Junos keeps the start time and resets the counters (nfdump's issue 93), and a Juniper SRX keeps
// both (akvorado's issue 191). The decoder therefore interprets such a record relative to the
// flow's previous record.

// longFlow holds the most recent record of a flow in one direction.
type longFlow struct {
	hash           uint64
	start, end     int64 // milliseconds on the exporter's clock
	received       int64 // Unix milliseconds
	packets, bytes uint64

	// The following fields are used only for records with delta counters.
	period  time.Duration // counting period; 0 if unknown
	gap     time.Duration // time since the previous record
	hasTwin bool          // true if a duplicate record was seen
}

const (
	longFlowSize = 72 // octets
	// longFlowWays is the number of table entries in which a given flow can be stored.
	longFlowWays = 4
	// startJitter is the number of milliseconds by which a flow's start time may differ between
	// records if it is computed from an uptime.
	startJitter = 1000
	// minTimeout is the shortest active timeout of any exporter.
	minTimeout = time.Second
	// staleFlowAge is the age in milliseconds above which a table entry counts as stale and is
	// replaced before others. Active timeouts are rarely longer.
	staleFlowAge = 5 * 60 * 1000
	// shortFlowPackets is the maximum number of packets credited to a record that has running
	// totals over an unknown period. The flows of a flood from many sources have fewer packets, so
	// they are not affected.
	shortFlowPackets = 100
	// counter32Range is the value at which a 32-bit counter wraps. An octet counter reaches it
	// after 35 s at 1 Gbit/s.
	counter32Range = 1 << 32
)

func (d *Decoder) newLongFlow(hash uint64, f *Flow, t *flowTimes) longFlow {
	return longFlow{hash: hash, start: t.start.ms, end: t.end.ms, received: d.now.UnixMilli(), packets: f.Packets, bytes: f.Bytes}
}

// findLongFlow looks up a flow by its hash. If the flow is not in the table, it returns the entry
// to overwrite, and false. Stale and small flows are overwritten first, so that a flood of small
// flows does not evict a large transfer.
func (d *Decoder) findLongFlow(hash uint64) (entry *longFlow, found bool) {
	if d.longFlows == nil {
		d.longFlows = make([]longFlow, max(d.memory.limit/3/longFlowSize, 2*longFlowWays))
	}
	first := hash % uint64(len(d.longFlows)-longFlowWays)
	now := d.now.UnixMilli()
	worth := func(l *longFlow) uint64 {
		if now-l.received > staleFlowAge {
			return 0
		}
		return l.packets
	}
	entry = &d.longFlows[first]
	for i := range uint64(longFlowWays) {
		l := &d.longFlows[first+i]
		if l.hash == hash {
			return l, true
		}
		if worth(l) < worth(entry) {
			entry = l
		}
	}
	return entry, false
}

// isContinuedBy reports whether a new record with the times t has the same start time as the flow's
// previous record l. This is always true for records without timestamps.
func (l *longFlow) isContinuedBy(t *flowTimes) bool {
	sameStart := max(t.start.ms-l.start, l.start-t.start.ms) <= startJitter
	return sameStart && (t.start.ms < l.end || t.start.ms == l.start)
}

// counterWrapped reports whether a 32-bit octet counter has wrapped between the flow's previous
// record l and its next record f.
func (l *longFlow) counterWrapped(f *Flow) bool {
	const longestPacket = 9216
	if f.Packets <= l.packets || f.Bytes >= l.bytes || l.bytes >= counter32Range {
		return false
	}
	return (f.Bytes+counter32Range-l.bytes)/(f.Packets-l.packets) <= longestPacket
}

// counterWasReset reports whether the exporter reset its counters between the flow's previous
// record l and its next record f. That is assumed if the lower totals in f are plausible for the
// time since l. The totals of a separate, parallel flow would be too high.
func (l *longFlow) counterWasReset(f *Flow, t *flowTimes) bool {
	const fluctuation = 2
	if l.end <= l.start || t.end.ms <= l.end {
		return false
	}
	perMillisecond := float64(l.packets) / float64(l.end-l.start)
	return float64(f.Packets) <= fluctuation*perMillisecond*float64(t.end.ms-l.end)
}

// timeUntilNextEnd returns the time from the end of record l to the end of the flow's next record,
// whose times are in t. The result is at most maxDuration.
func (l *longFlow) timeUntilNextEnd(t *flowTimes, now time.Time) time.Duration {
	ms := t.end.ms - l.end
	if ms <= 0 { // The records have no timestamps, or the uptime has wrapped.
		ms = now.UnixMilli() - l.received
	}
	return time.Duration(min(max(ms, 0), maxDuration.Milliseconds())) * time.Millisecond
}

// exceedsActiveTimeout reports whether duration is more than 1.5 times the exported active timeout.
// The margin allows for exporters that scan their caches late.
func (e *exporter) exceedsActiveTimeout(duration time.Duration) bool {
	return e.activeTimeout > 0 && duration > e.activeTimeout+e.activeTimeout/2
}

// hasSeenAllFlows reports whether the exporter has been observed for long enough that each flow
// that was already running has produced a record.
func (e *exporter) hasSeenAllFlows(now time.Time) bool {
	heard := now.Sub(e.firstSeen)
	if e.activeTimeout > 0 {
		return e.exceedsActiveTimeout(heard)
	}
	return heard > staleFlowAge*time.Millisecond
}

// convertTotalsToDeltas replaces the total counters of a record with their increase since the
// flow's previous record. If there is no usable previous record, it limits the counters to a
// plausible share.
func (d *Decoder) convertTotalsToDeltas(e *exporter, f *Flow, r *record, extra uint64) {
	t := &r.times
	hash := hashFlow(e, f, extra)
	last, found := d.findLongFlow(hash)
	next := d.newLongFlow(hash, f, t)
	continued := found && last.isContinuedBy(t)
	grown := f.Packets >= last.packets && f.Bytes >= last.bytes
	mayBeOld := f.Duration == 0 && !e.hasSeenAllFlows(d.now)
	switch {
	case continued && grown:
		f.setCounts(f.Packets-last.packets, f.Bytes-last.bytes)
		f.Duration = last.timeUntilNextEnd(t, d.now)
	case continued && t.end.ms < last.end:
		// This record is late, and its successor already counted it.
		f.setCounts(0, 0)
		return
	case continued && last.counterWrapped(f):
		f.setCounts(f.Packets-last.packets, f.Bytes+counter32Range-last.bytes)
		f.Duration = last.timeUntilNextEnd(t, d.now)
	case continued && last.counterWasReset(f, t):
		f.Duration = min(f.Duration, last.timeUntilNextEnd(t, d.now))
	case t.start.base == 0 && (found || mayBeOld):
		// Without timestamps, the record may be late, follow a counter reset, or cover a long time,
		// so its counters are capped.
		if f.Packets > shortFlowPackets {
			f.setCounts(shortFlowPackets, f.Bytes/f.Packets*shortFlowPackets)
		}
		f.Duration = min(f.Duration, maxDuration)
	case e.exceedsActiveTimeout(f.Duration):
		f.scaleToPeriod(e.activeTimeout)
	case f.Duration > maxDuration:
		f.scaleToPeriod(maxDuration)
	}
	// These are values of flowEndReason (RFC 5102 section 5.11.3).
	const (
		idleTimeout = 1
		endOfFlow   = 3
	)
	if reason := r.values[slotEndReason]; reason != idleTimeout && reason != endOfFlow {
		*last = next
	} else if found {
		*last = longFlow{}
	}
}

// scaleToPeriod reduces the counters of f to what the flow sends in the given period at its mean
// rate, and sets f.Duration to that period. It is used if the flow's earlier records were not seen.
func (f *Flow) scaleToPeriod(period time.Duration) {
	if f.Packets > 0 {
		packets := max(uint64(float64(f.Packets)*float64(period)/float64(f.Duration)), 1)
		f.setCounts(packets, f.Bytes/f.Packets*packets)
	}
	f.Duration = period
}

// hashFlow returns a hash that identifies a flow of an exporter. The exporter's hash is seeded, so
// senders cannot provoke collisions.
func hashFlow(e *exporter, f *Flow, extra uint64) uint64 {
	h := hashAddress(hashAddress(e.hash, f.Source), f.Destination)
	transport := uint64(f.SourcePort)<<48 | uint64(f.DestinationPort)<<32 | uint64(f.Protocol)<<8
	if f.Egress {
		transport++
	}
	h = mixHash(mixHash(h, transport), uint64(f.Input)<<32|uint64(f.Output))
	return mixHash(mixHash(h, uint64(f.Domain)), extra)
}

// HashTuple hashes the flow's addresses, ports and protocol.
func (f *Flow) HashTuple(seed uint64) uint64 {
	h := hashAddress(hashAddress(seed, f.Source), f.Destination)
	return mixHash(mixHash(h, uint64(f.SourcePort)<<48|uint64(f.DestinationPort)<<32|uint64(f.Protocol)), seed)
}

func mixHash(h, value uint64) uint64 {
	high, low := bits.Mul64(h^value, 0x9e3779b97f4a7c15)
	return high ^ low
}
