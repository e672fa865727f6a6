package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A congested transit circuit is an incident of its own kind. Only the leader knows the load, so
// only the leader records such an incident, and its followers store copies. Everything that decides
// about the page is part of the incident, so that a restart or a new leader continues it.

const (
	kindCircuit = pb.IncidentKind_INCIDENT_KIND_CIRCUIT

	// fullBeforePage is the total time for which a circuit must be full within fullWindow before it
	// pages. It gives policies time to ask the provider. The time is summed, because a flood that
	// moves or pulses fills a circuit only for seconds at a time.
	fullBeforePage = 30 * time.Second
	fullWindow     = 2 * time.Minute
	// overloadFreshness is how long a second of overload describes the present. It covers the three
	// seconds between two analyses of the flow samples, and the time that one takes.
	overloadFreshness = 6 * time.Second
	// maxCircuitFloods limits the number of floods that an incident lists.
	maxCircuitFloods = 20
)

// CircuitReading is the leader's current knowledge of the circuit to one upstream.
type CircuitReading struct {
	// Upstream has the capacity that the circuit has now.
	Upstream *inventory.Upstream
	// Load is the latest measurement. It is the zero value if there is none.
	Load record.LinkLoad
	// Estimated is true if Load was derived from flow samples.
	Estimated bool
	// Floods lists the floods in the recent flow samples, the largest first.
	Floods []*pb.CircuitFlood
	// FloodsUnknown is the reason why the flow samples could not be analysed, or empty if they
	// could.
	FloodsUnknown string
	// ProviderRules and Blackholes count the FlowSpec rules and the routes that the provider gets.
	ProviderRules, Blackholes int
	// LeftOut is a clause that says which rules the provider of the full circuit does not get, and
	// why. It is empty if the provider gets all of them.
	LeftOut string
	// Overloaded lists the starts of the recent seconds in which, according to the flow samples,
	// floods filled the circuit and displaced usual traffic.
	Overloaded []time.Time
	// SampledUntil is the time up to which the flow samples show either that the circuit has room or
	// that floods fill it. It is zero if they show neither.
	SampledUntil time.Time

	// interval is the time between the last two measurements, or 0 if there was only one.
	interval time.Duration
}

// isCurrent reports whether the load was measured recently. That depends on how often the source
// reports, and a source that averages over a long period reports that rarely.
func (c *CircuitReading) isCurrent(now time.Time) bool {
	return now.Sub(c.Load.At) <= record.LoadFreshness+max(c.Load.Over, c.interval)
}

// IsFull reports whether a recent measurement shows that the circuit is full.
func (c *CircuitReading) IsFull(s *policy.State, now time.Time) bool {
	return c.isCurrent(now) && s.Fills(c.Load)
}

// isOverloaded reports whether the flow samples show that floods fill the circuit now. Its load
// may hide that, because it is a mean or is measured rarely.
func (c *CircuitReading) isOverloaded(now time.Time) bool {
	isRecent := func(start time.Time) bool { return now.Sub(start) <= overloadFreshness }
	return c.Upstream.Capacity > 0 && slices.ContainsFunc(c.Overloaded, isRecent)
}

// averagingStart returns the start of the period over which the load was averaged.
func (c *CircuitReading) averagingStart() time.Time { return c.Load.At.Add(-c.Load.Over) }

// IsCircuitIncident reports whether an incident concerns a congested transit circuit.
func IsCircuitIncident(in *pb.Incident) bool { return in.GetKind() == kindCircuit }

// CircuitIncidents returns the incidents of congested circuits that are ongoing or may be resumed, without
// details. The caller must not modify them.
func (store *Store) CircuitIncidents() []*pb.Incident {
	if all := store.circuits.Load(); all != nil {
		return *all
	}
	return nil
}

