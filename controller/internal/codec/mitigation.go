package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// endCauses returns the causes of a mitigation's end, indexed by their numbers in raftv1.EndCause.
func endCauses() []policy.EndCause {
	return []policy.EndCause{
		"", policy.EndExpired, policy.EndWithdrawn, policy.EndAttackOver, policy.EndSuperseded, policy.EndNothingLeft,
		policy.EndNotApproved, policy.EndRejected,
	}
}

// exemptionKinds returns the kinds of exemption, indexed by their numbers in raftv1.ExemptionKind.
func exemptionKinds() []space.ExemptionKind {
	return []space.ExemptionKind{
		"", space.ExemptLink, space.ExemptBlock, space.ExemptNested, space.ExemptBuiltIn,
	}
}

func packCanary(a policy.Canary) *raftv1.Canary {
	if a == (policy.Canary{}) {
		return nil
	}
	return &raftv1.Canary{Router: a.Router, For: span(a.For), Until: stamp(a.Until)}
}

func (c *codec) canary(a *raftv1.Canary) policy.Canary {
	return policy.Canary{Router: a.GetRouter(), For: c.duration(a.GetFor()), Until: c.time(a.GetUntil())}
}

func packLinkHold(h policy.Hold) *raftv1.Hold {
	if h == (policy.Hold{}) {
		return nil
	}
	return &raftv1.Hold{Step: int64(h.Step), For: span(h.For), Until: stamp(h.Until)}
}

func (c *codec) linkHold(h *raftv1.Hold) policy.Hold {
	return policy.Hold{Step: number[int](c, h.GetStep()), For: c.duration(h.GetFor()), Until: c.time(h.GetUntil())}
}

func (c *codec) packMitigation(m *policy.Mitigation) *raftv1.Mitigation {
	return &raftv1.Mitigation{
		Id:        uint64(m.ID),
		Customer:  string(m.Customer),
		Origin:    enumerated[raftv1.Origin](c, m.Origin, raftv1.Origin_name, "origin"),
		Policy:    m.Policy,
		Vector:    string(m.Vector),
		Source:    m.Source,
		Canary:    packCanary(m.Canary),
		Replaces:  uint64(m.Replaces),
		Notices:   list(m.Notices, packNotice),
		Edges:     m.Edges,
		Hold:      packLinkHold(m.Hold),
		Overlaps:  list(m.Overlaps, c.packOverlap),
		Kept:      list(m.Kept, c.packKept),
		NarrowAt:  stamp(m.NarrowAt),
		Diversion: c.packFields(&m.Diversion),

		Uncomposed: m.Uncomposed,
		FalseAlarm: m.FalseAlarm,
		Offloads:   list(m.Offloads, func(o policy.Offload) []byte { return c.packFields(&o) }),
		Targets:    list(m.Targets, packPrefix),
		Variants:   list(m.Variants, c.packMatch),
		Action:     c.packAction(m.Action),
		Cut:        c.packCut(m.Cut),
		Rules:      list(m.Rules, c.packRule),
		Notes:      m.Notes,
		Groups:     m.Groups,
		Lifetime:   span(m.Lifetime),
		Created:    stamp(m.Created),
		Expires:    stamp(m.Expires),
		By:         string(m.By),
		Reason:     packReason(m.Reason),
		Causes: list(m.Causes, func(v policy.Cause) *raftv1.Cause {
			return &raftv1.Cause{Source: v.Source, AttackId: v.AttackID, Since: stamp(v.Since)}
		}),
		MoreCauses: int64(m.MoreCauses),
		Ladder:     list(m.Ladder, c.packStep),
		Step:       int64(m.Step),
		StepSince:  stamp(m.StepSince),
		Matches:    list(m.Matches, c.packMatch),
		Blocked:    packReasonOf(m.Blocked),
		History:    list(m.History, packEvent),
		Quiet:      span(m.Quiet),
		Relax:      string(m.Relax),
		Pulses:     int64(m.Pulses),
		EndsAt:     stamp(m.EndsAt),
		Awaits:     c.packAsk(m.Awaits),
		ApprovedBy: string(m.ApprovedBy),
		ApprovedAt: stamp(m.ApprovedAt),
		Capped:     packReasonOf(m.Capped),

		BreakGlassUntil: stamp(m.BreakGlassUntil),
		NearMisses: list(m.NearMisses, func(n policy.NearMiss) *raftv1.NearMiss {
			return &raftv1.NearMiss{Policy: n.Policy, Why: n.Why}
		}),
		Services:   list(m.Services, c.packService),
		Confidence: m.Confidence,
		Reported:   list(m.Reported, packPrefix),
		Phase:      enumerated[raftv1.Phase](c, m.Phase, raftv1.Phase_name, "phase"),
		End:        wordToEnum[raftv1.EndCause](c, m.End, endCauses(), "end"),
		EndedAt:    stamp(m.EndedAt),
		EndedBy:    string(m.EndedBy),
		EndNote:    m.EndNote,
		Changed:    uint64(m.Changed),
	}
}

