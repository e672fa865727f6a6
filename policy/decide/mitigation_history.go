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

// addNotes adds what is to be known of m, a copy that nobody else has seen yet, each thing once.
func addNotes(m *policy.Mitigation, texts ...string) {
	for _, text := range texts {
		if !slices.Contains(m.Notes, text) {
			m.Notes = append(slices.Clip(m.Notes), text)
		}
	}
}

// measured is what a signal states of the size of its attack and of how sure it is, in parentheses; empty for nothing.
func measured(sig *attack.Signal) string {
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

// causeList names the causes of m that are listed, for a sentence.
func causeList(m *policy.Mitigation) string {
	return reason.List(m.Causes, func(c policy.Cause) string { return fmt.Sprintf("%q of %s", c.AttackID, c.Source) })
}

// noteTakeOver tells of the mitigations whose place m takes, a copy that nobody else has seen yet, and what they were for.
func noteTakeOver(m *policy.Mitigation, gone []*policy.Mitigation, why string, e policy.Entry) {
	text := reason.List(gone, func(g *policy.Mitigation) string {
		switch {
		case len(g.Causes) > 0:
			return fmt.Sprintf("M%d (%s, for attack %s)", g.ID, g.Action, causeList(g))
		case g.Origin == policy.FromOperator:
			return fmt.Sprintf("M%d (%s, requested by %s)", g.ID, g.Action, g.By)
		}
		return fmt.Sprintf("M%d (%s)", g.ID, g.Action)
	})
	m.AddEvent(policy.Event{At: e.At, What: policy.EventTookOver, By: e.By, Code: reason.Merged, Text: "takes the place of " + text + why})
}
