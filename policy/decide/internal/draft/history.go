package draft

import (
	"fmt"
	"math"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// MeasurementText formats the rates and the confidence of a signal in parentheses. It returns "" if
// the signal has none.
func MeasurementText(sig *attack.Signal) string {
	var parts []string
	if sig.BitsPerSecond > 0 {
		parts = append(parts, flowspec.BytesPerSecond(math.Ceil(sig.BitsPerSecond)/8).String())
	}
	if sig.PacketsPerSecond > 0 {
		parts = append(parts, flowspec.PacketsPerSecond(math.Ceil(sig.PacketsPerSecond)).String())
	}
	if sig.Confidence > 0 {
		parts = append(parts, fmt.Sprint("confidence ", sig.Confidence))
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// CauseList formats the listed causes of m for use in a message.
func CauseList(m *policy.Mitigation) string {
	return reason.List(m.Causes, func(c policy.Cause) string { return fmt.Sprintf("%q of %s", c.AttackID, c.Source) })
}

// RecordReplacement adds an event to the history of m that names the mitigations it replaces and
// their causes. It modifies m, which must be an unshared copy.
func RecordReplacement(m *policy.Mitigation, replaced []*policy.Mitigation, suffix string, e policy.Entry) {
	text := reason.List(replaced, func(g *policy.Mitigation) string {
		switch {
		case len(g.Causes) > 0:
			return fmt.Sprintf("M%d (%s, for attack %s)", g.ID, g.Action, CauseList(g))
		case g.Origin == policy.FromOperator:
			return fmt.Sprintf("M%d (%s, requested by %s)", g.ID, g.Action, g.By)
		}
		return fmt.Sprintf("M%d (%s)", g.ID, g.Action)
	})
	m.AddEvent(policy.Event{At: e.At, What: policy.EventTookOver, By: e.By, Code: reason.Merged, Text: "replaces " + text + suffix})
}

// ExplanationText returns the detector's explanation in brackets, for appending to a message. It
// returns "" if there is none.
func ExplanationText(sig *attack.Signal) string {
	if sig.Explanation == "" {
		return ""
	}
	return " [" + sig.Explanation + "]"
}

// RecordRevision records in m the detector's reason for revising the rules, if revision is not
// empty. m must be an unshared copy.
func RecordRevision(m *policy.Mitigation, revision string, e policy.Entry) {
	if revision != "" {
		m.AddEvent(policy.Event{At: e.At, What: policy.EventRevised, By: e.By, Code: reason.Mitigated, Text: revision})
	}
}
