package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Only the leader writes incidents. This file gives its followers copies of the records, and lets a
// new leader continue them.

// maxSharedBytes is the size from which no further records are added to an update. A leader sends at
// most one update a second, so thousands of incidents take little time from its decisions.
const maxSharedBytes = 1 << 20

// shareUrgency tells how soon the followers need a record.
type shareUrgency uint8

const (
	shareNothing shareUrgency = iota
	shareRoutinely
	shareNow // The record has a new event, status or mark.
)

// provisionalStatus is the status of an incident that a node derives for want of the leader's.
type provisionalStatus struct {
	StatusWithReason
	assessment *pb.Assessment
}

// RecordsForFollowers returns the records for the leader's next update: those with a new event, status
// or mark, and, once per full update, all others. Records that do not fit follow in later updates.
func (store *Store) RecordsForFollowers(full bool, now time.Time) (out []*pb.Incident) {
	all := &store.incidents
	all.mu.Lock()
	defer all.mu.Unlock()
	var due []*incidentRecord
	for k, r := range all.open {
		if full {
			r.share = max(r.share, shareRoutinely)
		}
		if all.writes && k.kind != kindCircuit && r.share != shareNothing {
			due = append(due, r)
		}
	}
	slices.SortFunc(due, func(a, b *incidentRecord) int {
		return cmp.Or(cmp.Compare(b.share, a.share), a.sharedAt.Compare(b.sharedAt))
	})
	size := 0
	for _, r := range due {
		if size >= maxSharedBytes {
			break
		}
		r.share = shareNothing
		r.sharedAt = now
		out = append(out, r.copyWithSources())
		size += proto.Size(out[len(out)-1])
	}
	return out
}

// hasRecordsToShare reports whether a record waits for an update. Every update has those of circuits.
// The caller must hold all.mu.
func (all *incidentSet) hasRecordsToShare() bool {
	for k, r := range all.open {
		if k.kind != kindCircuit && r.share != shareNothing {
			return true
		}
	}
	return false
}

// storeCopies replaces a follower's records with those in the leader's update. The follower does not
// save them, because it replicates the leader's history.
func (store *Store) storeCopies(update Update) {
	all := &store.incidents
	all.mu.Lock()
	defer all.mu.Unlock()
	all.readings = nil
	all.dormant = nil // The leader decides which of them continue.
	all.writes = false
	if all.copiesFrom != update.From {
		// The new leader may have missed an update, and gets its contents from this node's history.
		all.copiesFrom = update.From
		all.saveCopies()
	}
	copies := slices.Concat(update.Circuits, update.Records)
	for _, in := range copies {
		r := newIncidentRecord(proto.CloneOf(in))
		r.setLastActive(update.At)
		if in.GetEnded() == nil {
			r.clockAhead = update.LeaderAhead
		}
		if n := len(r.timeline); n > 0 {
			r.catchUpWith(r.timeline[n-1].GetAt().AsTime())
		}
		r.copied = true
		all.replaceWithCopy(r)
	}
	if len(copies) > 0 {
		store.publishSnapshot()
	}
}

// saveCopies schedules the records from the previous leader for saving. The caller must hold all.mu.
func (all *incidentSet) saveCopies() {
	for _, r := range all.open {
		r.needsPromptSave = r.needsPromptSave || r.copied
	}
}

// replaceWithCopy puts the leader's record in the place of this node's. The caller must hold all.mu.
func (all *incidentSet) replaceWithCopy(r *incidentRecord) {
	in := r.overview
	if k, own := all.findSame(in); own != nil {
		// A mark that was set through this node may be newer than the update.
		in.Mark = laterMark(in.GetMark(), own.overview.GetMark())
		r.catchUpWith(own.recordedUntil())
		if own.dirty || own.needsPromptSave {
			all.queueForSaving(own)
		}
		delete(all.open, k)
	}
	k := keyOfRecord(in)
	if all.open[k] != nil && in.GetMark() != nil {
		k = k.withMarkedID(in.GetId()) // The mark was removed after another incident had opened.
	}
	if all.open[k] != nil {
		all.retireIncident(k)
	}
	all.open[k] = r
}

