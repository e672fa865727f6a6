package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// endCauses returns the causes of a mitigation's end, indexed by their numbers in raftv1.EndCause.
func endCauses() []record.EndCause {
	return []record.EndCause{
		"", record.EndExpired, record.EndWithdrawn, record.EndAttackOver, record.EndSuperseded, record.EndNothingLeft,
		record.EndNotApproved, record.EndRejected,
	}
}

// exemptionKinds returns the kinds of exemption, indexed by their numbers in raftv1.ExemptionKind.
func exemptionKinds() []space.ExemptionKind {
	return []space.ExemptionKind{
		"", space.ExemptLink, space.ExemptBlock, space.ExemptNested, space.ExemptBuiltIn,
	}
}

func packCanary(a record.Canary) *raftv1.Canary {
	if a == (record.Canary{}) {
		return nil
	}
	return &raftv1.Canary{Router: a.Router, For: packDuration(a.For), Until: packTime(a.Until)}
}

func (c *codec) unpackCanary(a *raftv1.Canary) record.Canary {
	return record.Canary{Router: a.GetRouter(), For: c.unpackDuration(a.GetFor()), Until: c.unpackTime(a.GetUntil())}
}

func packLinkHold(h record.Hold) *raftv1.Hold {
	if h == (record.Hold{}) {
		return nil
	}
	return &raftv1.Hold{Step: int64(h.Step), For: packDuration(h.For), Until: packTime(h.Until)}
}

func (c *codec) unpackLinkHold(h *raftv1.Hold) record.Hold {
	return record.Hold{Step: convertInt[int](c, h.GetStep()), For: c.unpackDuration(h.GetFor()), Until: c.unpackTime(h.GetUntil())}
}

func (c *codec) packMitigation(m *record.Mitigation) *raftv1.Mitigation {
	return &raftv1.Mitigation{
		Id:        uint64(m.ID),
		Customer:  string(m.Customer),
		Origin:    convertEnum[raftv1.Origin](c, m.Origin, raftv1.Origin_name, "origin"),
		Policy:    m.Policy,
		Vector:    string(m.Vector),
		Source:    m.Source,
		Canary:    packCanary(m.Canary),
		Replaces:  uint64(m.Replaces),
		Notices:   mapSlice(m.Notices, packNotice),
		Edges:     m.Edges,
		Hold:      packLinkHold(m.Hold),
		Overlaps:  mapSlice(m.Overlaps, c.packOverlap),
		Kept:      mapSlice(m.Kept, c.packKeptStep),
		NarrowAt:  packTime(m.NarrowAt),
		Diversion: c.packFields(&m.Diversion),

		Uncomposed: m.Uncomposed,
		FalseAlarm: m.FalseAlarm,
		Offloads:   mapSlice(m.Offloads, func(o record.Offload) []byte { return c.packFields(&o) }),
		Merged:     mapSlice(m.Merged, func(r record.MergedRule) []byte { return c.packFields(&r) }),
		Targets:    mapSlice(m.Targets, packPrefix),
		Variants:   mapSlice(m.Variants, c.packMatch),
		Action:     c.packAction(m.Action),
		Cut:        c.packCut(m.Cut),
		Rules:      mapSlice(m.Rules, c.packRule),
		Notes:      m.Notes,
		Groups:     m.Groups,
		Lifetime:   packDuration(m.Lifetime),
		Created:    packTime(m.Created),
		Expires:    packTime(m.Expires),
		By:         string(m.By),
		Reason:     packReason(m.Reason),
		Causes: mapSlice(m.Causes, func(v record.Cause) *raftv1.Cause {
			return &raftv1.Cause{Source: v.Source, AttackId: v.AttackID, Since: packTime(v.Since)}
		}),
		MoreCauses: int64(m.MoreCauses),
		Ladder:     mapSlice(m.Ladder, c.packStep),
		Step:       int64(m.Step),
		StepSince:  packTime(m.StepSince),
		Matches:    mapSlice(m.Matches, c.packMatch),
		Blocked:    packOptionalReason(m.Blocked),
		History:    mapSlice(m.History, packEvent),
		Quiet:      packDuration(m.Quiet),
		Relax:      string(m.Relax),
		Pulses:     int64(m.Pulses),
		EndsAt:     packTime(m.EndsAt),
		Awaits:     c.packPendingApproval(m.Awaits),
		ApprovedBy: string(m.ApprovedBy),
		ApprovedAt: packTime(m.ApprovedAt),
		Capped:     packOptionalReason(m.Capped),

		BreakGlassUntil: packTime(m.BreakGlassUntil),
		NearMisses: mapSlice(m.NearMisses, func(n record.NearMiss) *raftv1.NearMiss {
			return &raftv1.NearMiss{Policy: n.Policy, Why: n.Why}
		}),
		Services:   mapSlice(m.Services, c.packService),
		Confidence: m.Confidence,
		Reported:   mapSlice(m.Reported, packPrefix),
		Phase:      convertEnum[raftv1.Phase](c, m.Phase, raftv1.Phase_name, "phase"),
		End:        stringToEnum[raftv1.EndCause](c, m.End, endCauses(), "end"),
		EndedAt:    packTime(m.EndedAt),
		EndedBy:    string(m.EndedBy),
		EndNote:    m.EndNote,
		Changed:    uint64(m.Changed),
	}
}

