package incident

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// OutcomeKind classifies what has become of an incident.
type OutcomeKind uint8

// The outcomes of an incident.
const (
	OutcomeNoRule OutcomeKind = iota
	OutcomeProtected
	OutcomeAnnounced // nothing shows what the rules achieved
	OutcomeFailed
	OutcomeUndelivered
	OutcomeObserved
	OutcomeLink
	OutcomeFalseAlarm
	OutcomeManual
	OutcomeExcepted
	OutcomeHarmless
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
	}[k]
}

// LongestPause exceeds the pauses of most pulse waves. An incident is quiet for so long before its closing message.
const LongestPause = 90 * time.Second

// rulesShow is how long after the first rule a harm check may still have samples from before it.
const rulesShow = 40 * time.Second

// Outcome says in a few words what has become of an incident.
func Outcome(in *pb.Incident) string { return OutcomeOf(in).String() }

// OutcomeOf classifies what has become of an incident.
func OutcomeOf(in *pb.Incident) OutcomeKind {
	switch {
	case in.GetKind() == kindManual:
		return OutcomeManual
	case in.GetMark().GetNotAnAttack():
		return OutcomeFalseAlarm
	case in.GetKind() == kindHarmless:
		return OutcomeHarmless
	case in.GetUndelivered():
		return OutcomeUndelivered
	case in.GetHarmedUnderRules():
		return OutcomeFailed
	case HadRules(in) && backUnderAttack(in):
		return OutcomeProtected
	case HadRules(in):
		return OutcomeAnnounced
	case in.GetWhyCode() == string(reason.Excepted) && len(in.GetVectors()) <= 1 && len(in.GetTargets()) <= 1: // the code is that of its last attack only
		return OutcomeExcepted
	case in.GetLink() != "":
		return OutcomeLink
	case in.GetObserveMode():
		return OutcomeObserved
	default:
		return OutcomeNoRule
	}
}

// backUnderAttack reports whether the customer was online while the attack lasted, whose end is known to within a step.
// A later recovery says nothing about the rules.
func backUnderAttack(in *pb.Incident) bool {
	end := cmp.Or(in.GetQuietSince(), in.GetEnded(), endOfTime())
	return in.GetBack() != nil && in.GetBack().AsTime().Add(Step).Before(end.AsTime())
}

// Delivered returns when the first rules of an incident reached a router; nil if none did, or that was not recorded.
func Delivered(in *pb.Incident) *timestamppb.Timestamp {
	if in.GetUndelivered() {
		return nil
	}
	return later(in.GetMitigated(), in.GetUndeliveredUntil())
}

// addOutcome adds one tick to the outcome. The row is the one that needs the most attention.
func (t *tick) addOutcome(in *pb.Incident, row *MergedAttack, v StatusWithReason) {
	now := timestamppb.New(t.now)
	sinceRules := t.now.Sub(later(in.GetMitigated(), in.GetUndeliveredUntil()).AsTime())
	tooLate := in.GetUndelivered() && v.Status == Over // a rule that arrives after the attack has mitigated nothing
	firstRules := in.GetMitigated() == nil || sinceRules < rulesShow
	in.Undelivered = tooLate || (row.Undelivered && firstRules)
	if in.GetUndelivered() {
		in.UndeliveredUntil = now
	}
	seemsHarmed := row.Effect.Health == Harmed && Attention(v.Status) >= Attention(Checking) && v.Reason != RecoveringCode
	suffers := v.Reason == HarmedCode || v.Reason == HarmsCode || seemsHarmed
	notStopped := v.Reason == GetsThroughCode || v.Reason == UnreachedCode || v.Reason == TransitFullCode
	passes := v.Status == NeedsYou && notStopped
	rulesInEffect := in.GetMitigated() != nil && sinceRules >= rulesShow
	if (suffers || passes) && rulesInEffect {
		in.HarmedUnderRules = true
	}
	harmed := in.GetHarmedFor().AsDuration()
	unknown := in.GetUnknownFor().AsDuration()
	switch {
	case suffers:
		harmed += t.elapsed()
		in.Back = nil
	case v.Reason == UnverifiedCode, passes && !row.online():
		unknown += t.elapsed()
		in.Back = nil
	case row.online() && v.Reason == UnreachedCode: // that says nothing about the rules
	case row.online():
		in.Back = cmp.Or(in.GetBack(), now)
	case v.Status != Over && v.Reason != BusyCode:
		unknown += t.elapsed()
	}
	in.HarmedFor = durationpb.New(harmed)
	in.UnknownFor = durationpb.New(unknown)
}
