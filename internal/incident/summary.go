package incident

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// ChartBefore is how long before the first report an attack's chart begins.
	ChartBefore = 5 * time.Minute
	// maxAttackPause is the longest gap in an attack's reports after which the attack continues in
	// the same summary. The gap may be a pause in the attack or a restart of the node.
	maxAttackPause = 2 * time.Minute
)

// attackRecord holds the summary and the chart of one attack within an incident.
type attackRecord struct {
	// summary omits Traffic, which is kept in chart.
	summary  *pb.AttackSummary
	targets  []netip.Prefix
	lastSeen time.Time
	chart    series
	// reportedPeak is the highest rate in bit/s that a detector has reported.
	reportedPeak float64
	// chartedUntil is the time up to which the chart is final. It is zero while the chart has no
	// flow samples.
	chartedUntil time.Time
	// inherited is true until this leader has described the attack itself.
	inherited bool
}

func attackRecordFromSummary(s *pb.AttackSummary) *attackRecord {
	a := &attackRecord{
		summary: s, targets: space.Fewest(ParsePrefixes(s.GetAttack().GetTargets())),
		chart: seriesFromChart(s.GetTraffic(), true), reportedPeak: s.GetAttack().GetBitsPerSecond(), inherited: true,
	}
	a.setLastSeen(s.GetEnded().AsTime(), s.GetTraffic().GetEstimated())
	s.Traffic = nil
	s.Origin = summaryOriginID(s)
	return a
}

// setLastSeen sets the time up to which a loaded attack is known. If its chart comes from flow
// samples, the last step before that time is sampled again.
func (a *attackRecord) setLastSeen(at time.Time, sampled bool) {
	a.lastSeen = at
	if sampled {
		a.chartedUntil = at.Truncate(Step).Add(-Step)
	}
}

// hasPausedBefore reports whether row is a new attack under a report ID that the record has had.
func (a *attackRecord) hasPausedBefore(row *MergedAttack, now time.Time) bool {
	return now.Sub(a.lastSeen) > maxAttackPause && row.First.After(a.lastSeen) && !row.isRepeatedWithoutSamples()
}

// findAttack returns the attack record that contains one of row's reports, or nil. r may be nil.
func (r *incidentRecord) findAttack(row *MergedAttack) *attackRecord {
	if r == nil {
		return nil
	}
	for _, report := range row.Reports {
		if a := r.byReport[report.Key]; a != nil {
			return a
		}
	}
	return nil
}

// updateAttacks updates the incident's attack summaries from its current attacks, and ends the
// summaries of attacks that are no longer present.
func (r *incidentRecord) updateAttacks(s *policy.State, act *incidentActivity, now time.Time) {
	current := map[*attackRecord]bool{}
	for i, row := range act.attacks {
		if row.lingers {
			continue
		}
		for _, id := range row.Mitigations {
			r.addMitigation(id)
		}
		r.overview.PeakBitsPerSecond = max(r.overview.GetPeakBitsPerSecond(), row.Peak)
		a := r.findAttack(row)
		if i >= act.summaryCount && a == nil {
			continue
		}
		targets := row.fullTargets(s)
		if a == nil || current[a] || a.hasPausedBefore(row, now) {
			a = r.findOrAddAttack(row, targets, current, now)
		}
		if a == nil {
			continue
		}
		current[a] = true
		r.updateAttack(s, a, row, targets, now)
		for _, m := range act.mitigations {
			if m.Policy == "" && impact.Overlap(m.Targets, targets) && !row.isUnaffectedBy(m) {
				a.summary.Attack.Mitigations = appendUnique(a.summary.GetAttack().GetMitigations(), formatMitigationID(m.ID))
			}
		}
	}
	r.endAttacks(current)
}

