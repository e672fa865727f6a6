package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// minLeadToAdopt is how much longer another node must have tracked an incident or a mitigation
// before its record replaces the one in memory. Nodes that were all running differ by only a few
// seconds.
const minLeadToAdopt = 20 * time.Second

// NewHistoryEntry wraps an incident in a history entry.
func NewHistoryEntry(in *pb.Incident) *pb.HistoryEntry {
	return &pb.HistoryEntry{Entry: &pb.HistoryEntry_Incident{Incident: in}}
}

// toStoredIncident returns a copy of the incident for the history file. The copy's end time is the
// incident's last activity, because after a crash nothing later would be known.
func (r *incidentRecord) toStoredIncident() *pb.Incident {
	out := r.copyWithDetails()
	out.Sources = r.sources.proto()
	setEnded(out, r.lastActive)
	for _, a := range out.GetAttacks() {
		a.Ended = cmp.Or(a.GetEnded(), out.GetEnded())
	}
	return out
}

// CollectUnsavedEntries returns the history entries that need saving, and marks them as saved. These are the
// incidents that, since the last call, began, ended, were marked by an operator, changed their
// reason for paging, or were removed from memory. If the argument all is true, CollectUnsavedEntries also returns
// every other changed incident and mitigation history.
func (store *Store) CollectUnsavedEntries(all bool) []*pb.HistoryEntry {
	var out []*pb.HistoryEntry
	if all {
		out = store.histories.collectUnsaved()
	}
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	for _, in := range store.incidents.retired {
		out = append(out, NewHistoryEntry(in))
	}
	store.incidents.retired = nil
	for _, r := range store.incidents.open {
		if r.needsPromptSave || all && r.dirty {
			out = append(out, NewHistoryEntry(r.toStoredIncident()))
			r.needsPromptSave = false
			r.dirty = false
		}
	}
	return out
}

// MergeSavedEntry merges a saved entry, from this node's disk or from another node, into the matching record
// in memory. If there is no such record and the entry is recent, MergeSavedEntry loads it so that it can
// continue.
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
	store.incidents.mu.Lock()
	defer store.incidents.mu.Unlock()
	open := store.incidents.open
	k := incidentKeyOf(in)
	for _, own := range []*incidentRecord{open[k], open[k.withMarkedID(in.GetId())]} {
		if own != nil && own.overview.GetId() == in.GetId() {
			own.mergeFrom(in)
			return
		}
	}
	if in.GetMark().GetNotAnAttack() && k.kind != kindManual {
		k = k.withMarkedID(in.GetId())
	}
	if open[k] == nil && now.Sub(in.GetEnded().AsTime()) <= ResumeWithin && in.GetDuplicateOf() == "" {
		open[k] = newIncidentRecord(proto.CloneOf(in))
	}
}

// mergeFrom merges the overview fields of another copy of the incident into r. It also merges the
// details if this node has missed part of the incident.
func (r *incidentRecord) mergeFrom(in *pb.Incident) {
	markedBefore := r.overview.GetMark()
	brief := mergeLiveIncident(r.copyWithDetails(), in)
	StripDetails(brief)
	if in.GetFollowed().AsDuration() > r.overview.GetFollowed().AsDuration()+minLeadToAdopt {
		*r = *newIncidentRecord(mergeIncidents(r.toStoredIncident(), in))
		r.needsPromptSave = true
	}
	r.overview = brief
	if brief.GetEnded() != nil {
		r.lastActive = brief.GetEnded().AsTime()
	}
	if !proto.Equal(markedBefore, brief.GetMark()) {
		r.markedPeak = brief.GetPeakBitsPerSecond()
	}
}

// KindAndVictimKey returns a key that is equal for all incidents of the same kind and victim.
func KindAndVictimKey(in *pb.Incident) string { return incidentKeyOf(in).String() }

// IsDuplicateOf reports whether the first incident records an attack that is also part of the
// earlier incident. Both must have the same kind and victim. Duplicates arise when a node misses
// the beginning of an incident.
func IsDuplicateOf(in, earlier *pb.Incident) bool {
	if earlier.GetMark().GetNotAnAttack() && !in.GetMark().GetNotAnAttack() {
		return false // A "not an attack" mark must not spread to other traffic.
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
