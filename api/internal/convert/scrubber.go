package convert

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func scrubberFromProto(v *Violations, in *pb.Scrubber) *inventory.Scrubber {
	check := in.GetHealthCheck()
	return &inventory.Scrubber{
		Name: in.GetName(), IPv4: v.parseScrubberTarget("ipv4", in.GetIpv4()), IPv6: v.parseScrubberTarget("ipv6", in.GetIpv6()),
		Capacity: v.parseCapacity("capacity", in.GetCapacity()), Disabled: in.GetDisabled(), Note: in.GetNote(),
		HealthCheck: inventory.HealthCheck{
			URL:      check.GetUrl(),
			Interval: v.ParseDuration("health_check.interval", check.GetInterval(), false),
			HoldDown: v.ParseDuration("health_check.hold_down", check.GetHoldDown(), false),
		},
	}
}

func (v *Violations) parseScrubberTarget(field string, in *pb.ScrubberTarget) (out inventory.ScrubberTarget) {
	if text := in.GetRouteTarget(); text != "" {
		out.RouteTarget, _ = v.parseRouteTarget(field+".route_target", text)
	}
	if text := in.GetNextHop(); text != "" {
		out.NextHop, _ = v.parseRedirectAddress(field+".next_hop", text)
	}
	return out
}

func scrubberProto(x *inventory.Scrubber) *pb.Scrubber {
	check := &pb.HealthCheck{Url: x.HealthCheck.URL}
	if x.HealthCheck.Interval != 0 {
		check.Interval = DurationProto(x.HealthCheck.Interval)
	}
	if x.HealthCheck.HoldDown != 0 {
		check.HoldDown = DurationProto(x.HealthCheck.HoldDown)
	}
	return &pb.Scrubber{
		Name: x.Name, Ipv4: scrubberTargetProto(x.IPv4), Ipv6: scrubberTargetProto(x.IPv6), Capacity: rateText(x.Capacity),
		HealthCheck: check, Disabled: x.Disabled, Note: x.Note,
	}
}

func scrubberTargetProto(t inventory.ScrubberTarget) *pb.ScrubberTarget {
	switch {
	case t.NextHop.IsValid():
		return &pb.ScrubberTarget{NextHop: t.NextHop.String()}
	case t.RouteTarget != flowspec.RouteTarget{}:
		return &pb.ScrubberTarget{RouteTarget: t.RouteTarget.String()}
	}
	return nil
}

// ScrubberStatusProto converts the state of a scrubber.
func ScrubberStatusProto(d *inventory.Scrubber, r record.ScrubberReport) *pb.ScrubberStatus {
	out := &pb.ScrubberStatus{
		Name: d.Name, State: string(r.State), Since: TimeProto(r.Since), Problem: r.Problem,
		CapacityBitsPerSecond: 8 * float64(d.Capacity), Unmeasured: uint32(r.Unmeasured),
	}
	if r.LoadKnown() {
		out.BitsPerSecond = new(8 * float64(r.Load))
	}
	for _, id := range r.Diverted {
		out.Diverted = append(out.Diverted, FormatID(id))
	}
	for _, id := range r.FallenBack {
		out.FallenBack = append(out.FallenBack, FormatID(id))
	}
	return out
}
