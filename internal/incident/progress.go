package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// probeLossSeries is the name of the time series of probe loss. It is the only series that is
// measured instead of estimated.
const probeLossSeries = "probe_loss"

// updateIncident records one tick of an ongoing incident: its attacks, mitigations, rates, harm and
// status.
func (t *tickPass) updateIncident(r *incidentRecord, a *incidentActivity) {
	in := r.overview
	a.elapsed = t.bridgeLeaderChange(r, a)
	r.markActive(t.now)
	r.recordLogTime(t.store.LogTime(t.now))
	if in.GetEnded() != nil && !r.interrupted {
		r.logEvent(&pb.IncidentEvent{At: timestamppb.New(r.recordedUntil()), What: "resumed", Text: "the incident resumed"})
		r.activeSince = t.now
	}
	in.Ended = nil
	r.restored = false
	r.interrupted = false
	r.copied = false
	r.takenOver = false
	r.dirty = true
	peakBefore := in.GetPeakBitsPerSecond()
	if name, ok := ownerName(t.state, inventory.CustomerID(in.GetCustomer())); ok {
		in.CustomerName = name
	}
	r.updateAttacks(t.state, a, t.now)
	for _, m := range a.mitigations {
		r.addMitigation(m.ID)
		if len(a.attacks) == 0 {
			in.Targets = appendUnique(in.GetTargets(), formatPrefixes(m.Targets[:min(len(m.Targets), MaxTargets)])...)
			in.Vectors = appendUnique(in.GetVectors(), string(m.Vector))
		}
	}
	in.WorstAttackUnmitigated = HadRules(in) && r.isWorstAttackUnmitigated(t.state)
	r.recordRates(t.totalAttackRate(a), peakBefore, t.now)
	if a.harm != nil {
		r.addHarm(a.harm)
	}
	t.updateStatus(r, a)
}

// addHarm records a finding of the harm check. An unverified finding does not overwrite a proven
// harm.
func (r *incidentRecord) addHarm(harm *pb.Harm) {
	in := r.overview
	if !IsUnverified(harm) || in.GetHarm() == nil || IsUnverified(in.GetHarm()) {
		in.Harm = harm
	}
}

// mostUrgentAttack returns the attack that determines the status of an incident. It may be a
// placeholder for a mitigation that has no report.
func (t *tickPass) mostUrgentAttack(r *incidentRecord, a *incidentActivity) *MergedAttack {
	customer := r.overview.GetCustomer()
	var rows []MergedAttack
	for _, row := range a.attacks {
		rows = append(rows, *row)
	}
	for _, id := range slices.Sorted(maps.Keys(r.loggedChanges)) {
		e := t.effects.Mitigations[id]
		unreported := slices.ContainsFunc(a.mitigations, func(m *record.Mitigation) bool { return m.ID == id })
		matters := false
		if e != nil {
			causesHarm := e.Harms && e.HarmedBy == id
			leaksUnreported := e.Leaks && unreported
			matters = len(a.attacks) == 0 || causesHarm || leaksUnreported
		}
		if matters && r.overview.GetKind() == kindAttack {
			// Without an attack, a manual rule may be meant to block a service.
			rows = append(rows, t.store.placeholderAttack(t.state, customer, id))
		}
	}
	if len(rows) == 0 {
		rows = append(rows, t.store.placeholderAttack(t.state, customer, 0))
		rows[0].Harmless = r.overview.GetKind() == kindManual
	}
	out := slices.MaxFunc(rows, func(x, y MergedAttack) int {
		// The harm finding is the same for all of the customer's attacks. It is left out of the
		// comparison, because it would hide which attack causes the harm.
		x.Harm = nil
		y.Harm = nil
		return cmp.Or(x.DeriveStatus().compare(y.DeriveStatus()), x.Effect.QuietSince.Compare(y.Effect.QuietSince))
	})
	out.Harm = a.harm
	out.CutOffBy = cmp.Or(out.CutOffBy, t.cutOffBy(a))
	return &out
}

