package detect

import (
	"slices"
	"time"
)

// A gap in an exporter's flows says nothing about the usual rates, so the meters of the zones that it feeds pause. A pause that the
// exporter often makes is no gap: its next burst has the flows of that time. Nor do they wait for an exporter that has many gaps,
// such as a standby router.

// In seconds.
const (
	// steadyAfter is how long an exporter must have sent for its usual pause to be known.
	steadyAfter = 10
	// pauseMemory is how long a pause counts as usual without recurring.
	pauseMemory = 600
	// longestGap is the silence after which an exporter counts as retired, and what is left as the usual traffic.
	longestGap = 3600
)

// probationFactor is how many times the length of a gap an exporter must then deliver, up to baselineTime, before learning waits for it
// again. So its gaps take about a tenth of the learning time at most.
const probationFactor = 10

// lateFactor is how many times its usual pause an exporter's flows may take without being late. One missed tick exceeds it.
const lateFactor = 1.5

// exporterSet has a bit for each exporter. Beyond 64 they share bits, which at worst makes a zone pause without need.
type exporterSet uint64

func setOf(exporter uint16) exporterSet { return 1 << (exporter % 64) }

// rhythm is how regularly an exporter sends. Its numbers are seconds.
type rhythm struct {
	last       time.Time // of its flows, as of the last tick
	silent     float64
	sending    float64 // from its first flow after a long silence to its last one
	usualPause float64
	pauseAge   float64 // since a pause of about that length
	backlog    float64 // left of the time after a gap in which flows may be late
	probation  float64 // left of the time that it must deliver after its gaps
	punctual   float64 // since its flows, or the collector's ticks, were last late or lost
	stalled    bool    // the collector has missed a tick since its last flow
}

// patience returns the longest silence that is no gap.
func (r *rhythm) patience() float64 {
	if r.sending < steadyAfter {
		return exporterSilence.Seconds()
	}
	return min(2*r.usualPause+1, exporterSilence.Seconds())
}

// advance takes the time of the exporter's last flow at a tick. It reports that current flows follow the backlog of a gap.
func (r *rhythm) advance(last time.Time, elapsed float64) (caughtUp bool) {
	backlogEnds := r.backlog > 0 && r.backlog <= elapsed
	r.silent += elapsed
	r.pauseAge += elapsed
	r.punctual += elapsed
	r.stalled = r.stalled || elapsed >= backlogPause.Seconds()
	if r.silent > lateFactor*r.usualPause || r.backlog > 0 {
		r.punctual = 0
	}
	r.backlog = max(r.backlog-elapsed, 0)
	if last.Equal(r.last) {
		return false
	}
	pause := r.silent
	patience := r.patience()
	if pause > patience && r.sending >= steadyAfter {
		r.backlog = backlogPause.Seconds()
	}
	if pause > patience && !r.last.IsZero() {
		r.probation = min(r.probation+probationFactor*pause, baselineTime)
	} else {
		r.probation = max(r.probation-pause, 0)
	}
	if r.last.IsZero() || pause >= exporterSilence.Seconds() {
		*r = rhythm{last: last, backlog: r.backlog, probation: r.probation}
		return false
	}
	// If a stall of the collector became a usual pause, the backlog of the next one would count as current traffic.
	if !r.stalled && (pause > r.usualPause || r.pauseAge > pauseMemory) {
		r.usualPause = min(pause, patience) // a long pause must recur to become usual
	}
	if pause > r.usualPause/2 {
		r.pauseAge = 0
	}
	r.last = last
	r.silent = 0
	r.stalled = false
	r.sending += pause
	return backlogEnds && r.backlog == 0
}

// delivers reports whether the exporter's flows arrive as usual.
func (r *rhythm) delivers() bool {
	return !r.last.IsZero() && r.silent <= r.patience() && r.backlog == 0
}

// awaited reports whether an exporter that does not deliver is expected to. One that is known only from before a restart is.
func (r *rhythm) awaited() bool {
	wasActive := r.sending >= steadyAfter || r.backlog > 0 || r.last.IsZero()
	return r.silent < longestGap && wasActive
}

