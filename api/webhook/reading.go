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
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// signalBuilder builds one signal from an item of a webhook body. An unreadable optional value is
// omitted and reported in the response, so that it does not cause an attack to be missed.
type reading struct {
	ctx  context.Context // context of the mapBody call
	m    *mapping
	vars map[string]any
	// fatal lists the problems that prevent the signal from being evaluated. warnings lists the
	// values that could not be read.
	list, left []reason.Violation
	// firstTarget is the first target prefix. All other prefixes must have the same address family.
	first netip.Prefix
}

// reject records a problem that prevents the signal from being evaluated.
func (r *reading) bad(field, problem, fix string) {
	r.list = append(r.list, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// warn records a value that could not be read.
func (r *reading) skip(field, problem, fix string) {
	r.left = append(r.left, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// rejectMissing rejects the signal because a required field has no value. It uses the field's
// warnings as the reason, or else reports the field as missing.
func (r *reading) need(field string) {
	before := len(r.list)
	for _, v := range r.left {
		if v.Field == field {
			r.list = append(r.list, v)
		}
	}
	if len(r.list) == before {
		r.bad(field, "it is missing", "post what the mapping expects")
	}
}

// result returns the finished signal with its warnings, or a malformed verdict if a fatal problem
// was recorded.
func (r *reading) thing(forms ...*pb.Signal) thing {
	if len(r.list) > 0 {
		return thing{malformed: api.MalformedVerdict(r.list)}
	}
	return thing{forms: forms, caution: r.caution()}
}

// warningText describes the values that were omitted from a signal that is still evaluated. It
// returns an empty string if there are none.
func (r *reading) caution() string {
	if len(r.left) == 0 {
		return ""
	}
	var parts []string
	for _, v := range r.left {
		parts = append(parts, v.Field+": "+v.Problem+", "+v.Fix)
	}
	return "judged by what can be read; " + strings.Join(parts, "; ")
}

// buildFromJSON builds a signal whose fields all come from the mapping. Without a mapped sequence
// number, it uses at in nanoseconds.
func (r *reading) generic(at time.Time) thing {
	s := &pb.Signal{AttackId: r.id(), Kind: r.kind(), Seq: r.seq(at)}
	if s.GetKind() != pb.SignalKind_SIGNAL_KIND_END {
		r.describe(s)
	}
	s.Drill = r.truth(fieldDrill)
	return r.thing(s)
}

// readAttackDetails sets the fields of s that describe the attack, such as its targets, vector and
// rates. End signals do not have these fields.
func (r *reading) describe(s *pb.Signal) {
	s.Targets = r.prefixes(fieldTargets, inventory.MaxTargets)
	if len(s.GetTargets()) == 0 {
		r.need(fieldTargets)
	}
	s.Vector = r.vector()
	s.Protocols = r.protocols()
	s.SourcePorts = r.ranges(fieldSourcePorts)
	s.DestinationPorts = r.ranges(fieldPorts)
	s.PacketLengths = r.ranges(fieldLengths)
	s.SourcePrefixes = r.prefixes(fieldSources, decide.MaxSourcePrefixes)
	r.narrow(s)
	r.analysis(s)
	s.BitsPerSecond = r.rate(fieldBits)
	s.PacketsPerSecond = r.rate(fieldPackets)
	s.Confidence = r.confidence()
	if at, ok := r.detected(); ok {
		s.DetectedAt = timestamppb.New(at)
	}
}

// rejectIfWidened rejects a signal whose vector matches all protocols if a field that would narrow
// the match was posted but none of its values could be read. The resulting rule would be much wider
// than the detector intended.
func (r *reading) narrow(s *pb.Signal) {
	if len(r.left) == 0 || len(r.m.vectors[attack.Vector(s.GetVector())].Protocols) > 0 {
		return
	}
	for _, part := range []struct {
		field string
		read  int
	}{
		{fieldProtocols, len(s.GetProtocols())},
		{fieldSourcePorts, len(s.GetSourcePorts())},
		{fieldPorts, len(s.GetDestinationPorts())},
		{fieldLengths, len(s.GetPacketLengths())},
		{fieldSources, len(s.GetSourcePrefixes())},
	} {
		if part.read == 0 && slices.ContainsFunc(r.left, func(v reason.Violation) bool { return v.Field == part.field }) {
			r.need(part.field)
		}
	}
}

// readKind returns the kind of the signal: start, update or end. It defaults to start if the
// mapping has no expression for the kind.
func (r *reading) kind() pb.SignalKind {
	if _, ok := r.m.of[fieldKind]; !ok {
		return pb.SignalKind_SIGNAL_KIND_START
	}
	text := r.text(fieldKind)
	switch strings.ToLower(text) {
	case "":
		r.need(fieldKind)
	case "start":
		return pb.SignalKind_SIGNAL_KIND_START
	case "update":
		return pb.SignalKind_SIGNAL_KIND_UPDATE
	case "end":
		return pb.SignalKind_SIGNAL_KIND_END
	default:
		r.bad(fieldKind, fmt.Sprintf("%q is not a kind of signal", spelling.Short(text)), "let it be start, update or end")
	}
	return pb.SignalKind_SIGNAL_KIND_UNSPECIFIED
}
