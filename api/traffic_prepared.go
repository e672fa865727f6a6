package api

import (
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addMerged adds what all reports of an attack say together, and the rules that an operator can start.
func addMerged(out *tidegatev1.Attack, st *policy.State, a *traffic.Merged) {
	for _, id := range a.Mitigations {
		out.Mitigations = append(out.Mitigations, convert.FormatID(id))
	}
	out.Detectors = a.Detectors
	out.Doubtful = a.Why.Code == reason.Doubtful
	out.ObserveMode = a.Why.Code == traffic.ObserveModeCode
	out.Infrastructure = a.Infrastructure()
	out.Proposal = nil
	if len(a.Mitigations) > 0 { // observe mode began during the attack
		out.Signatures = nil
		out.SignatureEffect = nil
	}
	if p := a.Prepared; p != nil {
		out.Proposal = proposalProto(p.Proposal)
		out.Signatures = p.Signatures
		out.SignatureEffect = signatureEffectProto(p.SignatureEffect)
		if order := p.Order(st); order != nil {
			out.Prepared = convert.PreparedProto(order.Targets, order.Match(), order.Action)
			out.StartCommands = []string{order.Command(a.ID)}
		}
	}
}

func proposalProto(p *traffic.Proposal) *tidegatev1.Proposal {
	if p == nil {
		return nil
	}
	return &tidegatev1.Proposal{
		Matches: p.Matches, LimitBitsPerSecond: p.Limit, IngressRouters: uint32(p.IngressRouters),
		DeliveredWith: p.DeliveredWith, DeliveredWithout: p.DeliveredWithout, LegitimateShare: p.LegitimateShare,
	}
}

func proposalFrom(p *tidegatev1.Proposal) *traffic.Proposal {
	if p == nil {
		return nil
	}
	return &traffic.Proposal{
		Matches: p.GetMatches(), Limit: p.GetLimitBitsPerSecond(), IngressRouters: int(p.GetIngressRouters()),
		DeliveredWith: p.GetDeliveredWith(), DeliveredWithout: p.GetDeliveredWithout(), LegitimateShare: p.GetLegitimateShare(),
	}
}

func signatureEffectProto(e *traffic.SignatureEffect) *tidegatev1.SignatureEffect {
	if e == nil {
		return nil
	}
	return &tidegatev1.SignatureEffect{AttackShare: e.AttackShare, LegitimateShare: figureProto(e.LegitimateShare)}
}

func signatureEffectFrom(e *tidegatev1.SignatureEffect) *traffic.SignatureEffect {
	if e == nil {
		return nil
	}
	out := &traffic.SignatureEffect{AttackShare: e.GetAttackShare(), LegitimateShare: traffic.Unknown}
	if e.LegitimateShare != nil {
		out.LegitimateShare = e.GetLegitimateShare()
	}
	return out
}
