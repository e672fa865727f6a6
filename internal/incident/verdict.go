package incident

import (
	"cmp"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The statuses of an attack or an incident. Only NeedsYou pages. The guide shows these comments: run make docs after a change.
const (
	NeedsYou  = "needs_you" // The customer suffers, or probably does, and tidegate cannot fix it; a transit circuit or your infrastructure is at risk; or an approval is due. Only this status pages.
	Checking  = "checking"  // The attack or its rule is new, or nothing shows whether the customer is online.
	Protected = "protected" // Rules are in force, and probes, port counters or the usual traffic show that the customer is online.
	Watching  = "watching"  // There is unusual traffic without known harm, or the line is only busy with transfers.
	Over      = "over"      // The traffic has stopped. Its rule may still be announced.
)

// The reasons of a status that are no reason of a State.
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
)

// Health is what the latest harm check found. It is empty without a recent check.
type Health string

// The results of a harm check.
const (
	Online        Health = "online"
	Harmed        Health = "harmed"
	Busy          Health = "busy"    // with transfers
	Crowded       Health = "crowded" // what the rules pass looks like visitors, and fits the stated capacity
	HealthUnknown Health = "unknown"
)

const (
	// cutShare is the loss from which a rate limit takes a service offline, however clear it keeps the line.
	cutShare = 0.9
	noNeed   = pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
)

// StatusWithReason is a status with its reason.
type StatusWithReason struct {
	Status string
	Reason reason.Code
}

// Judge returns the status of an attack. It is a pure function of the row, and the only place that decides a status.
func (row *MergedAttack) Judge() StatusWithReason {
	e := row.Effect
	trouble := row.trouble()
	switch {
	case row.Harm != nil && !Unverified(row.Harm) && !row.Harm.GetRecovering():
		return StatusWithReason{NeedsYou, HarmedCode}
	case trouble != "" && !row.tolerates(trouble):
		return StatusWithReason{NeedsYou, trouble}
	case Unverified(row.Harm):
		return StatusWithReason{NeedsYou, UnverifiedCode}
	case row.ChangeAwaited:
		return StatusWithReason{NeedsYou, ApprovalCode}
	case row.quiet():
		return StatusWithReason{Over, QuietCode}
	case row.online():
		return row.judgeOnline()
	case row.Harm != nil:
		return StatusWithReason{Checking, RecoveringCode}
	case row.Harmless, row.Customer == "":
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

func (row *MergedAttack) judgeOnline() StatusWithReason {
	switch e := row.Effect; {
	case !row.Acts:
		return StatusWithReason{Watching, NoHarmCode}
	case row.missesIngress():
		return StatusWithReason{Checking, UnreachedCode}
	case e.Harms || e.Doubtful > 0:
		return StatusWithReason{Protected, CostlyCode}
	default:
		return StatusWithReason{Protected, HeldCode}
	}
}

// trouble returns what tidegate cannot fix by itself, whether or not the customer suffers from it; empty if there is nothing.
func (row *MergedAttack) trouble() reason.Code {
	code := row.Why.Code
	mitigationFails := code == GetsThroughCode || code == UnreachedCode || code == TransitFullCode
	reviewWaived := row.dismissed || code == reason.SourceQuarantined || code == reason.Excepted
	switch {
	case row.Customer == "" && !row.Infrastructure():
		return ""
	case row.Effect.Harms && !row.tolerates(HarmsCode):
		return HarmsCode
	case row.State == Awaiting:
		return ApprovalCode
	case code == HarmedCode: // the row only stands for its finding
		return ""
	case row.State == Open && mitigationFails:
		return code
	case row.State == Open, row.ObservedOnProtected():
		return NoRuleCode
	case row.NeedsPerson && !reviewWaived:
		return ReviewCode
	case row.Effect.IngressUnknown:
		return UnverifiedCode
	default:
		return ""
	}
}

// tolerates reports whether a trouble needs nobody now, because the customer is online or that is about to be known.
func (row *MergedAttack) tolerates(trouble reason.Code) bool {
	e := row.Effect
	mayWait := e.Health == Online || e.Settling || row.quiet()
	switch {
	case trouble == ApprovalCode, trouble == TransitFullCode, row.Infrastructure(): // the customer's line says nothing of these
		return false
	case trouble == HarmsCode:
		partialLoss := e.ServiceLost >= 0 && e.ServiceLost < cutShare
		return mayWait && row.HarmedByLimit && !e.Overblocks && partialLoss
	case row.Vector == attack.VectorSYNFlood && (trouble == NoRuleCode || trouble == UnreachedCode): // it exhausts a server on a clear line
		young := e.Cause == SamplesPending || (!e.At.IsZero() && e.At.Sub(row.First) < settled)
		return row.quiet() || (e.Settling && young) // its rule may be seconds away
	case row.Link.IsValid(): // only probes show that the attacked router copes
		uncheckedOrProbed := e.Health == "" || e.Line.GetSource() == string(congestion.ByProbes)
		return row.probesLostToAnother() || (mayWait && uncheckedOrProbed)
	case trouble == GetsThroughCode && e.Contradiction == "":
		return mayWait || (e.Health == Crowded && e.PassedVector != attack.VectorSYNFlood)
	default:
		return mayWait
	}
}

// probesLostToAnother reports whether a larger attack, which has its own page, explains the lost probes of an attacked link.
func (row *MergedAttack) probesLostToAnother() bool {
	return row.bystander && row.Effect.Line != nil && row.Effect.Line.ProbeLossShare != nil
}

// missesIngress reports whether the rules are, or may be, missing where the attack enters.
func (row *MergedAttack) missesIngress() bool {
	return row.Undelivered || row.Effect.Bypassed || row.Effect.IngressUnknown
}

// online reports whether evidence other than the arithmetic of the rules shows the customer online.
func (row *MergedAttack) online() bool {
	return row.Effect.Health == Online && row.Effect.Unconfirmed == ""
}

// quiet reports whether the traffic has stopped.
func (row *MergedAttack) quiet() bool {
	if row.Effect.Health == Harmed { // the flood may enter at a router whose exports have stopped
		return false
	}
	return row.mayHaveStopped(row.Effect.QuietSince)
}

// need is the verdict in the older field Incident.need.
func (v StatusWithReason) need() pb.IncidentNeed {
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

// Attention ranks a status: a higher one needs more. It is negative for an unknown status.
func Attention(status string) int {
	return slices.Index([]string{Over, Watching, Protected, Checking, NeedsYou}, status)
}

// compare orders verdicts by the attention that they need. Of the needs, an unverified customer is the least.
func (v StatusWithReason) compare(o StatusWithReason) int {
	rank := func(v StatusWithReason) pb.IncidentNeed {
		if v.Reason == UnverifiedCode {
			return noNeed
		}
		return v.need()
	}
	return cmp.Or(cmp.Compare(Attention(v.Status), Attention(o.Status)), cmp.Compare(rank(v), rank(o)))
}
