package convert

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ParseSignal converts a signal from the detector named source. It adds violations for values that an
// attack.Signal cannot represent, and for those that decide.CheckSignal rejects. The result is
// meaningless if there are violations.
func (v *Violations) ParseSignal(source string, in *pb.Signal) attack.Signal {
	out := attack.Signal{
		Source:   source,
		AttackID: in.GetAttackId(),
		Seq:      in.GetSeq(),
		// pb.SignalKind and attack.SignalKind use the same numbers.
		Kind:             attack.SignalKind(min(uint32(in.GetKind()), math.MaxUint8)),
		Targets:          v.ParsePrefixes("targets", in.GetTargets()),
		Vector:           attack.Vector(in.GetVector()),
		SourcePorts:      rangesFromProto(in.GetSourcePorts()),
		DestinationPorts: rangesFromProto(in.GetDestinationPorts()),
		PacketLengths:    rangesFromProto(in.GetPacketLengths()),
		SourcePrefixes:   v.ParsePrefixes("source_prefixes", in.GetSourcePrefixes()),
		BitsPerSecond:    in.GetBitsPerSecond(),
		PacketsPerSecond: in.GetPacketsPerSecond(),
		Confidence:       in.GetConfidence(),
		Drill:            in.GetDrill(),

		BaselineBitsPerSecond:    in.GetBaselineBitsPerSecond(),
		BaselinePacketsPerSecond: in.GetBaselinePacketsPerSecond(),
		Inseparable:              in.GetInseparable(),
		Explanation:              in.GetExplanation(),
		Revision:                 in.GetRevision(),
		Doubtful:                 in.GetDoubtful(),
		PartOf:                   in.GetPartOf(),
		RenewOnly:                in.GetRenewOnly(),
	}
	if problem := in.GetUnreadable(); problem != "" {
		v.Add("unreadable", attack.TruncateExplanation(problem), "correct the detector's message")
	}
	if in.GetListOnly() {
		out.Surge = true
		out.RenewOnly = false
	}
	if !v.rejectIfTooMany("exceeded_exceptions", len(in.GetExceededExceptions()), decide.MaxExceptions) {
		out.ExceededExceptions = in.GetExceededExceptions()
	}
	out.Proposal = v.parseProposal(in.GetProposal(), cmp.Or(space.FamilyOfFirst(out.Targets), flowspec.IPv4))
	for i, g := range in.GetSignatures()[:min(len(in.GetSignatures()), attack.MaxSignatures+1)] {
		out.Signatures = append(out.Signatures, attack.Signature{
			Match:       v.parseMatch(indexedField("signatures", i)+".match", g.GetMatch(), cmp.Or(space.FamilyOfFirst(out.Targets), flowspec.IPv4)),
			AttackShare: g.GetAttackShare(), LegitimateBitsPerSecond: g.GetLegitimateBitsPerSecond(),
			LegitimateShare: g.GetLegitimateShare().GetValue(), Measured: g.GetLegitimateShare() != nil,
		})
	}
	for i, n := range in.GetProtocols() {
		if n > math.MaxUint8 {
			v.Add(indexedField("protocols", i), fmt.Sprintf("protocol %d is above 255", n), "write an IP protocol number, such as 17 for UDP")
		}
		out.Protocols = append(out.Protocols, uint8(n))
	}
	if at := in.GetDetectedAt(); at != nil {
		if at.CheckValid() != nil {
			v.Add("detected_at", "it is not a valid time", "write a time between the years 1 and 9999")
		}
		out.DetectedAt = at.AsTime()
	}
	v.addPolicyViolations(decide.CheckSignal(&out))
	return out
}

// parseProposal converts the rules that a detector proposes, and returns nil if there is no
// proposal. It truncates the lists of matches and shares to one element more than their limits,
// which is enough for package policy to reject the proposal.
func (v *Violations) parseProposal(in *pb.Proposal, family flowspec.Family) *attack.Proposal {
	if in == nil {
		return nil
	}
	out := &attack.Proposal{
		LimitBitsPerSecond: in.GetLimitBitsPerSecond(),
		IngressRouters:     int(min(in.GetIngressRouters(), math.MaxInt32)),
		DeliveredWith:      in.GetDeliveredWith(),
		DeliveredWithout:   in.GetDeliveredWithout(),
		LegitimateShare:    in.GetLegitimateShare(),
		Separable:          in.GetSeparable(),
		MayBeLegitimate:    in.GetMayBeLegitimate(),
	}
	for _, share := range in.GetShares()[:min(len(in.GetShares()), attack.MaxLimitShares+1)] {
		// The error is ignored, because package policy rejects the resulting zero prefix.
		prefix, _ := netip.ParsePrefix(share.GetPrefix())
		out.Shares = append(out.Shares, attack.LimitShare{Prefix: prefix.Masked(), Share: share.GetShare()})
	}
	for i, text := range in.GetMatches()[:min(len(in.GetMatches()), attack.MaxProposed+1)] {
		out.Matches = append(out.Matches, v.parseMatch(indexedField("proposal.matches", i), text, family))
	}
	return out
}

// rangesFromProto converts port or packet length ranges from their API form. A range whose high end is 0
// contains only its low value.
func rangesFromProto(list []*pb.Range) []flowspec.Range {
	var out []flowspec.Range
	for _, r := range list {
		out = append(out, flowspec.Range{Lo: uint64(r.GetLow()), Hi: uint64(cmp.Or(r.GetHigh(), r.GetLow()))})
	}
	return out
}

// VerdictProto converts the verdict on a signal or request to its API form.
func VerdictProto(in record.Verdict) *pb.Verdict {
	out := &pb.Verdict{
		Code:       string(in.Reason.Code),
		Text:       display.RoundRates(in.Reason.Text),
		Mitigation: FormatID(in.Mitigation),
		Kind:       verdictKind(in.Kind),
		Approval:   approvalIDText(in),
	}
	if in.Kind == record.Retry {
		out.RetryAfter = DurationProto(in.RetryAfter)
	}
	return out
}

func verdictKind(k record.VerdictKind) pb.VerdictKind {
	switch k {
	case record.Mitigated:
		return pb.VerdictKind_VERDICT_KIND_MITIGATED
	case record.Merged:
		return pb.VerdictKind_VERDICT_KIND_MERGED
	case record.Observed:
		return pb.VerdictKind_VERDICT_KIND_OBSERVED
	case record.Ended:
		return pb.VerdictKind_VERDICT_KIND_ENDED
	case record.Refused:
		return pb.VerdictKind_VERDICT_KIND_REFUSED
	case record.Retry:
		return pb.VerdictKind_VERDICT_KIND_RETRY
	case record.AwaitsApproval:
		return pb.VerdictKind_VERDICT_KIND_PENDING
	default:
		return pb.VerdictKind_VERDICT_KIND_UNSPECIFIED
	}
}
