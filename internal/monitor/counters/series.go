package counters

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// minWindow is the shortest time between two samples: routers report at once after a change, too.
const minWindow = 4 * time.Second

// Windows for cached counters, in sampling intervals. A new value is at most one interval old, so a rate over 4 intervals is wrong by a quarter
// at most. The halves allow for jitter.
const (
	shortestWindow = 3.5
	usualWindow    = 5.5
	longestWindow  = 12.5
)

// sample is one reading of a rule's counters.
type sample struct {
	at  time.Duration
	gap time.Duration // since the reading before

	packets, bytes               uint64
	droppedPackets, droppedBytes uint64
	// unsized are the packets that bytes lacks: those of a policer that counts no bytes.
	unsized uint64
}

func (s sample) counters() [5]uint64 {
	return [...]uint64{s.packets, s.bytes, s.droppedPackets, s.droppedBytes, s.unsized}
}

// series is the recent history of one rule on one router. Its first sample, and the first after a reset, is only a baseline.
type series struct {
	begun   bool
	last    sample
	stalled bool     // last equals the sample before
	changes []sample // the samples with new values, oldest first; cached counters only
	hit     *time.Duration
	rates   *pb.CounterRates // nil: unknown
}

// advance makes s the last sample and returns the one before. It returns false if there is nothing to compare.
func (h *series) advance(s sample) (before sample, ok bool) {
	before = h.last
	reset := !h.begun
	for i, n := range s.counters() {
		reset = reset || n < before.counters()[i]
	}
	if reset {
		*h = series{begun: true, last: s}
		return before, false
	}
	s.gap = s.at - before.at
	h.last = s
	h.stalled = s.counters() == before.counters()
	if !h.stalled {
		h.hit = new(s.at)
	}
	return before, true
}

// addLive adds a sample of counters that are current when they are read.
func (h *series) addLive(s sample) {
	if h.begun && s.at-h.last.at < minWindow {
		return
	}
	wasStalled := h.stalled // then they may be cached after all, and the change is of an unknown time
	before, ok := h.advance(s)
	if h.rates = nil; ok && !wasStalled {
		h.rates = ratesBetween(before, s)
	}
}

// addCached adds a sample of counters that the router refreshes at an unknown pace. Rates are measured between changes.
func (h *series) addCached(s sample) {
	if h.begun && s.at-h.last.at < minWindow/4 {
		return
	}
	if _, ok := h.advance(s); !ok {
		return
	}
	s = h.last
	if h.stalled {
		var pause time.Duration // the longest between changes; it has stopped if it stalls for longer
		for i := 1; i < len(h.changes); i++ {
			pause = max(pause, h.changes[i].at-h.changes[i-1].at)
		}
		if h.rates != nil && s.at-*h.hit > pause+s.gap/2 {
			h.rates = nil
		}
		return
	}
	intervals := func(first sample) float64 { return float64(s.at-first.at) / float64(max(first.gap, s.gap)) }
	h.changes = append(h.changes, s)
	for len(h.changes) > 1 && (intervals(h.changes[1]) >= usualWindow || intervals(h.changes[0]) > longestWindow) {
		h.changes = slices.Delete(h.changes, 0, 1)
	}
	h.rates = nil
	if i := slices.IndexFunc(h.changes, func(first sample) bool { return intervals(first) >= shortestWindow }); i >= 0 {
		h.rates = ratesBetween(h.changes[i], s)
	}
}

// hitting reports whether cached counters are moving.
func (h *series) hitting() bool {
	return h.rates != nil || h.hit != nil && h.last.at-*h.hit <= 5*h.last.gap/2
}

// idle reports whether counters without rates show that nothing matches the rule.
func (h *series) idle(cached bool) bool {
	neverMatched := h.last.counters() == sample{}.counters()
	stopped := h.stalled && (!cached || !h.hitting())
	return neverMatched || stopped
}

// ratesBetween returns nil if no bytes were counted. Where only packets are counted, they are taken to be of the average size.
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
