package incident

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// OptionalFloat converts a rate or share to an optional protobuf field. It returns nil if v is
// Unknown.
func OptionalFloat(v float64) *float64 {
	if v >= 0 {
		return &v
	}
	return nil
}

// FloatOrUnknown returns the value of an optional protobuf field, or Unknown if v is nil.
func FloatOrUnknown(v *float64) float64 {
	if v == nil {
		return Unknown
	}
	return *v
}

// Proto converts the estimate to its protobuf message.
func (e *Effect) Proto() *pb.Effect {
	return &pb.Effect{
		Unknown: e.NoAttack, LegitimateUnknown: e.NoLegitimate, AsOf: TimeProto(e.At),
		AttackBitsPerSecond: OptionalFloat(e.Bits), AttackPacketsPerSecond: OptionalFloat(e.Packets),
		MatchedShare: OptionalFloat(e.Matched), PassedShare: OptionalFloat(e.Passed), PassedVector: string(e.PassedVector),
		PassedBitsPerSecond: OptionalFloat(e.PassedBits), DroppedBitsPerSecond: OptionalFloat(e.DroppedBits),
		LegitimateBitsPerSecond: OptionalFloat(e.LegitimateBits), LegitimateLostShare: OptionalFloat(e.Lost),
		Service: e.Service, ServiceLostShare: OptionalFloat(e.ServiceLost),
		DoubtfulBitsPerSecond: e.Doubtful, Contradiction: e.Contradiction, Overblocks: e.Overblocks, Paused: e.Paused, Unconfirmed: e.Unconfirmed,
		ForwardingStatus: e.ForwardingStatus, Stopped: e.Stopped, Leaks: e.Leaks, Harms: e.Harms,
		StoppedBy: formatMitigationID(e.StoppedBy), HarmedBy: formatMitigationID(e.HarmedBy), Line: e.Line,
		Health: string(e.Health), Settling: e.Settling, QuietSince: TimeProto(e.QuietSince), Bypassed: e.Bypassed, LineBitsPerSecond: e.LineBits,
		IngressUnknown: e.IngressUnknown,
	}
}

// LineProto converts the assessment of a customer's line to its protobuf message.
func LineProto(a congestion.Assessment) *pb.Line {
	out := &pb.Line{State: string(a.State), Source: string(a.Source), CapacityBitsPerSecond: a.Capacity.Bits, CapacitySource: string(a.Capacity.Source)}
	if a.Probes.Sent > 0 {
		out.ProbeLossShare = new(a.Probes.Loss())
	}
	if a.Probes.Sent > a.Probes.Lost {
		out.ProbeDelay = durationpb.New(a.Probes.Delay)
	}
	return out
}

// EffectFrom is the inverse of Effect.Proto. The argument must not be nil.
func EffectFrom(in *pb.Effect) *Effect {
	e := &Effect{
		NoAttack: in.GetUnknown(), NoLegitimate: in.GetLegitimateUnknown(), Cause: ParseMissingCause(in.GetUnknown()),
		Bits: FloatOrUnknown(in.AttackBitsPerSecond), Packets: FloatOrUnknown(in.AttackPacketsPerSecond),
		Matched: FloatOrUnknown(in.MatchedShare), Passed: FloatOrUnknown(in.PassedShare), PassedVector: attack.Vector(in.GetPassedVector()),
		PassedBits: FloatOrUnknown(in.PassedBitsPerSecond), DroppedBits: FloatOrUnknown(in.DroppedBitsPerSecond),
		LegitimateBits: FloatOrUnknown(in.LegitimateBitsPerSecond), Lost: FloatOrUnknown(in.LegitimateLostShare),
		Service: in.GetService(), ServiceLost: FloatOrUnknown(in.ServiceLostShare),
		Doubtful: in.GetDoubtfulBitsPerSecond(), Contradiction: in.GetContradiction(), Overblocks: in.GetOverblocks(), Paused: in.GetPaused(),
		Unconfirmed:      in.GetUnconfirmed(),
		ForwardingStatus: in.GetForwardingStatus(), Stopped: in.GetStopped(), Leaks: in.GetLeaks(), Harms: in.GetHarms(),
		StoppedBy: parseMitigationID(in.GetStoppedBy()), HarmedBy: parseMitigationID(in.GetHarmedBy()), Line: in.GetLine(),
		Health: Health(in.GetHealth()), Settling: in.GetSettling(), QuietSince: TimeFrom(in.GetQuietSince()),
		Bypassed: in.GetBypassed(), LineBits: in.GetLineBitsPerSecond(), IngressUnknown: in.GetIngressUnknown(),
	}
	if in.GetAsOf() != nil {
		e.At = in.GetAsOf().AsTime()
	}
	return e
}

