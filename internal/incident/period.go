package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// An incident's record lasts from the first report until all its reports, harm findings and rules
// have ended. Users are shown the period of the attack traffic instead, which this file derives.

// FirstReported returns the time at which an incident was first reported, which may be later than
// its start.
func FirstReported(in *pb.Incident) time.Time {
	return cmp.Or(in.GetFirstReported(), in.GetBegan()).AsTime()
}

// TrafficEnd returns the time at which the traffic of an incident stopped, or nil if the incident is
// ongoing. If a rule discarded all traffic, the incident lasts until the end of that outage.
func TrafficEnd(in *pb.Incident) *timestamppb.Timestamp {
	end := trafficEnd(in.GetStatus(), in.GetQuietSince(), in.GetEnded())
	if end == nil {
		return nil
	}
	end = laterTimestamp(end, in.GetBegan()) // The clock may have been set back since the start.
	for _, p := range in.GetHarmPeriods() {
		if in.GetCutOff() && p.GetHarmedFor().AsDuration() > 0 {
			end = laterTimestamp(end, p.GetUntil())
		}
	}
	return end
}

// EffectEnd is like TrafficEnd, but includes all time in which the customer was harmed, or may have
// been, after the traffic had stopped.
func EffectEnd(in *pb.Incident) *timestamppb.Timestamp {
	end := TrafficEnd(in)
	if end == nil {
		return nil
	}
	for _, p := range in.GetHarmPeriods() {
		end = laterTimestamp(end, p.GetUntil())
	}
	return end
}

// AttackEnd returns the time at which the traffic of one attack stopped, or nil if the attack is
// ongoing.
func AttackEnd(s *pb.AttackSummary) *timestamppb.Timestamp {
	return trafficEnd(s.GetAttack().GetStatus(), s.GetAttack().GetEffect().GetQuietSince(), s.GetEnded())
}

// trafficEnd returns the end that users see for an incident or an attack, from its last derived status,
// the time since which it is quiet, and the end of its record. It is nil while the traffic lasts.
func trafficEnd(status string, quietSince, recordEnded *timestamppb.Timestamp) *timestamppb.Timestamp {
	if recordEnded == nil && status != Over {
		return nil
	}
	return cmp.Or(quietSince, recordEnded)
}

func trafficEndTime(s *pb.AttackSummary) *timestamppb.Timestamp {
	return cmp.Or(s.GetAttack().GetEffect().GetQuietSince(), s.GetEnded())
}

// backdateStart moves the start of an incident back from its first report to the time at which the
// traffic rose in the chart of its first attack. The customer's state in that time is unknown.
func (r *incidentRecord) backdateStart(a *attackRecord, row *MergedAttack) {
	if !row.First.Equal(FirstReported(r.overview)) || a.summary.UsualBitsPerSecond == nil || a.chart.stepsPerPoint != 1 {
		return
	}
	usual := a.summary.GetUsualBitsPerSecond()
	// A step above this rate clearly exceeds the baseline, and was under attack for at least half
	// of its duration.
	flooded := usual + max(usual, row.Peak/2)
	chart := a.chart.proto(true)
	points := chart.GetPoints()
	reported := int(stepAt(row.First) - a.chart.firstStep)
	if reported < 0 || reported > len(points) {
		return
	}
	rise := reported
	for rise > 0 && points[rise-1].GetArrives() > flooded {
		rise--
	}
	if began := pointTime(chart, rise); rise < reported && began.Before(r.overview.GetBegan().AsTime()) {
		unchecked := r.overview.GetBegan().AsTime().Sub(began)
		addHarmTime(r.overview, r.overview.GetBegan().AsTime(), 0, unchecked)
		r.overview.FirstReported = timestamppb.New(row.First)
		r.overview.Began = timestamppb.New(began)
	}
}

// absentSince returns the time since which the attack has been absent from the flow samples, or
// zero if it is present. The argument is the result of the previous call. Even a pause that is too
// short to yield the status Over counts, because the detector may end its report before that status
// is reached.
func (row *MergedAttack) absentSince(before time.Time) time.Time {
	since := row.Effect.QuietSince
	if since.IsZero() && !row.Effect.isAttackFlowing() && row.Measured.Sub(before) < rateValidity {
		since = before // Missing samples do not show that the attack has returned.
	}
	if since.IsZero() && row.Effect.Paused {
		since = cmp.Or(before, row.Effect.At.Add(-Step))
	}
	if !row.MayHaveStopped(since) {
		return time.Time{}
	}
	return since
}

