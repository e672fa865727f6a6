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

// reading is the making of one signal. An attack is not lost for a value that it can be judged without: such a value is
// left out, and the answer says so.
type reading struct {
	ctx  context.Context // of the call of read that made it
	m    *mapping
	vars map[string]any
	// list is what keeps the signal from being judged, left what could not be read.
	list, left []reason.Violation
	// first is the first target: all other prefixes are of its family.
	first netip.Prefix
}

// bad notes what keeps the signal from being judged.
func (r *reading) bad(field, problem, fix string) {
	r.list = append(r.list, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// skip notes what could not be read.
func (r *reading) skip(field, problem, fix string) {
	r.left = append(r.left, reason.Violation{Field: field, Problem: problem, Fix: fix})
}

// need says that there is no signal without a value of the field, which could not be read, or is missing.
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

func (r *reading) thing(forms ...*pb.Signal) thing {
	if len(r.list) > 0 {
		return thing{malformed: api.MalformedVerdict(r.list)}
	}
	return thing{forms: forms, caution: r.caution()}
}

// caution says what could not be read of a signal that is judged all the same.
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

// generic reads a signal of which the mapping says everything. Without a number of its own it has the time in ns.
func (r *reading) generic(at time.Time) thing {
	s := &pb.Signal{AttackId: r.id(), Kind: r.kind(), Seq: r.seq(at)}
	if s.GetKind() != pb.SignalKind_SIGNAL_KIND_END {
		r.describe(s)
	}
	s.Drill = r.truth(fieldDrill)
	return r.thing(s)
}

// describe reads what an attack is; an end says nothing of that.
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

// narrow refuses a signal whose vector stands for all packets to the targets, when nothing could be read of what would have
// narrowed them: the rule would be far wider than the detector meant.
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

// kind reads where in the attack the signal stands: a start unless the mapping says otherwise.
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