func (c *codec) unpackMitigation(m *raftv1.Mitigation) *record.Mitigation {
	return &record.Mitigation{
		ID:       record.MitigationID(m.GetId()),
		Customer: inventory.CustomerID(m.GetCustomer()),
		Origin:   convertEnum[record.Origin](c, m.GetOrigin(), raftv1.Origin_name, "origin"),
		Source:   m.GetSource(),
		Targets:  c.unpackPrefixes(m.GetTargets()),
		Variants: mapSlice(m.GetVariants(), c.unpackMatch),
		Cut:      c.unpackCut(m.GetCut()),
		Rules:    mapSlice(m.GetRules(), c.unpackRule),
		Notes:    m.GetNotes(),
		Lifetime: c.unpackDuration(m.GetLifetime()),
		Created:  c.unpackTime(m.GetCreated()),
		Expires:  c.unpackTime(m.GetExpires()),
		By:       record.Principal(m.GetBy()),
		Reason:   unpackReason(m.GetReason()),
		NearMisses: mapSlice(m.GetNearMisses(), func(n *raftv1.NearMiss) record.NearMiss {
			return record.NearMiss{Policy: n.GetPolicy(), Why: n.GetWhy()}
		}),
		Causes: mapSlice(m.GetCauses(), func(v *raftv1.Cause) record.Cause {
			return record.Cause{Source: v.GetSource(), AttackID: v.GetAttackId(), Since: c.unpackTime(v.GetSince())}
		}),
		MoreCauses:      convertInt[int](c, m.GetMoreCauses()),
		Step:            convertInt[int](c, m.GetStep()),
		StepSince:       c.unpackTime(m.GetStepSince()),
		History:         mapSlice(m.GetHistory(), c.unpackEvent),
		Confidence:      m.GetConfidence(),
		Phase:           convertEnum[record.Phase](c, m.GetPhase(), raftv1.Phase_name, "phase"),
		Changed:         record.Index(m.GetChanged()),
		Policy:          m.GetPolicy(),
		Vector:          attack.Vector(m.GetVector()),
		Groups:          m.GetGroups(),
		Action:          c.unpackAction(m.GetAction()),
		Ladder:          mapSlice(m.GetLadder(), c.unpackStep),
		Quiet:           c.unpackDuration(m.GetQuiet()),
		Relax:           inventory.Relax(m.GetRelax()),
		Matches:         mapSlice(m.GetMatches(), c.unpackMatch),
		Blocked:         unpackReason(m.GetBlocked()),
		Pulses:          convertInt[int](c, m.GetPulses()),
		EndsAt:          c.unpackTime(m.GetEndsAt()),
		Services:        mapSlice(m.GetServices(), c.unpackService),
		Reported:        c.unpackPrefixes(m.GetReported()),
		Awaits:          c.unpackPendingApproval(m.GetAwaits()),
		ApprovedBy:      record.Principal(m.GetApprovedBy()),
		ApprovedAt:      c.unpackTime(m.GetApprovedAt()),
		BreakGlassUntil: c.unpackTime(m.GetBreakGlassUntil()),
		Capped:          unpackReason(m.GetCapped()),
		Canary:          c.unpackCanary(m.GetCanary()),
		Replaces:        record.MitigationID(m.GetReplaces()),
		Notices:         mapSlice(m.GetNotices(), c.unpackNotice),
		Edges:           m.GetEdges(),
		Hold:            c.unpackLinkHold(m.GetHold()),
		Overlaps:        mapSlice(m.GetOverlaps(), c.unpackOverlap),
		Kept:            mapSlice(m.GetKept(), c.unpackKeptStep),
		NarrowAt:        c.unpackTime(m.GetNarrowAt()),
		Diversion:       unpackFields[record.Diversion](c, m.GetDiversion()),
		Uncomposed:      m.GetUncomposed(),
		FalseAlarm:      m.GetFalseAlarm(),
		Offloads:        mapSlice(m.GetOffloads(), func(b []byte) record.Offload { return unpackFields[record.Offload](c, b) }),
		Merged:          mapSlice(m.GetMerged(), func(b []byte) record.MergedRule { return unpackFields[record.MergedRule](c, b) }),
		End:             enumToString(c, m.GetEnd(), endCauses(), "end"),
		EndedAt:         c.unpackTime(m.GetEndedAt()),
		EndedBy:         record.Principal(m.GetEndedBy()),
		EndNote:         m.GetEndNote(),
	}
}