// proto converts the report to a protobuf message, without any state of its mitigation.
func (a *SignalRecord) proto() *pb.Attack {
	out := &pb.Attack{
		Source: a.Source, AttackId: a.ID, Customer: string(a.Customer), Vector: string(a.Vector), TargetCount: uint32(a.TargetCount), Explanation: a.Explanation,
		BitsPerSecond: a.Bits, PacketsPerSecond: a.Packets, FirstReported: TimeProto(a.First), LastReported: TimeProto(a.Last),
		PeakBitsPerSecond: a.Peak, Confidence: a.Confidence, PartOf: a.PartOf, Signatures: a.Signatures, Proposal: proposalProto(a.Proposal),
		NeedsPerson: a.NeedsPerson, Contradiction: a.Contradiction, MeasuredCapacityBitsPerSecond: a.MeasuredCapacity,
		Transits: a.Transits,
	}
	if a.ObserveMode {
		out.SignatureEffect = signatureEffectProto(a.SignatureEffect)
	}
	if a.Link.IsValid() {
		out.Link = a.Link.String()
	}
	for _, t := range a.Targets {
		out.Targets = append(out.Targets, t.String())
	}
	return out
}

func proposalProto(p *Proposal) *pb.Proposal {
	if p == nil {
		return nil
	}
	return &pb.Proposal{
		Matches: p.Matches, LimitBitsPerSecond: p.Limit, IngressRouters: uint32(p.IngressRouters),
		DeliveredWith: p.DeliveredWith, DeliveredWithout: p.DeliveredWithout, LegitimateShare: p.LegitimateShare,
	}
}

func proposalFrom(p *pb.Proposal) *Proposal {
	if p == nil {
		return nil
	}
	return &Proposal{
		Matches: p.GetMatches(), Limit: p.GetLimitBitsPerSecond(), IngressRouters: int(p.GetIngressRouters()),
		DeliveredWith: p.GetDeliveredWith(), DeliveredWithout: p.GetDeliveredWithout(), LegitimateShare: p.GetLegitimateShare(),
	}
}

func signatureEffectProto(e *SignatureEffect) *pb.SignatureEffect {
	if e == nil {
		return nil
	}
	return &pb.SignatureEffect{AttackShare: e.AttackShare, LegitimateShare: OptionalFloat(e.LegitimateShare)}
}

func signatureEffectFrom(e *pb.SignatureEffect) *SignatureEffect {
	if e == nil {
		return nil
	}
	out := &SignatureEffect{AttackShare: e.GetAttackShare(), LegitimateShare: Unknown}
	if e.LegitimateShare != nil {
		out.LegitimateShare = e.GetLegitimateShare()
	}
	return out
}

// Proto converts the attack to the message that attack lists show. It does not set the incident ID
// or the request that starts the prepared rules.
func (row *MergedAttack) Proto(s *policy.State) *pb.Attack {
	out := row.proto()
	out.CustomerName, _ = ownerName(s, row.Customer)
	out.State = pb.AttackState(row.State)
	out.Mitigation = formatMitigationID(row.Mitigation)
	out.WhyCode = string(row.Why.Code)
	out.Why = display.RoundRates(row.Why.Text)
	if row.Share >= 0 && row.Bits > 0 && !row.Estimated {
		out.ThroughBitsPerSecond = new(row.Bits * row.Share)
	}
	out.PeakBitsPerSecond = max(row.Peak, row.Inbound)
	out.Effect = row.Effect.Proto()
	out.Hit = row.Hit
	out.Harmless = row.Harmless
	out.Estimated = row.Estimated
	verdict := row.DeriveStatus()
	out.Status = verdict.Status
	out.Assessment = row.buildAssessment(verdict)
	if !row.isQuiet() {
		out.InboundBitsPerSecond = row.Inbound
	}
	out.PassedShare = OptionalFloat(row.Share)
	for _, id := range row.Mitigations {
		out.Mitigations = append(out.Mitigations, formatMitigationID(id))
	}
	for _, report := range row.Reports {
		out.AttackIds = appendUnique(out.GetAttackIds(), report.ID)
	}
	out.Detectors = row.Detectors
	out.Doubtful = row.Why.Code == reason.Doubtful || row.Why.Code == UnverifiedCode
	out.ObserveMode = row.Why.Code == ObserveModeCode
	out.Infrastructure = row.TargetsInfrastructure()
	out.ProviderRequest = row.providerRequest(s)
	out.Proposal = nil
	if len(row.Mitigations) > 0 { // Observe mode began while the attack was already mitigated.
		out.Signatures = nil
		out.SignatureEffect = nil
	}
	if row.Prepared != nil {
		prepared := row.Prepared.proto()
		out.Proposal = prepared.GetProposal()
		out.Signatures = prepared.GetSignatures()
		out.SignatureEffect = prepared.GetSignatureEffect()
	}
	return out
}

