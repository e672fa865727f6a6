package convert

import (
	"fmt"
	"math"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The protocols that are shown by name instead of by number.
const tcp, udp = "tcp", "udp"

// parseServices converts the services of a customer.
func (v *Violations) parseServices(in []*pb.Service) []attack.Service {
	var out []attack.Service
	for i, s := range in {
		at := indexedField("services", i)
		one := attack.Service{Protocol: v.parseProtocol(at+".protocol", s.GetProtocol()), Note: s.GetNote()}
		inner := &Violations{document: v.document, Prefix: v.Prefix + at + "."}
		one.Prefixes = inner.ParsePrefixes("prefixes", s.GetPrefixes())
		v.List = append(v.List, inner.List...)
		one.Ports = v.parsePortRanges(at+".ports", s.GetPorts())
		out = append(out, one)
	}
	return out
}

// parseProtocol parses a required IP protocol name or number.
func (v *Violations) parseProtocol(field, s string) uint8 {
	if s == "" {
		v.Add(field, "it is missing", "write tcp, udp or an IP protocol number from 0 to 255")
		return 0
	}
	n, err := spelling.Protocol(s)
	v.AcceptOrRecordError(field, err)
	return n
}

func (v *Violations) parsePortRanges(field string, list []string) []flowspec.Range {
	var out []flowspec.Range
	for i, text := range list {
		out = append(out, v.parsePortRange(indexedField(field, i), text))
	}
	return out
}

// parsePortRange parses a single port or a range of ports.
func (v *Violations) parsePortRange(field, s string) flowspec.Range {
	low, high, err := spelling.Ports(s)
	if !v.AcceptOrRecordError(field, err) {
		return flowspec.One(math.MaxUint16)
	}
	return flowspec.Range{Lo: uint64(low), Hi: uint64(high)}
}

func servicesProto(in []attack.Service) []*pb.Service {
	var out []*pb.Service
	for _, s := range in {
		out = append(out, &pb.Service{Prefixes: PrefixText(s.Prefixes), Protocol: protocolText(s.Protocol), Ports: portTexts(s.Ports), Note: s.Note})
	}
	return out
}

func protocolText(n uint8) string {
	switch n {
	case attack.ProtoTCP:
		return tcp
	case attack.ProtoUDP:
		return udp
	}
	return fmt.Sprint(n)
}

func portTexts(list []flowspec.Range) []string {
	var out []string
	for _, r := range list {
		out = append(out, attack.RangeText(r))
	}
	return out
}

// ServicesText returns a comma-separated list of services for use in messages.
func ServicesText(list []attack.Service) string {
	var words []string
	for _, s := range list {
		words = append(words, s.Text())
	}
	return strings.Join(words, ", ")
}

func detectorFromProto(v *Violations, in *pb.Detector) *inventory.Detector {
	out := &inventory.Detector{Name: in.GetName(), Trust: 1, Note: in.GetNote(), Detection: v.parseDetection(in.GetDetection())}
	if in.Trust != nil {
		out.Trust = in.GetTrust()
	}
	return out
}

func detectorProto(x *inventory.Detector) *pb.Detector {
	trust := x.Trust
	return &pb.Detector{Name: x.Name, Trust: &trust, Note: x.Note, Detection: detectionProto(&x.Detection)}
}

// setCollateralFields sets the fields of a mitigation's API message that concern collateral damage:
// the exempted services, the detectors' confidence, and the addresses that are mitigated although
// no detector reported them as targets.
func setCollateralFields(out *pb.Mitigation, m *record.Mitigation) {
	for _, s := range m.Services {
		out.Spared = append(out.Spared, s.Text())
	}
	out.Confidence = m.Confidence
	if len(m.Reported) > 0 {
		addresses, share := m.Collateral()
		out.Collateral = &pb.Collateral{Reported: PrefixText(m.Reported), Addresses: addresses, Percent: share * 100}
	}
}

// parseAggregate converts a policy's settings for aggregating targets. Omitted fields get their
// defaults, and a nil message yields the zero value.
func (v *Violations) parseAggregate(in *pb.Aggregate) inventory.Aggregate {
	if in == nil {
		return inventory.Aggregate{}
	}
	out := inventory.DefaultAggregate()
	if in.MinTargets != nil {
		out.MinTargets = int(in.GetMinTargets())
	}
	if in.MinShare != nil {
		out.MinShare = in.GetMinShare()
	}
	if in.WidestIpv4 != nil {
		out.WidestIPv4 = v.toUint8("aggregate.widest_ipv4", in.GetWidestIpv4(), "a prefix length, such as 22")
	}
	if in.WidestIpv6 != nil {
		out.WidestIPv6 = v.toUint8("aggregate.widest_ipv6", in.GetWidestIpv6(), "a prefix length, such as 48")
	}
	return out
}

func aggregateProto(a inventory.Aggregate) *pb.Aggregate {
	if a == (inventory.Aggregate{}) {
		return nil
	}
	targets := uint32(a.MinTargets)
	v4 := uint32(a.WidestIPv4)
	v6 := uint32(a.WidestIPv6)
	return &pb.Aggregate{MinTargets: &targets, MinShare: &a.MinShare, WidestIpv4: &v4, WidestIpv6: &v6}
}
