// This file recognises texts that have no typed equivalent where they are stored or sent, and that
// must therefore keep their wording.
//
// Nodes of other versions send and expect NotYet, NoAnswer and RefinedPrefix. The incident history
// stores the other texts. In addition, the whole texts of stored events are compared to drop
// duplicates, so a reworded event is not recognised as a duplicate of an older one.

package incident

import (
	"regexp"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These texts are exchanged between nodes.
const (
	// NotYet is the text of Effect.NoAttack while the first flow samples are pending.
	NotYet = "the first samples are awaited"
	// NoAnswer is the text of Effect.NoAttack when the flow store did not respond in time.
	NoAnswer = "the flow store did not answer"
	// RefinedPrefix begins the explanation of a signal to which the leader has added its flow
	// analysis.
	RefinedPrefix = "Flow analysis: "
)

// These texts are stored in the incident history.
const (
	// NewAttack begins the reason of the mark that tidegate sets automatically when a new attack
	// ends an operator's "not an attack" mark.
	NewAttack = "a new attack began"
	// harmCheckDetector is the detector name used for harmful traffic that no real detector
	// reports. No certificate can have this name.
	harmCheckDetector = "harm check"
	// targetSeparator and rateSeparator separate the parts of an attack event's text: "VECTOR on
	// TARGET, RATE".
	targetSeparator = " on "
	rateSeparator   = ", "
	// createdEvent is the last word of the first event of a mitigation, as in "M7 created".
	createdEvent = "created"
)

// addressLike matches text that may be an IPv4 or IPv6 address, with or without a prefix length.
var addressLike = regexp.MustCompile(`([0-9]+(\.[0-9]+){3}|[0-9a-fA-F]*(:[0-9a-fA-F]*)+(:[0-9a-fA-F]+|::)|[0-9a-fA-F]+::)(/[0-9]+)?`)

// ParseMissingCause returns the MissingCause that corresponds to the explanation of a missing
// estimate.
func ParseMissingCause(text string) MissingCause {
	switch text {
	case NotYet:
		return SamplesPending
	case NoAnswer:
		return StoreSilent
	default:
		return OtherCause
	}
}

// DefaultEffect returns the placeholder Effect for attacks for which the leader has sent no
// estimate. The argument is the leader's explanation. The field Settling is set if the leader is
// still waiting for samples.
func DefaultEffect(why string) *Effect {
	e := UnknownEffect(why)
	e.Cause = ParseMissingCause(why)
	e.Settling = e.Cause == SamplesPending
	return e
}

// CutRefinedPrefix returns an explanation without RefinedPrefix, and reports whether it had one.
func CutRefinedPrefix(explanation string) (rest string, refined bool) {
	return strings.CutPrefix(explanation, RefinedPrefix)
}

// indexOfMention returns the index of the first event whose text mentions the given name as its
// vector or its target, or -1.
func indexOfMention(events []*pb.IncidentEvent, name string) int {
	asVector := attack.Vector(name).Words() + targetSeparator
	asTarget := targetSeparator + name
	return slices.IndexFunc(events, func(e *pb.IncidentEvent) bool {
		return strings.HasPrefix(e.GetText(), asVector) || strings.Contains(e.GetText(), asTarget)
	})
}

// textWithoutRate returns the text of an attack event without the rate.
func textWithoutRate(e *pb.IncidentEvent) string {
	text, _, _ := strings.Cut(e.GetText(), rateSeparator)
	return text
}

// isCreationEvent reports whether an event records the creation of a mitigation.
func isCreationEvent(e *pb.IncidentEvent) bool {
	return strings.HasSuffix(e.GetText(), " "+createdEvent)
}

// citesNewAttack reports whether the reason of a mark begins with NewAttack.
func citesNewAttack(mark *pb.IncidentMark) bool {
	return strings.HasPrefix(mark.GetReason(), NewAttack)
}