// markGaps tells each zone whether it lacks flows, and reports whether any exporter delivers.
func (d *Detector) markGaps(elapsed float64) (flowing bool) {
	var delivering, missing, unreliable exporterSet
	d.heard = 0
	times, lossy := d.inbox.lastFlows()
	for i, last := range times {
		if i == len(d.rhythms) {
			d.rhythms = append(d.rhythms, rhythm{})
		}
		r := &d.rhythms[i]
		if r.advance(last, elapsed) {
			d.dropBacklog(uint16(i))
		}
		if lossy&setOf(uint16(i)) != 0 {
			r.punctual = 0
		}
		if r.silent < exporterSilence.Seconds() {
			d.heard |= setOf(uint16(i))
		}
		switch {
		case r.delivers():
			delivering |= setOf(uint16(i))
		case r.awaited() && r.probation > 0 && r.backlog == 0:
			unreliable |= setOf(uint16(i))
		case r.awaited():
			missing |= setOf(uint16(i))
		}
	}
	flowing = delivering != 0
	for _, z := range d.zones {
		z.exporters &= delivering | missing | unreliable
		z.lacksExporter = z.exporters&missing != 0 && !d.tooShort(z.baseline) // a part of the rate is better than none
		z.inGap = !flowing
	}
	for _, s := range d.foreign {
		z := s.zones[0]
		z.exporters &= delivering | missing
		z.inGap = !flowing || z.exporters&missing != 0
	}
	return flowing
}

// punctualFor returns the exporters whose flows of the last seconds have all come on time.
func (d *Detector) punctualFor(seconds float64) (set exporterSet) {
	for i := range d.rhythms {
		if r := &d.rhythms[i]; r.delivers() && r.punctual >= seconds {
			set |= setOf(uint16(i))
		}
	}
	return set
}

// cutOff reports whether all exporters that have fed a site are silent.
func (d *Detector) cutOff(s *site) bool {
	var fedBy exporterSet
	for _, z := range s.zones {
		fedBy |= z.exporters
	}
	return fedBy != 0 && fedBy&d.heard == 0
}

// dropBacklog takes an exporter's samples of the last ticks out of all episodes. They stood for its traffic until further flows came,
// and would now count beside these for as long as the gap has lasted.
func (d *Detector) dropBacklog(exporter uint16) {
	late := func(s sample) bool { return s.exporter == exporter }
	for _, s := range slices.Concat(d.sites, d.foreign) {
		if s.episode == nil {
			continue
		}
		age := 0.0
		for i := len(s.episode.batches) - 1; i >= 0 && age <= backlogPause.Seconds(); i-- {
			b := &s.episode.batches[i]
			b.inbound = slices.DeleteFunc(b.inbound, late)
			b.outbound = slices.DeleteFunc(b.outbound, late)
			age += b.seconds
		}
	}
}

// catchesUp reports whether the collector may still be reading what has piled up while it was stalled. Nothing says when those flows
// were sent, so they are dropped from the episodes, and prove no rate.
func (d *Detector) catchesUp(active []*site, elapsed float64) bool {
	d.catchUp = max(d.catchUp-elapsed, 0)
	if elapsed > reportInterval {
		d.catchUp = calmInterval
	}
	if d.catchUp == 0 {
		return false
	}
	for _, s := range active {
		s.episode.batches = nil
		s.surges = nil
	}
	return true
}

// lastFlows returns when each exporter last sent a usable flow, and those that have lost datagrams since the last call.
func (in *inbox) lastFlows() (times []time.Time, lossy exporterSet) {
	in.mu.Lock()
	defer in.mu.Unlock()
	times = make([]time.Time, len(in.exporters))
	for i := range in.exporters {
		e := &in.exporters[i]
		times[i] = e.last
		if e.lossy {
			lossy |= setOf(uint16(i))
		}
		e.lossy = false
	}
	return times, lossy
}
