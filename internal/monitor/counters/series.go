package counters

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// minWindow is the minimum time between two samples of live counters. It is needed because routers
// also report immediately after a change.
const minWindow = 4 * time.Second

// These are the lengths of the window over which the rates of cached counters are computed, in
// sampling intervals. A new value is at most one interval old, so a rate over 4 intervals has an
// error of at most a quarter. The half intervals allow for jitter.
const (
	shortestWindow  = 3.5
	preferredWindow = 5.5
	longestWindow   = 12.5
)

// sample is one reading of a rule's counters.
type sample struct {
	at  time.Duration
	gap time.Duration // time since the previous reading

	packets, bytes               uint64
	droppedPackets, droppedBytes uint64
	// unsized is the number of packets whose size is not included in the field bytes, because their
	// policer counts no bytes.
	unsized uint64
}

func (s sample) counters() [5]uint64 {
	return [...]uint64{s.packets, s.bytes, s.droppedPackets, s.droppedBytes, s.unsized}
}

// series is the recent history of one rule's counters on one router. Its first sample, and the
// first one after a counter reset, serves only as a baseline.
type series struct {
	started bool
	last    sample
	// stalled is true if the counters did not change between the last two samples.
	stalled bool
	// changes holds the samples with new values, oldest first. It is used only for cached counters.
	changes []sample
	lastHit *time.Duration
	rates   *pb.CounterRates // nil if unknown
}

// advance makes s the last sample, and returns the previous one. It returns false, and restarts the
// series, if s is the first sample or a counter has decreased.
func (h *series) advance(s sample) (before sample, ok bool) {
	before = h.last
	reset := !h.started
	for i, n := range s.counters() {
		reset = reset || n < before.counters()[i]
	}
	if reset {
		*h = series{started: true, last: s}
		return before, false
	}
	s.gap = s.at - before.at
	h.last = s
	h.stalled = s.counters() == before.counters()
	if !h.stalled {
		h.lastHit = new(s.at)
	}
	return before, true
}

// addLiveSample adds a sample of counters that are up to date when they are read.
func (h *series) addLiveSample(s sample) {
	if h.started && s.at-h.last.at < minWindow {
		return
	}
	// Counters that did not change in the previous sample may be cached after all. The period that
	// the next change covers is then unknown, so no rate is computed.
	wasStalled := h.stalled
	before, ok := h.advance(s)
	h.rates = nil
	if ok && !wasStalled {
		h.rates = ratesBetween(before, s)
	}
}

// addCachedSample adds a sample of counters that the router refreshes at an unknown interval. Rates
// are therefore measured between samples in which the values changed.
func (h *series) addCachedSample(s sample) {
	if h.started && s.at-h.last.at < minWindow/4 {
		return
	}
	if _, ok := h.advance(s); !ok {
		return
	}
	s = h.last
	if h.stalled {
		// pause is the longest time between two changes. A longer stall means that the traffic has
		// stopped.
		var pause time.Duration
		for i := 1; i < len(h.changes); i++ {
			pause = max(pause, h.changes[i].at-h.changes[i-1].at)
		}
		if h.rates != nil && s.at-*h.lastHit > pause+s.gap/2 {
			h.rates = nil
		}
		return
	}
	intervals := func(first sample) float64 { return float64(s.at-first.at) / float64(max(first.gap, s.gap)) }
	h.changes = append(h.changes, s)
	for len(h.changes) > 1 && (intervals(h.changes[1]) >= preferredWindow || intervals(h.changes[0]) > longestWindow) {
		h.changes = slices.Delete(h.changes, 0, 1)
	}
	h.rates = nil
	if i := slices.IndexFunc(h.changes, func(first sample) bool { return intervals(first) >= shortestWindow }); i >= 0 {
		h.rates = ratesBetween(h.changes[i], s)
	}
}

// hasRecentlyIncreased reports whether cached counters have increased recently, which shows that the rule
// matches traffic.
func (h *series) hasRecentlyIncreased() bool {
	return h.rates != nil || h.lastHit != nil && h.last.at-*h.lastHit <= 5*h.last.gap/2
}

// isIdle reports whether the counters show that no traffic matches the rule, because they are zero
// or have stopped increasing. It is meant for a series without rates.
func (h *series) isIdle(cached bool) bool {
	neverMatched := h.last.counters() == sample{}.counters()
	stopped := h.stalled && (!cached || !h.hasRecentlyIncreased())
	return neverMatched || stopped
}

// ratesBetween returns the rates between samples a and b, or nil if no bytes were counted. Packets
// without a byte count are assumed to have the average size.
func ratesBetween(a, b sample) *pb.CounterRates {
	packets, bytes := float64(b.packets-a.packets), float64(b.bytes-a.bytes)
	droppedPackets, droppedBytes := min(float64(b.droppedPackets-a.droppedPackets), packets), float64(b.droppedBytes-a.droppedBytes)
	unsized := float64(b.unsized - a.unsized)
	if bytes == 0 || unsized > 0 && unsized >= packets {
		return nil
	}
	if unsized > 0 {
		bytes *= packets / (packets - unsized)
	}
	if droppedBytes == 0 && droppedPackets > 0 {
		droppedBytes = bytes * droppedPackets / packets
	}
	seconds := (b.at - a.at).Seconds()
	return &pb.CounterRates{
		BitsPerSecond: 8 * bytes / seconds, PacketsPerSecond: packets / seconds,
		DiscardedBitsPerSecond: 8 * min(droppedBytes, bytes) / seconds, DiscardedPacketsPerSecond: droppedPackets / seconds, Window: durationpb.New(b.at - a.at),
	}
}
