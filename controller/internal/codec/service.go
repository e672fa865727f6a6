package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func (c *codec) packService(v attack.Service) *raftv1.Service {
	return &raftv1.Service{
		Prefixes: mapSlice(v.Prefixes, packPrefix), Protocol: uint32(v.Protocol), Note: v.Note,
		Ports: mapSlice(v.Ports, func(r flowspec.Range) *raftv1.PortRange {
			return &raftv1.PortRange{Lo: r.Lo, Hi: r.Hi}
		}),
	}
}

func (c *codec) unpackService(v *raftv1.Service) attack.Service {
	return attack.Service{
		Prefixes: c.unpackPrefixes(v.GetPrefixes()), Protocol: convertInt[uint8](c, v.GetProtocol()), Note: v.GetNote(),
		Ports: mapSlice(v.GetPorts(), func(r *raftv1.PortRange) flowspec.Range {
			return flowspec.Range{Lo: r.GetLo(), Hi: r.GetHi()}
		}),
	}
}

func (c *codec) unpackAggregate(a *raftv1.Aggregate) inventory.Aggregate {
	return inventory.Aggregate{
		MinTargets: convertInt[int](c, a.GetMinTargets()), MinShare: a.GetMinShare(),
		WidestIPv4: convertInt[uint8](c, a.GetWidestIpv4()), WidestIPv6: convertInt[uint8](c, a.GetWidestIpv6()),
	}
}
