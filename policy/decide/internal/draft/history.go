package draft

import (
	"fmt"
	"math"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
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
func CauseList(m *record.Mitigation) string {
	return reason.List(m.Causes, func(c record.Cause) string { return fmt.Sprintf("%q of %s", c.AttackID, c.Source) })
}

// RecordReplacement adds an event to the history of m that names the mitigations it replaces and
// their causes. It modifies m, which must be an unshared copy.
func RecordReplacement(m *record.Mitigation, replaced []*record.Mitigation, suffix string, e policy.Entry) {
	text := reason.List(replaced, func(g *record.Mitigation) string {
		switch {
		case len(g.Causes) > 0:
			return fmt.Sprintf("M%d (%s, for attack %s)", g.ID, g.Action, CauseList(g))
		case g.Origin == record.FromOperator:
			return fmt.Sprintf("M%d (%s, requested by %s)", g.ID, g.Action, g.By)
		}
		return fmt.Sprintf("M%d (%s)", g.ID, g.Action)
	})
	m.AddEvent(record.Event{At: e.At, What: record.EventTookOver, By: e.By, Code: reason.Merged, Text: "replaces " + text + suffix})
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
func RecordRevision(m *record.Mitigation, revision string, e policy.Entry) {
	if revision != "" {
		m.AddEvent(record.Event{At: e.At, What: record.EventRevised, By: e.By, Code: reason.Mitigated, Text: revision})
	}
}