// updateStatus sets the incident's status and assessment, and the older fields State, WhyCode and
// Why that overlap with them. It then updates the outcome, the time series, and the fields PagedFor
// and Need.
func (t *tickPass) updateStatus(r *incidentRecord, a *incidentActivity) {
	in := r.overview
	row := t.mostUrgentAttack(r, a)
	switch {
	case len(row.Reports) == 0:
	case row.Source == harmCheckDetector: // A synthetic report from the harm check has no mode of its own.
		in.ObserveMode = in.GetObserveMode() || slices.ContainsFunc(a.attacks, func(other *MergedAttack) bool { return other.ObserveMode })
	default:
		in.ObserveMode = row.ObserveMode
		in.Infrastructure = row.TargetsInfrastructure()
	}
	v := row.DeriveStatus()
	in.Status = v.Status
	in.Assessment = row.buildAssessment(v)
	in.QuietSince = r.quietSince(a, row)
	status := row.Status
	if a.harm != nil && v.Reason == HarmCode(a.harm) {
		status = Status{State: Open, Why: reason.Reason{Code: v.Reason, Text: a.harm.GetText()}}
	}
	if !row.lingers || v.Status == NeedsYou {
		in.State = pb.AttackState(status.State)
		in.WhyCode = string(status.Why.Code)
		in.Why = display.RoundRates(status.Why.Text)
	}
	t.recordSeries(r, a, row.Effect)
	if IsDrill(in) {
		// A drill causes no harm, and takes no part in the paging for a full circuit.
		r.updatePage(a.attacks, v, t.now)
	} else {
		t.updateOutcome(in, a, row, v)
		t.updatePageUnlessAwaitingLoad(r, a, row, v)
	}
	t.updateOperatorNeededReason(r, v)
}

// updatePage sets the incident's field PagedFor, the reason why the operator was paged. The first
// reason is kept for as long as the incident needs an operator, so that further reasons do not page
// again. The exception is a request for approval, which is replaced once it has been handled.
func (r *incidentRecord) updatePage(rows []*MergedAttack, v StatusWithReason, now time.Time) {
	in := r.overview
	first := cmp.Or(r.inheritedPage, in.GetPagedFor())
	// Harm that an approved rule is about to end must not page the operator who has just approved
	// it.
	awaits := slices.ContainsFunc(rows, func(row *MergedAttack) bool {
		return row.State == Awaiting || row.ChangeAwaited || now.Sub(row.ActsSince) < ruleEffectDelay
	})
	answered := first == pb.IncidentNeed_INCIDENT_NEED_APPROVAL && !awaits
	switch {
	case v.Status != NeedsYou && v.Reason != RecoveringCode:
		in.PagedFor = noNeed
	case v.Reason == TransitFullCode:
		// A full transit circuit causes one page for all of its victims, so this incident does not
		// page separately.
	case first == noNeed || answered:
		in.PagedFor = v.legacyNeed()
	default:
		in.PagedFor = first
	}
	if v.Status != Checking {
		r.inheritedPage = noNeed
	}
}

// recordSeries adds the current point to the incident's time series: the offered traffic per
// vector, the delivered traffic and the probe loss.
func (t *tickPass) recordSeries(r *incidentRecord, a *incidentActivity, e *Effect) {
	if r.overview.GetKind() != kindAttack {
		return
	}
	set := func(name string, value float64) {
		if r.series[name] == nil {
			r.series[name] = &series{keepsPeaks: true}
		}
		r.series[name].set(stepAt(t.now), newSeriesPoint(value, Unknown))
	}
	// An estimate covers all vectors on its targets, so the total is divided in proportion to the
	// rates that the detectors report.
	reported := map[attack.Vector]float64{}
	sum := 0.0
	for _, row := range a.attacks {
		if !row.isQuiet() && !row.lingers {
			reported[row.Vector] += max(row.Bits, 1)
			sum += max(row.Bits, 1)
		}
	}
	for vector, bits := range reported {
		if total := r.overview.GetBitsPerSecond(); total > 0 {
			set("offered/"+string(vector), total*bits/sum)
		}
	}
	if e.LineBits > 0 {
		set("delivered", min(e.LineBits, cmp.Or(e.Line.GetCapacityBitsPerSecond(), e.LineBits)))
	}
	if e.Line != nil && e.Line.ProbeLossShare != nil {
		set(probeLossSeries, e.Line.GetProbeLossShare())
	}
}

// updateOperatorNeededReason sets the reason why the incident needs an operator, and adds an event to the timeline
// when that reason changes.
func (t *tickPass) updateOperatorNeededReason(r *incidentRecord, v StatusWithReason) {
	in := r.overview
	need := v.legacyNeed()
	if need == in.GetNeed() {
		return
	}
	in.Need = need
	event := &pb.IncidentEvent{At: timestamppb.New(r.recordedUntil()), What: "relief", Text: "it no longer needs a person"}
	if need != pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED {
		event.What = "need"
		event.Text = "it needs a person (" + StatusText(string(v.Reason)) + ")"
		event.Detail = in.GetAssessment().GetSentence()
	}
	if event.GetText() != r.lastOperatorNeededEventText() {
		// A record loaded from the history has an empty Need, but its timeline may already contain
		// the event.
		r.logEvent(event)
	}
}

