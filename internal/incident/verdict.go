package incident

import (
	"cmp"
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The statuses of an attack or an incident. Only NeedsYou pages. The guide shows these comments:
// run make docs after a change.
const (
	NeedsYou  = "needs_you" // The customer suffers, or probably does, and tidegate cannot fix it; a transit circuit or your infrastructure is at risk; or an approval is due. Only this status pages.
	Checking  = "checking"  // The attack or its rule is new, nothing shows whether the customer is online, or a rule blocks all traffic to the target.
	Protected = "protected" // Rules are in force, and probes, port counters or the usual traffic show that the customer is online.
	Watching  = "watching"  // There is unusual traffic without known harm, or the line is only busy with transfers.
	Over      = "over"      // The traffic has stopped. Its rule may still be announced.
)

// These reason codes explain a status. Unlike the codes in status.go, they never explain a State.
const (
	ApprovalCode   reason.Code = "approval"
	NoRuleCode     reason.Code = "no_rule"
	ReviewCode     reason.Code = "review"
	CostlyCode     reason.Code = "costly"
	RecoveringCode reason.Code = "recovering"
	SettlingCode   reason.Code = "settling"
	NoHarmCode     reason.Code = "no_harm"
	BusyCode       reason.Code = "busy"
	QuietCode      reason.Code = "quiet"
	CutOffCode     reason.Code = "cut_off"
)

// Health is the result of the latest harm check of a customer. It is empty if there is no recent
// check.
type Health string

// The results of a harm check.
const (
	Online Health = "online"
	Harmed Health = "harmed"
	// Busy means that the line is busy with bulk transfers.
	Busy Health = "busy"
	// Crowded means that the traffic passing the rules looks like a flash crowd (a surge of real
	// users) and fits within the line's configured capacity.
	Crowded       Health = "crowded"
	HealthUnknown Health = "unknown"
)

const (
	// OutageLossShare is the share of its traffic above which a service counts as offline if a rule
	// drops it, even if the rule keeps the line clear. On a real line that dropped 29 % of the
	// packets, no web page loaded, and transfers had 3 % of their rate.
	OutageLossShare = 0.25
	noNeed          = pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
)

// StatusWithReason pairs a status, such as NeedsYou, with its reason code.
type StatusWithReason struct {
	Status string
	Reason reason.Code
}

// DeriveStatus derives the status of a current attack from the attack's own fields alone. It is the
// only source of the status of an ongoing attack or incident. One that has an end is Over.
func (row *MergedAttack) DeriveStatus() StatusWithReason {
	v := row.statusFromEvidence()
	hasProblem := v.Status == NeedsYou || v.Reason == RecoveringCode || v.Reason == UnreachedCode
	if row.CutOffBy != 0 && !hasProblem {
		// The target is offline even if the line is clear and the attack has stopped. That is
		// deliberate, so it does not page.
		return StatusWithReason{Checking, CutOffCode}
	}
	return v
}

// statusFromEvidence returns the status that follows from the attack's traffic and the state of its
// customer.
func (row *MergedAttack) statusFromEvidence() StatusWithReason {
	e := row.Effect
	problem := row.unresolvedProblem()
	switch {
	case row.Harm != nil && !IsUnverified(row.Harm) && !row.Harm.GetRecovering():
		return StatusWithReason{NeedsYou, HarmedCode}
	case problem != "" && !row.canDeferPage(problem):
		return StatusWithReason{NeedsYou, problem}
	case IsUnverified(row.Harm):
		return StatusWithReason{NeedsYou, UnverifiedCode}
	case row.ChangeAwaited:
		return StatusWithReason{NeedsYou, ApprovalCode}
	case row.isQuiet():
		return StatusWithReason{Over, QuietCode}
	case row.isCustomerOnline():
		return row.statusWhenOnline()
	case row.Harm != nil:
		return StatusWithReason{Checking, RecoveringCode}
	case row.Harmless, row.Customer == "", row.TargetsUnassignedSpace():
		return StatusWithReason{Watching, NoHarmCode}
	case row.State == Observed && e.Health == Busy:
		return StatusWithReason{Watching, BusyCode}
	case row.Why.Code == reason.Excepted && e.Health != Harmed:
		return StatusWithReason{Watching, reason.Excepted}
	case e.Settling:
		return StatusWithReason{Checking, SettlingCode}
	default:
		return StatusWithReason{Checking, UnprovenCode}
	}
}

// statusWhenOnline returns the status of an attack whose customer is known to be online.
func (row *MergedAttack) statusWhenOnline() StatusWithReason {
	switch e := row.Effect; {
	case !row.Acts:
		return StatusWithReason{Watching, NoHarmCode}
	case row.mayLackRulesAtIngress():
		return StatusWithReason{Checking, UnreachedCode}
	case e.Harms || e.Doubtful > 0:
		return StatusWithReason{Protected, CostlyCode}
	default:
		return StatusWithReason{Protected, HeldCode}
	}
}

// unresolvedProblem returns the reason code of a problem that tidegate cannot fix by itself,
// whether or not the customer suffers from it. It returns "" if there is none.
func (row *MergedAttack) unresolvedProblem() reason.Code {
	code := row.Why.Code
	mitigationFails := code == GetsThroughCode || code == UnreachedCode || code == TransitFullCode
	reviewWaived := row.dismissed || code == reason.SourceQuarantined || code == reason.Excepted
	switch {
	case row.Customer == "" && !row.TargetsInfrastructure():
		return ""
	case row.Effect.Harms && !row.canDeferPage(HarmsCode):
		return HarmsCode
	case row.State == Awaiting:
		return ApprovalCode
	case code == HarmedCode:
		// The attack is synthetic, and DeriveStatus handles its harm finding separately.
		return ""
	case row.State == Open && mitigationFails:
		return code
	case row.State == Open, row.IsObservedAttackOnProtectedSpace():
		return NoRuleCode
	case row.NeedsPerson && !reviewWaived:
		return ReviewCode
	case row.Effect.IngressUnknown:
		return UnverifiedCode
	default:
		return ""
	}
}

// limitCausesTolerableLoss reports whether a necessary rate limit drops so little of a service that
// the service still works.
func (row *MergedAttack) limitCausesTolerableLoss() bool {
	e := row.Effect
	partialLoss := e.ServiceLost >= 0 && e.ServiceLost <= OutageLossShare
	return row.HarmedByLimit && !e.Overblocks && partialLoss
}

// canDeferPage reports whether a problem does not need an operator yet, because the customer is
// online, the traffic has stopped, or evidence is about to arrive.
func (row *MergedAttack) canDeferPage(problem reason.Code) bool {
	e := row.Effect
	mayWait := e.Health == Online || e.Settling || row.isQuiet()
	switch {
	case problem == ApprovalCode, problem == TransitFullCode:
		// The state of the customer's line is irrelevant to these problems.
		return false
	case row.TargetsInfrastructure():
		return row.isQuiet()
	case problem == HarmsCode:
		return mayWait && row.limitCausesTolerableLoss()
	case row.Vector == attack.VectorSYNFlood && (problem == NoRuleCode || problem == UnreachedCode):
		// A SYN flood exhausts a server even on a clear line.
		young := e.Cause == SamplesPending || (!e.At.IsZero() && e.At.Sub(row.First) < minAgeToSumRates)
		// A rule for a new attack may be only seconds away.
		return row.isQuiet() || (e.Settling && young)
	case row.needsReviewForFirewall(problem): // A clear line does not disprove this problem.
		return row.isQuiet()
	case row.Link.IsValid(): // Only probes can show that the attacked router is still working.
		uncheckedOrProbed := e.Health == "" || e.Line.GetSource() == string(congestion.ByProbes)
		return row.isQuiet() || row.probeLossHasOtherCause() || (mayWait && uncheckedOrProbed)
	case row.Outrun: // The customer is online between the attack's changes.
		return row.isQuiet()
	case problem == GetsThroughCode && e.Contradiction == "":
		return mayWait || (e.Health == Crowded && e.PassedVector != attack.VectorSYNFlood)
	default:
		return mayWait
	}
}

// needsReviewForFirewall reports whether the problem is a review that the detector has requested
// because it has seen new connections fail.
func (row *MergedAttack) needsReviewForFirewall(problem reason.Code) bool {
	return problem == ReviewCode && row.Vector != attack.VectorACKFlood && row.mayOverloadFirewall()
}

// probeLossHasOtherCause reports whether the probe loss on an attacked link is explained by a
// larger attack, which has its own page.
func (row *MergedAttack) probeLossHasOtherCause() bool {
	return row.bystander && row.Effect.Line != nil && row.Effect.Line.ProbeLossShare != nil
}

// mayLackRulesAtIngress reports whether the rules are, or may be, missing on the routers at which
// the attack enters.
func (row *MergedAttack) mayLackRulesAtIngress() bool {
	return row.Undelivered || row.Effect.Bypassed || row.Effect.IngressUnknown
}

// isCustomerOnline reports whether the harm check has shown the customer to be online, and nothing
// casts doubt on that. An estimate that the rules match the attack is not sufficient.
func (row *MergedAttack) isCustomerOnline() bool {
	return row.Effect.Health == Online && row.Effect.Unconfirmed == ""
}

// isQuiet reports whether the attack traffic has stopped.
func (row *MergedAttack) isQuiet() bool {
	if row.Effect.Health == Harmed {
		// The flood may be entering at a router that has stopped exporting flows.
		return false
	}
	return row.MayHaveStopped(row.Effect.QuietSince)
}

// legacyNeed converts the status and its reason to the value of the older field Incident.need.
func (v StatusWithReason) legacyNeed() pb.IncidentNeed {
	if v.Status != NeedsYou {
		return noNeed
	}
	switch v.Reason {
	case HarmedCode:
		return pb.IncidentNeed_INCIDENT_NEED_HARMED
	case HarmsCode:
		return pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS
	case ApprovalCode:
		return pb.IncidentNeed_INCIDENT_NEED_APPROVAL
	case GetsThroughCode:
		return pb.IncidentNeed_INCIDENT_NEED_LEAKS
	case ReviewCode:
		return pb.IncidentNeed_INCIDENT_NEED_REVIEW
	case UnverifiedCode:
		return pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED
	default:
		return pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED
	}
}

// StatusRank returns a higher number for a status that needs more attention. It returns -1 for an
// unknown status.
func StatusRank(status string) int {
	return slices.Index([]string{Over, Watching, Protected, Checking, NeedsYou}, status)
}

// compare orders statuses by how much attention they need. Among the statuses NeedsYou, the reason
// UnverifiedCode ranks lowest.
func (v StatusWithReason) compare(o StatusWithReason) int {
	rank := func(v StatusWithReason) pb.IncidentNeed {
		if v.Reason == UnverifiedCode {
			return noNeed
		}
		return v.legacyNeed()
	}
	return cmp.Or(cmp.Compare(StatusRank(v.Status), StatusRank(o.Status)), cmp.Compare(rank(v), rank(o)))
}
