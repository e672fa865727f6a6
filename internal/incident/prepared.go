package incident

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/userinput"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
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

// SignatureEffect is what a detector estimates that discarding its signatures would do. Shares are from 0 to 1.
type SignatureEffect struct {
	AttackShare     float64
	LegitimateShare float64 // the most that any service would lose; Unknown: not measured
}

// effectOf adds up the detector's figures. It returns nil if there are none.
func effectOf(signatures []attack.Signature) *SignatureEffect {
	var e SignatureEffect
	measured := true
	for _, one := range signatures {
		e.AttackShare = min(e.AttackShare+one.AttackShare, 1)
		e.LegitimateShare = min(e.LegitimateShare+one.LegitimateShare, 1) // all may hit the same service
		measured = measured && one.Measured
	}
	if e.AttackShare == 0 {
		return nil
	}
	if !measured {
		e.LegitimateShare = Unknown
	}
	return &e
}

// prepare keeps the rules of a signal that an operator may want to start.
func (a *SignalRecord) prepare(sig *attack.Signal) {
	a.SignatureEffect = effectOf(sig.Signatures)
	startable := sig.Proposal != nil || (a.ObserveMode && len(sig.Signatures) > 0)
	if startable && len(sig.Targets) > len(a.Targets) {
		a.Unlisted = slices.Clone(sig.Targets[len(a.Targets):])
	}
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
	if !a.ObserveMode {
		return
	}
	a.Verdict.Reason = ObserveModeCode.Textf("observe mode: it %s", format.WithoutDrillPrefix(a.Verdict.Reason.Text))
	for _, one := range sig.Signatures {
		a.Signatures = append(a.Signatures, matchText(one.Match))
	}
}

// allTargets returns nil if not all of them are known.
func (a *SignalRecord) allTargets() []netip.Prefix {
	switch {
	case a.TargetCount > len(a.Targets)+len(a.Unlisted):
		return nil
	case len(a.Unlisted) == 0:
		return a.Targets
	default:
		return slices.Concat(a.Targets, a.Unlisted)
	}
}

// matchText is a match as --match takes it: the targets tell the family.
func matchText(m flowspec.Match) string {
	return strings.TrimSpace(strings.TrimPrefix(m.String(), strings.ToLower(m.Family.String())))
}

// preparedMatches returns the matches of the prepared rules as routers take them. Like a policy, it leaves out unsafe ones.
func (a *SignalRecord) preparedMatches() []flowspec.Match {
	if len(a.Targets) == 0 {
		return nil
	}
	texts := a.Signatures
	if a.Proposal != nil {
		texts = a.Proposal.Matches
	}
	family := strings.ToLower(space.FamilyOf(a.Targets[0]).String())
	var out []flowspec.Match
	for _, text := range texts {
		if !strings.Contains(text, "src ") { // else the source tells the family
			text = family + " " + text
		}
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			continue
		}
		safe, _ := attack.Signature{Match: m}.Matches()
		out = append(out, safe...)
	}
	return out
}

// preparedIn reports whether a mitigation takes the packets of the prepared rules.
func (a *SignalRecord) preparedIn(m *policy.Mitigation) bool {
	matches := a.preparedMatches()
	return len(matches) > 0 && attack.NearlyCovers(m.Variants, matches)
}

// PreparedRules is the one mitigation that starts the prepared rules of an attack.
type PreparedRules struct {
	Targets []netip.Prefix
	Matches []string
	Action  attack.Action // a rate is that of each router
}

// PreparedRules returns the prepared rules; nil if there are none, or not all targets are known.
func (a *SignalRecord) PreparedRules(s *policy.State) *PreparedRules {
	out := &PreparedRules{Targets: a.allTargets(), Action: attack.Action{Kind: attack.Discard}}
	for _, m := range a.preparedMatches() {
		out.Matches = append(out.Matches, matchText(m))
	}
	if len(out.Matches) == 0 || len(out.Targets) == 0 {
		return nil
	}
	if p := a.Proposal; p != nil {
		proposal := &attack.Proposal{LimitBitsPerSecond: p.Limit, IngressRouters: p.IngressRouters}
		out.Action = s.ProposedAction(&attack.Signal{Targets: out.Targets, Proposal: proposal})
	}
	return out
}

// Match returns all matches as --match takes them.
func (o *PreparedRules) Match() string {
	return userinput.JoinMatches(space.FamilyOfFirst(o.Targets), o.Matches)
}

// spelledMatches is how many matches a command spells out before it is too long to read.
const spelledMatches = 3

// Command returns the shell command that starts the order. Instead of many matches or targets it names the attack.
func (o *PreparedRules) Command(attackID string) string {
	what := "--prepared '" + strings.ReplaceAll(attackID, "'", `'\''`) + "'"
	if len(o.Matches) <= spelledMatches && len(o.Targets) <= MaxTargets {
		var targets []string
		for _, t := range o.Targets {
			targets = append(targets, t.String())
		}
		// The text of a match has no quotes, and that of an action is its flag.
		what = fmt.Sprintf("--target %s --match '%s' --%s", strings.Join(targets, ","), o.Match(), o.Action)
	}
	return "tidegate mitigation start " + what + " --reason 'prepared rule'"
}
