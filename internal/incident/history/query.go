package history

import (
	"bytes"
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Filter selects incidents and their attacks. A field with the zero value matches everything.
type Filter struct {
	Customer   string
	Target     netip.Prefix
	Vector     string
	Mitigation string
	// Since and Until delimit a period. They select the incidents and attacks that overlap it.
	Since, Until time.Time
	HideHarmless bool
	WithCircuits bool   // if false, the incidents of congested circuits never match
	WithDrills   bool   // if false, the incidents of drills never match
	OnlyCircuits bool   // if true, no other incidents match
	Before       string // only incidents with a lower ID
}

// overlapsPeriod reports whether an incident or attack overlaps the filter's period. The argument
// ended is the end of its traffic and harm, and closed is the end of its record. A filter by mitigation
// uses the end of the record, because a mitigation may have started after the traffic ended.
func (f *Filter) overlapsPeriod(began, ended, closed *timestamppb.Timestamp) bool {
	if f.Mitigation != "" {
		ended = closed
	}
	endedBefore := ended != nil && ended.AsTime().Before(f.Since)
	beganAfter := !f.Until.IsZero() && !began.AsTime().Before(f.Until)
	return !endedBefore && !beganAfter
}

func (f *Filter) matchesAnyTarget(targets []string) bool {
	return !f.Target.IsValid() || slices.ContainsFunc(incident.ParsePrefixes(targets), f.Target.Overlaps)
}

func (f *Filter) matchesIncident(in *pb.Incident) bool {
	customerMatches := f.Customer == "" || in.GetCustomer() == f.Customer
	vectorMatches := f.Vector == "" || slices.Contains(in.GetVectors(), f.Vector)
	mitigationMatches := f.Mitigation == "" || slices.Contains(in.GetMitigations(), f.Mitigation)
	idMatches := f.Before == "" || in.GetId() < f.Before
	kindMatches := !f.HideHarmless || in.GetKind() != pb.IncidentKind_INCIDENT_KIND_HARMLESS
	fieldsMatch := customerMatches && vectorMatches && mitigationMatches && idMatches && kindMatches
	hidden := f.OnlyCircuits || (incident.IsDrill(in) && !f.WithDrills)
	if incident.IsCircuitIncident(in) {
		hidden = !f.WithCircuits
	}
	if isDuplicate(in) || hidden || !fieldsMatch {
		return false
	}
	return f.overlapsPeriod(in.GetBegan(), incident.EffectEnd(in), in.GetEnded()) && f.matchesAnyTarget(in.GetTargets())
}

// SelectsAttack reports whether an attack matches the filter's customer, mitigation, period and
// target.
func (f *Filter) SelectsAttack(s *pb.AttackSummary) bool {
	a := s.GetAttack()
	customerMatches := f.Customer == "" || a.GetCustomer() == f.Customer
	mitigationMatches := f.Mitigation == "" || slices.Contains(a.GetMitigations(), f.Mitigation)
	if !customerMatches || !mitigationMatches {
		return false
	}
	return f.overlapsPeriod(a.GetFirstReported(), incident.AttackEnd(s), s.GetEnded()) && f.matchesAnyTarget(a.GetTargets())
}

// indexPrefilter returns a predicate that rejects most non-matching incidents without decoding
// them. It can search the raw bytes for names, because protobuf stores strings verbatim.
func (f *Filter) indexPrefilter() func(indexEntry) bool {
	names := [][]byte{[]byte(f.Customer), []byte(f.Vector), []byte(f.Mitigation)}
	lowest, highest := addressRange(f.Target)
	since := f.Since.Truncate(time.Second)
	return func(x indexEntry) bool {
		apart := f.Target.IsValid() && (bytes.Compare(highest, x[lowestOffset:highestOffset]) < 0 || bytes.Compare(lowest, x[highestOffset:overviewOffset]) > 0)
		return !apart && !x.ended().Before(since) && !slices.ContainsFunc(names, func(name []byte) bool { return !bytes.Contains(x, name) })
	}
}

// List returns the incidents that match the filter, up to the given limit, without details and
// newest first. The caller must not modify them. If the file cannot be read, List returns the
// incidents in memory, and the method Missing reports the failure.
func (h *History) List(f Filter, limit int) []*pb.Incident {
	recent := map[string]*pb.Incident{}
	h.mu.Lock()
	for id, e := range h.pending {
		if in := e.GetIncident(); in != nil && f.matchesIncident(in) {
			recent[id] = incidentOverview(in)
		}
	}
	h.mu.Unlock()
	for _, in := range h.deps.Incidents.Snapshot() {
		recent[in.GetId()] = in
	}
	var out []*pb.Incident
	mayMatch := f.indexPrefilter()
	_ = h.file.view(func(tx *bolt.Tx) error {
		for key, value := range iterateDescending(tx, indexBucket, []byte(min(cmp.Or(f.Before, afterIncidents), afterIncidents))) {
			entry, err := verifyChecksum(value)
			if err != nil {
				h.file.markDamaged(tx.DB())
				continue
			}
			if !mayMatch(entry) || recent[string(key)] != nil {
				continue
			}
			if in := new(pb.Incident); proto.Unmarshal(entry[overviewOffset:], in) == nil && f.matchesIncident(in) {
				out = append(out, in)
			}
			if len(out) == limit {
				break
			}
		}
		return nil
	})
	for _, in := range recent {
		if f.matchesIncident(in) {
			out = append(out, in)
		}
	}
	slices.SortFunc(out, func(a, b *pb.Incident) int { return cmp.Compare(b.GetId(), a.GetId()) })
	return out[:min(len(out), limit)]
}

// Incident returns a copy of an incident with all details, or nil if it is unknown. It merges the
// record in memory with the stored one. For the ID of a duplicate, it returns the
// original incident.
func (h *History) Incident(id string, withSources bool) *pb.Incident {
	in := incident.Consolidate(h.deps.Incidents.Incident(id, withSources), h.loadEntry([]byte(id), withSources).GetIncident())
	if isDuplicate(in) {
		return h.Incident(in.GetDuplicateOf(), withSources)
	}
	if in != nil && !withSources {
		in.Sources = nil
	}
	return in
}

// isDuplicate reports whether an incident has ended and has been merged into an earlier one. An
// ongoing duplicate stays visible, because alerts refer to it.
func isDuplicate(in *pb.Incident) bool {
	return in.GetDuplicateOf() != "" && in.GetDuplicateOf() < in.GetId() && in.GetEnded() != nil
}

// RemoveLegitimateSources removes from an incident's sources the senders of traffic that was marked as
// legitimate, in this incident or in other recent incidents of the same customer.
func (h *History) RemoveLegitimateSources(in *pb.Incident) {
	incident.RemoveLegitimateSources(in, in)
	if len(in.GetSources().GetSources()) == 0 {
		return
	}
	f := Filter{Customer: in.GetCustomer(), Since: in.GetBegan().AsTime().Add(-h.cfg.KeepSources)}
	for _, other := range h.List(f, incident.MaxAttacks) {
		if other.GetMark() != nil || len(other.GetFalseAlarms()) > 0 || other.GetWhyCode() == string(reason.Excepted) {
			incident.RemoveLegitimateSources(in, h.Incident(other.GetId(), true))
		}
	}
}

// Mitigation returns the chart and the traffic summary for the whole lifetime of a mitigation, or
// nil if none is recorded.
func (h *History) Mitigation(m *record.Mitigation) *pb.GetTrafficResponse {
	if traffic := h.deps.Incidents.History(m); traffic != nil {
		return traffic
	}
	return h.loadEntry(mitigationKey(uint64(m.ID), m.Created), false).GetMitigation().GetTraffic()
}

// loadEntry returns a copy of an entry, merged from the file and from the entries that wait to be
// written. It returns nil if neither has the entry.
func (h *History) loadEntry(key []byte, withSources bool) *pb.HistoryEntry {
	h.mu.Lock()
	e := proto.CloneOf(h.pending[string(key)])
	h.mu.Unlock()
	var stored *pb.HistoryEntry
	_ = h.file.view(func(tx *bolt.Tx) error { // The method Missing reports a read failure.
		stored = h.getEntry(tx, key, withSources)
		return nil
	})
	if e == nil || stored == nil {
		return cmp.Or(e, stored)
	}
	return incident.MergeEntries(e, stored)
}

// Attacks yields the attacks of the given incidents that match f, each with its incident. Within an
// incident, the newest attack comes first.
func (h *History) Attacks(incidents []*pb.Incident, f Filter) iter.Seq2[*pb.AttackSummary, *pb.Incident] {
	return func(yield func(*pb.AttackSummary, *pb.Incident) bool) {
		for _, brief := range incidents {
			in := h.details(brief)
			selects := f.SelectsAttack
			if !slices.ContainsFunc(in.GetAttacks(), selects) {
				// An attack lists only its first targets, so the requested target may be one of the
				// unlisted ones.
				anyTarget := f
				anyTarget.Target = netip.Prefix{}
				selects = func(s *pb.AttackSummary) bool {
					return int(s.GetAttack().GetTargetCount()) > len(s.GetAttack().GetTargets()) && anyTarget.SelectsAttack(s)
				}
			}
			for _, s := range slices.Backward(in.GetAttacks()) {
				if selects(s) && !yield(s, in) {
					return
				}
			}
		}
	}
}

// details is like Incident without sources, for an incident from a list. It does not merge the record
// in memory with the stored one, which is slow. The incident store is given all that is stored.
func (h *History) details(brief *pb.Incident) *pb.Incident {
	in := h.deps.Incidents.Details(brief)
	if in == nil && brief.GetEnded() != nil {
		in = h.loadEntry([]byte(brief.GetId()), false).GetIncident()
	}
	in = incident.Consolidate(nil, in)
	if in == nil || isDuplicate(in) {
		return h.Incident(brief.GetId(), false)
	}
	in.Sources = nil
	return in
}

// Mark records an operator's mark, such as "not an attack", on an incident and saves it. It returns
// an error if the incident does not exist.
func (h *History) Mark(id string, mark *pb.IncidentMark) error {
	if h.deps.Incidents.Mark(id, mark) {
		h.Save(false)
		return nil
	}
	e := h.loadEntry([]byte(id), true)
	if e.GetIncident() == nil {
		return errNotFound
	}
	e.GetIncident().Mark = mark
	return h.Merge([]*pb.HistoryEntry{e})
}
