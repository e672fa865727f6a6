package convert

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// modeAuto is the API name of a policy's default mode.
const modeAuto = "auto"

func policyFromProto(v *Violations, in *pb.Policy) *inventory.Policy {
	out := &inventory.Policy{
		Name:           in.GetName(),
		Priority:       int(in.GetPriority()),
		Sources:        slices.Clone(in.GetSources()),
		Tags:           slices.Clone(in.GetTags()),
		MinRate:        v.parseOptionalBitRate("min_rate", in.GetMinRate()),
		MinPackets:     v.parseOptionalPacketRate("min_packets", in.GetMinPackets()),
		MinConfidence:  in.GetMinConfidence(),
		When:           in.GetWhen(),
		MaxMatches:     int(in.GetMaxMatches()),
		MaxMitigations: int(in.GetMaxMitigations()),
		MaxPerHour:     int(in.GetMaxPerHour()),
		Quorum:         int(in.GetQuorum()),
		Aggregate:      v.parseAggregate(in.GetAggregate()),
		Action:         v.parsePolicyAction(in),
		Ladder:         v.parseSteps(in.GetLadder()),
		Quiet:          v.durationOrZero("quiet", in.GetQuiet()),
		Relax:          parseDeescalation(in.GetRelax()),
		Lifetime:       v.ParseDuration("lifetime", in.GetLifetime(), false),
		Groups:         slices.Clone(in.GetGroups()),
		MaxCollateral:  in.GetMaxCollateral(),
		Require:        inventory.Requirement(in.GetRequire()),
		TrustHints:     in.GetTrustHints(),
		CapacityShare:  in.GetCapacityShare(),
	}
	out.Mode = parseMode(in.GetMode())
	for _, s := range in.GetVectors() {
		out.Vectors = append(out.Vectors, attack.Vector(s))
	}
	for _, s := range in.GetCustomers() {
		out.Customers = append(out.Customers, inventory.CustomerID(s))
	}
	for _, s := range in.GetMatchOn() {
		out.MatchOn = append(out.MatchOn, inventory.Hint(s))
	}
	return out
}

// parseOptionalBitRate parses a rate in bits or bytes per second, and adds a violation for a packet
// rate. It returns 0 if s is empty.
func (v *Violations) parseOptionalBitRate(field, s string) flowspec.BytesPerSecond {
	if s == "" {
		return 0
	}
	r, packets, ok := v.parseRate(field, s, spelling.Bits)
	if ok && packets > 0 {
		v.Add(field, Quote(s)+" is a packet rate", "write a bit rate, such as 500Mbps")
	}
	return r
}

// parseOptionalPacketRate parses a rate in packets per second, and adds a violation for any other
// unit. It returns 0 if s is empty.
func (v *Violations) parseOptionalPacketRate(field, s string) flowspec.PacketsPerSecond {
	if s == "" {
		return 0
	}
	bytes, r, ok := v.parseRate(field, s, spelling.Packets)
	if ok && bytes > 0 {
		v.Add(field, Quote(s)+" is not a packet rate", "write a packet rate such as 100kpps")
	}
	return r
}

func policyProto(x *inventory.Policy) *pb.Policy {
	out := &pb.Policy{
		Name: x.Name, Priority: int32(x.Priority), Sources: x.Sources, Tags: x.Tags, MinConfidence: x.MinConfidence, When: x.When,
		Mode: string(x.Mode), MaxMatches: uint32(x.MaxMatches), MaxMitigations: uint32(x.MaxMitigations), MaxPerHour: uint32(x.MaxPerHour), Quorum: uint32(x.Quorum),
		Ladder: stepsProto(x.Ladder), Groups: x.Groups, MaxCollateral: x.MaxCollateral,
		Require: string(x.Require), TrustHints: x.TrustHints, CapacityShare: x.CapacityShare,
	}
	if len(x.Ladder) == 0 && x.Require != inventory.RequireProposal {
		out.Action = ActionProto(x.Action)
	}
	out.Relax = string(x.Relax)
	out.Aggregate = aggregateProto(x.Aggregate)
	if x.Quiet != 0 {
		out.Quiet = DurationProto(x.Quiet)
	}
	if x.MinRate != 0 {
		out.MinRate = rateText(x.MinRate)
	}
	if x.MinPackets != 0 {
		out.MinPackets = rateText(x.MinPackets)
	}
	if x.Lifetime != 0 {
		out.Lifetime = DurationProto(x.Lifetime)
	}
	for _, s := range x.Vectors {
		out.Vectors = append(out.Vectors, string(s))
	}
	for _, s := range x.Customers {
		out.Customers = append(out.Customers, string(s))
	}
	for _, s := range x.MatchOn {
		out.MatchOn = append(out.MatchOn, string(s))
	}
	return out
}

func nearMissesProto(list []record.NearMiss) []*pb.NearMiss {
	var out []*pb.NearMiss
	for _, n := range list {
		out = append(out, &pb.NearMiss{Policy: n.Policy, Why: n.Why})
	}
	return out
}
