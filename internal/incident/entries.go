package incident

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// NewHistoryEntry wraps an incident in a history entry.
func NewHistoryEntry(in *pb.Incident) *pb.HistoryEntry {
	return &pb.HistoryEntry{Entry: &pb.HistoryEntry_Incident{Incident: in}}
}

// toStoredIncident returns a copy of the incident for the history file. The copy's end time is the
// incident's last activity, because after a crash nothing later would be known.
func (r *incidentRecord) toStoredIncident() *pb.Incident {
	out := r.copyWithSources()
	setEnded(out, r.recordedUntil())
	for _, a := range out.GetAttacks() {
		a.Ended = cmp.Or(a.GetEnded(), out.GetEnded())
	}
	return out
}

// wasInterrupted reports whether a stored incident was ongoing when it was saved, so that its end is
// only the time of that save.
func wasInterrupted(in *pb.Incident) bool {
	// Migrated incidents and those of circuits are not followed.
	return in.GetEnded() != nil && in.GetFollowed() != nil && !hasLoggedEnd(in)
}

// hasLoggedEnd reports whether a leader has ended a stored incident, and has not resumed it since.
func hasLoggedEnd(in *pb.Incident) bool {
	for _, e := range slices.Backward(in.GetTimeline()) {
		switch e.GetWhat() {
		case "resumed":
			return false
		case "ended": // Older versions logged nothing when they resumed an incident after a restart.
			return in.GetEnded().AsTime().Sub(e.GetAt().AsTime()) <= staleUpdateAge
		}
	}
	return false
}

// UnsavedEntries yields the history entries that need saving, and marks each as saved. These are the
// incidents that, since the last call, began, ended, were marked by an operator, changed their
// reason for paging, or were removed from memory. If all is true, it also yields every other changed
// incident and mitigation history. Each entry is copied only when it is due, and belongs to the caller.
func (store *Store) UnsavedEntries(all bool) iter.Seq[*pb.HistoryEntry] {
	return func(yield func(*pb.HistoryEntry) bool) {
		if all && !store.histories.yieldUnsaved(yield) {
			return
		}
		set := &store.incidents
		set.mu.Lock()
		due := set.retired
		set.retired = nil
		for _, r := range set.open {
			if r.needsPromptSave || all && r.dirty {
				due = append(due, r)
			}
		}
		set.mu.Unlock()
		for _, r := range due {
			set.mu.Lock()
			in := r.toStoredIncident()
			r.needsPromptSave = false
			r.dirty = false
			set.mu.Unlock()
			if !yield(NewHistoryEntry(in)) {
				return
			}
		}
	}
}

// CollectUnsavedEntries returns all of UnsavedEntries at once.
func (store *Store) CollectUnsavedEntries(all bool) []*pb.HistoryEntry {
	return slices.Collect(store.UnsavedEntries(all))
}

// MergeSavedEntry merges a saved entry, from this node's disk or from another node, into the matching record
// in memory. If there is no such record and the entry may still continue, MergeSavedEntry loads it.
func (store *Store) MergeSavedEntry(entry *pb.HistoryEntry, now time.Time) {
	if h := entry.GetMitigation(); h != nil {
		store.histories.loadSavedHistory(h, now)
	}
	in := entry.GetIncident()
	if in == nil {
		return
	}
	if mark := effectiveMark(in); mark != in.GetMark() {
		in = proto.CloneOf(in)
		in.Mark = mark
	}
	all := &store.incidents
	all.mu.Lock()
	defer all.mu.Unlock()
	if _, own := all.findSame(in); own != nil {
		own.mergeFrom(in, all.writes)
		return
	}
	switch {
	case in.GetDuplicateOf() != "":
	case now.Sub(in.GetEnded().AsTime()) <= ResumeWithin:
		all.load(in)
	case wasInterrupted(in) && len(all.dormant) < MaxAttacks:
		all.dormant = append(all.dormant, proto.CloneOf(in))
	}
}

// load opens a copy of a saved incident, or merges it with the open incident of its victim. The caller
// must hold all.mu.
func (all *incidentSet) load(in *pb.Incident) {
	k := keyOfRecord(in)
	_, same := all.findSame(in)
	switch own := all.open[k]; {
	case same != nil:
		same.mergeFrom(in, all.writes)
	case own == nil:
		all.open[k] = newIncidentRecord(proto.CloneOf(in))
	case all.writes && all.absorbDuplicate(own, in):
	case own.isSupersededBy(in, all.writes):
		all.retireIncident(k)
		all.open[k] = newIncidentRecord(proto.CloneOf(in))
	}
}

// keyOfRecord returns the key under which an incident is open.
func keyOfRecord(in *pb.Incident) incidentKey {
	k := incidentKeyOf(in)
	if in.GetMark().GetNotAnAttack() && k.kind != kindManual {
		return k.withMarkedID(in.GetId())
	}
	return k
}

// findSame returns the open record with the ID of the given incident and its key, or a nil record.
// The caller must hold all.mu.
func (all *incidentSet) findSame(in *pb.Incident) (incidentKey, *incidentRecord) {
	victim := incidentKeyOf(in)
	for _, k := range []incidentKey{victim, victim.withMarkedID(in.GetId())} {
		if r := all.open[k]; r != nil && r.overview.GetId() == in.GetId() {
			return k, r
		}
	}
	return victim, nil
}