// PageStarts returns the start times that identify the current pages of a paging circuit, the oldest
// first. The first page of an incident starts with the incident, because a leader may fail before
// its followers have learned when it paged.
func (store *Store) PageStarts(circuit *pb.Incident) (starts []time.Time) {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	var timeline []*pb.IncidentEvent
	if r := store.incidents.open[incidentKeyOf(circuit)]; r != nil {
		timeline = r.timeline
	}
	latest := circuit.GetCircuit().GetPagedAt().AsTime()
	includesFirst := true
	for _, e := range timeline {
		switch at := e.GetAt().AsTime(); {
		case !at.Before(latest):
		case e.GetWhat() == "need":
			starts = append(starts, at)
		case e.GetWhat() == "relief" || e.GetWhat() == "ended":
			includesFirst = includesFirst && len(starts) == 0
			starts = nil
		}
	}
	starts = append(starts, latest)
	if includesFirst {
		starts[0] = circuit.GetBegan().AsTime()
	}
	return starts
}

// ObserveCircuits updates the incidents of congested circuits from one reading for each upstream,
// and attributes the full circuits to attacks. The leader calls it about once a second.
func (store *Store) ObserveCircuits(s *policy.State, readings []CircuitReading, now time.Time) {
	if store.mustWaitForCatchUp(s, true, now) {
		return
	}
	store.setReadingIntervals(readings)
	store.linkReportsToFullCircuits(s, readings, now)
	if !store.updateCircuits(s, readings, now) {
		return
	}
	store.edits.Add(1)
	store.mu.Lock()
	defer store.mu.Unlock()
	store.notifyChanged()
}

// setReadingIntervals sets the field interval of each reading from the previous reading of its circuit.
func (store *Store) setReadingIntervals(readings []CircuitReading) {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	for i := range readings {
		c := &readings[i]
		for _, before := range store.incidents.readings {
			if before.Upstream.Name != c.Upstream.Name || before.Load.At.IsZero() {
				continue
			}
			c.interval = before.interval
			// The time of one measurement varies slightly, because it is converted between clocks.
			if gap := c.Load.At.Sub(before.Load.At); gap >= time.Second/2 {
				c.interval = min(gap, fullWindow)
			}
		}
	}
}

// updateCircuits opens, updates and ends the incidents of circuits. It reports whether any of them
// has changed.
func (store *Store) updateCircuits(s *policy.State, readings []CircuitReading, now time.Time) (changed bool) {
	t := tickPass{store: store, incidentSet: &store.incidents, state: s, now: now}
	t.mu.Lock()
	defer t.mu.Unlock()
	clockStep := skew.Step(t.observedAt, now)
	if now.Sub(t.observedAt) > Step {
		t.observingSince = now
		clockStep = 0 // Another leader may have recorded the periods.
	}
	t.observedAt = now
	t.readings = readings
	for i := range readings {
		c := &readings[i]
		k := incidentKey{kind: kindCircuit, upstream: c.Upstream.Name}
		if r := t.open[k]; r != nil && followClockStep(r.overview, clockStep, now) {
			changed = true
		}
		full := c.IsFull(s, now)
		filled := full || c.isOverloaded(now)
		if filled && t.open[k] == nil {
			began := c.averagingStart()
			if !full {
				began = c.Overloaded[0]
			}
			id := t.unusedIncidentID(k, began)
			t.open[k] = newIncidentRecord(&pb.Incident{Id: id, Group: id, Kind: kindCircuit, Upstream: k.upstream, Began: timestamppb.New(began)})
		}
		if r := t.open[k]; r != nil && (filled || isCircuitIncidentOngoing(r.overview)) {
			t.updateCircuit(r, c)
			t.adviseSending(r.overview, c.Upstream)
			changed = true
		}
		if r := t.open[k]; r != nil && t.logProviderRequests(r) {
			changed = true
		}
	}
	for _, in := range store.CircuitIncidents() {
		_, exists := s.Upstream(in.GetUpstream())
		if r := t.open[incidentKeyOf(in)]; r != nil && !exists && isCircuitIncidentOngoing(r.overview) {
			r.endCircuitIncident(now, "the Upstream document was deleted")
			changed = true
		}
	}
	if changed {
		store.publishSnapshot()
	}
	return changed
}