func (c *codec) mitigation(m *raftv1.Mitigation) *policy.Mitigation {
	return &policy.Mitigation{
		ID:       policy.MitigationID(m.GetId()),
		Customer: inventory.CustomerID(m.GetCustomer()),
		Origin:   enumerated[policy.Origin](c, m.GetOrigin(), raftv1.Origin_name, "origin"),
		Source:   m.GetSource(),
		Targets:  c.prefixes(m.GetTargets()),
		Variants: list(m.GetVariants(), c.match),
		Cut:      c.cut(m.GetCut()),
		Rules:    list(m.GetRules(), c.rule),
		Notes:    m.GetNotes(),
		Lifetime: c.duration(m.GetLifetime()),
		Created:  c.time(m.GetCreated()),
		Expires:  c.time(m.GetExpires()),
		By:       policy.Principal(m.GetBy()),
		Reason:   toReason(m.GetReason()),
		NearMisses: list(m.GetNearMisses(), func(n *raftv1.NearMiss) policy.NearMiss {
			return policy.NearMiss{Policy: n.GetPolicy(), Why: n.GetWhy()}
		}),
		Causes: list(m.GetCauses(), func(v *raftv1.Cause) policy.Cause {
			return policy.Cause{Source: v.GetSource(), AttackID: v.GetAttackId(), Since: c.time(v.GetSince())}
		}),
		MoreCauses:      number[int](c, m.GetMoreCauses()),
		Step:            number[int](c, m.GetStep()),
		StepSince:       c.time(m.GetStepSince()),
		History:         list(m.GetHistory(), c.event),
		Confidence:      m.GetConfidence(),
		Phase:           enumerated[policy.Phase](c, m.GetPhase(), raftv1.Phase_name, "phase"),
		Changed:         policy.Index(m.GetChanged()),
		Policy:          m.GetPolicy(),
		Vector:          attack.Vector(m.GetVector()),
		Groups:          m.GetGroups(),
		Action:          c.action(m.GetAction()),
		Ladder:          list(m.GetLadder(), c.step),
		Quiet:           c.duration(m.GetQuiet()),
		Relax:           inventory.Relax(m.GetRelax()),
		Matches:         list(m.GetMatches(), c.match),
		Blocked:         toReason(m.GetBlocked()),
		Pulses:          number[int](c, m.GetPulses()),
		EndsAt:          c.time(m.GetEndsAt()),
		Services:        list(m.GetServices(), c.service),
		Reported:        c.prefixes(m.GetReported()),
		Awaits:          c.ask(m.GetAwaits()),
		ApprovedBy:      policy.Principal(m.GetApprovedBy()),
		ApprovedAt:      c.time(m.GetApprovedAt()),
		BreakGlassUntil: c.time(m.GetBreakGlassUntil()),
		Capped:          toReason(m.GetCapped()),
		Canary:          c.canary(m.GetCanary()),
		Replaces:        policy.MitigationID(m.GetReplaces()),
		Notices:         list(m.GetNotices(), c.notice),
		Edges:           m.GetEdges(),
		Hold:            c.linkHold(m.GetHold()),
		Overlaps:        list(m.GetOverlaps(), c.overlap),
		Kept:            list(m.GetKept(), c.kept),
		NarrowAt:        c.time(m.GetNarrowAt()),
		Diversion:       unpackFields[policy.Diversion](c, m.GetDiversion()),
		Uncomposed:      m.GetUncomposed(),
		FalseAlarm:      m.GetFalseAlarm(),
		Offloads:        list(m.GetOffloads(), func(b []byte) policy.Offload { return unpackFields[policy.Offload](c, b) }),
		End:             enumToWord(c, m.GetEnd(), endCauses(), "end"),
		EndedAt:         c.time(m.GetEndedAt()),
		EndedBy:         policy.Principal(m.GetEndedBy()),
		EndNote:         m.GetEndNote(),
	}
}

