package incident

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ObserveModeCode is the reason code for an attack that is not mitigated because its detector is in
// observe mode.
const ObserveModeCode reason.Code = "observe_mode"

// Proposal is a rule that a detector proposes to an operator. It corresponds to attack.Proposal,
// with the matches formatted as text.
type Proposal struct {
	Matches []string
	// Limit is the rate limit, in bits per second, for all matches on all routers together. Zero
	// means discard.
	Limit                           float64
	IngressRouters                  int
	DeliveredWith, DeliveredWithout float64
	LegitimateShare                 float64
}

// SignatureEffect is a detector's estimate of the traffic that would be dropped by discarding its
// signatures. Shares range from 0 to 1.
type SignatureEffect struct {
	AttackShare float64
	// LegitimateShare is the largest share that any legitimate service would lose. It is Unknown if
	// it was not measured.
	LegitimateShare float64
}

// sumSignatureEffects adds up the detector's estimates for the signatures. It returns nil if they
// have no attack share.
func sumSignatureEffects(signatures []attack.Signature) *SignatureEffect {
	var e SignatureEffect
	measured := true
	for _, one := range signatures {
		e.AttackShare = min(e.AttackShare+one.AttackShare, 1)
		// All signatures may affect the same service.
		e.LegitimateShare = min(e.LegitimateShare+one.LegitimateShare, 1)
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

// ObserveModeText rewords the verdict on a signal in observe mode, which is evaluated as a drill.
func ObserveModeText(verdict string) string {
	return "observe mode: it " + format.WithoutDrillPrefix(verdict)
}

// storePreparedRules copies a signal's prepared rules into the report, so that an operator can
// start them later. These are the detector's proposal and, in observe mode, its signatures.
func (a *SignalRecord) storePreparedRules(sig *attack.Signal) {
	a.SignatureEffect = sumSignatureEffects(sig.Signatures)
	startable := sig.Proposal != nil || (a.ObserveMode && len(sig.Signatures) > 0)
	if startable && len(sig.Targets) > len(a.Targets) {
		a.Unlisted = slices.Clone(sig.Targets[len(a.Targets):])
	}
	if p := sig.Proposal; p != nil {
		// The verdict's text suggests command-line options whose rate differs from the proposal's,
		// so they are removed.
		a.Verdict.Reason.Text = format.WithoutOptions(a.Verdict.Reason.Text)
		a.Proposal = &Proposal{
			Limit: p.LimitBitsPerSecond, IngressRouters: p.IngressRouters,
			DeliveredWith: p.DeliveredWith, DeliveredWithout: p.DeliveredWithout, LegitimateShare: p.LegitimateShare,
		}
		for _, m := range p.Matches {
			a.Proposal.Matches = append(a.Proposal.Matches, formatMatch(m))
		}
	}
	if !a.ObserveMode {
		return
	}
	a.Verdict.Reason = ObserveModeCode.Textf("%s", ObserveModeText(a.Verdict.Reason.Text))
	for _, one := range sig.Signatures {
		a.Signatures = append(a.Signatures, formatMatch(one.Match))
	}
}

// allTargets returns all targets of the report, or nil if some of them were not stored.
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

// formatMatch formats m for the --match flag. It omits the address family, which the targets imply.
func formatMatch(m flowspec.Match) string {
	return strings.TrimSpace(strings.TrimPrefix(m.String(), strings.ToLower(m.Family.String())))
}

// preparedMatches returns the matches of the prepared rules in the form in which they would be
// announced. Like a policy, it omits unsafe matches.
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
		if !strings.Contains(text, "src ") { // A source prefix already implies the family.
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

// preparedRulesCoveredBy reports whether m matches nearly all packets that the report's prepared
// rules match.
func (a *SignalRecord) preparedRulesCoveredBy(m *record.Mitigation) bool {
	matches := a.preparedMatches()
	return len(matches) > 0 && attack.NearlyCovers(m.Variants, matches)
}

// PreparedRules describes a single mitigation that an operator can start to apply the rules that a
// detector has prepared for an attack.
type PreparedRules struct {
	Targets []netip.Prefix
	Matches []string
	// Action is the action of the rules. A rate limit applies to each router separately.
	Action attack.Action
}

// PreparedRules returns the rules that the detector has prepared. It returns nil if there are none,
// or if some targets are not known.
func (a *SignalRecord) PreparedRules(s *policy.State) *PreparedRules {
	out := &PreparedRules{Targets: a.allTargets(), Action: attack.Action{Kind: attack.Discard}}
	for _, m := range a.preparedMatches() {
		out.Matches = append(out.Matches, formatMatch(m))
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

// Match returns all matches as one argument for the --match flag.
func (o *PreparedRules) Match() string {
	return userinput.JoinMatches(space.FamilyOfFirst(o.Targets), o.Matches)
}

// maxMatchesInCommand is the maximum number of matches that a suggested command lists. With more,
// the command would be too long to read.
const maxMatchesInCommand = 3

// Command returns the shell command that starts the mitigation. If there are many matches or
// targets, the command refers to the attack by its ID instead of listing them.
func (o *PreparedRules) Command(attackID string) string {
	if len(o.Matches) > maxMatchesInCommand || len(o.Targets) > MaxTargets {
		return PreparedCommand(attackID)
	}
	var targets []string
	for _, t := range o.Targets {
		targets = append(targets, t.String())
	}
	// A formatted match contains no quotes, and a formatted action is the name of its flag.
	return startCommand(fmt.Sprintf("--target %s --match '%s' --%s", strings.Join(targets, ","), o.Match(), o.Action))
}

// PreparedCommand returns the shell command that starts the prepared rules of an attack by its ID.
func PreparedCommand(attackID string) string {
	return startCommand("--prepared '" + strings.ReplaceAll(attackID, "'", `'\''`) + "'")
}

func startCommand(args string) string {
	return "tidegate mitigation start " + args + " --reason 'prepared rule'"
}
