package detect

import (
	"slices"
	"time"
)

// During a gap in an exporter's flows the true rates are unknown, so the zones that it feeds stop
// updating their normal rates. A pause that the exporter makes regularly is not a gap, because its
// next burst contains the flows of that time. Zones keep updating their rates during the gaps of an
// exporter that has many of them, such as a standby router.

// exporterSet is a sorted list of distinct exporter numbers.
type exporterSet []uint16

func (s *exporterSet) add(exporter uint16) {
	if i, known := slices.BinarySearch(*s, exporter); !known {
		*s = slices.Insert(*s, i, exporter)
	}
}

// exporterStatus is the state of an exporter's flows in one tick.
type exporterStatus uint8

const (
	exporterGone       exporterStatus = iota // not expected to send flows again
	exporterDelivering                       // its flows arrive normally
	exporterMissing                          // in a gap
	exporterUnreliable                       // in a gap, but it has too many gaps to wait for it
)

// exporterTiming tracks how regularly an exporter sends flows. Its durations are in seconds.
type exporterTiming struct {
	last      time.Time // latest flow's arrival, as of last tick
	silentFor float64
	// sendingFor is the time from the exporter's first flow after a long silence to its latest
	// flow.
	sendingFor float64
	usualPause float64
	// pauseAge is the time since the last pause of more than half of usualPause.
	pauseAge float64
	// backlogLeft is the remaining time after a gap during which flows may be delayed ones.
	backlogLeft float64
	// probationLeft is the remaining time for which the exporter must deliver flows before learning
	// waits for it again.
	probationLeft float64
	// onTimeFor is the time since the exporter's flows, or the collector's ticks, were last late or
	// lost.
	onTimeFor float64
	// stalled is true if the collector has missed a tick since the exporter's latest flow.
	stalled bool
}

// maxPause returns the longest silence, in seconds, that does not count as a gap.
func (r *exporterTiming) maxPause() float64 {
	if r.sendingFor < steadyAfter {
		return exporterSilence.Seconds()
	}
	return min(gapFactor*r.usualPause+gapSlack, exporterSilence.Seconds())
}

// advance updates the timing at a tick, given the arrival time of the exporter's latest flow. It
// reports whether the backlog after a gap has just ended and current flows are arriving again.
func (r *exporterTiming) advance(last time.Time, elapsed float64) (caughtUp bool) {
	backlogEnds := r.backlogLeft > 0 && r.backlogLeft <= elapsed
	r.silentFor += elapsed
	r.pauseAge += elapsed
	r.onTimeFor += elapsed
	r.stalled = r.stalled || elapsed >= backlogPause.Seconds()
	if r.silentFor > lateFactor*r.usualPause || r.backlogLeft > 0 {
		r.onTimeFor = 0
	}
	r.backlogLeft = max(r.backlogLeft-elapsed, 0)
	if last.Equal(r.last) {
		return false
	}
	pause := r.silentFor
	maxPause := r.maxPause()
	if pause > maxPause && r.sendingFor >= steadyAfter {
		r.backlogLeft = backlogPause.Seconds()
	}
	if pause > maxPause && !r.last.IsZero() {
		r.probationLeft = min(r.probationLeft+probationFactor*pause, baselineTime)
	} else {
		r.probationLeft = max(r.probationLeft-pause, 0)
	}
	if r.last.IsZero() || pause >= exporterSilence.Seconds() {
		*r = exporterTiming{last: last, backlogLeft: r.backlogLeft, probationLeft: r.probationLeft}
		return false
	}
	// If a stall of the collector became the usual pause, the backlog of the next stall would count
	// as current traffic.
	if !r.stalled && (pause > r.usualPause || r.pauseAge > pauseMemory) {
		r.usualPause = min(pause, maxPause) // A long pause must recur to become the usual one.
	}
	if pause > r.usualPause/recurringPauseDivisor {
		r.pauseAge = 0
	}
	r.last = last
	r.silentFor = 0
	r.stalled = false
	r.sendingFor += pause
	return backlogEnds && r.backlogLeft == 0
}

// isDelivering reports whether the exporter's flows are arriving normally, without a gap or a
// backlog.
func (r *exporterTiming) isDelivering() bool {
	return !r.last.IsZero() && r.silentFor <= r.maxPause() && r.backlogLeft == 0
}

// isExpectedBack reports whether an exporter that is not delivering flows is expected to resume.
// That includes an exporter that is known only from before a restart.
func (r *exporterTiming) isExpectedBack() bool {
	wasActive := r.sendingFor >= steadyAfter || r.backlogLeft > 0 || r.last.IsZero()
	return r.silentFor < longestGap && wasActive
}

