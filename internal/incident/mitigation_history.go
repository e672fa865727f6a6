package incident

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxHistories limits the number of mitigation histories in memory. Each needs about 2.5 kB.
const maxHistories = 5000

// minLeadToAdopt is how much longer another node must have tracked a mitigation before its record
// replaces the one in memory. Nodes that were all running differ by only a few seconds.
const minLeadToAdopt = 20 * time.Second

// mitigationHistory records the traffic of a mitigation over its whole lifetime.
type mitigationHistory struct {
	// created distinguishes mitigations with the same ID, because IDs are reused after a restore.
	created time.Time
	summary *pb.TrafficSummary
	// passedWeight and matchedWeight are the sums of the attack rates over which the summary's
	// passed share and matched share are averaged.
	passedWeight, matchedWeight float64
	series                      series
	lastStep                    int64  // number of the latest step
	steps                       uint64 // number of recorded steps
	dirty                       bool   // true if changed since the last save
}

// setIfHigher sets *figure to value if value is known and higher, and reports whether it did.
func setIfHigher(figure **float64, value float64) bool {
	if value < 0 || value <= FloatOrUnknown(*figure) {
		return false
	}
	*figure = &value
	return true
}

func (h *mitigationHistory) updatePeak(bits, packets float64, at time.Time) {
	if bits > 0 && setIfHigher(&h.summary.PeakBitsPerSecond, bits) {
		h.summary.PeakAt = timestamppb.New(at)
		h.dirty = true
	}
	if packets > 0 && setIfHigher(&h.summary.PeakPacketsPerSecond, packets) {
		h.dirty = true
	}
}

// addStep adds the traffic and the estimate of one step to the summary and to the time series.
func (h *mitigationHistory) addStep(step int64, sum Sum, e *Effect) {
	s := h.summary
	h.updatePeak(sum.Arrives, e.Packets, stepStartTime(step))
	if sum.Arrives > 0 && sum.Through >= 0 {
		s.PassedShare = new((s.GetPassedShare()*h.passedWeight + sum.Through) / (h.passedWeight + sum.Arrives))
		s.Estimated = s.GetEstimated() || sum.Estimated
		h.passedWeight += sum.Arrives
	}
	if e.Bits > 0 && e.Matched >= 0 {
		s.MatchedShare = new((s.GetMatchedShare()*h.matchedWeight + e.Matched*e.Bits) / (h.matchedWeight + e.Bits))
		h.matchedWeight += e.Bits
	}
	setIfHigher(&s.LegitimateLostShare, e.Lost)
	if setIfHigher(&s.ServiceLostShare, e.ServiceLost) {
		s.Service = e.Service
	}
	s.DoubtfulBitsPerSecond = max(s.GetDoubtfulBitsPerSecond(), e.Doubtful)
	if e.Leaks && e.PassedBits >= 0 {
		s.Leaked = durationpb.New(s.GetLeaked().AsDuration() + Step)
	}
	if e.Harms && e.hasLossEstimate() {
		s.Harmed = durationpb.New(s.GetHarmed().AsDuration() + Step)
	}
	if h.steps == 0 || step <= h.lastStep {
		// Start a new series at the first step, or after the clock has jumped back.
		h.series = series{}
	}
	point := newSeriesPoint(sum.Arrives, sum.Through)
	h.series.set(step, seriesPoint{point[0], point[1], float32(e.Lost), float32(e.ServiceLost)})
	h.lastStep = step
	h.steps++
	h.dirty = true
}

func (h *mitigationHistory) trafficProto() *pb.GetTrafficResponse {
	out := cmp.Or(h.series.proto(h.summary.GetEstimated()), &pb.GetTrafficResponse{})
	out.Summary = proto.CloneOf(h.summary)
	return out
}

type mitigationHistories struct {
	mu   sync.Mutex // guards byID and each history in it
	byID map[record.MitigationID]*mitigationHistory
}

// getOrCreate returns the history of m, which it creates if necessary. It returns nil if
// maxHistories is reached. The caller must hold hs.mu.
func (hs *mitigationHistories) getOrCreate(m *record.Mitigation, step int64) *mitigationHistory {
	h := hs.byID[m.ID]
	if h == nil && len(hs.byID) >= maxHistories {
		return nil
	}
	if h == nil || !h.created.Equal(m.Created) {
		h = &mitigationHistory{
			created: m.Created, lastStep: step, series: series{firstStep: step, stepsPerPoint: 1},
			summary: &pb.TrafficSummary{Leaked: durationpb.New(0), Harmed: durationpb.New(0)},
		}
		hs.byID[m.ID] = h
	}
	return h
}

