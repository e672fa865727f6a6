package traffic

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/policy"
)

const (
	// HistoryKept is how long a mitigation's history outlives its last point.
	HistoryKept = 7 * 24 * time.Hour
	// maxHistories bounds memory and the file, at under 2 kB each.
	maxHistories  = 5000
	historyPoints = 120
	// A point has this many figures, of two bytes each: those of HistoryPoint, in their order.
	figures   = 4
	pointSize = 2 * figures
	// perShare scales a share for codeOf.
	perShare = 1e6
)

// Summary is the outcome of a mitigation, as tidegate.v1.TrafficSummary describes it. Any figure may be Unknown.
type Summary struct {
	PeakBits, PeakPackets float64
	PeakAt                time.Time
	Arrived, Passed       float64 // sums over the steps in which both were known
	Sampled, Matched      float64 // the same, of the estimated attack and of what rules matched of it
	Estimated             bool
	Lost, ServiceLost     float64
	Service               string
	Leaked, Harmed        time.Duration
	Doubtful              float64 `json:",omitzero"` // the highest Effect.Doubtful
}

// HistoryPoint is a Point with the lost shares of all legitimate traffic and of the worst-hit service.
type HistoryPoint struct {
	Point
	Lost, ServiceLost float64
}

// History is the whole life of a mitigation.
type History struct {
	Summary
	Start  time.Time
	Step   time.Duration
	Points []HistoryPoint
}

// history is a History as it is stored. When it is full, neighbouring points are merged.
type history struct {
	Mitigation policy.MitigationID
	Created    time.Time // ids are used again after a restore
	Summary
	First, Last int64 // steps
	Width       int64 // steps of a point
	Points      []byte
	Weights     [figures]int64 // the steps in the last point's means

	restored int64 // Last, when it was loaded
}

func (h *history) len() int64 { return int64(len(h.Points) / pointSize) }

func (h *history) get(point int64, figure int) float64 {
	if point >= h.len() {
		return Unknown
	}
	return code(binary.BigEndian.Uint16(h.Points[point*pointSize+2*int64(figure):])).rate()
}

func (h *history) set(point int64, figure int, v float64) {
	binary.BigEndian.PutUint16(h.Points[point*pointSize+2*int64(figure):], uint16(codeOf(v)))
}

func (h *history) point(i int64) HistoryPoint {
	share := func(figure int) float64 { return max(min(h.get(i, figure)/perShare, 1), 0) + min(h.get(i, figure), 0) }
	return HistoryPoint{Point{h.get(i, 0), h.get(i, 1)}, share(2), share(3)}
}

// halve merges each two points.
func (h *history) halve() {
	n := (h.len() + 1) / 2
	for i := range n {
		for f := range figures {
			a, b := h.get(2*i, f), h.get(2*i+1, f)
			if h.set(i, f, max(a, b)); a >= 0 && b >= 0 {
				h.set(i, f, (a+b)/2)
			}
		}
	}
	h.Points, h.Width = h.Points[:n*pointSize], 2*h.Width
}

func (h *history) put(step int64, values [figures]float64) {
	if len(h.Points) == 0 || step <= h.Last { // a clock was wrong until now
		h.First, h.Width, h.Points, h.restored = step, 1, nil, 0
	}
	for (step-h.First)/h.Width >= historyPoints {
		h.halve()
	}
	i := (step - h.First) / h.Width
	if i >= h.len() {
		h.Points, h.Weights = append(h.Points, make([]byte, (i+1-h.len())*pointSize)...), [figures]int64{}
	}
	for f, v := range values {
		if v >= 0 {
			before := max(h.get(i, f), 0)
			h.Weights[f]++
			h.set(i, f, before+(v-before)/float64(h.Weights[f]))
		}
	}
	h.Last = step
}

func (s *Summary) peak(bits, packets float64, at time.Time) {
	if bits > max(s.PeakBits, 0) {
		s.PeakBits, s.PeakAt = bits, at
	}
	if packets > max(s.PeakPackets, 0) {
		s.PeakPackets = packets
	}
}