// findOrAddAttack returns a recent attack record with the same vector and targets, which is the
// same traffic under another report ID. If there is none, it adds a new record, or returns nil if
// the incident is full. Records in the set named taken belong to other current attacks, and are
// skipped.
func (r *incidentRecord) findOrAddAttack(row *MergedAttack, targets []netip.Prefix, taken map[*attackRecord]bool, now time.Time) *attackRecord {
	for _, a := range r.attacks {
		same := a.summary.GetAttack().GetVector() == string(row.Vector) && slices.Equal(a.targets, targets)
		if same && !taken[a] && now.Sub(a.lastSeen) <= maxAttackPause {
			return a
		}
	}
	if len(r.attacks) >= maxListLength && !r.dropSmallestEndedAttack() {
		return nil
	}
	a := &attackRecord{}
	a.reset(row.First)
	r.attacks = append(r.attacks, a)
	return a
}

func (a *attackRecord) reset(began time.Time) {
	a.summary = &pb.AttackSummary{Missing: []string{"no flow samples of the attack have been read"}}
	a.chart = series{keepsPeaks: true, firstStep: stepAt(began.Add(-ChartBefore)), stepsPerPoint: 1}
	a.chartedUntil = time.Time{}
}

// dropSmallestEndedAttack removes the ended attack with the lowest peak rate, and reports whether
// there was one.
func (r *incidentRecord) dropSmallestEndedAttack() bool {
	over := slices.DeleteFunc(slices.Clone(r.attacks), func(a *attackRecord) bool { return a.summary.GetEnded() == nil })
	if len(over) == 0 {
		return false
	}
	smallest := slices.MinFunc(over, func(a, b *attackRecord) int {
		return cmp.Compare(a.summary.GetAttack().GetPeakBitsPerSecond(), b.summary.GetAttack().GetPeakBitsPerSecond())
	})
	r.attacks = slices.DeleteFunc(r.attacks, func(a *attackRecord) bool { return a == smallest })
	maps.DeleteFunc(r.byReport, func(_ Key, a *attackRecord) bool { return a == smallest })
	return true
}

// updateAttack updates an attack record with the attack's current state, but keeps the earlier
// start time, peak rate and mitigations. It adds a timeline event if the attack is new, or has a
// new vector or new targets.
func (r *incidentRecord) updateAttack(s *policy.State, a *attackRecord, row *MergedAttack, targets []netip.Prefix, now time.Time) {
	listed := row.Proto(s)
	listed.Incident = r.overview.GetId()
	previous := a.summary.GetAttack()
	listed.Effect.QuietSince = TimeProto(row.absentSince(TimeFrom(previous.GetEffect().GetQuietSince())))
	if previous != nil {
		listed.FirstReported = previous.GetFirstReported()
		listed.PeakBitsPerSecond = max(listed.GetPeakBitsPerSecond(), previous.GetPeakBitsPerSecond())
		listed.Mitigations = appendUnique(previous.GetMitigations(), listed.GetMitigations()...)
	}
	switch {
	case previous == nil:
		r.logEvent(newAttackEvent(listed, r.recordedTime(row.First)))
	case previous.GetVector() != listed.GetVector() || !space.Covered(targets, a.targets):
		r.logEvent(newAttackEvent(listed, r.recordedTime(now)))
	}
	if previous != nil && !slices.Equal(a.targets, targets) && !allOwnedBy(s, row.Customer, a.targets) {
		// The samples so far may include other customers' traffic, so they are discarded. The
		// summary gets a new Origin identifier, because merging it with a saved copy would
		// otherwise bring the samples back.
		origin := fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendln(nil, a.summary.GetOrigin(), targets)))
		a.reset(row.First)
		a.summary.Origin = origin
	}
	r.overview.PeakBitsPerSecond = max(r.overview.GetPeakBitsPerSecond(), listed.GetPeakBitsPerSecond())
	addAttackAttributes(r.overview, listed)
	if row.TargetCount > len(row.Targets) && !slices.Equal(a.targets, targets) {
		r.overview.Targets = appendUnique(r.overview.GetTargets(), formatPrefixes(targets)...)
	}
	a.reportedPeak = max(a.reportedPeak, row.Peak)
	a.summary.Attack = listed
	a.summary.Origin = summaryOriginID(a.summary)
	a.summary.Ended = nil
	a.targets = targets
	a.lastSeen = now
	if c, ok := s.Customer(row.Customer); ok {
		a.summary.CapacityBitsPerSecond = 8 * float64(c.Bottleneck())
	}
	if len(r.byReport) > MaxAttacks { // Limit the map if a detector uses a new ID for each report.
		clear(r.byReport)
	}
	for _, report := range row.Reports {
		r.byReport[report.Key] = a
	}
	unplotted := previous == nil || now.Sub(row.Measured) <= Step
	if p := row.reportedPoint(); a.chartedUntil.IsZero() && p.Arrives > 0 && unplotted {
		a.chart.set(stepAt(row.Measured), newSeriesPoint(p.Arrives, p.Through))
	}
}

