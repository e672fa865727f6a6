package decide

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// addNotes appends each text that m does not have yet to its notes. It modifies m, which must be an
// unshared copy.
func addNotes(m *policy.Mitigation, texts ...string) {
	for _, text := range texts {
		if !slices.Contains(m.Notes, text) {
			m.Notes = append(slices.Clip(m.Notes), text)
		}
	}
}

// measurementText formats the rates and the confidence of a signal in parentheses. It returns "" if
// the signal has none.
func measurementText(sig *attack.Signal) string {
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

// causeList formats the listed causes of m for use in a message.
func causeList(m *policy.Mitigation) string {
	return reason.List(m.Causes, func(c policy.Cause) string { return fmt.Sprintf("%q of %s", c.AttackID, c.Source) })
}

// recordReplacement adds an event to the history of m that names the mitigations it replaces and
// their causes. It modifies m, which must be an unshared copy.
func recordReplacement(m *policy.Mitigation, replaced []*policy.Mitigation, suffix string, e policy.Entry) {
	text := reason.List(replaced, func(g *policy.Mitigation) string {
		switch {
		case len(g.Causes) > 0:
			return fmt.Sprintf("M%d (%s, for attack %s)", g.ID, g.Action, causeList(g))
		case g.Origin == policy.FromOperator:
			return fmt.Sprintf("M%d (%s, requested by %s)", g.ID, g.Action, g.By)
		}
		return fmt.Sprintf("M%d (%s)", g.ID, g.Action)
	})
	m.AddEvent(policy.Event{At: e.At, What: policy.EventTookOver, By: e.By, Code: reason.Merged, Text: "replaces " + text + suffix})
}
