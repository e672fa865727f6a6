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
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Filter selects incidents and their attacks. What is zero selects all.
type Filter struct {
	Customer   string
	Target     netip.Prefix
	Vector     string
	Mitigation string
	// Since and Until select what had not ended by the one, and began before the other.
	Since, Until time.Time
	HideHarmless bool
	Before       string // only incidents with a lower ID
}

// during goes by the end of the traffic. A mitigation may have been started after that, while the record was still open.
func (f *Filter) during(began, ended, closed *timestamppb.Timestamp) bool {
	if f.Mitigation != "" {
		ended = closed
	}
	endedBefore := ended != nil && ended.AsTime().Before(f.Since)
	beganAfter := !f.Until.IsZero() && !began.AsTime().Before(f.Until)
	return !endedBefore && !beganAfter
}

func (f *Filter) selectsAny(targets []string) bool {
	return !f.Target.IsValid() || slices.ContainsFunc(incident.Prefixes(targets), f.Target.Overlaps)
}

func (f *Filter) selects(in *pb.Incident) bool {
	customerMatches := f.Customer == "" || in.GetCustomer() == f.Customer
	vectorMatches := f.Vector == "" || slices.Contains(in.GetVectors(), f.Vector)
	mitigationMatches := f.Mitigation == "" || slices.Contains(in.GetMitigations(), f.Mitigation)
	idMatches := f.Before == "" || in.GetId() < f.Before
	kindMatches := !f.HideHarmless || in.GetKind() != pb.IncidentKind_INCIDENT_KIND_HARMLESS
	fieldsMatch := customerMatches && vectorMatches && mitigationMatches && idMatches && kindMatches
	if isDuplicate(in) || !fieldsMatch {
		return false
	}
	return f.during(in.GetBegan(), incident.End(in), in.GetEnded()) && f.selectsAny(in.GetTargets())
}

// SelectsAttack reports whether an attack is asked for.
func (f *Filter) SelectsAttack(s *pb.AttackSummary) bool {
	a := s.GetAttack()
	customerMatches := f.Customer == "" || a.GetCustomer() == f.Customer
	mitigationMatches := f.Mitigation == "" || slices.Contains(a.GetMitigations(), f.Mitigation)
	if !customerMatches || !mitigationMatches {
		return false
	}
	return f.during(a.GetFirstReported(), incident.AttackEnd(s), s.GetEnded()) && f.selectsAny(a.GetTargets())
}

// mayMatch returns a test that rules most incidents out without decoding them. Names stand verbatim in a protobuf.
func (f *Filter) mayMatch() func(index) bool {
	names := [][]byte{[]byte(f.Customer), []byte(f.Vector), []byte(f.Mitigation)}
	lowest, highest := bounds(f.Target)
	since := f.Since.Truncate(time.Second)
	return func(x index) bool {
		apart := f.Target.IsValid() && (bytes.Compare(highest, x[lowestAt:highestAt]) < 0 || bytes.Compare(lowest, x[highestAt:briefAt]) > 0)
		return !apart && !x.ended().Before(since) && !slices.ContainsFunc(names, func(name []byte) bool { return !bytes.Contains(x, name) })
	}
}

// List returns at most limit incidents as lists show them, the latest first. The caller must not change them. If the file cannot be
// read, it returns those in memory, and Missing says so.
func (h *History) List(f Filter, limit int) []*pb.Incident {
	recent := map[string]*pb.Incident{}
	h.mu.Lock()
	for id, e := range h.pending {
		if in := e.GetIncident(); in != nil && f.selects(in) {
			recent[id] = briefOf(in)
		}
	}
	h.mu.Unlock()
	for _, in := range h.deps.Incidents.Snapshot() {
		recent[in.GetId()] = in
	}
	var out []*pb.Incident
	mayMatch := f.mayMatch()
	_ = h.file.view(func(tx *bolt.Tx) error {
		for key, value := range newestFirst(tx, indexBucket, []byte(min(cmp.Or(f.Before, afterIncidents), afterIncidents))) {
			entry, err := unseal(value)
			if err != nil {
				h.file.markDamaged(tx.DB())
				continue
			}
			if !mayMatch(entry) || recent[string(key)] != nil {
				continue
			}
			if in := new(pb.Incident); proto.Unmarshal(entry[briefAt:], in) == nil && f.selects(in) {
				out = append(out, in)
			}
			if len(out) == limit {
				break
			}
		}
		return nil
	})
	for _, in := range recent {
		if f.selects(in) {
			out = append(out, in)
		}
	}
	slices.SortFunc(out, func(a, b *pb.Incident) int { return cmp.Compare(b.GetId(), a.GetId()) })
	return out[:min(len(out), limit)]
}

