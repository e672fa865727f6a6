package incident

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Older collectors and leaders do not send Facts, but encode some of them in attack IDs and in
// message texts. This file recovers them from the IDs, and legacy_text.go from the texts.

// collectorAttackIDPattern matches the ID that a collector assigns to an attack. The ID consists of
// an address, the start time in Unix seconds, four random hex digits, and an optional suffix for
// one part of the attack.
var collectorAttackIDPattern = regexp.MustCompile(`^flows-([0-9a-f]*[.:][0-9a-f.:]+)-([0-9]{1,18})-[0-9a-f]{4}(-[a-z]+)?$`)

// addLegacyFacts infers the facts that an older collector does not send. Such a collector never
// sent exercises, so its drill flag means observe mode.
func (f *Facts) addLegacyFacts(s *pb.Signal) {
	if !f.AllVectors && collectorAttackIDPattern.MatchString(s.GetAttackId()) {
		f.AllVectors = true
		f.ObserveMode = s.GetDrill()
	}
}

// AddLegacyFacts infers the fields that are missing from a report sent by an older leader.
func (a *SignalRecord) AddLegacyFacts() {
	a.AllVectors = collectorAttackIDPattern.MatchString(a.ID)
	a.ObserveMode = a.Verdict.Reason.Code == ObserveModeCode
	a.Doubtful = a.Verdict.Reason.Code == reason.Doubtful
	_, a.Refined = CutRefinedPrefix(a.Explanation)
	a.Measured = a.Last
	a.Verdict.Omitted = a.parseOmittedSignatures()
}

// MatchesAttackID reports whether the attack is known under the given attack ID. Each collector assigns its
// own ID to an attack, and an older node lists only one of them. In that case, a collector ID with
// the same address and nearly the same start time matches too.
func MatchesAttackID(a *pb.Attack, id string) bool {
	// maxStartSkew is the largest difference, in seconds, between two collectors' first reports of
	// one attack. A separate attack on the same address begins at least 90 seconds later.
	const maxStartSkew = 30
	if len(a.GetAttackIds()) > 0 {
		return slices.Contains(a.GetAttackIds(), id)
	}
	x := collectorAttackIDPattern.FindStringSubmatch(a.GetAttackId())
	y := collectorAttackIDPattern.FindStringSubmatch(id)
	if x == nil || y == nil {
		return a.GetAttackId() == id
	}
	// The pattern matches only numbers that fit an int64.
	first, _ := strconv.ParseInt(x[2], 10, 64)
	second, _ := strconv.ParseInt(y[2], 10, 64)
	return x[1] == y[1] && x[3] == y[3] && max(first-second, second-first) <= maxStartSkew
}

// FromLegacySummaries groups the attack summaries of an older node into incidents. The incidents get the
// same IDs that a newer leader would have assigned.
func FromLegacySummaries(summaries []*pb.AttackSummary) []*pb.Incident {
	began := func(s *pb.AttackSummary) time.Time { return s.GetAttack().GetFirstReported().AsTime() }
	slices.SortStableFunc(summaries, func(a, b *pb.AttackSummary) int { return began(a).Compare(began(b)) })
	var out []*pb.Incident
	latest := map[string]*pb.Incident{}
	for _, s := range summaries {
		a := s.GetAttack()
		s.Ended = cmp.Or(s.GetEnded(), a.GetLastReported())
		fresh := &pb.Incident{
			Kind: kindAttack, Customer: a.GetCustomer(), CustomerName: a.GetCustomerName(), Link: a.GetLink(),
			Infrastructure: a.GetInfrastructure(), Began: a.GetFirstReported(), Targets: slices.Clone(a.GetTargets()),
		}
		mayBeLegitimate := a.GetDoubtful() || a.GetWhyCode() == string(reason.LegitimateSurge)
		if mayBeLegitimate && len(a.GetMitigations()) == 0 && a.GetPeakBitsPerSecond() < largeAttackThresholdFor(s.GetCapacityBitsPerSecond()) {
			fresh.Kind = kindHarmless
		}
		key := incidentKeyOf(fresh).String()
		in := latest[key]
		if in == nil || began(s).Sub(in.GetEnded().AsTime()) > ResumeWithin {
			in = fresh
			in.Id = newIncidentID(key, began(s))
			latest[key] = in
			out = append(out, in)
		}
		a.Incident = in.GetId()
		in.Attacks = append(in.Attacks, s)
		in.Ended = laterTimestamp(in.GetEnded(), s.GetEnded())
		if !HadRules(in) {
			// Do not overwrite a state that proves that rules were announced. No other field
			// records that.
			in.State = a.GetState()
			in.WhyCode = a.GetWhyCode()
			in.Why = a.GetWhy()
		}
		in.ObserveMode = a.GetObserveMode()
		in.Mitigations = appendUnique(in.GetMitigations(), a.GetMitigations()...)
		in.PeakBitsPerSecond = max(in.GetPeakBitsPerSecond(), a.GetPeakBitsPerSecond())
		in.Timeline = append(in.Timeline, newAttackEvent(a, began(s)))
		addAttackAttributes(in, a)
	}
	return out
}

// addLegacyOutcome fills in the outcome fields of an incident that an older version recorded, as
// far as its last state implies them.
func addLegacyOutcome(in *pb.Incident) {
	if in.GetHarmedFor() != nil || !HadRules(in) {
		return
	}
	code := reason.Code(in.GetWhyCode())
	harm := in.GetHarm()
	harmedLater := harm != nil && !IsUnverified(harm) && harm.GetSince().AsTime().After(in.GetMitigated().AsTime())
	in.Undelivered = code == UnreachedCode
	in.HarmedUnderRules = harmedLater || code == GetsThroughCode || code == HarmsCode
}

// StatusOf returns the status of a current attack. An older node sends no status, so StatusOf then
// derives one from the state. That status is never Protected, because such a node sends no evidence
// that the customer is online.
func StatusOf(a *pb.Attack) string {
	switch {
	case a.GetStatus() != "":
		return a.GetStatus()
	case State(a.GetState()) == Open, State(a.GetState()) == Awaiting, a.GetEffect().GetHarms():
		return NeedsYou
	case State(a.GetState()) == Observed && !a.GetHit():
		return Watching
	default:
		return Checking
	}
}
