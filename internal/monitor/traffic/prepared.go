package traffic

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// ObserveModeCode is why nothing is done about an attack whose detector is in observe mode.
const ObserveModeCode reason.Code = "observe_mode"

// Proposal is an attack.Proposal with its matches as text.
type Proposal struct {
	Matches                         []string
	Limit                           float64 // bits per second of all matches on all routers together; 0: discard
	IngressRouters                  int
	DeliveredWith, DeliveredWithout float64
	LegitimateShare                 float64
}

// inObserveMode reports whether a signal is about a real attack although it is marked as a drill: the built-in detector sends no exercises.
func inObserveMode(sig *attack.Signal) bool {
	return sig.Drill && Key{sig.Source, sig.AttackID}.builtIn()
}

// prepare keeps the rules of a signal that an operator may want to start.
func (a *Attack) prepare(sig *attack.Signal) {
	if p := sig.Proposal; p != nil {
		a.Verdict.Reason.Text = format.WithoutOptions(a.Verdict.Reason.Text) // they would name another rate
		a.Proposal = &Proposal{
			Limit: p.LimitBitsPerSecond, IngressRouters: p.IngressRouters,
			DeliveredWith: p.DeliveredWith, DeliveredWithout: p.DeliveredWithout, LegitimateShare: p.LegitimateShare,
		}
		for _, m := range p.Matches {
			a.Proposal.Matches = append(a.Proposal.Matches, matchText(m))
		}
	}
	if !inObserveMode(sig) {
		return
	}
	a.Verdict.Reason = ObserveModeCode.Textf("observe mode: it %s", strings.TrimPrefix(a.Verdict.Reason.Text, "drill: "))
	for _, one := range sig.Signatures {
		a.Signatures = append(a.Signatures, matchText(one.Match))
	}
}

// matchText is a match as --match takes it: the targets tell the family.
func matchText(m flowspec.Match) string {
	return strings.TrimSpace(strings.TrimPrefix(m.String(), strings.ToLower(m.Family.String())))
}

// StartCommands returns the commands that start the prepared rules, one for each match; none if not all targets are known.
func (a *Attack) StartCommands() []string {
	if a.TargetCount > len(a.Targets) {
		return nil
	}
	var targets []string
	for _, t := range a.Targets {
		targets = append(targets, t.String())
	}
	matches := a.Signatures
	action := "--discard"
	if p := a.Proposal; p != nil {
		matches = p.Matches
		if p.Limit > 0 { // each rule on each router polices by itself
			action = "--rate " + format.Rate(p.Limit/float64(max(len(matches), 1)*max(p.IngressRouters, 1)))
		}
	}
	var out []string
	for _, m := range matches {
		command := "tidegate mitigation start --target " + strings.Join(targets, ",")
		if m != "" {
			command += " --match '" + m + "'" // the text of a match has no quotes
		}
		out = append(out, fmt.Sprintf("%s %s --reason 'prepared rule'", command, action))
	}
	return out
}
