package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A record lasts from the first report until its reports, findings and rules have ended. Users are shown the period of the traffic.

// FirstReported returns when an incident became known.
func FirstReported(in *pb.Incident) time.Time {
	return cmp.Or(in.GetFirstReported(), in.GetBegan()).AsTime()
}

// End returns when the traffic of an incident stopped; nil until the incident is over.
func End(in *pb.Incident) *timestamppb.Timestamp {
	if in.GetEnded() == nil && in.GetStatus() != Over {
		return nil
	}
	return cmp.Or(in.GetQuietSince(), in.GetEnded())
}

// AttackEnd is End for one attack.
func AttackEnd(s *pb.AttackSummary) *timestamppb.Timestamp {
	if s.GetEnded() == nil && s.GetAttack().GetStatus() != Over {
		return nil
	}
	return lastTraffic(s)
}

func lastTraffic(s *pb.AttackSummary) *timestamppb.Timestamp {
	return cmp.Or(s.GetAttack().GetEffect().GetQuietSince(), s.GetEnded())
}

// backdate moves the beginning of an incident to the rise in the chart of its first attack.
func (r *record) backdate(a *attackRecord, row *MergedAttack) {
	if !row.First.Equal(FirstReported(r.brief)) || a.summary.UsualBitsPerSecond == nil || a.chart.width != 1 {
		return
	}
	usual := a.summary.GetUsualBitsPerSecond()
	flooded := usual + max(usual, row.Peak/2) // the attack filled half of such a step, and stands out from the usual traffic
	chart := a.chart.proto(true)
	points := chart.GetPoints()
	reported := int(stepAt(row.First) - a.chart.first)
	if reported < 0 || reported > len(points) {
		return
	}
	rise := reported
	for rise > 0 && points[rise-1].GetArrives() > flooded {
		rise--
	}
	if began := pointTime(chart, rise); rise < reported && began.Before(r.brief.GetBegan().AsTime()) {
		r.brief.FirstReported = timestamppb.New(row.First)
		r.brief.Began = timestamppb.New(began)
	}
}

// absentSince returns since when the samples lack an attack, given the previous answer; zero if they have it. A pause that is too
// short for the status "over" counts, because the detector may end its report before then.
func (row *MergedAttack) absentSince(before time.Time) time.Time {
	since := row.Effect.QuietSince
	if since.IsZero() && row.Effect.Paused {
		since = cmp.Or(before, row.Effect.At.Add(-Step))
	}
	if !row.mayHaveStopped(since) {
		return time.Time{}
	}
	return since
}

// mayHaveStopped reports whether the detector agrees. One that measures the attack long afterwards sees more than the flow store.
func (row *MergedAttack) mayHaveStopped(at time.Time) bool {
	return at.After(row.First) && row.Measured.Sub(at) < 2*stillMeasured
}

// quietSince returns when the last attack of an incident stopped; nil if one goes on. The row is that of its status.
func (r *record) quietSince(a *activity, urgent *MergedAttack) *timestamppb.Timestamp {
	var since *timestamppb.Timestamp
	if urgent.quiet() {
		since = later(TimeProto(urgent.Effect.QuietSince), r.brief.GetBegan())
	}
	if slices.ContainsFunc(a.rows, func(row *MergedAttack) bool { return row.Effect.flowing() }) || urgent.Effect.flowing() {
		return nil
	}
	if len(a.rows) == 0 && len(a.mitigations) > 0 { // its reports may have been lost in a restart
		return cmp.Or(r.brief.GetQuietSince(), since)
	}
	for _, s := range r.summaries() {
		if lastTraffic(s) == nil {
			return nil
		}
		since = later(since, lastTraffic(s))
	}
	return since
}

// Shown returns a copy of an incident as the API answers it: it ends with its traffic, although its record goes on while a detector
// holds the rules. It returns nil for nil.
func Shown(in *pb.Incident) *pb.Incident {
	if in == nil {
		return nil
	}
	out := proto.CloneOf(in)
	addLegacyOutcome(out)
	out.Ended = End(in)
	if out.GetEnded() != nil {
		out.Status = Over
		out.PagedFor = noNeed
		out.Assessment = overSince(out.GetEnded())
	}
	for _, summary := range out.GetAttacks() {
		ShowEnd(summary)
	}
	return out
}

// ShowEnd does the same to the summary of an attack, in place.
func ShowEnd(s *pb.AttackSummary) {
	a := s.GetAttack()
	s.Ended = AttackEnd(s)
	if a != nil && s.GetEnded() != nil {
		a.Status = Over
		a.Assessment = overSince(s.GetEnded())
	}
}

func overSince(end *timestamppb.Timestamp) *pb.Assessment {
	return &pb.Assessment{Reason: string(QuietCode), Sentence: quietText(end.AsTime()) + "."}
}
