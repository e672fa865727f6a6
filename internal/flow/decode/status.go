package decode

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// RateOrigin says where an exporter's sampling rate comes from.
type RateOrigin string

// The origins of a sampling rate.
const (
	RateUnknown    RateOrigin = "unknown"     // neither exported nor configured: the flows give no traffic figure
	RateExported   RateOrigin = "exported"    // in the flows, or in options data
	RateConfigured RateOrigin = "configured"  // by --sampling; the exporter sends none, or the same
	RateOverridden RateOrigin = "overridden"  // by --sampling, against Status.ExportedRate
	RateSamplePool RateOrigin = "sample-pool" // an sFlow agent drops samples, so the rate is above Status.ExportedRate
)

// Status is what the decoder knows of an exporter.
type Status struct {
	Address  netip.Addr
	Protocol string    // of its last datagram, such as "sFlow v5"
	Flows    uint64    // since the start
	LastFlow time.Time // zero if it has sent none, or only flows whose template is missing

	TemplateMissed time.Time // when its records were last dropped for lack of their template; zero: never

	Ambiguous bool // see AmbiguousAdvice
	// Incomplete says that its recent unordered datagrams were late, had gaps, or had no usable sequence numbers.
	Incomplete bool

	// Unreadable is the share of its recent samples that gave no flow, if they are many, and UnreadableCause is why, as a clause.
	Unreadable      float64
	UnreadableCause string

	PoolIgnored bool // its sample pool shows a higher rate, and nothing confirms that

	// MinRate and MaxRate are the sampling rates of its recent flows. They differ if its interfaces or samplers do. Zero is unknown.
	MinRate, MaxRate uint64
	RateOrigin       RateOrigin // RateUnknown if over a tenth of its recent flows had no rate
	ExportedRate     uint64     // the highest that it reported recently; 0: none
	SamplesFlows     bool       // it samples whole flows instead of packets

	// ActiveTimeout and InactiveTimeout are those that it exports; 0: none. sFlow has no timeouts.
	ActiveTimeout, InactiveTimeout time.Duration
	LongestFlow                    time.Duration // of its recent records: a lower bound of the active timeout

	Untimed uint64 // records of many packets without usable times, since the start

	// Overhead is how many octets it counts for each packet beside the IP packet. Until that is known, rules match a range of lengths.
	Overhead      uint8
	OverheadKnown bool
	Missing       missingfields.Fields // what most of its recent flows lack
}

// statusPeriod is how long a flow counts as recent, at least; at most, twice as long.
const statusPeriod = 30 * time.Second

// activity sums up the flows of an exporter. While it is silent, the last figures stay.
type activity struct {
	flows, untimed    uint64
	last              time.Time
	since             time.Time // the start of current
	current, previous tally
	cause             string    // of the last unreadable sample
	warned            time.Time // of those
}

// tally sums up the flows of a period.
type tally struct {
	flows, tcp                     int
	withoutRate, unreadable        int
	minRate, maxRate, exported     uint64
	pool, samplesFlows             bool
	longest                        time.Duration
	counted, calibrated            int // flows whose length is from counters, and those of them with a known overhead
	overhead                       uint8
	protocol, ports, flags, length int // flows that lack them
}

func (a *activity) advance(now time.Time) {
	if now.Sub(a.since).Abs() < statusPeriod {
		return
	}
	a.since = now
	if a.current.flows > 0 || a.current.unreadable >= leastUnreadable {
		a.previous = a.current
		a.current = tally{}
	}
}

func (a *activity) add(now time.Time, f *Flow, rate uint64, exported samplingRate) {
	a.flows++
	a.last = now
	t := &a.current
	t.flows++
	t.tcp += count(f.Protocol == tcp)
	t.withoutRate += count(rate == 0)
	t.minRate = lowestRate(t.minRate, rate)
	t.maxRate = max(t.maxRate, rate)
	t.exported = max(t.exported, exported.oneIn)
	t.pool = t.pool || exported.pool > 1
	t.samplesFlows = t.samplesFlows || exported.flows
	t.longest = max(t.longest, f.Duration)
	t.protocol += count(f.Unknown.Has(missingfields.Protocol))
	t.ports += count(f.Unknown.Has(missingfields.Ports))
	t.flags += count(f.Protocol == tcp && f.Unknown.Has(missingfields.TCPFlags))
	t.length += count(f.Unknown.Has(missingfields.Length))
}

func count(holds bool) int {
	if holds {
		return 1
	}
	return 0
}

// lowestRate returns the lower of two rates that are known.
func lowestRate(a, b uint64) uint64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// Status returns what is known of an exporter.
func (d *Decoder) Status(address netip.Addr) Status {
	s := Status{Address: address, RateOrigin: RateUnknown}
	e := d.exporters[address]
	if e == nil {
		return s
	}
	a := &e.activity.current
	b := &e.activity.previous
	flows := a.flows + b.flows
	s.Protocol = e.protocol
	s.Flows = e.activity.flows
	s.Untimed = e.activity.untimed
	s.Ambiguous = d.now.Sub(e.ambiguous) < RefreshTime
	s.Incomplete = d.now.Sub(e.incomplete) < longestDelay
	s.Unreadable = e.activity.unreadable()
	s.UnreadableCause = e.activity.cause
	s.PoolIgnored = d.now.Sub(e.poolIgnored) < statusPeriod
	s.LastFlow = e.activity.last
	s.TemplateMissed = e.templateMissed
	s.MinRate = lowestRate(a.minRate, b.minRate)
	s.MaxRate = max(a.maxRate, b.maxRate)
	s.ExportedRate = max(a.exported, b.exported)
	s.SamplesFlows = a.samplesFlows || b.samplesFlows
	s.ActiveTimeout = e.active
	s.InactiveTimeout = e.inactive
	s.LongestFlow = max(a.longest, b.longest)
	s.Overhead = max(a.overhead, b.overhead)
	s.OverheadKnown = flows > 0 && 2*(a.calibrated+b.calibrated) >= a.counted+b.counted
	switch {
	case e.configured > 0 && s.ExportedRate > 0 && s.ExportedRate != e.configured:
		s.RateOrigin = RateOverridden
	case a.pool || b.pool:
		s.RateOrigin = RateSamplePool
	case e.configured > 0:
		s.RateOrigin = RateConfigured
	case flows > 0 && 10*(a.withoutRate+b.withoutRate) <= flows:
		s.RateOrigin = RateExported
	}
	for field, mostLackIt := range map[missingfields.Fields]bool{
		missingfields.Protocol: 2*(a.protocol+b.protocol) > flows,
		missingfields.Ports:    2*(a.ports+b.ports) > flows,
		missingfields.TCPFlags: 2*(a.flags+b.flags) > a.tcp+b.tcp,
		missingfields.Length:   2*(a.length+b.length) > flows,
	} {
		if mostLackIt {
			s.Missing |= field
		}
	}
	return s
}