// endAttacks sets the end time of each ongoing attack summary that is not in the given set of
// current attacks.
func (r *incidentRecord) endAttacks(current map[*attackRecord]bool) {
	for _, a := range r.attacks {
		if !current[a] && a.summary.GetEnded() == nil {
			a.summary.Ended = timestamppb.New(r.recordedTime(a.lastSeen))
		}
	}
}

// Measurement holds the result of sampling the flows to a victim.
type Measurement struct {
	// Description is a partial summary in which only the fields Sampled, Composition, Services,
	// UsualBitsPerSecond and Missing are set.
	Description *pb.AttackSummary
	// Chart is the sampled traffic over time. It may be nil, and its rates may be Unknown.
	Chart *impact.Chart
}

// SetMeasurement stores a measurement in the summaries of the victim's attacks, and adds the
// sampled sources to their incidents. It does nothing on a follower.
func (store *Store) SetMeasurement(s *policy.State, v *Victim, m Measurement) {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	if !store.incidents.writes {
		return
	}
	for _, row := range v.Rows {
		r := store.incidents.open[store.incidents.incidentKeyFor(row)]
		a := r.findAttack(row)
		if a == nil || !slices.Equal(a.targets, v.Targets) {
			continue
		}
		a.setDescription(m.Description)
		if m.Chart == nil || len(m.Chart.Steps) == 0 {
			continue
		}
		a.addChartSteps(m.Chart)
		r.backdateStart(a, row)
		if r.overview.GetKind() == kindAttack && (row.Customer == "" || allOwnedBy(s, row.Customer, v.Targets)) {
			r.sources.addFlows(m.Chart.Unusual)
		}
	}
}

// setDescription copies the sampled composition and services from d. If d has no samples, it keeps
// the earlier ones and updates only the list of missing data.
//
// A new leader has not measured the attack's peak, so its samples may show only what is left of the
// attack. They replace an inherited description only if they have at least half of its traffic.
func (a *attackRecord) setDescription(d *pb.AttackSummary) {
	if a.inherited && describedRate(d) < describedRate(a.summary)/2 {
		if d.GetSampled() == nil {
			a.summary.Missing = appendUnique(a.summary.GetMissing(), d.GetMissing()...)
		}
		return
	}
	a.inherited = false
	a.summary.Missing = slices.Clone(d.GetMissing())
	if d.GetSampled() != nil {
		a.summary.Sampled = d.GetSampled()
		a.summary.Composition = d.GetComposition()
		a.summary.Services = d.GetServices()
		a.summary.UsualBitsPerSecond = d.UsualBitsPerSecond
	}
}

// describedRate returns the rate in bit/s of the traffic that a summary's composition describes. A
// breakdown lists only its largest parts, so the most complete one counts.
func describedRate(s *pb.AttackSummary) (rate float64) {
	for _, b := range s.GetComposition() {
		var sum float64
		for _, part := range b.GetParts() {
			sum += part.GetBitsPerSecond()
		}
		rate = max(rate, sum)
	}
	return rate
}

// addChartSteps copies sampled rates into the attack's chart. It does not overwrite steps that are
// already final, because the targets may have changed since.
func (a *attackRecord) addChartSteps(c *impact.Chart) {
	for _, step := range c.Steps {
		if !step.At.Before(a.chartedUntil) {
			a.chart.set(stepAt(step.At), newSeriesPoint(step.Offered, step.Passed))
		}
	}
	if c.Final.After(a.chartedUntil) {
		a.chartedUntil = c.Final
	}
}
