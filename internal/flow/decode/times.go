package decode

import "time"

const (
	// maxDuration is the upper limit of a flow's duration and age. Active timeouts are shorter, so
	// a larger value is either the age of the whole connection or wrong.
	maxDuration = time.Hour
	// maxLifetime caps the time since a flow began, so that it fits into a time.Duration.
	maxLifetime = 365 * 24 * time.Hour
	// ntpEpoch is the Unix epoch in NTP time, in milliseconds.
	ntpEpoch = 2_208_988_800_000
)

// exportTime holds the time at which a datagram was sent, in milliseconds on the exporter's wall
// clock and uptime clock.
type exportTime struct {
	unix   int64
	uptime uint32 // 0 in IPFIX
}

// timeBase identifies the reference point of a record's timestamp.
type timeBase uint8

const (
	sinceEpoch timeBase = iota + 1
	sinceBoot
	sinceExport
)

// timestamp is the start or end time of a flow, in milliseconds relative to its base.
type timestamp struct {
	base timeBase
	ms   int64
}

// flowTimes holds the time fields of a record (RFC 5102 section 5.9).
type flowTimes struct {
	start, end timestamp
	duration   int64 // milliseconds
	// twoWay is true if the times cover both directions of a biflow.
	twoWay bool
	// reversed is true if the flow's end is more than a second before its start. The method
	// durationAndAge sets it.
	reversed bool
}

func (t *flowTimes) read(field uint16, b []byte) {
	switch field {
	case flowStartSysUpTime:
		t.start = timestamp{sinceBoot, int64(readUint(b))}
	case flowEndSysUpTime:
		t.end = timestamp{sinceBoot, int64(readUint(b))}
	case flowStartSeconds:
		t.start = timestamp{sinceEpoch, int64(readUint(b)) * 1000}
	case flowEndSeconds:
		t.end = timestamp{sinceEpoch, int64(readUint(b)) * 1000}
	case flowStartMilliseconds:
		t.start = timestamp{sinceEpoch, int64(readUint(b))}
	case flowEndMilliseconds:
		t.end = timestamp{sinceEpoch, int64(readUint(b))}
	case flowStartMicroseconds, flowStartNanoseconds:
		t.start = fromNTP(readUint(b))
	case flowEndMicroseconds, flowEndNanoseconds:
		t.end = fromNTP(readUint(b))
	case flowStartDeltaMicroseconds:
		t.start = timestamp{sinceExport, -int64(readUint(b) / 1000)}
	case flowEndDeltaMicroseconds:
		t.end = timestamp{sinceExport, -int64(readUint(b) / 1000)}
	case flowDurationMilliseconds:
		t.duration = int64(readUint(b))
	case flowDurationMicroseconds:
		t.duration = int64(readUint(b) / 1000)
	}
}

// fromNTP converts an NTP timestamp, which holds seconds since 1900 and a 32-bit fraction (RFC 7011
// section 6.1.9).
func fromNTP(n uint64) timestamp {
	return timestamp{sinceEpoch, int64(n>>32*1000+n&0xffffffff*1000>>32) - ntpEpoch}
}

// durationAndAge returns the duration of the flow and the time from its end to its export. Both are
// differences on the exporter's own clock, so they are correct even if that clock is wrong.
func (t *flowTimes) durationAndAge(sent exportTime) (duration, age time.Duration) {
	length, since := t.duration, int64(0)
	if t.start.base == t.end.base && t.start.base != 0 && t.start != (timestamp{base: sinceEpoch}) {
		length = t.end.ms - t.start.ms
	}
	switch t.end.base {
	case sinceEpoch:
		since = sent.unix - t.end.ms
	case sinceExport:
		since = -t.end.ms
	case sinceBoot: // The uptime wraps after 49 days.
		length = int64(int32(length))
		if sent.uptime != 0 && t.end.ms != 0 {
			since = int64(int32(sent.uptime - uint32(t.end.ms)))
		}
	}
	t.reversed = length < -startJitter
	if since < 0 || since > maxDuration.Milliseconds() {
		since = 0
	}
	return time.Duration(min(max(length, 0), maxLifetime.Milliseconds())) * time.Millisecond, time.Duration(since) * time.Millisecond
}
