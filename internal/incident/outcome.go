package incident

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// OutcomeKind classifies the result of an incident, such as "protected" or "no rule".
type OutcomeKind uint8

// The outcomes of an incident.
const (
	OutcomeNoRule OutcomeKind = iota
	OutcomeProtected
	// OutcomeAnnounced means that rules were announced, but there is no evidence of their effect.
	OutcomeAnnounced
	OutcomeFailed
	OutcomeUndelivered
	OutcomeObserved
	OutcomeLink
	OutcomeFalseAlarm
	OutcomeManual
	OutcomeExcepted
	OutcomeHarmless
	OutcomeDrill
	// OutcomeOutage means that a mitigation discarded all traffic to its targets.
	OutcomeOutage
)

// String returns the label of the outcome. JSON and CSV reports contain these labels as values, so
// they must not be reworded.
func (k OutcomeKind) String() string {
	return [...]string{
		OutcomeNoRule:      "no rule",
		OutcomeProtected:   "protected",
		OutcomeAnnounced:   "rules announced",
		OutcomeFailed:      "rules fell short",
		OutcomeUndelivered: "rules not delivered",
		OutcomeObserved:    "observe mode",
		OutcomeLink:        "link address",
		OutcomeFalseAlarm:  "not an attack",
		OutcomeManual:      "manual rule",
		OutcomeExcepted:    "exception",
		OutcomeHarmless:    "harmless",
		OutcomeDrill:       "drill",
		OutcomeOutage:      "outage",
	}[k]
}

// LongestPause is longer than the pauses of most pulse wave attacks. An incident must be quiet for
// this long before its closing message is sent.
const LongestPause = 90 * time.Second

// ruleEffectDelay is how long after the first rule the harm check may still be using samples from
// before that rule.
const ruleEffectDelay = 40 * time.Second

// Outcome returns the short label of an incident's outcome.
func Outcome(in *pb.Incident) string { return OutcomeOf(in).String() }

// OutcomeOf classifies the result of an incident.
func OutcomeOf(in *pb.Incident) OutcomeKind {
	switch {
	case IsDrill(in):
		return OutcomeDrill
	case in.GetKind() == kindManual && !in.GetCutOff():
		return OutcomeManual
	case in.GetMark().GetNotAnAttack() && in.GetKind() != kindManual:
		return OutcomeFalseAlarm
	case in.GetKind() == kindHarmless:
		return OutcomeHarmless
	case in.GetCutOff():
		return OutcomeOutage
	case in.GetWorstAttackUnmitigated():
		return OutcomeNoRule
	case in.GetUndelivered():
		return OutcomeUndelivered
	case in.GetHarmedUnderRules():
		return OutcomeFailed
	case HadRules(in) && wasOnlineDuringAttack(in):
		return OutcomeProtected
	case HadRules(in):
		return OutcomeAnnounced
	case in.GetWhyCode() == string(reason.Excepted) && len(in.GetVectors()) <= 1 && len(in.GetTargets()) <= 1:
		// The reason code describes only the incident's last attack.
		return OutcomeExcepted
	case in.GetLink() != "":
		return OutcomeLink
	case in.GetObserveMode():
		return OutcomeObserved
	default:
		return OutcomeNoRule
	}
}

// wasOnlineDuringAttack reports whether the customer came back online at least one step before the
// attack ended. The end is known only to within a step, and a later recovery does not show that the
// rules worked.
func wasOnlineDuringAttack(in *pb.Incident) bool {
	end := cmp.Or(in.GetQuietSince(), in.GetEnded(), endOfTime())
	return in.GetBack() != nil && in.GetBack().AsTime().Add(Step).Before(end.AsTime())
}

// FirstDeliveryTime returns the time at which the first rules of an incident reached a router. It
// returns nil if none did, or if the time was not recorded.
func FirstDeliveryTime(in *pb.Incident) *timestamppb.Timestamp {
	if in.GetUndelivered() {
		return nil
	}
	return laterTimestamp(in.GetMitigated(), in.GetUndeliveredUntil())
}

// TimeToMitigate returns the time from the start of an incident's traffic until its first rules
// reached a router, and whether that time is known.
func TimeToMitigate(in *pb.Incident) (time.Duration, bool) {
	at := FirstDeliveryTime(in)
	return max(at.AsTime().Sub(in.GetBegan().AsTime()), 0), at != nil
}

// cutsOffTargets reports whether m currently discards all traffic to its targets.
func (store *Store) cutsOffTargets(m *record.Mitigation) bool {
	if !m.TakesAll() || !hasActiveRules(m) {
		return false
	}
	_, undelivered := store.currentUndelivered().byID[m.ID]
	return !undelivered
}