// markGaps updates the timing of each exporter, and marks the zones whose flows are missing. It
// reports whether any exporter is delivering flows.
func (d *Detector) markGaps(elapsed float64) (flowing bool) {
	times, lossy := d.inbox.lastFlowTimes()
	statuses := make([]exporterStatus, len(times))
	for i, last := range times {
		if i == len(d.exporterTimings) {
			d.exporterTimings = append(d.exporterTimings, exporterTiming{})
		}
		r := &d.exporterTimings[i]
		if r.advance(last, elapsed) {
			d.dropBacklog(uint16(i))
		}
		if lossy[i] {
			r.onTimeFor = 0
		}
		switch {
		case r.isDelivering():
			statuses[i] = exporterDelivering
		case r.isExpectedBack() && r.probationLeft > 0 && r.backlogLeft == 0:
			statuses[i] = exporterUnreliable
		case r.isExpectedBack():
			statuses[i] = exporterMissing
		}
	}
	flowing = slices.Contains(statuses, exporterDelivering)
	isGone := func(exporter uint16) bool { return statuses[exporter] == exporterGone }
	isMissing := func(exporter uint16) bool { return statuses[exporter] == exporterMissing }
	for _, z := range d.zones {
		z.exporters = slices.DeleteFunc(z.exporters, isGone)
		// A zone without a usable baseline keeps learning, because a partial rate is better than
		// none.
		z.lacksExporter = slices.ContainsFunc(z.exporters, isMissing) && !d.isBaselineTooShort(z.baseline)
		z.inGap = !flowing
	}
	for _, s := range d.foreignCustomers {
		z := s.zones[0]
		z.exporters = slices.DeleteFunc(z.exporters, func(exporter uint16) bool { return isGone(exporter) || statuses[exporter] == exporterUnreliable })
		z.inGap = !flowing || slices.ContainsFunc(z.exporters, isMissing)
	}
	return flowing
}

// isOnTimeFor reports whether all flows of an exporter have arrived on time for at least the given
// number of seconds.
func (n *networkState) isOnTimeFor(exporter uint16, seconds float64) bool {
	if int(exporter) >= len(n.exporterTimings) {
		return false
	}
	r := &n.exporterTimings[exporter]
	return r.isDelivering() && r.onTimeFor >= seconds
}

// allExportersSilent reports whether every exporter that has sent flows for the customer is silent.
// It returns false if there are no such exporters.
func (d *Detector) allExportersSilent(s *customerState) bool {
	isActive := func(exporter uint16) bool {
		return int(exporter) < len(d.exporterTimings) && d.exporterTimings[exporter].silentFor < exporterSilence.Seconds()
	}
	fed := false
	for _, z := range s.zones {
		if slices.ContainsFunc(z.exporters, isActive) {
			return false
		}
		fed = fed || len(z.exporters) > 0
	}
	return fed
}

// dropBacklog removes an exporter's samples of the last backlogPause from all anomalies. These
// delayed samples stood in for its traffic until current flows arrived. If they stayed, they would
// be counted on top of the current flows, for a time as long as the gap.
func (d *Detector) dropBacklog(exporter uint16) {
	late := func(s sample) bool { return s.exporter == exporter }
	for _, s := range slices.Concat(d.customerStates, d.foreignCustomers) {
		if s.anomaly == nil {
			continue
		}
		age := 0.0
		for i := len(s.anomaly.batches) - 1; i >= 0 && age <= backlogPause.Seconds(); i-- {
			b := &s.anomaly.batches[i]
			b.inbound = slices.DeleteFunc(b.inbound, late)
			b.outbound = slices.DeleteFunc(b.outbound, late)
			age += b.seconds
		}
	}
}

// skipStallBacklog reports whether the collector may still be reading flows that were queued while
// it was stalled. If so, it clears the samples and the surges of the active customers, because the
// times of those flows are unknown and their rate would be wrong.
func (d *Detector) skipStallBacklog(active []*customerState, elapsed float64) bool {
	d.catchUpLeft = max(d.catchUpLeft-elapsed, 0)
	if elapsed > longestTick {
		d.catchUpLeft = stallCatchUpTime
	}
	if d.catchUpLeft == 0 {
		return false
	}
	for _, s := range active {
		s.anomaly.batches = nil
		s.surges = nil
	}
	return true
}

// lastFlowTimes returns the time of each exporter's latest usable flow, and whether it has lost
// datagrams since the last call. Both results are indexed by exporter number.
func (in *inbox) lastFlowTimes() (times []time.Time, lossy []bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	times = make([]time.Time, len(in.exporters))
	lossy = make([]bool, len(in.exporters))
	for i := range in.exporters {
		e := &in.exporters[i]
		times[i] = e.last
		lossy[i] = e.lossy
		e.lossy = false
	}
	return times, lossy
}