func (s *Summary) add(sum Sum, e *Effect, at time.Time) {
	s.peak(sum.Arrives, e.Packets, at)
	if sum.Arrives > 0 && sum.Through >= 0 {
		s.Arrived, s.Passed, s.Estimated = s.Arrived+sum.Arrives, s.Passed+sum.Through, s.Estimated || sum.Estimated
	}
	if e.Bits > 0 && e.Matched >= 0 {
		s.Sampled, s.Matched = s.Sampled+e.Bits, s.Matched+e.Bits*e.Matched
	}
	if s.Lost = max(s.Lost, e.Lost); e.ServiceLost > s.ServiceLost {
		s.Service, s.ServiceLost = e.Service, e.ServiceLost
	}
	s.Doubtful = max(s.Doubtful, e.Doubtful)
	if e.Leaks {
		s.Leaked += Step
	}
	if e.Harms {
		s.Harmed += Step
	}
}

type histories struct {
	mu sync.Mutex // guards of, and each history
	of map[policy.MitigationID]*history
}

// open returns the history of a mitigation; nil if there is no room for it. mu is held.
func (hs *histories) open(m *policy.Mitigation, step int64) *history {
	h := hs.of[m.ID]
	if h == nil && len(hs.of) >= maxHistories {
		return nil
	}
	if h == nil || !h.Created.Equal(m.Created) {
		h = &history{
			Mitigation: m.ID, Created: m.Created, First: step, Last: step, Width: 1,
			Summary: Summary{PeakBits: Unknown, PeakPackets: Unknown, Lost: Unknown, ServiceLost: Unknown},
		}
		hs.of[m.ID] = h
	}
	return h
}

// reported notes an attack's rates at once: it may be over before the next step.
func (hs *histories) reported(s *policy.State, a *Attack) {
	m, ok := s.Mitigation(a.Verdict.Mitigation)
	if !ok || m.Phase == policy.Over || a.Peak <= 0 && a.Packets <= 0 {
		return
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.open(m, stepBefore(a.Last)); h != nil {
		h.peak(a.Peak, a.Packets, a.Last)
	}
}

// record takes the sums of a step.
func (hs *histories) record(s *policy.State, step int64, sums []Sum, effects Effects) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.expire(step)
	for _, sum := range sums {
		m, ok := s.Mitigation(sum.Mitigation)
		if !ok {
			continue
		}
		h := hs.open(m, step)
		if h == nil || len(h.Points) > 0 && step <= h.Last && h.Last-step < sameClock {
			continue
		}
		e := effects.OfMitigation(m.ID)
		h.add(sum, e, startOf(step))
		h.put(step, [figures]float64{sum.Arrives, sum.Through, e.Lost * perShare, e.ServiceLost * perShare})
	}
}

// expire drops old histories. If there is no room, a tenth gives way, the oldest first, but none that is still being written.
func (hs *histories) expire(step int64) {
	maps.DeleteFunc(hs.of, func(_ policy.MitigationID, h *history) bool { return step-h.Last > int64(HistoryKept/Step) })
	if len(hs.of) < maxHistories {
		return
	}
	oldest := slices.SortedFunc(maps.Values(hs.of), func(a, b *history) int { return cmp.Compare(a.Last, b.Last) })
	for _, h := range oldest[:maxHistories/10] {
		if step-h.Last > sameClock {
			delete(hs.of, h.Mitigation)
		}
	}
}

// find returns nil if m has no history. mu is held.
func (hs *histories) find(m *policy.Mitigation) *history {
	if h := hs.of[m.ID]; h != nil && h.Created.Equal(m.Created) {
		return h
	}
	return nil
}

// History returns what this node has recorded of a mitigation.
func (b *Book) History(m *policy.Mitigation) (History, bool) {
	b.histories.mu.Lock()
	defer b.histories.mu.Unlock()
	h := b.histories.find(m)
	if h == nil {
		return History{}, false
	}
	out := History{Summary: h.Summary, Start: startOf(h.First), Step: time.Duration(h.Width) * Step}
	for i := range h.len() {
		out.Points = append(out.Points, h.point(i))
	}
	return out, true
}

// FillRestored fills the part of a mitigation's Curve from before this node started, from its history.
func (b *Book) FillRestored(m *policy.Mitigation, start time.Time, points []Point) {
	b.histories.mu.Lock()
	defer b.histories.mu.Unlock()
	h := b.histories.find(m)
	for i := range points {
		if step := stepBefore(start) + 1 + int64(i); h != nil && step >= h.First && step <= h.restored {
			points[i] = h.point((step - h.First) / h.Width).Point
		}
	}
}