// attackRate is the attack traffic of an incident at one tick.
type attackRate struct {
	pointSum
	packets float64
	// estimatedTargets lists the targets whose rates come from flow samples.
	estimatedTargets []netip.Prefix
	sampledUntil     time.Time // sampledUntil is the end of the latest sampled period.
}

// minAgeToSumRates is how old an attack must be before its rate is added to the rates of older
// attacks. Rates are means over the last step, so an attack that has just moved to a new target
// would otherwise be counted at both targets.
const minAgeToSumRates = 2 * Step

// totalAttackRate returns the current attack traffic of an incident. It sums the attacks younger
// than minAgeToSumRates and the older ones separately, and returns the larger sum.
func (t *tickPass) totalAttackRate(a *incidentActivity) attackRate {
	var older, young attackRate
	for _, row := range a.attacks {
		sum := &older
		if t.now.Sub(row.First) < minAgeToSumRates {
			sum = &young
		}
		switch {
		case row.Effect.Bits >= 0 || row.Effect.Paused:
			sum.addEstimate(row.Effect, row.Targets)
		case row.Bits+row.Packets > 0 && t.now.Sub(row.Measured) <= Step:
			sum.add(row.reportedPoint())
			sum.packets += row.Packets
		}
	}
	if len(a.attacks) == 0 {
		for _, m := range a.mitigations {
			older.addEstimate(t.effects.OfMitigation(m.ID), m.Targets)
		}
	}
	if cmp.Or(cmp.Compare(young.Arrives, older.Arrives), cmp.Compare(young.packets, older.packets)) > 0 {
		return young
	}
	return older
}

// addEstimate adds the estimated attack rate on targets. It skips targets that overlap those
// already counted, because an estimate covers all attacks on its targets.
func (sum *attackRate) addEstimate(e *Effect, targets []netip.Prefix) {
	if e.Bits >= 0 && !e.Paused && !impact.Overlap(targets, sum.estimatedTargets) {
		sum.add(Point{e.Bits, e.PassedBits})
		sum.packets += max(e.Packets, 0)
		sum.estimatedTargets = append(sum.estimatedTargets, targets...)
		if e.At.After(sum.sampledUntil) {
			sum.sampledUntil = e.At
		}
	}
}

// reportedPoint returns the rate that the detector reports, and the part of it that gets through
// according to row.Share.
func (row *MergedAttack) reportedPoint() Point {
	switch {
	case row.Bits <= 0:
		return Point{Unknown, Unknown}
	case row.Share < 0:
		return Point{row.Bits, Unknown}
	default:
		return Point{row.Bits, row.Bits * row.Share}
	}
}

// recordRates records the current rates in the overview and the chart. It also keeps the peak in the
// chart, although later rates of the same step replace earlier ones, and although a detector may
// report a higher rate than the samples show. peakBefore is the peak before this tick.
func (r *incidentRecord) recordRates(sum attackRate, peakBefore float64, now time.Time) {
	in := r.overview
	in.BitsPerSecond = sum.Arrives
	in.PeakBitsPerSecond = max(in.GetPeakBitsPerSecond(), sum.Arrives)
	in.PeakPacketsPerSecond = max(in.GetPeakPacketsPerSecond(), sum.packets)
	if sum.someArrivesKnown {
		point := newSeriesPoint(sum.Arrives, sum.point().Through)
		if from := sum.sampledUntil.Add(-Step); from.After(in.GetBegan().AsTime()) {
			// The sampled period reaches into the previous step.
			r.chart.set(stepAt(from), point)
		}
		r.chart.set(stepAt(cmp.Or(sum.sampledUntil, now)), point)
		r.estimated = r.estimated || len(sum.estimatedTargets) > 0
	}
	if in.GetPeakBitsPerSecond() > peakBefore {
		r.peakStep = stepAt(cmp.Or(sum.sampledUntil, now))
	}
	if r.peakStep != 0 {
		r.chart.raise(r.peakStep, in.GetPeakBitsPerSecond())
	}
}

// markEnded marks the incident and its attacks as ended, and clears its reason for paging.
func (r *incidentRecord) markEnded() {
	r.overview.PagedFor = noNeed // A record loaded from the history has an end time, but PagedFor is still set.
	r.overview.PageHold = noHold
	if r.overview.GetEnded() != nil {
		return
	}
	setEnded(r.overview, r.recordedUntil())
	r.inheritedPage = noNeed
	r.copied = false
	r.endAttacks(nil)
	r.logEvent(&pb.IncidentEvent{At: r.overview.GetEnded(), What: "ended", Text: "the incident ended"})
	r.needsPromptSave = true
}

func setEnded(in *pb.Incident, at time.Time) {
	in.Ended = timestamppb.New(at)
	in.Need = pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
	in.BitsPerSecond = 0
	in.Status = Over
	in.Assessment = nil
}
