package record

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Diversion links a mitigation to a scrubber. While the scrubber is down or full, the rules use the
// fallback action, but the mitigation stays at its escalation step so that later steps remain due.
type Diversion struct {
	Scrubber string `level:"4"`
	// Rate is the rate of the attacks, as last recorded in the raft log. It is 0 if unknown.
	Rate flowspec.BytesPerSecond `level:"4"`
	// Standby is the reason why the mitigation uses its fallback action instead of the scrubber. It
	// is zero while traffic is diverted.
	Standby reason.Reason `level:"4"`
	// Fallback and Matches are used only by manual mitigations. Fallback is the action that the
	// mitigation had before it was diverted, and it applies to Mitigation.Matches. The field
	// Matches below preserves the matches to divert while the scrubber is not in use.
	Fallback attack.Action    `level:"4"`
	Matches  []flowspec.Match `level:"4"`
}

// DivertedTo reports whether the rules of m redirect to the named scrubber.
func (m *Mitigation) DivertedTo(name string) bool {
	return m.Diversion.Scrubber == name && m.Diversion.Standby.Code == ""
}

// Suspended reports whether m has no rules, because its scrubber is unavailable and it has no
// fallback.
func (m *Mitigation) Suspended() bool {
	return m.Origin == FromOperator && m.Diversion.Standby.Code != "" && len(m.Rules) == 0
}

// FallbackText explains why m is not diverted to its scrubber and which action applies instead. It
// returns "" if m has not fallen back or is not announced.
func (m *Mitigation) FallbackText() string {
	why := m.Diversion.Standby
	switch {
	case why.Code == "" || !m.Announced():
		return ""
	case m.Suspended():
		return "suspended, no rules are advertised: " + why.Text
	}
	step := m.FlowSpecStep()
	if step == nil {
		return "not diverted: " + why.Text
	}
	return fmt.Sprintf("falls back to %s: %s", step.Action, why.Text)
}

// ScrubMatches returns the matches that m diverts to its scrubber. Policies divert every packet,
// because a stateful scrubber must see whole connections.
func (m *Mitigation) ScrubMatches() []flowspec.Match {
	switch {
	case m.Origin == FromPolicy || m.Diversion.Scrubber == "":
		return MatchAll(m.Family())
	case len(m.Diversion.Matches) > 0:
		return m.Diversion.Matches
	}
	return m.Variants
}

// ScrubsAll reports whether m diverts every packet to its targets, or would if its scrubber were
// usable.
func (m *Mitigation) ScrubsAll() bool {
	return m.Diversion.Scrubber != "" && slices.ContainsFunc(m.ScrubMatches(), func(v flowspec.Match) bool { return len(v.Components) == 0 })
}
