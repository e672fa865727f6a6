package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// This file completes the attacks and incidents that earlier versions stored.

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