func (c *codec) packOverlap(o record.Overlap) *raftv1.Overlap {
	return &raftv1.Overlap{Kind: uint32(o.Kind), At: packPrefix(o.At), With: uint64(o.With), Rule: c.packRule(o.Rule), Via: c.packMatch(o.Via), Why: o.Why}
}

func (c *codec) unpackOverlap(o *raftv1.Overlap) record.Overlap {
	kind := convertInt[record.OverlapKind](c, o.GetKind())
	if kind > record.OverlapShadowed {
		c.failUnknown("overlap", kind)
	}
	return record.Overlap{
		Kind: kind, At: c.unpackPrefix(o.GetAt()), With: record.MitigationID(o.GetWith()), Rule: c.unpackRule(o.GetRule()), Via: c.unpackMatch(o.GetVia()), Why: o.GetWhy(),
	}
}

func (c *codec) packKeptStep(k record.KeptStep) *raftv1.KeptStep {
	return &raftv1.KeptStep{
		Action: c.packAction(k.Action), Pieces: mapSlice(k.Pieces, packPrefix), Rules: mapSlice(k.Rules, c.packRule), Services: mapSlice(k.Services, c.packService),
	}
}

func (c *codec) unpackKeptStep(k *raftv1.KeptStep) record.KeptStep {
	return record.KeptStep{
		Action: c.unpackAction(k.GetAction()), Pieces: c.unpackPrefixes(k.GetPieces()), Rules: mapSlice(k.GetRules(), c.unpackRule), Services: mapSlice(k.GetServices(), c.unpackService),
	}
}

func (c *codec) packCut(v record.Cut) *raftv1.Cut {
	return &raftv1.Cut{
		Pieces: mapSlice(v.Pieces, packPrefix),
		Exempt: mapSlice(v.Exempt, func(e space.Exemption) *raftv1.Exemption {
			return &raftv1.Exemption{
				Prefix: packPrefix(e.Prefix),
				Kind:   stringToEnum[raftv1.ExemptionKind](c, e.Kind, exemptionKinds(), "exemption"),
				Name:   e.Name,
			}
		}),
		Rounded:     v.Rounded,
		Unprotected: mapSlice(v.Unprotected, packPrefix),
	}
}

func (c *codec) unpackCut(v *raftv1.Cut) record.Cut {
	return record.Cut{
		Pieces: c.unpackPrefixes(v.GetPieces()),
		Exempt: mapSlice(v.GetExempt(), func(e *raftv1.Exemption) space.Exemption {
			return space.Exemption{
				Prefix: c.unpackPrefix(e.GetPrefix()),
				Kind:   enumToString(c, e.GetKind(), exemptionKinds(), "exemption"),
				Name:   e.GetName(),
			}
		}),
		Rounded:     v.GetRounded(),
		Unprotected: c.unpackPrefixes(v.GetUnprotected()),
	}
}

func (c *codec) packMatch(m flowspec.Match) *raftv1.Match {
	return &raftv1.Match{
		Family: convertEnum[raftv1.Family](c, m.Family, raftv1.Family_name, "family"),
		Components: mapSlice(m.Components, func(v flowspec.Component) *raftv1.Component {
			return &raftv1.Component{
				Type: uint32(v.Type), Prefix: packPrefix(v.Prefix), Offset: uint32(v.Offset),
				Ops: mapSlice(v.Ops, func(o flowspec.Op) *raftv1.Op {
					return &raftv1.Op{Flags: uint32(o.Flags), Value: o.Value}
				}),
			}
		}),
	}
}