// tickCopies is the part of Tick for a node that does not write incidents. It shows an interrupted
// incident as ongoing while it has a report, a harm finding or an active mitigation. Such incidents
// exist after a restart, and while the leader is a version that sends no records.
func (store *Store) tickCopies(s *policy.State, now time.Time) {
	rows := slices.Concat(store.trackedAttacks(s, "", now), store.drillAttacks(now))
	t := store.newTickPass(s, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writes = false
	t.loadDormantIncidents(rows)
	t.retireOldIncidents()
	t.rekeyMarkedIncidents(store.Harms())
	assigned := false
	for k, r := range t.open {
		r.provisional = nil
		if !r.interrupted || k.kind == kindCircuit {
			continue
		}
		if !assigned {
			t.assignActivities(rows, store.Harms())
			assigned = true
		}
		a := t.active[k]
		if a == nil || (len(a.attacks) == 0 && r.overview.GetQuietSince() != nil && t.cutOffBy(a) == 0) {
			continue
		}
		row := t.mostUrgentAttack(r, a)
		if v := row.DeriveStatus(); v.Status != Over {
			r.provisional = &provisionalStatus{v, row.buildAssessment(v)}
		}
	}
	t.lastTick = now
	store.publishSnapshot()
}

// Writes reports whether this node was the writer of the incidents at its last tick.
func (store *Store) Writes() bool {
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	return store.incidents.writes
}

// takeOver makes this node the writer of the incidents, unless it is already. The caller must hold
// all.mu.
func (all *incidentSet) takeOver(now time.Time) {
	if all.writes {
		return
	}
	all.writes = true
	all.writesSince = now
	all.copiesFrom = ""
	all.saveCopies()
	for _, r := range all.open {
		in := r.overview
		r.provisional = nil
		r.takenOver = in.GetEnded() == nil
		r.share = max(r.share, shareRoutinely)
		if in.GetNeed() != noNeed {
			r.needsPersonSince = cmp.Or(r.needsPersonSince, r.lastNeedEventTime())
		}
		leadsGroup := in.GetKind() == kindAttack && !IsDrill(in) && in.GetGroup() == in.GetId()
		if leadsGroup && in.GetId() > all.groupLeader.GetId() {
			all.groupLeader = in
		}
	}
}

// lastNeedEventTime returns the time at which the incident last began to need a person, or zero.
func (r *incidentRecord) lastNeedEventTime() time.Time {
	for _, e := range slices.Backward(r.timeline) {
		if e.GetWhat() == "need" {
			return e.GetAt().AsTime().Add(-r.clockAhead)
		}
	}
	return time.Time{}
}

// isInherited reports whether the incident was ongoing when an earlier leader last wrote to it.
// That leader may be this node in an earlier term.
func (r *incidentRecord) isInherited() bool {
	return r.interrupted || ((r.copied || r.takenOver) && r.overview.GetEnded() == nil)
}

// awaitsReports reports whether the reports of the incident's attacks may have been lost while the
// cluster had no leader.
func (r *incidentRecord) awaitsReports(now time.Time) bool {
	wasLeaderless := r.isInherited() && now.Sub(r.lastActive) > staleUpdateAge
	return r.interrupted || wasLeaderless || now.Before(r.reportsDueBy)
}

// bridgeLeaderChange returns the time for which the current state of an incident counts at this tick.
// For an inherited incident, that includes the few seconds of a failover. A longer time without a
// leader counts as unknown.
func (t *tickPass) bridgeLeaderChange(r *incidentRecord, a *incidentActivity) time.Duration {
	if len(a.attacks) > 0 {
		r.reportsDueBy = time.Time{}
	} else if r.isInherited() && r.awaitsReports(t.now) {
		// The lost reports would have been valid for this long.
		r.reportsDueBy = t.now.Add(t.state.Safeguards().DefaultLifetime)
	}
	gap := max(t.now.Sub(r.lastActive), 0)
	switch {
	case !r.isInherited():
		return t.timeSinceLastTick()
	case gap <= staleUpdateAge:
		return gap
	case (r.overview.GetQuietSince() == nil || t.cutOffBy(a) != 0) && !IsDrill(r.overview):
		addHarmTime(r.overview, t.now, 0, gap)
	}
	return 0
}
