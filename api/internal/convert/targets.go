package convert

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A page of targets ends when it reaches either of these limits. Both keep it far below the maximum
// gRPC message size.
const (
	targetsPerPage     = 10_000
	maxTargetPageBytes = 1 << 20
)

// exceptionLead is how long before its start an exception is sent to collectors. It covers their
// polling interval, and is kept short because older collectors apply an exception immediately.
const exceptionLead = time.Minute

// Targets returns one page of the inventory data for the detector named source: the customers'
// prefixes, capacities, detection settings and exceptions. The first page also has the routers'
// limits and the protected space. Detectors see no other part of the inventory.
func Targets(st *policy.State, source, pageToken string) *pb.ListTargetsResponse {
	out := &pb.ListTargetsResponse{
		UnsupportedIpv4: componentNumbers(st.UnsupportedComponents(flowspec.IPv4)),
		UnsupportedIpv6: componentNumbers(st.UnsupportedComponents(flowspec.IPv6)),
		Level:           uint32(st.Level()),
	}
	if pageToken == "" {
		for _, limits := range decide.RouterLimitsOf(st, source) {
			out.Routers = append(out.Routers, routerLimitsProto(st, limits))
		}
		out.Infrastructure, out.Protected = protectedSpace(st)
		out.Aggregates = PrefixText(st.Aggregates())
		var settings inventory.Detection
		if own, ok := st.Detector(source); ok {
			settings = own.Detection
		}
		settings.Mode = st.DetectorMode(source)
		out.Detection = detectionProto(&settings)
		out.LegacyConfidence = slices.ContainsFunc(decide.AboveFloodConfidence(st, source), st.HasLegacyConfidence)
	}
	exceptions := map[inventory.CustomerID][]*pb.Exception{}
	for x := range st.Exceptions(st.At()) {
		if x.From.After(st.At().Add(exceptionLead)) {
			continue
		}
		one := ExceptionProto(x)
		one.By = ""
		one.Reason = ""
		exceptions[x.Customer] = append(exceptions[x.Customer], one)
	}
	size := proto.Size(out)
	for c := range st.Customers() {
		if string(c.ID) < pageToken {
			continue
		}
		if size > maxTargetPageBytes || len(out.GetTargets()) == targetsPerPage {
			out.NextPageToken = string(c.ID)
			break
		}
		target := targetProto(c, st.CustomerMode(c))
		target.Exceptions = exceptions[c.ID]
		out.Targets = append(out.Targets, target)
		size += proto.Size(target)
	}
	return out
}

func targetProto(c *inventory.Customer, mode inventory.DetectionMode) *pb.DetectionTarget {
	settings := c.Detection
	settings.Mode = mode
	out := &pb.DetectionTarget{
		Customer:                  string(c.ID),
		Prefixes:                  PrefixText(c.Official),
		CapacityBitsPerSecond:     8 * float64(c.Capacity),
		CapacityPacketsPerSecond:  float64(c.PacketCapacity),
		CapacityNewFlowsPerSecond: float64(c.ConnectionCapacity),
		Circuit:                   c.Circuit.Name,
		CircuitBitsPerSecond:      8 * float64(c.Circuit.Capacity),
		Detection:                 detectionProto(&settings),
	}
	for _, l := range c.Links {
		out.Links = append(out.Links, l.Prefix.String())
	}
	for _, p := range c.Ports {
		if p.SFlow != "" {
			out.Ports = append(out.Ports, &pb.CustomerPort{Sflow: p.SFlow, Interface: p.Interface})
		}
	}
	for _, service := range c.Services {
		match := flowspec.Proto(service.Protocol).String()
		if len(service.Ports) > 0 {
			match += " " + flowspec.Ports(flowspec.DestinationPort, service.Ports...).String()
		}
		if !slices.Contains(out.GetServices(), match) {
			out.Services = append(out.Services, match)
		}
	}
	return out
}

// protectedSpace returns the protected prefixes in two lists. The first holds the blocks of the
// network's own infrastructure. The second holds the other protected blocks and the built-in
// protected prefixes. Individual customer links are in neither.
func protectedSpace(st *policy.State) (infrastructure, others []string) {
	for doc := range st.Documents(inventory.KindProtectedBlock) {
		block, ok := doc.(*inventory.ProtectedBlock)
		switch {
		case !ok:
		case block.IsInfrastructure():
			infrastructure = append(infrastructure, PrefixText(block.Prefixes)...)
		default:
			others = append(others, PrefixText(block.Prefixes)...)
		}
	}
	for _, builtIn := range inventory.BuiltInProtected() {
		others = append(others, builtIn.Prefix.String())
	}
	return infrastructure, others
}

func routerLimitsProto(st *policy.State, in decide.RouterLimits) *pb.RouterLimits {
	out := &pb.RouterLimits{
		Profile:         in.Router.Profile,
		ExtraComponents: componentNumbers(in.Router.ExtraComponents()),
		Ipv4:            in.Router.Speaks(flowspec.IPv4),
		Ipv6:            in.Router.Speaks(flowspec.IPv6),
	}
	if document := ProfileRestrictions(st, in.Router.Profile); document != nil {
		out.Profile = document.GetBase() // Older collectors know only the built-in base profiles.
		out.Restrictions = document
	}
	if in.Rules != decide.NoLimit {
		out.Rules = wrapperspb.UInt32(uint32(in.Rules))
	}
	if in.Entries != decide.NoLimit {
		out.Entries = wrapperspb.UInt32(uint32(in.Entries))
	}
	return out
}

func componentNumbers(types []flowspec.ComponentType) []uint32 {
	var out []uint32
	for _, t := range types {
		out = append(out, uint32(t))
	}
	return out
}
