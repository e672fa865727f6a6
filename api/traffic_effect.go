package api

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// figureProto is nil for traffic.Unknown.
func figureProto(v float64) *float64 {
	if v >= 0 {
		return &v
	}
	return nil
}

func figureFrom(v *float64) float64 {
	if v == nil {
		return traffic.Unknown
	}
	return *v
}

func effectProto(e *traffic.Effect) *tidegatev1.Effect {
	return &tidegatev1.Effect{
		Unknown: e.NoAttack, LegitimateUnknown: e.NoLegitimate, AsOf: convert.TimeProto(e.At),
		AttackBitsPerSecond: figureProto(e.Bits), AttackPacketsPerSecond: figureProto(e.Packets),
		MatchedShare: figureProto(e.Matched), PassedShare: figureProto(e.Passed), PassedVector: string(e.PassedVector),
		PassedBitsPerSecond: figureProto(e.PassedBits), DroppedBitsPerSecond: figureProto(e.DroppedBits),
		LegitimateBitsPerSecond: figureProto(e.LegitimateBits), LegitimateLostShare: figureProto(e.Lost),
		Service: e.Service, ServiceLostShare: figureProto(e.ServiceLost),
		DoubtfulBitsPerSecond: e.Doubtful, Contradiction: e.Contradiction,
		ForwardingStatus: e.ForwardingStatus, Stopped: e.Stopped, Leaks: e.Leaks, Harms: e.Harms,
		StoppedBy: convert.FormatID(e.StoppedBy), HarmedBy: convert.FormatID(e.HarmedBy),
	}
}

// effectFrom is the inverse of effectProto; in is not nil.
func effectFrom(v *convert.Violations, in *tidegatev1.Effect) *traffic.Effect {
	id := func(field, text string) policy.MitigationID {
		if text == "" {
			return 0
		}
		return v.MitigationID(field, text)
	}
	e := &traffic.Effect{
		NoAttack: in.GetUnknown(), NoLegitimate: in.GetLegitimateUnknown(),
		Bits: figureFrom(in.AttackBitsPerSecond), Packets: figureFrom(in.AttackPacketsPerSecond),
		Matched: figureFrom(in.MatchedShare), Passed: figureFrom(in.PassedShare), PassedVector: attack.Vector(in.GetPassedVector()),
		PassedBits: figureFrom(in.PassedBitsPerSecond), DroppedBits: figureFrom(in.DroppedBitsPerSecond),
		LegitimateBits: figureFrom(in.LegitimateBitsPerSecond), Lost: figureFrom(in.LegitimateLostShare),
		Service: in.GetService(), ServiceLost: figureFrom(in.ServiceLostShare),
		Doubtful: in.GetDoubtfulBitsPerSecond(), Contradiction: in.GetContradiction(),
		ForwardingStatus: in.GetForwardingStatus(), Stopped: in.GetStopped(), Leaks: in.GetLeaks(), Harms: in.GetHarms(),
		StoppedBy: id("stopped_by", in.GetStoppedBy()), HarmedBy: id("harmed_by", in.GetHarmedBy()),
	}
	if in.GetAsOf() != nil {
		e.At = in.GetAsOf().AsTime()
	}
	return e
}

// addEffects takes the estimates of a message from the leader.
func addEffects(to *traffic.Effects, r *tidegatev1.ShareTrafficRequest) error {
	if r.GetEffectUnknown() != "" {
		*to = traffic.Effects{
			Attacks: map[traffic.Key]*traffic.Effect{}, Mitigations: map[policy.MitigationID]*traffic.Effect{},
			Others: traffic.NoEffect(r.GetEffectUnknown()),
		}
	}
	if to.Others == nil {
		return nil
	}
	v := &convert.Violations{}
	for _, in := range r.GetAttacks() {
		if a := in.GetAttack(); a.GetEffect() != nil {
			to.Attacks[traffic.Key{Source: a.GetSource(), ID: a.GetAttackId()}] = effectFrom(v, a.GetEffect())
		}
	}
	for _, in := range r.GetEffects() {
		if in.GetEffect() != nil {
			to.Mitigations[v.MitigationID("mitigation", in.GetMitigation())] = effectFrom(v, in.GetEffect())
		}
	}
	return v.Err()
}

func summaryProto(s traffic.Summary) *tidegatev1.TrafficSummary {
	out := &tidegatev1.TrafficSummary{
		PeakBitsPerSecond: figureProto(s.PeakBits), PeakPacketsPerSecond: figureProto(s.PeakPackets), PeakAt: convert.TimeProto(s.PeakAt),
		Estimated: s.Estimated, LegitimateLostShare: figureProto(s.Lost), Service: s.Service, ServiceLostShare: figureProto(s.ServiceLost),
		Leaked: durationpb.New(s.Leaked), Harmed: durationpb.New(s.Harmed), DoubtfulBitsPerSecond: s.Doubtful,
	}
	if s.Sampled > 0 {
		out.MatchedShare = figureProto(s.Matched / s.Sampled)
	}
	if s.Arrived > 0 {
		out.PassedShare = figureProto(s.Passed / s.Arrived)
	}
	return out
}
