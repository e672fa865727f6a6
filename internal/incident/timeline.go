package incident

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxEvents limits the length of a timeline. Beyond it, the oldest events after the first
	// keptFirstEvents are dropped, because the beginning of an incident matters most.
	maxEvents       = 500
	keptFirstEvents = 100
)

// logEvent inserts an event into the timeline in time order, unless an event with the same time and
// text exists.
func (r *incidentRecord) logEvent(e *pb.IncidentEvent) {
	at := e.GetAt().AsTime()
	place := len(r.timeline)
	for i, other := range slices.Backward(r.timeline) {
		order := other.GetAt().AsTime().Compare(at)
		if order < 0 {
			break
		}
		if order > 0 {
			place = i
		} else if other.GetText() == e.GetText() {
			return
		}
	}
	r.timeline = trimEvents(slices.Insert(r.timeline, place, e), keptFirstEvents, maxEvents)
	r.dirty = true
	r.share = shareNow
}

// trimEvents shortens all to at most limit events. It keeps the given number of first events, and
// fills the rest with the latest ones.
func trimEvents(all []*pb.IncidentEvent, first, limit int) []*pb.IncidentEvent {
	if len(all) <= limit {
		return all
	}
	return slices.Delete(all, first, first+len(all)-limit)
}

// newAttackEvent returns the timeline event for an attack. The text includes only the first target,
// which belongs to the incident's customer unless a detector mixes customers in one report.
func newAttackEvent(a *pb.Attack, at time.Time) *pb.IncidentEvent {
	text := cmp.Or(attack.Vector(a.GetVector()).Words(), "unusual traffic")
	if targets := a.GetTargets(); len(targets) > 0 {
		text += targetSeparator + targets[0]
	}
	if a.GetTargetCount() > 1 {
		text += fmt.Sprintf(" and %d more", a.GetTargetCount()-1)
	}
	if a.GetBitsPerSecond() > 0 {
		text += rateSeparator + format.Rate(a.GetBitsPerSecond())
	}
	return &pb.IncidentEvent{At: timestamppb.New(at), What: "attack", Text: text, Detail: a.GetExplanation()}
}

// hasMitigation reports whether a mitigation belongs to the incident. r may be nil.
func (r *incidentRecord) hasMitigation(id record.MitigationID) bool {
	if r == nil {
		return false
	}
	_, known := r.loggedChanges[id]
	return known
}

func (r *incidentRecord) addMitigation(id record.MitigationID) {
	if !r.hasMitigation(id) {
		r.loggedChanges[id] = 0
		r.overview.Mitigations = appendUnique(r.overview.GetMitigations(), formatMitigationID(id))
	}
}

// logMitigations copies new events of the incident's mitigations into its timeline. The copy is
// needed because the cluster state drops a mitigation long before the incident expires.
func (t *tickPass) logMitigations(r *incidentRecord) {
	for _, id := range slices.Sorted(maps.Keys(r.loggedChanges)) {
		m, ok := t.state.Mitigation(id)
		if !ok {
			continue
		}
		if !t.isReusedID(r, m) && m.Changed != r.loggedChanges[id] {
			t.logMitigation(r, m)
			r.loggedChanges[id] = m.Changed
		}
	}
}

// isReusedID reports whether m only has the ID of one of the incident's mitigations, as can happen
// after a backup was restored.
func (t *tickPass) isReusedID(r *incidentRecord, m *record.Mitigation) bool {
	if string(m.Customer) != r.overview.GetCustomer() {
		return true
	}
	// A common attack is better evidence than the times, which a wrong clock may have recorded.
	for _, c := range m.Causes {
		if r.byReport[Key{c.Source, c.AttackID}] != nil {
			return false
		}
	}
	return r.restored && t.store.localTime(m.Created).After(r.lastActive)
}

// logMitigation adds the events of m that the timeline lacks.
func (t *tickPass) logMitigation(r *incidentRecord, m *record.Mitigation) {
	id := formatMitigationID(m.ID)
	began := timestamppb.New(FirstReported(r.overview))
	ahead := r.clockAhead - skew.Step(r.lastActive, t.now)
	recorded := func(logged time.Time) time.Time { return t.store.localTime(logged).Add(ahead) }
	// The converted time of an event depends on the node and its clock, so the events that are already
	// in the timeline are recognized by counting their texts.
	present := map[string]int{}
	for _, e := range r.timeline {
		if e.GetMitigation() == id {
			present[e.GetText()]++
		}
	}
	log := func(at time.Time, what, detail string, isNew bool) {
		text := id + " " + what
		if present[text]--; present[text] >= 0 && !isNew {
			return
		}
		// No event may precede the incident's first report. A mitigation is created just before its
		// report is recorded, and a long-running manual rule much earlier.
		when := laterTimestamp(timestamppb.New(recorded(at)), began)
		r.logEvent(&pb.IncidentEvent{At: when, What: "mitigation", Text: text, Mitigation: id, Detail: display.RoundRates(detail)})
	}
	log(m.Created, createdEvent, m.Action.String()+": "+m.Reason.Text, false)
	lastLogged := r.loggedChanges[m.ID]
	for _, e := range m.History {
		routine := e.What == record.EventMerged || e.What == record.EventCauseOver || e.What == record.EventHeld || e.What == record.EventTold
		if !routine && !recorded(e.At).Before(began.AsTime()) {
			// The count would hide a new event if the history has dropped older ones of its kind.
			log(e.At, string(e.What), e.Text, lastLogged != 0 && e.Index > lastLogged)
		}
	}
	if m.Phase == record.Over {
		log(m.EndedAt, fmt.Sprintf("ended (%s)", m.End), m.EndNote, false)
	}
	if hasActiveRules(m) && r.overview.GetMitigated() == nil {
		r.overview.Mitigated = laterTimestamp(timestamppb.New(recorded(cmp.Or(m.ApprovedAt, m.Created))), began)
	}
}

// lastOperatorNeededEventText returns the text of the latest event that started or ended the need for an
// operator, or "" if there is none.
func (r *incidentRecord) lastOperatorNeededEventText() string {
	for _, e := range slices.Backward(r.timeline) {
		if slices.Contains([]string{"need", "relief", "ended"}, e.GetWhat()) {
			return e.GetText()
		}
	}
	return ""
}