// ReplicationProto converts the report to the message that the leader sends to its followers.
func (a *SignalRecord) ReplicationProto() *pb.ReportedAttack {
	one := a.proto()
	one.Mitigation = formatMitigationID(a.Verdict.Mitigation)
	one.WhyCode = string(a.Verdict.Reason.Code)
	one.Why = a.Verdict.Reason.Text
	one.ObserveMode = a.ObserveMode
	one.Infrastructure = a.ObservedInfrastructure
	if len(a.Unlisted) > 0 {
		// Between nodes, Prepared carries only the additional targets of the prepared rules.
		one.Prepared = &pb.StartRequest{Targets: formatPrefixes(a.Unlisted)}
	}
	return &pb.ReportedAttack{
		Attack: one, Verdict: pb.VerdictKind(a.Verdict.Kind), Unseen: a.ReportedEnded, OmittedSignatures: a.Verdict.Omitted,
		AllVectors: a.AllVectors, Doubtful: a.Doubtful, Harmful: a.Harmful, OutrunsRules: a.OutrunsRules, Refined: a.Refined, Measured: TimeProto(a.Measured),
		Matches: a.Matches,
	}
}

// SignalRecordFrom is the inverse of SignalRecord.ReplicationProto. It returns an error if a target
// or the link is not a valid prefix.
func SignalRecordFrom(r *pb.ReportedAttack) (*SignalRecord, error) {
	in := r.GetAttack()
	a := &SignalRecord{
		Key: Key{Source: in.GetSource(), ID: in.GetAttackId()}, Customer: inventory.CustomerID(in.GetCustomer()),
		First: in.GetFirstReported().AsTime(), Last: in.GetLastReported().AsTime(), Measured: TimeFrom(r.GetMeasured()),
		Vector: attack.Vector(in.GetVector()), Bits: in.GetBitsPerSecond(), Packets: in.GetPacketsPerSecond(), Peak: in.GetPeakBitsPerSecond(),
		Targets: ParsePrefixes(in.GetTargets()), Unlisted: ParsePrefixes(in.GetPrepared().GetTargets()), TargetCount: int(in.GetTargetCount()),
		Explanation: in.GetExplanation(), Confidence: in.GetConfidence(), PartOf: in.GetPartOf(), ReportedEnded: r.GetUnseen(),
		Signatures: in.GetSignatures(), Proposal: proposalFrom(in.GetProposal()), SignatureEffect: signatureEffectFrom(in.GetSignatureEffect()),
		Transits: in.GetTransits(), Matches: r.GetMatches(),
		Facts: Facts{
			ObserveMode: in.GetObserveMode(), AllVectors: r.GetAllVectors(), Doubtful: r.GetDoubtful(), Harmful: r.GetHarmful(),
			NeedsPerson: in.GetNeedsPerson(), OutrunsRules: r.GetOutrunsRules(), Refined: r.GetRefined(),
			Contradiction: in.GetContradiction(), MeasuredCapacity: in.GetMeasuredCapacityBitsPerSecond(),
		},
		Verdict: record.Verdict{
			Kind: record.VerdictKind(r.GetVerdict()), Reason: reason.Reason{Code: reason.Code(in.GetWhyCode()), Text: in.GetWhy()},
			Mitigation: parseMitigationID(in.GetMitigation()), Omitted: r.GetOmittedSignatures(),
		},
	}
	a.ObservedInfrastructure = in.GetInfrastructure()
	var err error
	a.Link, err = netip.ParsePrefix(in.GetLink())
	badLink := err != nil && in.GetLink() != ""
	badTarget := len(a.Targets)+len(a.Unlisted) < len(in.GetTargets())+len(in.GetPrepared().GetTargets())
	if badLink || badTarget {
		return nil, fmt.Errorf("cannot read the report %q: a target or its link is not a valid prefix", a.ID)
	}
	return a, nil
}

// Proto converts the point to its protobuf message.
func (p Point) Proto() *pb.TrafficPoint {
	return &pb.TrafficPoint{Arrives: OptionalFloat(p.Arrives), Through: OptionalFloat(p.Through)}
}

// PointFrom is the inverse of Point.Proto. If p is nil, both rates are Unknown.
func PointFrom(p *pb.TrafficPoint) Point {
	if p == nil {
		return Point{Unknown, Unknown}
	}
	return Point{FloatOrUnknown(p.Arrives), FloatOrUnknown(p.Through)}
}

// TimeProto converts t to a protobuf timestamp. It returns nil for the zero time.
func TimeProto(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// TimeFrom is the inverse of TimeProto.
func TimeFrom(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// ParsePrefixes parses texts as IP prefixes, and skips those that are invalid.
func ParsePrefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range texts {
		if p, err := netip.ParsePrefix(text); err == nil {
			out = append(out, p)
		}
	}
	return out
}

func formatPrefixes(prefixes []netip.Prefix) []string {
	var out []string
	for _, p := range prefixes {
		out = append(out, p.String())
	}
	return out
}

// formatMitigationID formats an ID such as "M7". It returns "" for 0.
func formatMitigationID(id record.MitigationID) string {
	if id == 0 {
		return ""
	}
	return "M" + strconv.FormatUint(uint64(id), 10)
}

// parseMitigationID is the inverse of formatMitigationID.
func parseMitigationID(text string) record.MitigationID {
	// Empty or invalid text yields 0.
	id, _ := strconv.ParseUint(strings.TrimPrefix(text, "M"), 10, 64)
	return record.MitigationID(id)
}
