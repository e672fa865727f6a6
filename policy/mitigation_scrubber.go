package policy

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Diversion ties a mitigation to a scrubber. While that is down or full the mitigation keeps its place in the ladder, so later steps
// stay due, and its rules have the fallback action.
type Diversion struct {
	Scrubber string                  `level:"4"`
	Rate     flowspec.BytesPerSecond `level:"4"` // of its attacks, as last logged; 0: unknown
	Standby  reason.Reason           `level:"4"` // why it has fallen back; zero while it is diverted
	// Manual mitigations only: the action that it replaced, on Mitigation.Matches, and in standby the matches to divert.
	Fallback attack.Action    `level:"4"`
	Matches  []flowspec.Match `level:"4"`
}

// DivertedTo reports whether the rules of m redirect to the named scrubber.
func (m *Mitigation) DivertedTo(name string) bool {
	return m.Diversion.Scrubber == name && m.Diversion.Standby.Code == ""
}

// Suspended reports whether m has no rules, because its scrubber is unavailable and it has no fallback.
func (m *Mitigation) Suspended() bool {
	return m.Origin == FromOperator && m.Diversion.Standby.Code != "" && len(m.Rules) == 0
}

// FallbackText says why m is not diverted to its scrubber and what applies instead; empty if it is.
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

// ScrubMatches returns what m diverts. Policies divert every packet: a stateful scrubber must see whole connections.
func (m *Mitigation) ScrubMatches() []flowspec.Match {
	switch {
	case m.Origin == FromPolicy || m.Diversion.Scrubber == "":
		return MatchAll(m.Family())
	case len(m.Diversion.Matches) > 0:
		return m.Diversion.Matches
	}
	return m.Variants
}

// ScrubsAll reports whether m diverts every packet to its targets, or would if its scrubber were usable.
func (m *Mitigation) ScrubsAll() bool {
	return m.Diversion.Scrubber != "" && slices.ContainsFunc(m.ScrubMatches(), func(v flowspec.Match) bool { return len(v.Components) == 0 })
}
