package decode

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// RateOrigin identifies the source of an exporter's sampling rate.
type RateOrigin string

// The origins of a sampling rate.
const (
	// RateUnknown means that the rate is neither exported nor configured, so the traffic cannot be
	// estimated.
	RateUnknown RateOrigin = "unknown"
	// RateExported means that the exporter sends the rate in its flows or in options data.
	RateExported RateOrigin = "exported"
	// RateConfigured means that --sampling sets the rate, and the exporter sends none or the same
	// one.
	RateConfigured RateOrigin = "configured"
	// RateOverridden means that --sampling sets a rate that differs from Status.ExportedRate.
	RateOverridden RateOrigin = "overridden"
	// RateSamplePool means that an sFlow agent drops samples, so its sample pool raises the rate
	// above Status.ExportedRate.
	RateSamplePool RateOrigin = "sample-pool"
)

// Status describes the decoder's state and recent statistics for one exporter.
type Status struct {
	Address netip.Addr
	// Protocol is the protocol of the exporter's last datagram, such as "sFlow v5".
	Protocol string
	Flows    uint64 // total since startup
	// LastFlow is when the last flow was decoded. It is zero if the exporter has sent none, or only
	// records whose template is missing.
	LastFlow time.Time

	// TemplateMissed is when records were last dropped because their template was missing, or zero
	// if that has not happened.
	TemplateMissed time.Time

	Ambiguous bool // see AmbiguousAdvice
	// Incomplete is true if the exporter's recent unordered datagrams were late, had gaps, or had
	// no usable sequence numbers.
	Incomplete bool

	// Unreadable is the fraction of the exporter's recent samples that yielded no flow, or 0 if
	// there were only a few such samples. UnreadableCause is the reason, as a clause for use in a
	// sentence.
	Unreadable      float64
	UnreadableCause string

	// PoolIgnored is true if the exporter's sample pool indicates a higher rate that no other
	// evidence confirms.
	PoolIgnored bool

	// MinRate and MaxRate are the lowest and highest sampling rate of the exporter's recent flows,
	// or 0 if unknown. They differ if its interfaces or samplers use different rates.
	MinRate, MaxRate uint64
	// RateOrigin is the source of the sampling rate. It is RateUnknown if over a tenth of the
	// recent flows had no rate.
	RateOrigin RateOrigin
	// ExportedRate is the highest rate that the exporter recently reported, or 0 if it reported
	// none.
	ExportedRate uint64
	// SamplesFlows is true if the exporter samples whole flows instead of packets.
	SamplesFlows bool

	// ActiveTimeout and InactiveTimeout are the timeouts that the exporter reports, or 0 if it
	// reports none. sFlow has no timeouts.
	ActiveTimeout, InactiveTimeout time.Duration
	// LongestFlow is the longest duration among the recent records, which is a lower bound of the
	// active timeout.
	LongestFlow time.Duration

	// Untimed counts the records since startup that had more than FewPackets packets and no usable
	// timestamps.
	Untimed uint64

	// Overhead is the number of link-layer octets that the exporter counts for each packet in
	// addition to the IP packet. Until it is known, rules match a range of packet lengths.
	Overhead      uint8
	OverheadKnown bool
	Missing       missingfields.Fields // fields that most recent flows lack
}

// statusPeriod is the length of one statistics period. A flow counts as recent for one to two such
// periods.
const statusPeriod = 30 * time.Second

// exporterStats holds the statistics of an exporter's flows. While the exporter is silent, they
// keep their last values.
type exporterStats struct {
	flows, untimed    uint64
	last              time.Time
	since             time.Time // start of the current period
	current, previous periodStats
	cause             string    // cause of the last unreadable sample
	warned            time.Time // when that cause was last logged
}

// periodStats holds the statistics of an exporter's flows for one statusPeriod.
type periodStats struct {
	flows, tcp                 int
	withoutRate, unreadable    int
	minRate, maxRate, exported uint64
	pool, samplesFlows         bool
	longest                    time.Duration
	// counted is the number of flows whose packet length comes from the exporter's counters instead
	// of a packet header. calibrated is the number of those flows whose link-layer overhead is
	// known.
	counted, calibrated                                        int
	overhead                                                   uint8
	withoutProtocol, withoutPorts, withoutFlags, withoutLength int // flows that lack the respective field
}

