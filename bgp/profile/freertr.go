package profile

import "github.com/tidegate/tidegate/bgp/flowspec"

// FreeRtr is the name of the profile for freeRtr's software forwarding.
const FreeRtr = "freertr"

// freeRtrProfile returns the profile of freeRtr, as measured by "tidegate router qualify" at commit
// 37cafe5.
func freeRtrProfile() *Profile {
	run := Source{Title: "tidegate router qualify on freeRtr 37cafe5", URL: "docs/reference/routers.md#freertr"}
	exact := Support{OK: true, Basis: Measured, Source: run}
	p := &Profile{Name: FreeRtr, Title: "freeRtr, software forwarding", Enforces: InSoftware, costModel: modelRoutes, RTBH: assumedSupport(rfc5635Source())}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		add := func(s Support, types ...flowspec.ComponentType) {
			p.Components = append(p.Components, componentSupportList(f, s, types...)...)
		}
		add(exact, flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol, flowspec.DestinationPort, flowspec.SourcePort)
		add(exact, flowspec.PacketLength, flowspec.DSCP)
		add(unsupported(Measured, run, "requires both ports to match, not either"), flowspec.Port)
		add(unsupported(Measured, run, "reads the bitmask as a number"), flowspec.TCPFlags)
		add(unsupported(Measured, run, "ignores the condition"), flowspec.ICMPType, flowspec.ICMPCode)
		add(unsupported(Measured, run, "ignores the condition, and reads its value as another component"), flowspec.Fragment)
		if f == flowspec.IPv6 {
			add(unsupported(Measured, run, "does not know the condition"), flowspec.FlowLabel)
		}
	}
	p.Actions = actionSupportList(exact, Discards, PolicesBytes)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Measured, run, "ignores the action"), PolicesPackets, Marks)...)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Assumed, noStatementSource(), "is not known to do it"),
		Continues, Samples, RedirectsAS2, RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT, RedirectsToIPv4, RedirectsToIPv6, CopiesToIP)...)
	p.restrict(Restrictions{
		Without:       []Feature{Lists, "source-port:range", "destination-port:range", PortZero, ImpliedProtocol, Overlaps},
		MaxRuleOctets: 63,
	}, unsupported(Measured, run, "excludes it"))
	p.Quirks = []Quirk{
		{"Only the last value of a list counts, so tidegate announces one rule for each value.", run},
		{"It reads ports from packets that have none, such as non-initial fragments. The profile excludes port ranges and port 0, and adds the protocol.", run},
		{"A rate limit can shadow a discard rule, so rules with different actions must not overlap.", run},
		{"A rule of more than 63 octets resets the session.", run},
		{"IPv6 rules on an IPv4 session are installed only with incremental 0.", Source{Title: "freeRtr 37cafe5, rtrBgpOther.java", URL: "https://github.com/mc36/freeRtr"}},
	}
	return p
}
