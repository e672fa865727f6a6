package decode

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const (
	// maxLinks is how many interfaces of an exporter are learned apart. Further ones share the exporter's learner.
	maxLinks = 1024
	// learnerSize is about the memory of a learner, in octets.
	learnerSize = 576
	// learnerPeriod is long enough for a quiet interface to show its lengths, and short enough to notice an upgrade of the router.
	learnerPeriod = 10 * time.Minute
)

// learners find out what an exporter measures. Interfaces differ in their VLAN tags and line cards, so each has its own.
type learners struct {
	exporter missingfields.Learner
	links    map[uint32]*missingfields.Learner
	aged     time.Time
}

func (l *learners) advance(now time.Time) {
	if now.Sub(l.aged).Abs() < learnerPeriod {
		return
	}
	l.aged = now
	l.exporter.Age()
	for _, link := range l.links {
		link.Age()
	}
}

func (d *Decoder) learnerOf(e *exporter, number uint32) *missingfields.Learner {
	l := &e.learners
	if link := l.links[number]; link != nil {
		return link
	}
	if len(l.links) >= maxLinks || !d.memory.takeSpare(learnerSize) {
		return &l.exporter
	}
	if l.links == nil {
		l.links = map[uint32]*missingfields.Learner{}
	}
	link := &missingfields.Learner{}
	l.links[number] = link
	return link
}

// mark learns from a flow that the exporter has counted, and sets what is unknown of it.
func (d *Decoder) mark(e *exporter, f *Flow) {
	if !f.aboutIP() {
		return
	}
	overhead, known := d.markFields(e, f)
	t := &e.activity.current
	t.counted++
	t.calibrated += count(known)
	t.overhead = max(t.overhead, overhead)
}

// markFields is mark without a trace in the exporter's status. It returns the overhead that it took off the flow's bytes.
func (d *Decoder) markFields(e *exporter, f *Flow) (overhead uint8, known bool) {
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
	overhead, known = link.Mark(&r, &e.learners.exporter)
	f.Bytes = r.Bytes
	f.Unknown = r.Unknown
	f.LengthSlack = r.LengthSlack
	if f.Unknown.Has(missingfields.Length) && f.Fragment&fragmented == 0 {
		f.FragmentKnown = false // it may have been reassembled
		f.Fragment = 0
	}
	return overhead, known
}

// fragmented are the bits of which a fragment has one.
const fragmented = flowspec.IsFragment | flowspec.FirstFragment
