package decode

import "time"

// A record's rate is its counters divided by its duration, so a duration that is too short invents an overload. A duration is
// therefore shortened or filled in only on evidence. Without any it stays 0, and the detector assumes the longest possible one.

const (
	// FewPackets is the size up to which a record needs no duration: it counts like so many sampled packets.
	FewPackets = 4
	// timerTolerance is the factor by which two gaps may differ and come from the same timer. Caches are scanned about once a second.
	timerTolerance = 1.2
	// steadyTolerance is the factor by which the packet counts of a steady flow's records differ.
	steadyTolerance = 1.5
	// absurdSpeedup is how many times faster a steady flow must claim to be for its duration to count as wrong.
	absurdSpeedup = 4
	// wrongWeight is how many plausible durations outweigh an impossible one.
	wrongWeight = 4
)

// votes is the lead of the records that show a habit of their exporter over those that do not.
type votes int

// A habit holds from minVotes. The bound lets it change soon after the router's configuration.
const minVotes, maxVotes = 8, 64

func (v *votes) add(n int) { *v = min(max(*v+votes(n), 0), maxVotes) }

func (v *votes) cast(yes bool) { v.add(2*count(yes) - 1) }

func (v *votes) hold() bool { return *v >= minVotes }

// timing is what an exporter's records show about its timers.
type timing struct {
	keepsStart votes // a flow keeps its start time across active timeouts
	wrong      votes // its durations are impossible, as those of RouterOS 6 (FastNetMon's issue 620)

	interval      time.Duration // the most frequent gap between the records of a flow (Boyer-Moore majority vote)
	intervalVotes votes

	continued, notGrown int // stored records that repeat a start, and those of them that cannot have total counters
}

func (t *timing) noteGap(gap time.Duration) {
	if t.intervalVotes == 0 {
		t.interval = gap
	}
	t.intervalVotes.cast(within(gap, t.interval, timerTolerance))
}

// within reports whether two values differ by no more than a factor.
func within[T time.Duration | uint64](a, b T, factor float64) bool {
	return float64(max(a, b)) <= factor*float64(min(a, b))
}

// bound sets the duration of a record with delta counters to the time in which they were counted, and marks twins.
func (d *Decoder) bound(e *exporter, f *Flow, t *times, extra uint64) {
	small := f.Packets <= FewPackets
	if small {
		f.Twin = d.skipsSmallRecord(e, f)
	}
	if !f.Source.IsValid() || (small && f.Duration < minTimeout/2) {
		e.timing.judge(t.reversed)
		return
	}
	hash := hashFlow(e, f, extra)
	last, found := d.previous(hash)
	next := d.newLongFlow(hash, f, t)
	if found && !small && d.markTwin(e, f, last, &next) {
		return
	}
	if found {
		next.gap = time.Duration(next.received-last.received) * time.Millisecond
	}
	// Records that come together are of parallel flows, told apart by a field that is not read.
	follows := next.gap >= minTimeout/2
	regular := follows && within(next.gap, last.gap, timerTolerance)
	if !small && (regular || next.gap > twinLag) {
		e.timing.noteGap(next.gap)
	}
	isStored := e.protocol == storedProtocol
	continued := isStored && follows && f.Duration > 0
	if continued && last.continuedBy(t) {
		e.timing.subtractTotals(f, last)
	}
	if !d.checkDuration(e, f, t, last, next.gap) {
		f.Duration = e.durationByTimer(f, next.gap, regular)
	}
	next.period = f.Duration
	*last = next
	if f.Duration > maxDuration {
		f.keepLast(maxDuration)
	}
}

// judge counts a duration as impossible or plausible.
func (t *timing) judge(impossible bool) {
	if impossible {
		t.wrong.add(wrongWeight)
	} else {
		t.wrong.add(-1)
	}
}

// checkDuration corrects a stated duration whose start is that of an earlier record, and reports whether it can be believed.
// Gap is the time since the flow's last record; 0 if there is none.
func (d *Decoder) checkDuration(e *exporter, f *Flow, t *times, last *longFlow, gap time.Duration) bool {
	follows := gap >= minTimeout/2
	continued := follows && f.Duration > 0 && last.continuedBy(t)
	if follows && f.Packets > FewPackets {
		e.timing.keepsStart.cast(continued)
	}
	impossible := t.reversed
	switch {
	case continued:
		f.Duration = min(f.Duration, last.elapsed(t, d.now))
	case e.timing.keepsStart.hold() && e.overdue(f.Duration) && f.Packets <= shortFlow: // the table had no room for its last record
		f.Duration = e.active
	case f.Packets == 1: // one packet takes no time
		impossible = !t.twoWay && f.Duration > minTimeout && !e.timing.keepsStart.hold()
	case follows && f.Duration > 0 && f.Packets > shortFlow:
		steady := within(f.Packets, last.packets, steadyTolerance)
		impossible = steady && absurdSpeedup*f.Duration < min(last.period, gap)
	}
	e.timing.judge(impossible)
	if continued || f.Packets == 1 {
		return true
	}
	return f.Duration > 0 && !impossible && !e.timing.wrong.hold()
}

// durationByTimer returns the duration of a record without usable times; 0 if it is unknown. Regular says that the flow's last two
// gaps were equal.
func (e *exporter) durationByTimer(f *Flow, gap time.Duration, regular bool) time.Duration {
	if f.Packets <= FewPackets {
		return 0
	}
	e.activity.untimed++
	switch {
	case regular:
		return min(gap, maxDuration)
	case e.active > 0:
		return min(max(gap, e.active), maxDuration)
	case gap > 0 && e.timing.intervalVotes.hold():
		// This does not apply to a flow's first record, because the interval may be an application's.
		return min(max(gap, e.timing.interval), maxDuration)
	}
	return 0
}