// isSupersededBy reports whether a saved incident is a later state than r, which nobody is updating.
// writes is true on the leader.
func (r *incidentRecord) isSupersededBy(in *pb.Incident, writes bool) bool {
	lead := in.GetEnded().AsTime().Sub(r.recordedUntil())
	return (r.restored && lead > 0) || (!writes && lead > staleUpdateAge)
}

// mergeFrom adds what a saved copy of the incident has and r lacks, such as the last events of a
// leader that has failed. writes is true on the leader.
func (r *incidentRecord) mergeFrom(in *pb.Incident, writes bool) {
	hasEnded := !writes && hasLoggedEnd(in) && !in.GetEnded().AsTime().Before(r.recordedUntil())
	if !r.restored && !hasEnded && !r.isSupersededBy(in, writes) {
		r.setRecordedFields(mergeLiveIncident(r.copyWithSources(), in))
		r.catchUpWith(in.GetEnded().AsTime())
		return
	}
	next := newIncidentRecord(mergeIncidents(r.toStoredIncident(), in))
	next.dirty = r.dirty
	next.needsPromptSave = r.needsPromptSave
	next.share = shareNow
	if next.interrupted {
		next.provisional = r.provisional
	}
	*r = *next
}

// setRecordedFields replaces the part of r that is saved, and keeps the state of its paging. It takes
// ownership of the incident.
func (r *incidentRecord) setRecordedFields(in *pb.Incident) {
	next := newIncidentRecord(in)
	next.setLastActive(r.lastActive)
	for _, a := range next.attacks {
		isSame := func(before *attackRecord) bool { return before.summary.GetOrigin() == a.summary.GetOrigin() }
		if i := slices.IndexFunc(r.attacks, isSame); i >= 0 {
			a.reportedPeak = max(a.reportedPeak, r.attacks[i].reportedPeak)
		}
	}
	if !proto.Equal(r.overview.GetMark(), in.GetMark()) {
		r.markedPeak = next.markedPeak
	}
	r.overview = next.overview
	r.lastActive = next.lastActive
	if in.GetEnded() != nil {
		r.clockAhead = 0 // The last activity is now the recorded end.
	}
	r.timeline = next.timeline
	r.chart = next.chart
	r.peakStep = next.peakStep
	r.estimated = next.estimated
	r.series = next.series
	r.attacks = next.attacks
	r.byReport = next.byReport
	r.sources = next.sources
	r.loggedChanges = next.loggedChanges
	r.share = shareNow
}

// absorbDuplicate joins a saved incident with the open record of the same victim if they are one
// incident under two IDs, and reports whether they are. The earlier ID remains, and the later one is
// saved as its duplicate. The caller must hold all.mu.
func (all *incidentSet) absorbDuplicate(r *incidentRecord, in *pb.Incident) bool {
	earlier, later := in, r.toStoredIncident()
	if later.GetId() < earlier.GetId() {
		earlier, later = later, proto.CloneOf(in)
	}
	if earlier.GetMark() != nil || later.GetMark() != nil || !IsDuplicateOf(later, earlier) {
		return false
	}
	r.mergeFrom(in, true) // The merge keeps the lesser ID.
	r.overview.DuplicateOf = ""
	r.needsPromptSave = true
	later.DuplicateOf = earlier.GetId()
	all.queueForSaving(newIncidentRecord(later))
	return true
}

// KindAndVictimKey returns a key that is equal for all incidents of the same kind and victim.
func KindAndVictimKey(in *pb.Incident) string { return incidentKeyOf(in).String() }

// IsDuplicateOf reports whether the first incident records an attack that is also part of the
// earlier incident. Both must have the same kind and victim. Duplicates arise when a leader
// fails before another node has heard of its incident.
func IsDuplicateOf(in, earlier *pb.Incident) bool {
	if earlier.GetMark().GetNotAnAttack() && !in.GetMark().GetNotAnAttack() {
		return false // A "not an attack" mark must not spread to other traffic.
	}
	unmarked := earlier.GetMark() == nil && in.GetMark() == nil
	resumes := in.GetBegan().AsTime().Sub(earlier.GetEnded().AsTime()) <= ResumeWithin
	if unmarked && resumes && wasInterrupted(earlier) && !IsCircuitIncident(in) {
		return true
	}
	if len(in.GetAttacks()) == 0 {
		return intersects(in.GetMitigations(), earlier.GetMitigations())
	}
	return slices.ContainsFunc(in.GetAttacks(), func(a *pb.AttackSummary) bool {
		return slices.ContainsFunc(earlier.GetAttacks(), func(b *pb.AttackSummary) bool {
			return compareStarts(a, b) == 0 && (continuesAttack(a, b) || continuesAttack(b, a))
		})
	})
}

// laterTimestamp returns the later of two timestamps. Nil counts as the Unix epoch.
func laterTimestamp(a, b *timestamppb.Timestamp) *timestamppb.Timestamp {
	if b.AsTime().After(a.AsTime()) {
		return b
	}
	return a
}
