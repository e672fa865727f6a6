package decode

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const (
	// maxInterfaceLearners is the number of an exporter's interfaces that get their own
	// missingfields.Learner. Further interfaces share the exporter's learner.
	maxInterfaceLearners = 1024
	// learnerSize is the approximate memory of a learner, in octets.
	learnerSize = 576
	// learnerPeriod is the interval at which a missingfields.Learner discards its old evidence. It
	// is long enough to observe the packet lengths of a quiet interface, and short enough to notice
	// an upgrade of the router.
	learnerPeriod = 10 * time.Minute
)

// learners holds the learners that infer which fields an exporter measures and its link-layer
// overhead. Each interface has its own learner, because interfaces differ in their VLAN tags and
// line cards.
type learners struct {
	exporter    missingfields.Learner
	byInterface map[uint32]*missingfields.Learner
	aged        time.Time
}

func (l *learners) ageIfDue(now time.Time) {
	if now.Sub(l.aged).Abs() < learnerPeriod {
		return
	}
	l.aged = now
	l.exporter.StartNewPeriod()
	for _, link := range l.byInterface {
		link.StartNewPeriod()
	}
}

// learnerOf returns the learner for an interface of e, creating it if necessary. It returns the
// exporter's own learner if the limit on learners or memory is reached.
func (d *Decoder) learnerOf(e *exporter, number uint32) *missingfields.Learner {
	l := &e.learners
	if link := l.byInterface[number]; link != nil {
		return link
	}
	if len(l.byInterface) >= maxInterfaceLearners || !d.memory.reserveOptional(learnerSize) {
		return &l.exporter
	}
	if l.byInterface == nil {
		l.byInterface = map[uint32]*missingfields.Learner{}
	}
	link := &missingfields.Learner{}
	l.byInterface[number] = link
	return link
}

// markAndCountFields calls markMissingFields for a flow whose length comes from the exporter's
// counters, and adds the result to the exporter's statistics.
func (d *Decoder) markAndCountFields(e *exporter, f *Flow) {
	if !f.isIPTraffic() {
		return
	}
	overhead, known := d.markMissingFields(e, f)
	t := &e.stats.current
	t.counted++
	t.calibrated += boolToInt(known)
	t.overhead = max(t.overhead, overhead)
}

// markMissingFields trains the learners with f, marks the fields of f that the exporter does not
// measure, and subtracts the link-layer overhead from f.Bytes. It returns that overhead for each
// packet, and whether it is known.
func (d *Decoder) markMissingFields(e *exporter, f *Flow) (overhead uint8, known bool) {
	r := missingfields.Record{
		Source: f.Source, Protocol: f.Protocol, TCPFlags: f.TCPFlags, SourcePort: f.SourcePort, DestinationPort: f.DestinationPort,
		Packets: f.Packets, Bytes: f.Bytes, Unknown: f.Unknown,
	}
	number := f.Input
	if f.Egress {
		number = ^f.Output
	}
	link := d.learnerOf(e, number)
	link.Learn(&r)
	e.learners.exporter.Learn(&r)
	overhead, known = link.MarkUnknownFields(&r, &e.learners.exporter)
	f.Bytes = r.Bytes
	f.Unknown = r.Unknown
	f.LengthSlack = r.LengthSlack
	if f.Unknown.Has(missingfields.Length) && f.Fragment&anyFragmentBits == 0 {
		f.FragmentKnown = false // The packet may have been reassembled.
		f.Fragment = 0
	}
	return overhead, known
}

// anyFragmentBits is a mask of FlowSpec fragment bits. Every fragment has one of these bits set.
const anyFragmentBits = flowspec.IsFragment | flowspec.FirstFragment