// isCircuitIncidentOngoing reports whether the incident of a circuit continues. An incident that was loaded
// from the history always has an end time, so it continues if it was paging or the provider was
// filtering when it was saved.
func isCircuitIncidentOngoing(in *pb.Incident) bool {
	return in.GetEnded() == nil || in.GetCircuit().GetPagedAt() != nil || providerHasRulesOrBlackholes(in.GetCircuit())
}

func providerHasRulesOrBlackholes(c *pb.CongestedCircuit) bool {
	return c.GetProviderRules()+c.GetBlackholes() > 0
}

// updateCircuit records one reading in the incident of a circuit, and ends the incident once the
// circuit needs no more attention.
func (t *tickPass) updateCircuit(r *incidentRecord, reading *CircuitReading) {
	in := r.overview
	before := in.GetCircuit()
	r.markActive(t.now)
	if !isCircuitIncidentOngoing(in) {
		r.logEvent(&pb.IncidentEvent{At: timestamppb.New(r.recordedUntil()), What: "resumed", Text: "the incident resumed"})
		r.needsPromptSave = true
	}
	c := &pb.CongestedCircuit{
		CapacityBitsPerSecond: 8 * float64(reading.Upstream.Capacity), Full: reading.IsFull(t.state, t.now),
		FloodsUnknown: reading.FloodsUnknown, ProviderRules: uint32(reading.ProviderRules), Blackholes: uint32(reading.Blackholes),
		FullPeriods: before.GetFullPeriods(), PagedAt: before.GetPagedAt(), FloodedAt: before.GetFloodedAt(),
	}
	in.Circuit = c
	in.Ended = nil
	r.restored = false
	r.dirty = true
	fullFor := in.GetHarmedFor().AsDuration()
	r.recordLoad(reading, before.GetFull(), t.now)
	for _, start := range reading.Overloaded {
		r.addFullPeriod(start, start.Add(time.Second))
	}
	addHarmPeriod(in, lastFullTime(c), in.GetHarmedFor().AsDuration()-fullFor, 0)
	filled := c.GetFull() || reading.isOverloaded(t.now)
	r.recordFloods(reading.Floods, filled, len(t.readings) > 1, t.now)
	r.logCircuitChanges(before, t.now)

	if c.GetFull() && !before.GetFull() {
		r.filledAt = t.now
	}
	recovered := t.hasCircuitRecovered(c)
	r.updateCircuitPage(reading, filled, recovered, t.now)
	in.Status, in.Assessment = assessCircuit(t.state, in, filled, t.now)
	if reading.LeftOut != "" {
		in.Assessment.Evidence += " Router " + reading.LeftOut + "."
	}
	in.Need = StatusWithReason{in.GetStatus(), TransitFullCode}.legacyNeed()
	r.needsPromptSave = r.needsPromptSave || before == nil || providerHasRulesOrBlackholes(before) != providerHasRulesOrBlackholes(c)
	if recovered && !providerHasRulesOrBlackholes(c) {
		r.endCircuitIncident(t.now, in.GetAssessment().GetEvidence())
	}
}

// recordLoad adds a measurement to the incident's rates, chart and periods of congestion. The
// argument wasFull is true if the previous reading showed a full circuit.
func (r *incidentRecord) recordLoad(reading *CircuitReading, wasFull bool, now time.Time) {
	in := r.overview
	c := in.GetCircuit()
	in.BitsPerSecond = 0
	if !reading.isCurrent(now) {
		return
	}
	bits := 8 * float64(reading.Load.Rate)
	c.BitsPerSecond = new(bits)
	in.BitsPerSecond = bits
	in.PeakBitsPerSecond = max(in.GetPeakBitsPerSecond(), bits)
	r.estimated = r.estimated || reading.Estimated
	for step := stepAt(reading.averagingStart()); step <= stepAt(reading.Load.At); step++ {
		r.chart.set(step, newSeriesPoint(bits, Unknown))
	}
	if c.GetFull() {
		from := reading.averagingStart()
		// The time between two consecutive measurements of a full circuit counts too.
		if last := lastFullTime(c); wasFull && last.Before(from) && from.Sub(last) <= record.LoadFreshness+reading.interval {
			from = last
		}
		r.addFullPeriod(from, reading.Load.At)
	}
}

