package decode

import "time"

// Routers behind one NAT address differ only in their source ports, which akvorado's Kafka messages
// lack. If such routers also use the same observation domain, they overwrite each other's templates
// and sampling rates. This file detects that situation.

const (
	// minAmbiguousChanges is the number of recent changes that indicates several routers behind one
	// address. An operator who corrects a mistake makes fewer changes.
	minAmbiguousChanges = 3
	// RefreshTime is the longest expected interval at which an exporter resends a template or its
	// options. The default on IOS XR is 30 minutes.
	RefreshTime = 35 * time.Minute
	// AmbiguousAdvice explains Status.Ambiguous and its remedy to an operator.
	AmbiguousAdvice = "the exporter's templates or sampling rates alternate, so several routers probably share its address " +
		"and floods may be missed: give each router its own source address or observation domain"
)

// changeCounter counts the recent changes of one template or sampling rate.
type changeCounter struct {
	count int
	last  time.Time
}

func (f changeCounter) isFrequent(now time.Time) bool {
	return f.count >= minAmbiguousChanges && now.Sub(f.last) < RefreshTime
}

// recordChange returns a copy of the given counter with one more change, and marks the exporter as
// ambiguous if changes are frequent. It returns a zero counter if the datagram's source port is
// known, because that port distinguishes routers behind one address.
func (d *Decoder) recordChange(e *exporter, before changeCounter) changeCounter {
	if d.in.From.Port() != 0 {
		return changeCounter{}
	}
	after := changeCounter{count: 1, last: d.now}
	if d.now.Sub(before.last) < RefreshTime {
		after.count += before.count
	}
	if !after.isFrequent(d.now) {
		return after
	}
	if d.now.Sub(e.lastAmbiguous) >= RefreshTime {
		d.log.Warn("several routers seem to share one exporter address", "exporter", e.address, "explanation", AmbiguousAdvice)
	}
	e.lastAmbiguous = d.now
	return after
}

// applyAnnouncedRate returns a copy of s that is updated with a sampling rate that the exporter has
// just announced. If two rates alternate, it uses the lower one, so that traffic is not
// overestimated.
func (d *Decoder) applyAnnouncedRate(e *exporter, s announcedRate, rate samplingRate) announcedRate {
	if s.stated != 0 && rate.oneIn != 0 && s.stated != rate.oneIn {
		s.replaced = s.stated
		s.changes = d.recordChange(e, s.changes)
	}
	s.samplingRate = rate
	s.stated = rate.oneIn
	if s.changes.isFrequent(d.now) {
		s.oneIn = min(s.stated, s.replaced)
	}
	return s
}