// recordReportedPeak updates the peak rates of a mitigation from a report immediately, because the
// attack may end before the next step.
func (hs *mitigationHistories) recordReportedPeak(s *policy.State, a *SignalRecord) {
	m, ok := s.Mitigation(a.Verdict.Mitigation)
	noRate := a.Peak <= 0 && a.Packets <= 0
	if !ok || m.Phase == record.Over || noRate {
		return
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.getOrCreate(m, lastCompletedStep(a.Last)); h != nil {
		h.updatePeak(a.Peak, a.Packets, a.Last)
	}
}

// RecordEstimatedPeak updates the peak rate of the mitigation that alone handles a victim's attack,
// so that it equals the attack's peak. The steps of a history see only some of the estimates.
func (store *Store) RecordEstimatedPeak(s *policy.State, v *Victim, e *Effect) {
	if len(v.Rows) == 1 && len(v.Mitigations) == 1 {
		store.histories.recordReportedPeak(s, &SignalRecord{Verdict: record.Verdict{Mitigation: v.Mitigations[0]}, Peak: e.Bits, Packets: e.Packets, Last: e.At})
	}
}

// recordStep adds the sums of one step to the histories. It also removes the histories of ended
// mitigations once they have been saved.
func (hs *mitigationHistories) recordStep(s *policy.State, step int64, sums []Sum, effects Effects) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	maps.DeleteFunc(hs.byID, func(id record.MitigationID, h *mitigationHistory) bool {
		if h.dirty || step-h.lastStep <= maxClockSkewSteps {
			return false
		}
		m, ok := s.Mitigation(id)
		return !ok || m.Phase == record.Over
	})
	for _, sum := range sums {
		m, ok := s.Mitigation(sum.Mitigation)
		if !ok {
			continue
		}
		h := hs.getOrCreate(m, step)
		if h == nil {
			continue
		}
		repeated := h.steps > 0 && step <= h.lastStep && h.lastStep-step < maxClockSkewSteps
		if !repeated {
			h.addStep(step, sum, effects.OfMitigation(m.ID))
		}
	}
}

// yieldUnsaved yields an entry for each changed history, and marks it as saved. It releases the lock
// after each history, because signal processing waits for that lock. It returns false if yield did.
func (hs *mitigationHistories) yieldUnsaved(yield func(*pb.HistoryEntry) bool) bool {
	hs.mu.Lock()
	all := maps.Clone(hs.byID)
	hs.mu.Unlock()
	for id, h := range all {
		var saved *pb.MitigationHistory
		hs.mu.Lock()
		if h.dirty {
			h.dirty = false
			saved = &pb.MitigationHistory{
				Mitigation: uint64(id), Created: timestamppb.New(h.created), Last: timestamppb.New(stepStartTime(h.lastStep)),
				Traffic: h.trafficProto(), Arrived: h.passedWeight, Sampled: h.matchedWeight, Steps: h.steps,
			}
		}
		hs.mu.Unlock()
		if saved != nil && !yield(&pb.HistoryEntry{Entry: &pb.HistoryEntry_Mitigation{Mitigation: saved}}) {
			return false
		}
	}
	return true
}

// loadSavedHistory loads a saved mitigation history if it was updated within the last day. It
// replaces a history in memory only if the saved one covers clearly more steps. In either case, the
// higher of the two values is kept for each maximum, such as the peak rate.
func (hs *mitigationHistories) loadSavedHistory(in *pb.MitigationHistory, now time.Time) {
	if now.Sub(in.GetLast().AsTime()) > LongSpan || in.GetTraffic().GetSummary() == nil {
		return
	}
	id := record.MitigationID(in.GetMitigation())
	saved := &mitigationHistory{
		created: in.GetCreated().AsTime(), summary: proto.CloneOf(in.GetTraffic().GetSummary()), passedWeight: in.GetArrived(), matchedWeight: in.GetSampled(),
		series: seriesFromChart(in.GetTraffic(), false), lastStep: stepAt(in.GetLast().AsTime()), steps: in.GetSteps(),
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	own := hs.byID[id]
	missing := own == nil && len(hs.byID) < maxHistories
	if missing {
		hs.byID[id] = saved
	}
	if own == nil || !own.created.Equal(saved.created) {
		return
	}
	kept, other := own, saved
	if saved.steps > own.steps+uint64(minLeadToAdopt/Step) {
		kept, other = saved, own
	}
	longer := &pb.MitigationHistory{Steps: 1, Traffic: &pb.GetTrafficResponse{Summary: kept.summary}}
	shorter := &pb.MitigationHistory{Traffic: &pb.GetTrafficResponse{Summary: other.summary}}
	kept.summary = mergeMessages(longer, shorter, mitigationMergeRules()).GetTraffic().GetSummary()
	kept.dirty = own.dirty
	hs.byID[id] = kept
}

// History returns the chart and the traffic summary for the whole lifetime of a mitigation, or nil
// if they are not in memory.
func (store *Store) History(m *record.Mitigation) *pb.GetTrafficResponse {
	store.histories.mu.Lock()
	defer store.histories.mu.Unlock()
	if h := store.histories.byID[m.ID]; h != nil && h.created.Equal(m.Created) {
		return h.trafficProto()
	}
	return nil
}

// FillFromHistory fills in the part of a mitigation's traffic curve that this node did not record
// itself. It overwrites the points before the node's first recorded step with values from the
// mitigation's history. The argument start is the time of the first point.
func (store *Store) FillFromHistory(history *pb.GetTrafficResponse, start time.Time, points []Point) {
	store.curves.mu.Lock()
	first := store.curves.firstStep
	store.curves.mu.Unlock()
	saved := seriesFromChart(history, false)
	for i := range points {
		step := stepAt(start) + int64(i)
		recordedHere := first != 0 && step >= first
		if saved.stepsPerPoint == 0 || step < saved.firstStep || recordedHere {
			continue
		}
		if at := int((step - saved.firstStep) / saved.stepsPerPoint); at < len(saved.points) {
			points[i] = Point{float64(saved.points[at][0]), float64(saved.points[at][1])}
		}
	}
}
