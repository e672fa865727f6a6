package incident

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// StatusText formats a status for display, by replacing underscores with spaces.
func StatusText(status string) string { return strings.ReplaceAll(status, "_", " ") }

// buildAssessment returns the texts that explain the attack's status to an operator: a summary
// sentence, the evidence about the customer's access line, and the recommended action.
func (row *MergedAttack) buildAssessment(v StatusWithReason) *pb.Assessment {
	if row.isDrill() {
		return row.drillAssessment()
	}
	e := row.Effect
	out := &pb.Assessment{
		Reason: string(v.Reason), Sentence: display.RoundRates(row.describeStatus(v)) + ".", Mitigation: formatMitigationID(row.Mitigation),
		Line: e.Line, Evidence: describeLineEvidence(e), Measured: congestion.Source(e.Line.GetSource()).Measured(),
	}
	if v.Status == NeedsYou && e.Line.GetState() == string(congestion.Clear) {
		out.Evidence = "The problem is not a congested line. " + out.GetEvidence()
	}
	if len(row.Targets) > 0 {
		out.Target = row.Targets[0].String()
	}
	if e.Harms && row.State != Awaiting && v.Reason != ApprovalCode {
		out.Mitigation = formatMitigationID(e.HarmedBy)
	}
	if v.Reason == CutOffCode {
		out.Mitigation = formatMitigationID(row.CutOffBy)
	}
	action, text, command := row.nextAction(v, out.GetMitigation(), out.GetTarget())
	advise(out, action, text, command)
	row.adviseForFullCircuit(v, out)
	return out
}

// mayOverloadFirewall reports whether doubtful traffic has no rules and consists of so many small
// packets that a stateful firewall may fail, which no measurement of the line would show.
func (row *MergedAttack) mayOverloadFirewall() bool {
	rate := signature.Rate{Bits: row.Bits, Packets: row.Packets}
	return row.Doubtful && !row.Acts && row.Bits > 0 && !rate.HasLargePackets() && rate.Packets >= signature.DefaultThreshold().Packets
}

// describeStatus returns a sentence, without the final full stop, that explains why the attack has
// the given status.
func (row *MergedAttack) describeStatus(v StatusWithReason) string {
	explanation := row.explanation()
	lacking := ""
	if row.RoutersMissingRules != "" && row.Why.Code != UnreachedCode {
		lacking = fmt.Sprintf("; M%d is missing on %s", row.Mitigation, row.RoutersMissingRules)
	}
	if v == (StatusWithReason{Checking, UnreachedCode}) {
		return "The customer is online, but " + explanation + lacking
	}
	switch v.Reason {
	case HarmedCode:
		if row.Effect.Harms && row.Harm.GetCause() == pb.HarmCause_HARM_CAUSE_RULES {
			return "The customer is harmed: " + explanation + lacking // Only the estimate names the service.
		}
		return "The customer is harmed: " + row.Harm.GetText() + lacking
	case UnverifiedCode:
		return "The customer may be offline: " + cmp.Or(row.Harm.GetText(), explanation) + lacking
	case ApprovalCode:
		if row.ChangeAwaited {
			return fmt.Sprintf("A change of M%d awaits approval; %s", row.Mitigation, explanation)
		}
		return explanation
	case HarmsCode:
		return explanation
	case NoRuleCode, GetsThroughCode, UnreachedCode, TransitFullCode:
		return "The attack is not stopped: " + explanation + lacking
	case ReviewCode:
		const doubt = "The detector cannot distinguish this traffic from real users"
		if row.Why.Code != reason.Doubtful || row.Explanation == "" {
			return doubt + ": " + explanation
		}
		// The verdict's text would only repeat the doubt, with the detector's words in brackets.
		return doubt + ", so there is no rule. It reports: " + strings.TrimSuffix(row.Explanation, ".")
	case HeldCode, CostlyCode:
		return "The customer is online: " + explanation + lacking
	case CutOffCode:
		return fmt.Sprintf("The target is blocked on purpose: M%d discards all traffic to it", row.CutOffBy) + lacking
	case RecoveringCode:
		return "The customer seems to be recovering; the next checks must confirm it"
	case SettlingCode:
		return "Waiting for the next checks of the customer's state: " + explanation + lacking
	case UnprovenCode:
		return "There is no evidence that the customer is online: " + explanation + lacking
	case BusyCode:
		return "The line is busy, apparently with bulk transfers"
	case QuietCode:
		return formatQuietSince(row.Effect.QuietSince)
	default:
	}
	if row.mayOverloadFirewall() {
		explanation += "; the firewall's state is unknown, and this many small packets can overload it even if the line is not congested"
	}
	return "No harm is known: " + explanation
}

// explanation describes the effect of the attack's rules, or the reason why it has none.
func (row *MergedAttack) explanation() string {
	switch {
	case row.Effect.Harms:
		return row.Effect.DescribeHarm()
	case row.Mitigation != 0, row.Why.Code == TransitFullCode, row.TargetsUnassignedSpace():
	case row.Link.IsValid():
		return "link addresses get no rule"
	case row.TargetsInfrastructure():
		return "infrastructure addresses get no rule"
	}
	return format.WithoutOptions(row.Why.Text)
}

func formatQuietSince(since time.Time) string {
	return "Quiet since " + since.UTC().Format("15:04:05 UTC")
}

// UnassignedAdvice is the next action for a flood on unassigned space that no rule stops.
const UnassignedAdvice = unassignedRemedy + " " + unassignedCommand