func (c *codec) unpackMatch(m *raftv1.Match) flowspec.Match {
	return flowspec.Match{
		Family: convertEnum[flowspec.Family](c, m.GetFamily(), raftv1.Family_name, "family"),
		Components: mapSlice(m.GetComponents(), func(v *raftv1.Component) flowspec.Component {
			t := convertInt[flowspec.ComponentType](c, v.GetType())
			if t < flowspec.DestinationPrefix || t > flowspec.FlowLabel {
				c.failUnknown("component type", t)
			}
			return flowspec.Component{
				Type: t, Prefix: c.unpackPrefix(v.GetPrefix()), Offset: convertInt[uint8](c, v.GetOffset()),
				Ops: mapSlice(v.GetOps(), func(o *raftv1.Op) flowspec.Op {
					return flowspec.Op{Flags: convertInt[flowspec.OpFlags](c, o.GetFlags()), Value: o.GetValue()}
				}),
			}
		}),
	}
}

func packReason(r reason.Reason) *raftv1.Reason {
	return &raftv1.Reason{Code: string(r.Code), Text: r.Text}
}

func unpackReason(r *raftv1.Reason) reason.Reason {
	return reason.Reason{Code: reason.Code(r.GetCode()), Text: r.GetText()}
}

func (c *codec) packAttack(a record.Attack) *raftv1.Attack {
	return &raftv1.Attack{
		Source: a.Source, AttackId: a.AttackID, Seq: a.Seq, Digest: packDigest(a.Digest),
		Mitigation: uint64(a.Mitigation), Ended: a.Ended, At: packTime(a.At),
		Targets: mapSlice(a.Targets, packPrefix), Vector: string(a.Vector), Confidence: a.Confidence, Unanswered: a.Unanswered,
		Signatures: c.packFields(&a.Signatures),
	}
}

func (c *codec) unpackAttack(a *raftv1.Attack) record.Attack {
	return record.Attack{
		Source: a.GetSource(), AttackID: a.GetAttackId(), Seq: a.GetSeq(), Digest: c.unpackDigest(a.GetDigest()),
		Mitigation: record.MitigationID(a.GetMitigation()), Ended: a.GetEnded(), At: c.unpackTime(a.GetAt()),
		Targets: c.unpackPrefixes(a.GetTargets()), Vector: attack.Vector(a.GetVector()), Confidence: a.GetConfidence(), Unanswered: a.GetUnanswered(),
		Signatures: unpackFields[record.AttackSignatures](c, a.GetSignatures()),
	}
}

func (c *codec) packResult(r policy.Result) *raftv1.Result {
	return &raftv1.Result{
		RequestId: string(r.RequestID), By: string(r.By), Digest: packDigest(r.Digest), Index: uint64(r.Index),
		At: packTime(r.At),
		Verdict: &raftv1.Verdict{
			Kind:       convertEnum[raftv1.VerdictKind](c, r.Verdict.Kind, raftv1.VerdictKind_name, "verdict"),
			Reason:     packReason(r.Verdict.Reason),
			Mitigation: uint64(r.Verdict.Mitigation),
			RetryAfter: packDuration(r.Verdict.RetryAfter),
			Approval:   uint64(r.Verdict.Approval),
			Omitted:    r.Verdict.Omitted,
		},
		Mitigations: mapSlice(r.Mitigations, func(id record.MitigationID) uint64 { return uint64(id) }),
	}
}

func (c *codec) unpackResult(r *raftv1.Result) policy.Result {
	v := r.GetVerdict()
	return policy.Result{
		RequestID: policy.RequestID(r.GetRequestId()), By: record.Principal(r.GetBy()), Digest: c.unpackDigest(r.GetDigest()),
		Index: record.Index(r.GetIndex()), At: c.unpackTime(r.GetAt()),
		Verdict: record.Verdict{
			Kind:       convertEnum[record.VerdictKind](c, v.GetKind(), raftv1.VerdictKind_name, "verdict"),
			Reason:     unpackReason(v.GetReason()),
			Mitigation: record.MitigationID(v.GetMitigation()),
			RetryAfter: c.unpackDuration(v.GetRetryAfter()),
			Approval:   record.ApprovalID(v.GetApproval()),
			Omitted:    v.GetOmitted(),
		},
		Mitigations: mapSlice(r.GetMitigations(), func(id uint64) record.MitigationID { return record.MitigationID(id) }),
	}
}