// Incident returns a copy of a whole incident, or nil. It is the union of this node's own record and all that it has copied.
func (h *History) Incident(id string, withSources bool) *pb.Incident {
	in := incident.Present(h.deps.Incidents.Incident(id, withSources), h.saved([]byte(id), withSources).GetIncident())
	if isDuplicate(in) {
		return h.Incident(in.GetDuplicateOf(), withSources)
	}
	if in != nil && !withSources {
		in.Sources = nil
	}
	return in
}

// isDuplicate reports whether an earlier incident stands for this one. While it goes on, alerts refer to it, so it stays visible.
func isDuplicate(in *pb.Incident) bool {
	return in.GetDuplicateOf() != "" && in.GetDuplicateOf() < in.GetId() && in.GetEnded() != nil
}

// WithholdLegitimate removes from an incident the senders of all traffic to its customer that was marked as legitimate.
func (h *History) WithholdLegitimate(in *pb.Incident) {
	incident.WithholdLegitimate(in, in)
	if len(in.GetSources().GetSources()) == 0 {
		return
	}
	f := Filter{Customer: in.GetCustomer(), Since: in.GetBegan().AsTime().Add(-h.cfg.KeepSources)}
	for _, other := range h.List(f, incident.MaxAttacks) {
		if other.GetMark() != nil || len(other.GetFalseAlarms()) > 0 || other.GetWhyCode() == string(reason.Excepted) {
			incident.WithholdLegitimate(in, h.Incident(other.GetId(), true))
		}
	}
}

// Mitigation returns the points and the summary of a mitigation's whole life, or nil.
func (h *History) Mitigation(m *policy.Mitigation) *pb.GetTrafficResponse {
	if traffic := h.deps.Incidents.History(m); traffic != nil {
		return traffic
	}
	return h.saved(mitigationKey(uint64(m.ID), m.Created), false).GetMitigation().GetTraffic()
}

// saved returns a copy of an entry that is on disk or waits to be written, or nil.
func (h *History) saved(key []byte, withSources bool) *pb.HistoryEntry {
	h.mu.Lock()
	e := proto.CloneOf(h.pending[string(key)])
	h.mu.Unlock()
	var stored *pb.HistoryEntry
	_ = h.file.view(func(tx *bolt.Tx) error { // Missing reports a failure
		stored = h.get(tx, key, withSources)
		return nil
	})
	if e == nil || stored == nil {
		return cmp.Or(e, stored)
	}
	return incident.MergeEntries(e, stored)
}

// Attacks yields the selected attacks of some incidents, with the incident of each. Of one incident, the latest comes first.
func (h *History) Attacks(incidents []*pb.Incident, f Filter) iter.Seq2[*pb.AttackSummary, *pb.Incident] {
	return func(yield func(*pb.AttackSummary, *pb.Incident) bool) {
		for _, brief := range incidents {
			in := h.Incident(brief.GetId(), false)
			selects := f.SelectsAttack
			if !slices.ContainsFunc(in.GetAttacks(), selects) { // the target may be one that its attack does not list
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

// Mark records a person's judgement of an incident that exists.
func (h *History) Mark(id string, mark *pb.IncidentMark) error {
	if h.deps.Incidents.Mark(id, mark) {
		h.Save(false)
		return nil
	}
	e := h.saved([]byte(id), true)
	if e.GetIncident() == nil {
		return errAbsent
	}
	e.GetIncident().Mark = mark
	return h.put([]*pb.HistoryEntry{e})
}