// addFullPeriod records that the circuit was full between two times, which may overlap the periods
// that are already recorded.
func (r *incidentRecord) addFullPeriod(from, until time.Time) {
	in := r.overview
	c := in.GetCircuit()
	added := &pb.FullPeriod{From: timestamppb.New(from), Until: timestamppb.New(until)}
	var periods []*pb.FullPeriod
	var known time.Duration
	for _, p := range c.GetFullPeriods() {
		if p.GetUntil().AsTime().Before(from) || p.GetFrom().AsTime().After(until) {
			periods = append(periods, p)
			continue
		}
		known += durationOf(p)
		added.Until = laterTimestamp(added.GetUntil(), p.GetUntil())
		if p.GetFrom().AsTime().Before(from) {
			added.From = p.GetFrom()
		}
	}
	in.HarmedFor = durationpb.New(in.GetHarmedFor().AsDuration() + durationOf(added) - known)
	periods = append(periods, added)
	slices.SortFunc(periods, func(a, b *pb.FullPeriod) int { return a.GetFrom().AsTime().Compare(b.GetFrom().AsTime()) })
	last := periods[len(periods)-1].GetUntil().AsTime()
	c.FullPeriods = slices.DeleteFunc(periods, func(p *pb.FullPeriod) bool { return last.Sub(p.GetUntil().AsTime()) >= fullWindow })
}

func durationOf(p *pb.FullPeriod) time.Duration {
	return p.GetUntil().AsTime().Sub(p.GetFrom().AsTime())
}

// lastFullTime returns the latest time at which the circuit was measured as full, or the zero time.
func lastFullTime(c *pb.CongestedCircuit) time.Time {
	periods := c.GetFullPeriods()
	if len(periods) == 0 {
		return time.Time{}
	}
	return periods[len(periods)-1].GetUntil().AsTime()
}

// timeFull returns the total time for which the circuit was full in the fullWindow before lastFullTime.
func timeFull(c *pb.CongestedCircuit) (total time.Duration) {
	windowStart := timestamppb.New(lastFullTime(c).Add(-fullWindow))
	for _, p := range c.GetFullPeriods() {
		total += p.GetUntil().AsTime().Sub(laterTimestamp(p.GetFrom(), windowStart).AsTime())
	}
	return total
}

// isCircuitPageDue reports whether the circuit has been full for fullBeforePage within fullWindow,
// or has filled again although the provider gets as many rules as it can take.
func (r *incidentRecord) isCircuitPageDue(reading *CircuitReading) bool {
	if reading.LeftOut != "" && hasFilledAgain(r.overview) {
		return true
	}
	// tidegate asks a provider only after it has learned that the circuit is full. A long average
	// that lies mostly before that moment cannot show whether asking has helped. A circuit that fills
	// repeatedly has had that time, and would otherwise never page.
	middle := reading.Load.At.Add(-reading.Load.Over / 2)
	isFirstAverage := middle.Before(r.filledAt) && r.overview.GetHarmedFor().AsDuration() < 2*reading.Load.Over
	awaitsEffect := !reading.Upstream.MonitoredOnly() && reading.Load.Over > Step && isFirstAverage
	return timeFull(r.overview.GetCircuit()) >= fullBeforePage && !awaitsEffect
}

// hasFilledAgain reports whether the circuit had room between its latest period of full load and an
// earlier one. A shorter gap than overloadFreshness may be no more than a gap in the samples.
func hasFilledAgain(in *pb.Incident) bool {
	periods := in.GetCircuit().GetFullPeriods()
	var recorded time.Duration
	for i, p := range periods {
		recorded += durationOf(p)
		if i > 0 && p.GetFrom().AsTime().Sub(periods[i-1].GetUntil().AsTime()) >= overloadFreshness {
			return true
		}
	}
	// The periods before the fullWindow remain only in the total.
	return in.GetHarmedFor().AsDuration()-recorded >= time.Second
}