func (c *codec) packOverlap(o policy.Overlap) *raftv1.Overlap {
	return &raftv1.Overlap{Kind: uint32(o.Kind), At: packPrefix(o.At), With: uint64(o.With), Rule: c.packRule(o.Rule), Via: c.packMatch(o.Via), Why: o.Why}
}

func (c *codec) overlap(o *raftv1.Overlap) policy.Overlap {
	kind := number[policy.OverlapKind](c, o.GetKind())
	if kind > policy.OverlapShadowed {
		c.unknown("overlap", kind)
	}
	return policy.Overlap{
		Kind: kind, At: c.prefix(o.GetAt()), With: policy.MitigationID(o.GetWith()), Rule: c.rule(o.GetRule()), Via: c.match(o.GetVia()), Why: o.GetWhy(),
	}
}

func (c *codec) packKept(k policy.KeptStep) *raftv1.KeptStep {
	return &raftv1.KeptStep{
		Action: c.packAction(k.Action), Pieces: list(k.Pieces, packPrefix), Rules: list(k.Rules, c.packRule), Services: list(k.Services, c.packService),
	}
}

func (c *codec) kept(k *raftv1.KeptStep) policy.KeptStep {
	return policy.KeptStep{
		Action: c.action(k.GetAction()), Pieces: c.prefixes(k.GetPieces()), Rules: list(k.GetRules(), c.rule), Services: list(k.GetServices(), c.service),
	}
}

func (c *codec) packCut(v policy.Cut) *raftv1.Cut {
	return &raftv1.Cut{
		Pieces: list(v.Pieces, packPrefix),
		Exempt: list(v.Exempt, func(e space.Exemption) *raftv1.Exemption {
			return &raftv1.Exemption{
				Prefix: packPrefix(e.Prefix),
				Kind:   wordToEnum[raftv1.ExemptionKind](c, e.Kind, exemptionKinds(), "exemption"),
				Name:   e.Name,
			}
		}),
		Rounded:     v.Rounded,
		Unprotected: list(v.Unprotected, packPrefix),
	}
}

func (c *codec) cut(v *raftv1.Cut) policy.Cut {
	return policy.Cut{
		Pieces: c.prefixes(v.GetPieces()),
		Exempt: list(v.GetExempt(), func(e *raftv1.Exemption) space.Exemption {
			return space.Exemption{
				Prefix: c.prefix(e.GetPrefix()),
				Kind:   enumToWord(c, e.GetKind(), exemptionKinds(), "exemption"),
				Name:   e.GetName(),
			}
		}),
		Rounded:     v.GetRounded(),
		Unprotected: c.prefixes(v.GetUnprotected()),
	}
}

func (c *codec) packMatch(m flowspec.Match) *raftv1.Match {
	return &raftv1.Match{
		Family: enumerated[raftv1.Family](c, m.Family, raftv1.Family_name, "family"),
		Components: list(m.Components, func(v flowspec.Component) *raftv1.Component {
			return &raftv1.Component{
				Type: uint32(v.Type), Prefix: packPrefix(v.Prefix), Offset: uint32(v.Offset),
				Ops: list(v.Ops, func(o flowspec.Op) *raftv1.Op {
					return &raftv1.Op{Flags: uint32(o.Flags), Value: o.Value}
				}),
			}
		}),
	}
}

