package webhook

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// signalBuilder builds one signal from an item of a webhook body. An unreadable optional value is
// omitted and reported in the response, so that it does not cause an attack to be missed.
type signalBuilder struct {
	ctx  context.Context // context of the mapBody call
	m    *mapping
	vars map[string]any
	// The field fatal lists the problems that prevent the signal from being evaluated. The field
	// warnings lists the values that could not be read.
	fatal, warnings []reason.Violation
	// widening lists those warnings without whose values the rule would be wider than intended.
	widening []reason.Violation
	// firstTarget is the first target prefix. All other prefixes must have the same address family.
	firstTarget netip.Prefix
}

// reject records a problem that prevents the signal from being evaluated.
func (r *signalBuilder) reject(field, problem, fix string) {
	r.fatal = append(r.fatal, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// warn records a value that could not be read.
func (r *signalBuilder) warn(field, problem, fix string) {
	r.warnings = append(r.warnings, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// rejectMissing rejects the signal because a required field has no value. It uses the field's
// warnings as the reason, or else reports the field as missing.
func (r *signalBuilder) rejectMissing(field string) {
	before := len(r.fatal)
	for _, v := range r.warnings {
		if v.Field == field {
			r.fatal = append(r.fatal, v)
		}
	}
	if len(r.fatal) == before {
		r.reject(field, "it is missing", "send a body that matches the webhook's mapping")
	}
}

// result returns the finished signal with its warnings, or a malformed verdict if a fatal problem
// was recorded. If an omitted value would widen the rule, it returns both: the sender is told of its
// mistake, and the attack is reported so that it gets no rule and pages.
func (r *signalBuilder) result(forms ...*pb.Signal) mappedSignal {
	if len(r.fatal) > 0 {
		return mappedSignal{malformed: api.MalformedVerdict(r.fatal)}
	}
	if len(r.widening) > 0 {
		verdict := api.MalformedVerdict(r.widening)
		for _, s := range forms {
			s.Unreadable, s.RenewOnly = verdict.GetText(), true
		}
		return mappedSignal{attempts: forms, malformed: verdict}
	}
	return mappedSignal{attempts: forms, caution: r.warningText()}
}

// warningText describes the values that were omitted from a signal that is still evaluated. It
// returns an empty string if there are none.
func (r *signalBuilder) warningText() string {
	if len(r.warnings) == 0 {
		return ""
	}
	var parts []string
	for _, v := range r.warnings {
		parts = append(parts, v.Field+": "+v.Problem+", "+v.Fix)
	}
	return "the signal was evaluated despite invalid values; " + strings.Join(parts, "; ")
}

// buildFromJSON builds a signal whose fields all come from the mapping. If the mapping yields no
// sequence number, the given time in Unix nanoseconds is used as one.
func (r *signalBuilder) buildFromJSON(at time.Time) mappedSignal {
	s := &pb.Signal{AttackId: r.readAttackID(), Kind: r.readKind(), Seq: r.readSeq(at)}
	if s.GetKind() != pb.SignalKind_SIGNAL_KIND_END {
		r.readAttackDetails(s)
	}
	s.Drill = r.readBool(fieldDrill)
	return r.result(s)
}

// readAttackDetails sets the fields of s that describe the attack, such as its targets, vector and
// rates. End signals do not have these fields.
func (r *signalBuilder) readAttackDetails(s *pb.Signal) {
	s.Targets = r.readPrefixes(fieldTargets, inventory.MaxTargets)
	if len(s.GetTargets()) == 0 {
		r.rejectMissing(fieldTargets)
	}
	s.Vector = r.readVector()
	s.Protocols = r.readProtocols()
	s.SourcePorts = r.readRanges(fieldSourcePorts)
	s.DestinationPorts = r.readRanges(fieldPorts)
	s.PacketLengths = r.readRanges(fieldLengths)
	s.SourcePrefixes = r.readPrefixes(fieldSources, decide.MaxSourcePrefixes)
	r.findWideningOmissions(s)
	r.readAnalysis(s)
	s.BitsPerSecond = r.readRate(fieldBits)
	s.PacketsPerSecond = r.readRate(fieldPackets)
	s.Confidence = r.readConfidence()
	if at, ok := r.readDetectedAt(); ok {
		s.DetectedAt = timestamppb.New(at)
	}
}

// findWideningOmissions records the warnings about each field that should narrow the rule, and was
// posted but has no readable value.
func (r *signalBuilder) findWideningOmissions(s *pb.Signal) {
	protocols := r.m.vectors[attack.Vector(s.GetVector())].Protocols
	hasPorts := len(protocols) == 0 || slices.Contains(protocols, attack.ProtoTCP) || slices.Contains(protocols, attack.ProtoUDP)
	for _, part := range []struct {
		field string
		lost  bool
	}{
		{fieldProtocols, len(s.GetProtocols()) == 0 && len(protocols) != 1},
		{fieldSourcePorts, len(s.GetSourcePorts()) == 0 && hasPorts},
		{fieldPorts, len(s.GetDestinationPorts()) == 0 && hasPorts},
		{fieldLengths, len(s.GetPacketLengths()) == 0},
		{fieldSources, len(s.GetSourcePrefixes()) == 0},
	} {
		for _, v := range r.warnings {
			if part.lost && v.Field == part.field {
				r.widening = append(r.widening, v)
			}
		}
	}
}

// readKind returns the kind of the signal: start, update or end. It defaults to start if the
// mapping has no expression for the kind.
func (r *signalBuilder) readKind() pb.SignalKind {
	if _, ok := r.m.programs[fieldKind]; !ok {
		return pb.SignalKind_SIGNAL_KIND_START
	}
	text := r.readString(fieldKind)
	switch strings.ToLower(text) {
	case "":
		r.rejectMissing(fieldKind)
	case "start":
		return pb.SignalKind_SIGNAL_KIND_START
	case "update":
		return pb.SignalKind_SIGNAL_KIND_UPDATE
	case "end":
		return pb.SignalKind_SIGNAL_KIND_END
	default:
		r.reject(fieldKind, fmt.Sprintf("%q is not a valid signal kind", spelling.Short(text)), "use start, update or end")
	}
	return pb.SignalKind_SIGNAL_KIND_UNSPECIFIED
}