// hasCircuitRecovered reports whether the circuit has not been full for longer than a pulse wave
// attack pauses. If the load is unknown, it waits for fullWindow, and a new leader first gets that
// much time to measure the load.
func (t *tickPass) hasCircuitRecovered(c *pb.CongestedCircuit) bool {
	sinceFull := t.now.Sub(lastFullTime(c))
	if c.BitsPerSecond == nil {
		return min(sinceFull, t.now.Sub(t.observingSince)) > fullWindow
	}
	return !c.GetFull() && sinceFull > LongestPause
}

// updateCircuitPage starts, repeats or ends the page of a circuit, and logs that in the timeline. The
// argument filled is true if the load or the flow samples show that the circuit is full now.
//
// The field PagedFor records whether the staff know of a flood. If they were paged for ordinary
// traffic or an unknown cause, a flood pages again once it has filled the circuit for fullBeforePage,
// because they must now send the provider a request.
func (r *incidentRecord) updateCircuitPage(reading *CircuitReading, filled, recovered bool, now time.Time) {
	const pagedForFlood, pagedForLoad = pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED, pb.IncidentNeed_INCIDENT_NEED_REVIEW
	in := r.overview
	c := in.GetCircuit()
	paged := c.GetPagedAt() != nil
	flooded := filled && isFilledByFloods(c.GetFloods(), c.GetCapacityBitsPerSecond())
	floodsEnded := now.Sub(c.GetFloodedAt().AsTime()) > fullWindow
	elapsed := min(now.Sub(cmp.Or(r.pageCheckedAt, now)), Step)
	r.pageCheckedAt = now
	switch {
	case flooded:
		r.floodedFor += elapsed
	case floodsEnded:
		r.floodedFor = 0
	}
	event := &pb.IncidentEvent{At: timestamppb.New(now), What: "need", Text: "it needs a person (" + StatusText(string(TransitFullCode)) + ")"}
	firstPage := !paged && filled && r.isCircuitPageDue(reading)
	repeatedPage := paged && in.GetPagedFor() == pagedForLoad && flooded && r.floodedFor >= fullBeforePage
	switch {
	case paged && recovered:
		c.PagedAt = nil
		in.PagedFor = noNeed
		event.What = "relief"
		event.Text = "it no longer needs a person"
	case firstPage, repeatedPage:
		c.PagedAt = event.GetAt()
		in.PagedFor = pagedForLoad
		if flooded {
			in.PagedFor = pagedForFlood
		}
	case paged && floodsEnded && c.GetFloodsUnknown() == "":
		in.PagedFor = pagedForLoad
		return
	default:
		return
	}
	r.logEvent(event)
	r.needsPromptSave = true
}

// endCircuitIncident ends the incident of a circuit. The argument detail is added to the timeline.
func (r *incidentRecord) endCircuitIncident(now time.Time, detail string) {
	in := r.overview
	c := in.GetCircuit()
	in.Circuit = &pb.CongestedCircuit{CapacityBitsPerSecond: c.GetCapacityBitsPerSecond(), FullPeriods: c.GetFullPeriods(), FloodedAt: c.GetFloodedAt()}
	in.PagedFor = noNeed
	r.markActive(now)
	setEnded(in, r.recordedUntil())
	r.logEvent(&pb.IncidentEvent{At: in.GetEnded(), What: "ended", Text: "the incident ended", Detail: detail})
	r.needsPromptSave = true
}

// circuitsForFollowers returns copies of the incidents of circuits, with their details.
func (store *Store) circuitsForFollowers() (out []*pb.Incident) {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	for _, in := range store.CircuitIncidents() {
		if r := store.incidents.open[incidentKeyOf(in)]; r != nil {
			out = append(out, r.copyWithDetails())
		}
	}
	return out
}