func (c *codec) match(m *raftv1.Match) flowspec.Match {
	return flowspec.Match{
		Family: enumerated[flowspec.Family](c, m.GetFamily(), raftv1.Family_name, "family"),
		Components: list(m.GetComponents(), func(v *raftv1.Component) flowspec.Component {
			t := number[flowspec.ComponentType](c, v.GetType())
			if t < flowspec.DestinationPrefix || t > flowspec.FlowLabel {
				c.unknown("component type", t)
			}
			return flowspec.Component{
				Type: t, Prefix: c.prefix(v.GetPrefix()), Offset: number[uint8](c, v.GetOffset()),
				Ops: list(v.GetOps(), func(o *raftv1.Op) flowspec.Op {
					return flowspec.Op{Flags: number[flowspec.OpFlags](c, o.GetFlags()), Value: o.GetValue()}
				}),
			}
		}),
	}
}

func packReason(r reason.Reason) *raftv1.Reason {
	return &raftv1.Reason{Code: string(r.Code), Text: r.Text}
}

func toReason(r *raftv1.Reason) reason.Reason {
	return reason.Reason{Code: reason.Code(r.GetCode()), Text: r.GetText()}
}

func (c *codec) packAttack(a policy.Attack) *raftv1.Attack {
	return &raftv1.Attack{
		Source: a.Source, AttackId: a.AttackID, Seq: a.Seq, Digest: packDigest(a.Digest),
		Mitigation: uint64(a.Mitigation), Ended: a.Ended, At: stamp(a.At),
		Targets: list(a.Targets, packPrefix), Vector: string(a.Vector), Confidence: a.Confidence, Unanswered: a.Unanswered,
		Signatures: c.packFields(&a.Signatures),
	}
}

func (c *codec) attack(a *raftv1.Attack) policy.Attack {
	return policy.Attack{
		Source: a.GetSource(), AttackID: a.GetAttackId(), Seq: a.GetSeq(), Digest: c.digest(a.GetDigest()),
		Mitigation: policy.MitigationID(a.GetMitigation()), Ended: a.GetEnded(), At: c.time(a.GetAt()),
		Targets: c.prefixes(a.GetTargets()), Vector: attack.Vector(a.GetVector()), Confidence: a.GetConfidence(), Unanswered: a.GetUnanswered(),
		Signatures: unpackFields[policy.AttackSignatures](c, a.GetSignatures()),
	}
}

func (c *codec) packResult(r policy.Result) *raftv1.Result {
	return &raftv1.Result{
		RequestId: string(r.RequestID), By: string(r.By), Digest: packDigest(r.Digest), Index: uint64(r.Index),
		At: stamp(r.At),
		Verdict: &raftv1.Verdict{
			Kind:       enumerated[raftv1.VerdictKind](c, r.Verdict.Kind, raftv1.VerdictKind_name, "verdict"),
			Reason:     packReason(r.Verdict.Reason),
			Mitigation: uint64(r.Verdict.Mitigation),
			RetryAfter: span(r.Verdict.RetryAfter),
			Approval:   uint64(r.Verdict.Approval),
			Omitted:    r.Verdict.Omitted,
		},
		Mitigations: list(r.Mitigations, func(id policy.MitigationID) uint64 { return uint64(id) }),
	}
}

func (c *codec) result(r *raftv1.Result) policy.Result {
	v := r.GetVerdict()
	return policy.Result{
		RequestID: policy.RequestID(r.GetRequestId()), By: policy.Principal(r.GetBy()), Digest: c.digest(r.GetDigest()),
		Index: policy.Index(r.GetIndex()), At: c.time(r.GetAt()),
		Verdict: policy.Verdict{
			Kind:       enumerated[policy.VerdictKind](c, v.GetKind(), raftv1.VerdictKind_name, "verdict"),
			Reason:     toReason(v.GetReason()),
			Mitigation: policy.MitigationID(v.GetMitigation()),
			RetryAfter: c.duration(v.GetRetryAfter()),
			Approval:   policy.ApprovalID(v.GetApproval()),
			Omitted:    v.GetOmitted(),
		},
		Mitigations: list(r.GetMitigations(), func(id uint64) policy.MitigationID { return policy.MitigationID(id) }),
	}
}
