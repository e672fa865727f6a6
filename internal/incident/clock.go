package incident

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/skew"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A Store works with this node's wall clock, which may be wrong or be stepped. The times in a
// policy.State are on the clock of the raft log, which ignores such steps.

// logLead returns how far the clock of the raft log is ahead of this node's wall clock.
func (store *Store) logLead() time.Duration {
	if store.cfg.LogLead == nil {
		return 0
	}
	if lead := store.cfg.LogLead(); lead.Abs() > skew.Tolerance {
		return lead
	}
	return 0
}

// LogTime converts a time on this node's wall clock for a comparison with the times in a
// policy.State.
func (store *Store) LogTime(local time.Time) time.Time { return local.Add(store.logLead()) }

// localTime converts a time in a policy.State to this node's wall clock. A zero time stays zero.
func (store *Store) localTime(logged time.Time) time.Time {
	if logged.IsZero() {
		return logged
	}
	return logged.Add(-store.logLead())
}

// LogLeads tells how far the clock of the raft log was ahead of the wall clock when the times First
// and Last of a report were read.
type LogLeads struct{ First, Last time.Duration }

// firstInLog returns the time of the report's first signal on the clock of the raft log.
func (a *SignalRecord) firstInLog() time.Time { return a.First.Add(a.LogLead.First) }

// lastInLog returns the time of the report's last signal on the clock of the raft log.
func (a *SignalRecord) lastInLog() time.Time { return a.Last.Add(a.LogLead.Last) }

// withLogLead returns a report from the leader, whose times are already on this node's clock, with this
// node's LogLead.
func (a *SignalRecord) withLogLead(lead time.Duration) *SignalRecord {
	leads := LogLeads{lead, lead}
	if a.LogLead == leads {
		return a
	}
	out := *a
	out.LogLead = leads
	return &out
}

// An incident's times never run backwards, because the merge of two copies prefers the one with the
// later end. If the wall clock is set back, or a new leader's clock is behind, the incident continues on
// the clock on which it began.

// recordedUntil returns the incident's last activity on the clock of its recorded times.
func (r *incidentRecord) recordedUntil() time.Time { return r.lastActive.Round(0).Add(r.clockAhead) }

// markActive records that the incident is ongoing.
func (r *incidentRecord) markActive(now time.Time) {
	until := r.recordedUntil()
	r.clockAhead = 0
	if until.Sub(now) > skew.Tolerance {
		r.clockAhead = until.Sub(now) + max(now.Sub(r.lastActive), 0)
	}
	r.lastActive = now
}

// recordLogTime records the time of the incident's last activity on the clock of the raft log. A node
// that loads the incident later can then tell its age, even if a wrong clock has dated it.
func (r *incidentRecord) recordLogTime(logged time.Time) {
	r.overview.LastActiveInLog = nil
	if logged.Sub(r.recordedUntil()).Abs() > skew.Tolerance {
		r.overview.LastActiveInLog = timestamppb.New(logged)
	}
}

// lastActiveInLog returns the time at which a saved incident was last active, on the clock of the raft
// log.
func lastActiveInLog(in *pb.Incident) time.Time {
	return cmp.Or(in.GetLastActiveInLog(), in.GetEnded()).AsTime()
}

// catchUpWith moves the clock of an ongoing incident forward if another copy has reached the time t.
func (r *incidentRecord) catchUpWith(t time.Time) {
	if behind := t.Sub(r.recordedUntil()); behind > skew.Tolerance && r.overview.GetEnded() == nil {
		r.clockAhead += behind
	}
}

// recordedTime converts a time up to the incident's last activity to the clock of its recorded times.
func (r *incidentRecord) recordedTime(local time.Time) time.Time {
	t := local.Round(0).Add(r.clockAhead)
	if r.clockAhead != 0 && t.After(r.recordedUntil()) {
		return r.recordedUntil() // The time was read before the clock was set back.
	}
	return t
}

// followClockStep moves the times that decide about a circuit's page by a step of the wall clock, so
// that they keep their age. If they still lie in the future, as after a leader whose clock was ahead,
// it moves them back until the latest is now. It reports whether it has changed the incident.
func followClockStep(in *pb.Incident, step time.Duration, now time.Time) bool {
	latest := lastFullTime(in.GetCircuit())
	if flooded := TimeFrom(in.GetCircuit().GetFloodedAt()); flooded.After(latest) {
		latest = flooded
	}
	if ahead := latest.Add(step).Sub(now); ahead > skew.Tolerance {
		step -= ahead
	}
	if step == 0 || latest.IsZero() {
		return false
	}
	move := func(t *timestamppb.Timestamp) *timestamppb.Timestamp { return timestamppb.New(t.AsTime().Add(step)) }
	c := proto.CloneOf(in.GetCircuit())
	for _, p := range c.GetFullPeriods() {
		p.From = move(p.GetFrom())
		p.Until = move(p.GetUntil())
	}
	if c.GetFloodedAt() != nil {
		c.FloodedAt = move(c.GetFloodedAt())
	}
	in.Circuit = c
	return true
}
