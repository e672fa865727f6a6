package decode

import "time"

// A router that samples on both the input and the output interface exports each flow twice, and
// NetFlow v5 has no field for the direction (FastNetMon's issue 676). Two large records are called
// twins if they describe the same flow at the same time and rate. Small records cannot be paired,
// because the two interfaces sample different packets. On paths whose large records have twins,
// every second small record is therefore marked as a twin.

const (
	// maxTwinLag is the largest difference between the timestamps of two duplicate records
	// ("twins") whose export timers run in step.
	maxTwinLag = 3 * time.Second
	// minLagMultiple is the factor by which a record's duration must exceed the lag between two
	// records for them to count as duplicates. It keeps consecutive records of a flow from being
	// mistaken for duplicates.
	minLagMultiple = 8
	// twinPacketsFactor and twinLengthFactor are the factors by which the packet counts and the
	// mean packet lengths of two duplicate records may differ.
	twinPacketsFactor, twinLengthFactor = 3, 1.5

	maxPaths = 4096 // paths for each exporter
	pathSize = 96   // approximate octets for each path
	// pathLifetime is how long a path through a router counts as sampled twice after its last
	// duplicate record. It equals two long active timeouts.
	pathLifetime = 10 * time.Minute
)

// pathKey identifies a path through a router by its interfaces, address family and sampling
// direction.
type pathKey struct {
	input, output uint32
	ipv6, egress  bool
}

func pathOf(f *Flow) pathKey { return pathKey{f.Input, f.Output, f.Destination.Is6(), f.Egress} }

// twinPath holds the state of a path through a router on which duplicate records ("twins") were
// seen.
type twinPath struct {
	sampledTwice voteCounter
	lastTwin     time.Time
	// skipped records, for each kind of traffic, whether the last small record was marked as a
	// duplicate.
	skipped [numTrafficKinds]bool
}

// markDuplicateRecord reports whether a large record duplicates the previous record of its flow, and stores
// the result in f.Twin. It also updates the evidence that the record's path through the router is
// sampled twice.
func (d *Decoder) markDuplicateRecord(e *exporter, f *Flow, last, next *longFlow) bool {
	alike := last.packets > 0 && withinFactor(f.Packets, last.packets, twinPacketsFactor) &&
		withinFactor(f.Bytes/f.Packets, last.bytes/last.packets, twinLengthFactor)
	timed := f.Duration > 0 && !e.timing.wrongDurations.isEstablished()
	f.Twin = alike && !last.hasTwin && last.coversSamePeriod(next, timed)
	p := e.paths[pathOf(f)]
	if !f.Twin {
		if p != nil && !last.hasTwin && last.packets > FewPackets {
			p.sampledTwice.castVote(false)
		}
		return false
	}
	last.hasTwin = true
	f.Duration = min(f.Duration, maxDuration)
	if p == nil && len(e.paths) < maxPaths && d.memory.reserveOptional(pathSize) {
		p = &twinPath{}
		e.paths[pathOf(f)] = p
	}
	if p != nil {
		p.sampledTwice.castVote(true)
		p.lastTwin = d.now
	}
	return true
}

// coversSamePeriod reports whether two records of a flow cover about the same period. The argument
// timed is true if their timestamps are usable.
func (l *longFlow) coversSamePeriod(next *longFlow, timed bool) bool {
	inStep := func(a, b int64) bool {
		return max(a-b, b-a) < min(maxTwinLag, l.period/minLagMultiple).Milliseconds()
	}
	if !timed {
		evicted := l.gap > 0 && l.gap < l.period/2 // A full cache exports a flow repeatedly.
		return !evicted && inStep(l.received, next.received)
	}
	if sameStart := max(next.start-l.start, l.start-next.start) <= startJitter; sameStart {
		return inStep(l.end, next.end) // A record that ends later continues the flow.
	}
	overlap := min(l.end, next.end) - max(l.start, next.start)
	return overlap > startJitter && withinFactor(uint64(l.end-l.start), uint64(next.end-next.start), twinPacketsFactor)
}

// isSmallRecordDuplicate reports whether to treat a record of few packets as a duplicate. It returns
// true for every second small record of each traffic kind on a path that is sampled twice.
func (d *Decoder) isSmallRecordDuplicate(e *exporter, f *Flow) bool {
	if len(e.paths) == 0 {
		return false
	}
	p := e.paths[pathOf(f)]
	if p == nil || !p.sampledTwice.isEstablished() || d.now.Sub(p.lastTwin) > pathLifetime {
		return false
	}
	skipped := &p.skipped[trafficKindOf(f)]
	*skipped = !*skipped
	return *skipped
}
