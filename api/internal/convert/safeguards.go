package convert

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// consentAuto is the API name of the default value of a customer's "mitigation" setting, which
// allows automatic mitigation.
const consentAuto = "auto"

func parseMitigationConsent(s string) inventory.Consent {
	if s == consentAuto {
		return inventory.ConsentAuto
	}
	return inventory.Consent(s) // Package policy validates the value.
}

// parseSafeguardLimits converts the per-action limits, shares, rate limits and quarantine
// thresholds of a Safeguards document from their API form. It stores them in the argument out,
// which must already hold the defaults.
func (v *Violations) parseSafeguardLimits(out *inventory.Safeguards, in *pb.Safeguards) {
	out.Widest = inventory.WidestByAction{
		Discard:  v.parsePrefixLengths("widest.discard", in.GetWidest().GetDiscard()),
		Rate:     v.parsePrefixLengths("widest.rate", in.GetWidest().GetRate()),
		Redirect: v.parsePrefixLengths("widest.redirect", in.GetWidest().GetRedirect()),
		RTBH:     v.parsePrefixLengths("widest.rtbh", in.GetWidest().GetRtbh()),
		Mark:     v.parsePrefixLengths("widest.mark", in.GetWidest().GetMark()),
	}
	f := in.GetMinConfidence()
	out.MinConfidence = inventory.ConfidenceByAction{
		Discard: f.GetDiscard(), Rate: f.GetRate(), Redirect: f.GetRedirect(), RTBH: f.GetRtbh(), Mark: f.GetMark(),
	}
	if in.OperatorShare != nil {
		out.OperatorShare = in.GetOperatorShare()
	}
	if in.SourceShare != nil {
		out.SourceShare = in.GetSourceShare()
	}
	q := in.GetQuarantine()
	if q == nil {
		q = &pb.QuarantineThresholds{}
	}
	for _, n := range []struct {
		to   *int
		from *uint32
	}{
		{&out.MaxRules, in.MaxRules},
		{&out.MaxStartsPerMinute, in.MaxStartsPerMinute},
		{&out.MaxStartsPerMinutePerSource, in.MaxStartsPerMinutePerSource},
		{&out.MaxRulesPerMinute, in.MaxRulesPerMinute},
		{&out.Quarantine.WrongTargets, q.WrongTargets},
		{&out.Quarantine.SeqConflicts, q.SeqConflicts},
		{&out.Quarantine.TooFastMinutes, q.TooFastMinutes},
	} {
		if n.from != nil {
			*n.to = int(*n.from)
		}
	}
	if in.MaxStartsPerMinutePerSource == nil && out.MaxStartsPerMinute > 0 {
		// If only the overall limit is set, cap the default per-detector limit at half of it, so
		// that one detector's limit cannot exceed the overall limit.
		out.MaxStartsPerMinutePerSource = min(out.MaxStartsPerMinutePerSource, max(1, out.MaxStartsPerMinute/2))
	}
	if q.GetDuration() != nil {
		out.Quarantine.Duration = v.ParseDuration("quarantine.duration", q.GetDuration(), false)
	}
}

func (v *Violations) parsePrefixLengths(field string, in *pb.Widths) inventory.Widths {
	return inventory.Widths{
		IPv4: v.toUint8(field+".ipv4", in.GetIpv4(), "a prefix length, such as 24"),
		IPv6: v.toUint8(field+".ipv6", in.GetIpv6(), "a prefix length, such as 48"),
	}
}

// setSafeguardLimits copies the limits of a Safeguards document to its API message. It is the
// inverse of parseSafeguardLimits.
func setSafeguardLimits(out *pb.Safeguards, x *inventory.Safeguards) {
	w := &x.Widest
	out.Widest = &pb.WidestByAction{
		Discard: prefixLengthsProto(w.Discard), Rate: prefixLengthsProto(w.Rate), Redirect: prefixLengthsProto(w.Redirect), Rtbh: prefixLengthsProto(w.RTBH), Mark: prefixLengthsProto(w.Mark),
	}
	if *w == (inventory.WidestByAction{}) {
		out.Widest = nil
	}
	if f := x.MinConfidence; f != (inventory.ConfidenceByAction{}) {
		out.MinConfidence = &pb.ConfidenceByAction{Discard: f.Discard, Rate: f.Rate, Redirect: f.Redirect, Rtbh: f.RTBH, Mark: f.Mark}
	}
	number := func(n int) *uint32 { v := uint32(n); return &v }
	operators, source := x.OperatorShare, x.SourceShare
	out.OperatorShare, out.SourceShare = &operators, &source
	out.MaxRules, out.MaxRulesPerMinute = number(x.MaxRules), number(x.MaxRulesPerMinute)
	out.MaxStartsPerMinute, out.MaxStartsPerMinutePerSource = number(x.MaxStartsPerMinute), number(x.MaxStartsPerMinutePerSource)
	q := &x.Quarantine
	out.Quarantine = &pb.QuarantineThresholds{
		WrongTargets: number(q.WrongTargets), SeqConflicts: number(q.SeqConflicts), TooFastMinutes: number(q.TooFastMinutes),
		Duration: DurationProto(x.QuarantineFor()),
	}
}

func prefixLengthsProto(w inventory.Widths) *pb.Widths {
	if w == (inventory.Widths{}) {
		return nil
	}
	return &pb.Widths{Ipv4: uint32(w.IPv4), Ipv6: uint32(w.IPv6)}
}

// FreezeProto returns the API form of the cluster's current freeze, during which policies start no
// mitigations. It returns nil if the cluster is not frozen.
func FreezeProto(s *policy.State) *pb.Freeze {
	f, frozen := s.Frozen()
	if !frozen {
		return nil
	}
	return &pb.Freeze{By: string(f.By), Reason: f.Reason, Since: TimeProto(f.Since), Until: TimeProto(f.Until)}
}

// QuarantineProto converts the quarantine of a detector.
func QuarantineProto(q *record.Quarantine) *pb.Quarantine {
	return &pb.Quarantine{
		Detector: q.Source, By: string(q.By), Reason: q.Reason, Since: TimeProto(q.Since), Until: TimeProto(q.Until), Automatic: q.Automatic,
	}
}