// cutOffBy returns a mitigation of an incident that currently discards all traffic to its targets, or 0.
func (t *tickPass) cutOffBy(a *incidentActivity) record.MitigationID {
	for _, row := range a.attacks {
		for _, id := range row.Mitigations {
			if m, ok := t.state.Mitigation(id); ok && t.store.cutsOffTargets(m) {
				return id
			}
		}
	}
	if i := slices.IndexFunc(a.mitigations, t.store.cutsOffTargets); i >= 0 {
		return a.mitigations[i].ID
	}
	return 0
}

// updateDelivery records whether the incident's first rules have failed to reach a router. The
// argument sinceRules is the time since they were last known to be undelivered, or else since they
// were started.
func (t *tickPass) updateDelivery(in *pb.Incident, row *MergedAttack, v StatusWithReason, sinceRules time.Duration) {
	// A rule that arrives after the attack has mitigated nothing.
	tooLate := in.GetUndelivered() && v.Status == Over
	firstRules := in.GetMitigated() == nil || sinceRules < ruleEffectDelay
	in.Undelivered = tooLate || (row.Undelivered && firstRules)
	if in.GetUndelivered() {
		in.UndeliveredUntil = timestamppb.New(t.now)
	}
}

// updateOutcome updates the incident's outcome fields for one tick. row is the incident's most
// urgent attack, and v is its status.
func (t *tickPass) updateOutcome(in *pb.Incident, a *incidentActivity, row *MergedAttack, v StatusWithReason) {
	now := timestamppb.New(t.now)
	sinceRules := t.now.Sub(laterTimestamp(in.GetMitigated(), in.GetUndeliveredUntil()).AsTime())
	t.updateDelivery(in, row, v, sinceRules)
	seemsHarmed := row.Effect.Health == Harmed && StatusRank(v.Status) >= StatusRank(Checking) && v.Reason != RecoveringCode
	outdated := row.isFindingOutdated(v.Reason)
	suffers := v.Reason == HarmedCode || v.Reason == HarmsCode || seemsHarmed
	notStopped := v.Reason == GetsThroughCode || v.Reason == UnreachedCode || v.Reason == TransitFullCode
	passes := v.Status == NeedsYou && notStopped
	rulesInEffect := in.GetMitigated() != nil && sinceRules >= ruleEffectDelay
	if (suffers || passes) && rulesInEffect && !outdated {
		in.HarmedUnderRules = true
	}
	// The last tick may precede the incident, or the totals adopted from another node.
	uncounted := max(t.now.Sub(in.GetBegan().AsTime())-harmedOrUnknownFor(in), 0)
	elapsed := min(a.elapsed, uncounted)
	var harmed, unknown time.Duration
	switch {
	case row.CutOffBy != 0:
		in.CutOff = true
		harmed += elapsed
		in.Back = nil
	case outdated:
		unknown += elapsed
	case suffers:
		harmed += elapsed
		in.Back = nil
	case v.Reason == UnverifiedCode, passes && !row.isCustomerOnline():
		unknown += elapsed
		in.Back = nil
	case row.isCustomerOnline() && v.Reason == UnreachedCode:
		// The rules are missing, so they are not the reason why the customer is online.
	case row.isCustomerOnline():
		in.Back = cmp.Or(in.GetBack(), now)
	case v.Status != Over && v.Reason != BusyCode:
		unknown += elapsed
	}
	addHarmTime(in, t.now, harmed, unknown)
}

func harmedOrUnknownFor(in *pb.Incident) time.Duration {
	return in.GetHarmedFor().AsDuration() + in.GetUnknownFor().AsDuration()
}

// isFindingOutdated reports whether the reason for the attack's status is a finding from before a
// gap in the data, which no current measurement confirms. Such a finding keeps its page open, but
// adds no harm and blames no rule.
func (row *MergedAttack) isFindingOutdated(why reason.Code) bool {
	e := row.Effect
	switch why {
	case HarmedCode:
		wasQueried := e.Line != nil || e.Cause == StoreSilent
		state := congestion.State(e.Line.GetState())
		lineFails := congestion.Source(e.Line.GetSource()).Measured() && (state == congestion.Congested || state == congestion.Down)
		return wasQueried && e.Health == "" && !lineFails
	case HarmsCode:
		return !e.hasLossEstimate()
	case GetsThroughCode:
		return row.Estimated && e.PassedBits < 0
	default:
		return false
	}
}
