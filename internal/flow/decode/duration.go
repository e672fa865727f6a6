package decode

import "time"

// A record's rate is its counters divided by its duration, so a duration that is too short makes
// normal traffic look like an overload. The decoder therefore shortens or fills in a duration only
// if it has evidence. Otherwise a missing duration stays 0, and the detector assumes the longest
// possible one.

const (
	// FewPackets is the packet count up to which a record needs no duration, because it is treated
	// like that number of sampled packets.
	FewPackets = 4
	// timerTolerance is the factor by which two gaps between records may differ and still be
	// attributed to the same timer. Exporters scan their caches about once a second.
	timerTolerance = 1.2
	// steadyTolerance is the factor by which the packet counts in the records of a steady flow may
	// differ.
	steadyTolerance = 1.5
	// implausibleSpeedup is the threshold for rejecting a reported duration. The duration of a
	// steady flow is considered wrong if it implies that the flow's rate rose by more than this
	// factor.
	implausibleSpeedup = 4
	// impossibleVoteWeight is the weight of an impossible duration in the vote on whether an
	// exporter's durations are wrong. It takes this many plausible durations to offset one
	// impossible one.
	impossibleVoteWeight = 4
)

// voteCounter is a saturating counter that detects a behaviour of an exporter. It holds the number
// of records that show the behaviour minus the number that do not.
type voteCounter int

// A voteCounter considers a behaviour established once it reaches minVotes. It is capped at
// maxVotes, so that its result changes soon after the router's configuration does.
const minVotes, maxVotes = 8, 64

func (v *voteCounter) add(n int) { *v = min(max(*v+voteCounter(n), 0), maxVotes) }

func (v *voteCounter) castVote(yes bool) { v.add(2*boolToInt(yes) - 1) }

func (v *voteCounter) isEstablished() bool { return *v >= minVotes }

// timerProfile holds the timer behaviour of an exporter, as inferred from its records.
type timerProfile struct {
	// keepsStart counts the evidence that the exporter's flows keep their start time across active
	// timeouts.
	keepsStart voteCounter
	// wrongDurations counts the evidence that the exporter reports impossible durations, as
	// RouterOS 6 does (FastNetMon's issue 620).
	wrongDurations voteCounter

	// interval is the most frequent gap between the records of a flow, found by a Boyer-Moore
	// majority vote.
	interval      time.Duration
	intervalVotes voteCounter

	// continued counts the records from a flow store that repeat the start time of an earlier
	// record. notGrown counts those among them whose counters did not grow, and so cannot be
	// running totals.
	continued, notGrown int
}

func (t *timerProfile) recordGap(gap time.Duration) {
	if t.intervalVotes == 0 {
		t.interval = gap
	}
	t.intervalVotes.castVote(withinFactor(gap, t.interval, timerTolerance))
}

// withinFactor reports whether a and b differ by no more than the given factor.
func withinFactor[T time.Duration | uint64](a, b T, factor float64) bool {
	return float64(max(a, b)) <= factor*float64(min(a, b))
}

// normalizeDeltaRecord sets the duration of a record with delta counters to the period in which
// they were counted. It also sets f.Twin if the record duplicates another one. The argument extra
// holds further fields that distinguish flows.
func (d *Decoder) normalizeDeltaRecord(e *exporter, f *Flow, t *flowTimes, extra uint64) {
	small := f.Packets <= FewPackets
	if small {
		f.Twin = d.isSmallRecordDuplicate(e, f)
	}
	if !f.Source.IsValid() || (small && f.Duration < minTimeout/2) {
		e.timing.voteOnDuration(t.reversed)
		return
	}
	hash := hashFlow(e, f, extra)
	last, found := d.findLongFlow(hash)
	next := d.newLongFlow(hash, f, t)
	if found && !small && d.markDuplicateRecord(e, f, last, &next) {
		return
	}
	if found {
		next.gap = time.Duration(next.received-last.received) * time.Millisecond
	}
	// Records that arrive together belong to parallel flows, which differ in a field that the
	// decoder does not read.
	follows := next.gap >= minTimeout/2
	regular := follows && withinFactor(next.gap, last.gap, timerTolerance)
	if !small && (regular || next.gap > maxTwinLag) {
		e.timing.recordGap(next.gap)
	}
	isStored := e.protocol == storedProtocol
	mayContinue := isStored && follows && f.Duration > 0
	if mayContinue && last.isContinuedBy(t) {
		e.timing.subtractPreviousTotals(f, last)
	}
	if !d.checkDuration(e, f, t, last, next.gap) {
		f.Duration = e.estimateDurationFromTimers(f, next.gap, regular)
	}
	next.period = f.Duration
	*last = next
	if f.Duration > maxDuration {
		f.scaleToPeriod(maxDuration)
	}
}

// voteOnDuration counts one reported duration, impossible or plausible, in the vote on whether the
// exporter's durations are wrong.
func (t *timerProfile) voteOnDuration(impossible bool) {
	if impossible {
		t.wrongDurations.add(impossibleVoteWeight)
	} else {
		t.wrongDurations.add(-1)
	}
}

// checkDuration reports whether the duration of f is trustworthy. It shortens the duration if the
// record repeats the start time of an earlier record. The parameter gap is the time since the
// flow's previous record, or 0 if there is none.
func (d *Decoder) checkDuration(e *exporter, f *Flow, t *flowTimes, last *longFlow, gap time.Duration) bool {
	follows := gap >= minTimeout/2
	continued := follows && f.Duration > 0 && last.isContinuedBy(t)
	if follows && f.Packets > FewPackets {
		e.timing.keepsStart.castVote(continued)
	}
	impossible := t.reversed
	switch {
	case continued:
		f.Duration = min(f.Duration, last.timeUntilNextEnd(t, d.now))
	case e.timing.keepsStart.isEstablished() && e.exceedsActiveTimeout(f.Duration) && f.Packets <= shortFlowPackets:
		// The flow's previous record was probably evicted from the table, so assume that this
		// record covers one active timeout.
		f.Duration = e.activeTimeout
	case f.Packets == 1: // A single packet has no duration.
		impossible = !t.twoWay && f.Duration > minTimeout && !e.timing.keepsStart.isEstablished()
	case follows && f.Duration > 0 && f.Packets > shortFlowPackets:
		steady := withinFactor(f.Packets, last.packets, steadyTolerance)
		impossible = steady && implausibleSpeedup*f.Duration < min(last.period, gap)
	}
	e.timing.voteOnDuration(impossible)
	if continued || f.Packets == 1 {
		return true
	}
	return f.Duration > 0 && !impossible && !e.timing.wrongDurations.isEstablished()
}

// estimateDurationFromTimers estimates the duration of a record without usable timestamps from the exporter's
// timers. It returns 0 if the duration is unknown. The parameter regular is true if the flow's last
// two gaps were about equal.
func (e *exporter) estimateDurationFromTimers(f *Flow, gap time.Duration, regular bool) time.Duration {
	if f.Packets <= FewPackets {
		return 0
	}
	e.stats.untimed++
	switch {
	case regular:
		return min(gap, maxDuration)
	case e.activeTimeout > 0:
		return min(max(gap, e.activeTimeout), maxDuration)
	case gap > 0 && e.timing.intervalVotes.isEstablished():
		// This case excludes a flow's first record, because the most frequent gap may be an
		// application's sending interval instead of the exporter's timer.
		return min(max(gap, e.timing.interval), maxDuration)
	}
	return 0
}