// MayHaveStopped reports whether the detector's reports are consistent with the attack having
// stopped at the given time. A detector that still measures the attack long afterwards sees traffic
// that the flow store misses.
func (row *MergedAttack) MayHaveStopped(at time.Time) bool {
	// After a restart, a report without fresh samples may be younger than the end of its attack.
	duringReport := at.After(row.First) || (row.isRepeatedWithoutSamples() && !at.IsZero())
	return duringReport && row.Measured.Sub(at) < 2*rateValidity
}

// isRepeatedWithoutSamples reports whether the detectors repeat the attack's report without fresh samples.
func (row *MergedAttack) isRepeatedWithoutSamples() bool {
	return row.Measured.IsZero() && row.Source != harmCheckDetector
}

// RecordedQuietSince returns the time at which the attack on a victim stopped according to its
// incident, which survives a restart. It returns zero if the attack was not known to have stopped,
// or if a detector measures it.
func (store *Store) RecordedQuietSince(v *Victim) time.Time {
	if slices.ContainsFunc(v.Rows, func(row *MergedAttack) bool { return !row.isRepeatedWithoutSamples() }) {
		return time.Time{}
	}
	for _, in := range store.Snapshot() {
		if in.GetCustomer() == string(v.Customer) && in.GetKind() == kindAttack && impact.Overlap(ParsePrefixes(in.GetTargets()), v.Targets) {
			return TimeFrom(in.GetQuietSince())
		}
	}
	return time.Time{}
}

// quietSince returns the time at which the last attack of an incident stopped, or nil if an attack
// is ongoing. The argument urgent is the attack that determines the incident's status.
func (r *incidentRecord) quietSince(a *incidentActivity, urgent *MergedAttack) *timestamppb.Timestamp {
	var since *timestamppb.Timestamp
	if urgent.isQuiet() {
		since = laterTimestamp(TimeProto(urgent.Effect.QuietSince), r.overview.GetBegan())
	}
	if slices.ContainsFunc(a.attacks, func(row *MergedAttack) bool { return row.Effect.isAttackFlowing() }) || urgent.Effect.isAttackFlowing() {
		return nil
	}
	if len(a.attacks) == 0 && len(a.mitigations) > 0 { // The reports may have been lost in a restart.
		return cmp.Or(r.overview.GetQuietSince(), since)
	}
	for _, s := range r.attackSummaries() {
		if trafficEndTime(s) == nil {
			return nil
		}
		since = laterTimestamp(since, trafficEndTime(s))
	}
	return since
}

// ForDisplay returns a copy of an incident as the API presents it, or nil for a nil incident. Once
// the attack traffic has stopped, the copy has that time as its end and the status Over. The record
// itself stays open for as long as a detector keeps the rules active.
func ForDisplay(in *pb.Incident) *pb.Incident {
	if in == nil {
		return nil
	}
	out := proto.CloneOf(in)
	addLegacyOutcome(out)
	out.Ended = TrafficEnd(in)
	if out.GetEnded() != nil {
		out.Status = Over
		out.PagedFor = noNeed
		out.Assessment = endedAssessment(out.GetEnded())
		if IsCircuitIncident(out) {
			out.Assessment = endedCircuitAssessment(out)
		}
	}
	for _, summary := range out.GetAttacks() {
		SetDisplayedEnd(summary)
	}
	return out
}

// SetDisplayedEnd sets the end of an attack summary to the time at which its traffic stopped. If it
// has stopped, the status becomes Over.
func SetDisplayedEnd(s *pb.AttackSummary) {
	a := s.GetAttack()
	s.Ended = AttackEnd(s)
	if a != nil && s.GetEnded() != nil {
		a.Status = Over
		a.Assessment = endedAssessment(s.GetEnded())
	}
}

func endedAssessment(end *timestamppb.Timestamp) *pb.Assessment {
	return &pb.Assessment{Reason: string(QuietCode), Sentence: formatQuietSince(end.AsTime()) + "."}
}