func (a *exporterStats) rotatePeriodIfDue(now time.Time) {
	if now.Sub(a.since).Abs() < statusPeriod {
		return
	}
	a.since = now
	if a.current.flows > 0 || a.current.unreadable >= minUnreadable {
		a.previous = a.current
		a.current = periodStats{}
	}
}

func (a *exporterStats) add(now time.Time, f *Flow, rate uint64, exported samplingRate) {
	a.flows++
	a.last = now
	t := &a.current
	t.flows++
	t.tcp += boolToInt(f.Protocol == tcp)
	t.withoutRate += boolToInt(rate == 0)
	t.minRate = lowestRate(t.minRate, rate)
	t.maxRate = max(t.maxRate, rate)
	t.exported = max(t.exported, exported.oneIn)
	t.pool = t.pool || exported.poolFactor > 1
	t.samplesFlows = t.samplesFlows || exported.wholeFlows
	t.longest = max(t.longest, f.Duration)
	t.withoutProtocol += boolToInt(f.Unknown.Has(missingfields.Protocol))
	t.withoutPorts += boolToInt(f.Unknown.Has(missingfields.Ports))
	t.withoutFlags += boolToInt(f.Protocol == tcp && f.Unknown.Has(missingfields.TCPFlags))
	t.withoutLength += boolToInt(f.Unknown.Has(missingfields.Length))
}

func boolToInt(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// lowestRate returns the lower of two sampling rates, ignoring a rate of 0, which means unknown.
func lowestRate(a, b uint64) uint64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// Status returns the status of the exporter with the given address.
func (d *Decoder) Status(address netip.Addr) Status {
	s := Status{Address: address, RateOrigin: RateUnknown}
	e := d.exporters[address]
	if e == nil {
		return s
	}
	a := &e.stats.current
	b := &e.stats.previous
	flows := a.flows + b.flows
	s.Protocol = e.protocol
	s.Flows = e.stats.flows
	s.Untimed = e.stats.untimed
	s.Ambiguous = d.now.Sub(e.lastAmbiguous) < RefreshTime
	s.Incomplete = d.now.Sub(e.lastIncomplete) < maxUnorderedDelay
	s.Unreadable = e.stats.unreadableFraction()
	s.UnreadableCause = e.stats.cause
	s.PoolIgnored = d.now.Sub(e.poolIgnored) < statusPeriod
	s.LastFlow = e.stats.last
	s.TemplateMissed = e.templateMissed
	s.MinRate = lowestRate(a.minRate, b.minRate)
	s.MaxRate = max(a.maxRate, b.maxRate)
	s.ExportedRate = max(a.exported, b.exported)
	s.SamplesFlows = a.samplesFlows || b.samplesFlows
	s.ActiveTimeout = e.activeTimeout
	s.InactiveTimeout = e.inactiveTimeout
	s.LongestFlow = max(a.longest, b.longest)
	s.Overhead = max(a.overhead, b.overhead)
	s.OverheadKnown = flows > 0 && 2*(a.calibrated+b.calibrated) >= a.counted+b.counted
	switch {
	case e.configuredRate > 0 && s.ExportedRate > 0 && s.ExportedRate != e.configuredRate:
		s.RateOrigin = RateOverridden
	case a.pool || b.pool:
		s.RateOrigin = RateSamplePool
	case e.configuredRate > 0:
		s.RateOrigin = RateConfigured
	case flows > 0 && 10*(a.withoutRate+b.withoutRate) <= flows:
		s.RateOrigin = RateExported
	}
	for field, mostLackIt := range map[missingfields.Fields]bool{
		missingfields.Protocol: 2*(a.withoutProtocol+b.withoutProtocol) > flows,
		missingfields.Ports:    2*(a.withoutPorts+b.withoutPorts) > flows,
		missingfields.TCPFlags: 2*(a.withoutFlags+b.withoutFlags) > a.tcp+b.tcp,
		missingfields.Length:   2*(a.withoutLength+b.withoutLength) > flows,
	} {
		if mostLackIt {
			s.Missing |= field
		}
	}
	return s
}
