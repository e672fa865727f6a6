package record

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/reason"
)

// EventKind is the type of an event in the history of a mitigation.
type EventKind string

// The kinds of event. The start and the end of a mitigation are stored in its fields, not as
// events.
const (
	EventMerged EventKind = "merged" // a further attack joined the mitigation
	// EventCauseOver means that one attack ended or moved to another mitigation while other attacks
	// remain.
	EventCauseOver EventKind = "cause-over"
	EventEscalated EventKind = "escalated" // moved to the next escalation step
	// EventStepRefused means that the next step was due but was refused. It is recorded once.
	EventStepRefused EventKind = "step-refused"
	// EventNarrowed means that the mitigation shrank because protected prefixes were added,
	// official prefixes were removed, or detectors reported a smaller attack.
	EventNarrowed EventKind = "narrowed"
	// EventHeld means that the mitigation stays unchanged although detectors report a smaller
	// attack, or although their reports lead to no action. It is recorded once.
	EventHeld EventKind = "held"
	// EventTookOver means that the mitigation replaced others and inherited their attacks.
	EventTookOver EventKind = "took-over"
	// EventQuiet means that the last attack ended and the hold-down time began.
	EventQuiet   EventKind = "quiet"
	EventRevived EventKind = "revived" // attack resumed during the hold-down time
	// EventRelaxed means that the mitigation de-escalated to the previous step after a hold-down
	// time.
	EventRelaxed    EventKind = "relaxed"
	EventExtended   EventKind = "extended"    // the remaining lifetime was set
	EventAsked      EventKind = "asked"       // an approval was requested
	EventApproved   EventKind = "approved"    // the request was approved
	EventRejected   EventKind = "rejected"    // the request was rejected
	EventLapsed     EventKind = "lapsed"      // the approval request timed out
	EventBreakGlass EventKind = "break-glass" // a required approval was bypassed
	EventKeptOff    EventKind = "kept-off"    // a rule was quarantined at a router
	EventLetIn      EventKind = "let-in"      // a quarantined rule was released
	// EventAccepted means that the canary router accepted the rules, so all routers now receive
	// them.
	EventAccepted EventKind = "borne"
	// EventNextTries means that the canary trial gave no result, so the next router became the
	// canary.
	EventNextTries EventKind = "next-tries"
	EventTold      EventKind = "told"     // a customer contact was mailed
	EventNotTold   EventKind = "not-told" // mail to a customer contact failed
	// EventReached means that the first router received the rules. It is recorded only if the
	// customer is notified of the mitigation.
	EventReached EventKind = "reached"
	// EventUnreached means that no router has received the rules yet, so the mail to the customer
	// is held back. It requires cluster level 4.
	EventUnreached EventKind = "not-reached"
	// EventMailDelayed means that the mail server did not accept a mail, which will be retried. It
	// requires cluster level 4.
	EventMailDelayed EventKind = "mail-delayed"
	// EventFellBack means that the scrubber is down or full, so the fallback applies. It requires
	// cluster level 4.
	EventFellBack EventKind = "fell-back"
	// EventDiverted means that the mitigation returned to its scrubber or follows a new redirect
	// target. It requires cluster level 4.
	EventDiverted EventKind = "diverted"
	// EventRevised means that the detector corrected the rules. It requires cluster level 6.
	EventRevised EventKind = "revised"
	// EventOffloaded means that a provider started or stopped receiving the rules. It requires
	// cluster level 6.
	EventOffloaded EventKind = "offloaded"
)

// Event is one item in the history of a mitigation.
type Event struct {
	At    time.Time
	Index Index // log index, set by State.Apply
	What  EventKind
	By    Principal
	Code  reason.Code
	Text  string
}

// MaxEvents is the maximum length of a mitigation's history. When the history is full, the oldest
// EventMerged, EventCauseOver or EventTold is dropped first, because these are frequent and carry
// little information. Otherwise the oldest event other than EventReached is dropped.
const MaxEvents = 32

// AddEvent appends ev to the history of m, dropping an older event if necessary (see MaxEvents). It
// modifies m, which must be an unshared copy.
func (m *Mitigation) AddEvent(ev Event) {
	list := m.History
	if len(list) >= MaxEvents {
		i := slices.IndexFunc(list, func(o Event) bool { return o.What == EventMerged || o.What == EventCauseOver || o.What == EventTold })
		if i < 0 {
			// EventReached is kept, because the mail that reports the end of the mitigation depends
			// on it.
			i = max(slices.IndexFunc(list, func(o Event) bool { return o.What != EventReached }), 0)
		}
		list = slices.Delete(slices.Clone(list), i, i+1)
	}
	// The slice is stored in the State, so it is allocated without spare capacity.
	m.History = append(append(make([]Event, 0, len(list)+1), list...), ev)
}

// Has reports whether the retained history of m contains an event of the given kind.
func (m *Mitigation) Has(kind EventKind) bool {
	return slices.ContainsFunc(m.History, func(ev Event) bool { return ev.What == kind })
}

// WithEntryIndex sets Index on the trailing events that have none yet, and returns the resulting
// list. It does not modify its argument.
func WithEntryIndex(list []Event, index Index) []Event {
	if n := len(list); n == 0 || list[n-1].Index != 0 {
		return list
	}
	out := slices.Clone(list)
	for i := len(out) - 1; i >= 0 && out[i].Index == 0; i-- {
		out[i].Index = index
	}
	return out
}