const (
	unassignedRemedy = "If the addresses are in use, add them to the inventory. " +
		"To keep the flood off a transit circuit, send the provider the output of:"
	unassignedCommand = "tidegate upstream request"
)

// These are the next action for an attack that changes faster than its rules, and its parts. The
// target's prefix must be appended to OutrunAdvice and OutrunCommand.
const (
	OutrunAdvice  = outrunText + " " + OutrunCommand
	OutrunRemedy  = "Start a rule for the traffic that the target does not need."
	OutrunCommand = "tidegate attack show -o wide "
	outrunText    = OutrunRemedy + " To see what it usually receives:"
)

// ruleDropsLegitimateTraffic reports whether the evidence shows that a rule drops legitimate traffic.
func (row *MergedAttack) ruleDropsLegitimateTraffic(v StatusWithReason) bool {
	harmedByRules := row.Harm.GetCause() == pb.HarmCause_HARM_CAUSE_RULES && !row.mayLackRulesAtIngress()
	return row.Effect.Harms || v.Reason == CostlyCode || harmedByRules
}

// routersMayNotEnforceRules reports whether the routers may lack the rules, or may not enforce them.
func (row *MergedAttack) routersMayNotEnforceRules() bool {
	return row.mayLackRulesAtIngress() || row.Effect.Contradiction != "" || row.Effect.Stopped
}

// targetsProtectedAddress reports whether the target is a link, or infrastructure that is in use.
func (row *MergedAttack) targetsProtectedAddress() bool {
	return row.Link.IsValid() || (row.TargetsInfrastructure() && !row.TargetsUnassignedSpace())
}

// nextAction returns the action that an operator should take, as a code, a text and a command.
// All are empty if no action is needed.
func (row *MergedAttack) nextAction(v StatusWithReason, mitigation, target string) (action, text, command string) {
	e := row.Effect
	const checkLine = "Check the customer's port, or call them. Probes or port counters would show the line's state:"
	needsNothing := v.Status != NeedsYou && v.Reason != CostlyCode && v.Reason != UnreachedCode
	switch {
	case v.Reason == CutOffCode:
		return pb.NextReviewRule, "Withdraw the rule as soon as the target may be reached again:", "tidegate mitigation show " + mitigation
	case v.Status == Checking && row.Prepared != nil && v.Reason != RecoveringCode:
		return pb.NextStartRule, "If this is an attack, start the prepared rule:", "tidegate attack show " + target
	case v.Reason == UnprovenCode:
		return pb.NextCheckLine, checkLine, "tidegate customer traffic " + string(row.Customer)
	case needsNothing:
		return "", "", ""
	case row.State == Awaiting, v.Reason == ApprovalCode:
		return pb.NextApprove, "Approve or reject it:", "tidegate approval show " + mitigation
	case row.targetsProtectedAddress():
		return pb.NextFilterOnRouters, "Filter it on the routers:", "tidegate mitigation suggest --all-links " + target
	case row.Why.Code == TransitFullCode:
		return CallProvider, providerRequestText, providerRequestCommand(row.FullCircuit)
	case v.Status == NeedsYou && e.Harms && row.HarmedByLimit:
		return pb.NextReviewRule, "Divert the traffic to a scrubber, ask the provider to filter it, or narrow or withdraw the limit:",
			"tidegate mitigation show " + mitigation
	case row.ruleDropsLegitimateTraffic(v) && mitigation != "":
		return pb.NextReviewRule, "If the customer needs the dropped traffic, narrow or withdraw the rule:", "tidegate mitigation show " + mitigation
	case row.Outrun:
		return pb.NextSuggestRule, outrunText, OutrunCommand + target
	case row.Prepared != nil:
		return pb.NextStartRule, "Start the prepared rule:", "tidegate attack show " + target
	case row.Acts && row.routersMayNotEnforceRules():
		return pb.NextCheckRouters, "Check that the routers have the rule and enforce it:", "tidegate mitigation show " + mitigation
	case row.TargetsUnassignedSpace():
		return pb.NextFilterOnRouters, unassignedRemedy, unassignedCommand
	case v.Reason == UnverifiedCode || target == "":
		return pb.NextCheckLine, checkLine, "tidegate customer traffic " + string(row.Customer)
	default:
		return pb.NextSuggestRule, "Derive a rule for the traffic that gets through:", "tidegate mitigation suggest " + target
	}
}

// describeLineEvidence returns a sentence that gives the state of the customer's line and the
// source of that information.
func describeLineEvidence(e *Effect) string {
	l := e.Line
	source := congestion.Source(l.GetSource())
	sourceName := strings.ReplaceAll(l.GetSource(), "_", " ")
	var text string
	switch {
	case l == nil:
		return "The line's state is not assessed: " + cmp.Or(e.NoAttack, NotYet) + "."
	case source.Measured():
		text = fmt.Sprintf("The line is %s (measured by %s)", l.GetState(), sourceName)
	case e.Health == Harmed:
		text = "Flow samples suggest harm (estimate)"
	case source == "":
		text = "The state of the line is unknown"
	default:
		text = fmt.Sprintf("The line is %s (estimated from the %s)", l.GetState(), sourceName)
	}
	if l.ProbeLossShare != nil {
		text += "; probe loss " + format.Percent(l.GetProbeLossShare())
	}
	if delay := l.GetProbeDelay(); delay != nil {
		text += fmt.Sprintf(", added delay %d ms", delay.AsDuration().Milliseconds())
	}
	return text + "."
}
