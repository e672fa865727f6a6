package profile

import "github.com/tidegate/tidegate/bgp/flowspec"

func publishedSupport(s Source) Support { return Support{OK: true, Basis: Published, Source: s} }

func assumedSupport(s Source) Support { return Support{OK: true, Basis: Assumed, Source: s} }

// unsupported returns a Support that marks a feature as unsupported. The argument instead describes
// the router's actual behaviour.
func unsupported(basis Basis, s Source, instead string) Support {
	return Support{Instead: instead, Basis: basis, Source: s}
}

// knownTCPFlags are the flags of octet 13 of the TCP header (RFC 9293 section 3.1).
const knownTCPFlags = 0xff

// componentSupportList returns a ComponentSupport with support s for each of the types.
func componentSupportList(f flowspec.Family, s Support, types ...flowspec.ComponentType) []ComponentSupport {
	var out []ComponentSupport
	for _, t := range types {
		out = append(out, ComponentSupport{Family: f, Type: t, Support: s})
	}
	return out
}

// actionSupportList returns an ActionSupport with support s for each ability in list.
func actionSupportList(s Support, list ...Ability) []ActionSupport {
	var out []ActionSupport
	for _, a := range list {
		out = append(out, ActionSupport{Ability: a, Support: s})
	}
	return out
}

// genericProfile returns the profile for routers that have no profile of their own. It supports
// only the features that the Junos and IOS XR profiles share, and prices rules like the most
// expensive of those profiles. TestGenericProfileIsMostRestrictive checks this.
func genericProfile() *Profile {
	least := Source{Title: "the features that junos-mx, iosxr-ncs5500 and iosxr-asr9k all support"}
	p := &Profile{
		Name: nameGeneric, Title: "any router without a specific profile", Enforces: InHardware, costModel: modelTernary,
		RTBH: assumedSupport(rfc5635Source()),
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		p.Components = append(p.Components, xrComponents(f, assumedSupport(least), least)...)
	}
	for i := range p.Components {
		if c := &p.Components[i]; !c.OK {
			c.Support = unsupported(Assumed, least, "may not match by it: not all hardware profiles do")
		}
	}
	p.Actions = append(actionSupportList(assumedSupport(least), Discards, PolicesBytes, RedirectsAS2),
		ActionSupport{Ability: Marks, Support: assumedSupport(least), NotIPv6: unsupported(Assumed, least, "may not do it in IPv6: not all hardware profiles do")})
	p.Actions = append(p.Actions, actionSupportList(unsupported(Assumed, least, "may not do it: not all hardware profiles do"),
		PolicesPackets, Continues, Samples, RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT, RedirectsToIPv4, RedirectsToIPv6, CopiesToIP)...)
	return p
}

// xrComponents returns the component support of IOS XR. It follows the list in the ASR 9000 guide,
// which covers IPv4. According to Cisco's article on the NCS 5500 (see ncs5500Tests), that
// platform's implementation is mostly the same.
func xrComponents(f flowspec.Family, s Support, src Source) []ComponentSupport {
	rows := componentSupportList(f, s, flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol)
	rows = append(rows, ComponentSupport{Family: f, Type: flowspec.Port, Support: unsupported(s.Basis, src,
		"has only match source-port and match destination-port, which together mean both ports and not either")})
	rows = append(rows, componentSupportList(f, s, flowspec.DestinationPort, flowspec.SourcePort)...)
	rows = append(
		rows,
		ComponentSupport{Family: f, Type: flowspec.ICMPType, Support: s, OneValue: true},
		ComponentSupport{Family: f, Type: flowspec.ICMPCode, Support: s, OneValue: true},
		ComponentSupport{Family: f, Type: flowspec.TCPFlags, Support: s, OneMask: true, Bits: knownTCPFlags},
	)
	if f == flowspec.IPv6 {
		rows = append(
			rows,
			ComponentSupport{Family: f, Type: flowspec.PacketLength, Support: unsupported(Published, cisco8000LengthSource(),
				"is not documented to match the length of IPv6 packets; Cisco 8000 needs a hardware profile and a reload for it")},
			ComponentSupport{Family: f, Type: flowspec.DSCP, Support: unsupported(Assumed, asr9kGuide("Supported Matching Criteria and Actions, which lists IPv4 DSCP"),
				"is documented to match the DSCP of IPv4; in IPv6 it may match the whole traffic class")},
			ComponentSupport{Family: f, Type: flowspec.Fragment, Support: unsupported(Assumed, noStatementSource(), "is not documented to match fragments of IPv6")},
			ComponentSupport{Family: f, Type: flowspec.FlowLabel, Support: unsupported(Assumed, noStatementSource(), "is not documented to match the flow label")},
		)
		return rows
	}
	rows = append(rows, componentSupportList(f, s, flowspec.PacketLength, flowspec.DSCP)...)
	return append(rows, ComponentSupport{Family: f, Type: flowspec.Fragment, Support: s, OneMask: true, Bits: flowspec.IsFragment, NoNot: true})
}

func xrActions(s Support) []ActionSupport {
	guide := asr9kGuide("Traffic Filtering Actions")
	out := actionSupportList(s, Discards, PolicesBytes)
	out = append(out, actionSupportList(unsupported(Published, guide, "does not list it among its actions"), PolicesPackets, Continues, Samples)...)
	out = append(out, ActionSupport{Ability: RedirectsAS2, Support: s, Encoding: "0x8008"})
	out = append(out, actionSupportList(unsupported(Published, guide, "lists the form 0x8008 only"), RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT)...)
	out = append(out, ActionSupport{Ability: Marks, Support: s, NotIPv6: unsupported(Assumed, asr9kGuide("Traffic Filtering Actions, which lists set dscp"),
		"is documented to set the DSCP of IPv4; in IPv6 it may set the whole traffic class, ECN included")})
	old := unsupported(Published, guide, "wants the address as the next hop of the route, with the community 0x0800, which tidegate cannot send")
	return append(
		out,
		ActionSupport{Ability: RedirectsToIPv4, Support: old, Encoding: "0x0800, draft-simpson-idr-flowspec-redirect"},
		ActionSupport{Ability: RedirectsToIPv6, Support: unsupported(Published, guide, "documents it for IPv4 only")},
		ActionSupport{Ability: CopiesToIP, Support: old, Encoding: "0x0800, draft-simpson-idr-flowspec-redirect"},
	)
}

func xrQuirks() []Quirk {
	return []Quirk{
		{
			"Above maximum-prefix the session closes until an operator clears it, and all rules are gone. discard-extra-paths or warning-only avoid that.",
			ncs5500TestsSource("Session limit configuration"),
		},
		{
			"Matching on cleared TCP flags, as in syn&!ack, is assumed to work, but no published example shows it. Test such a rule.",
			noStatementSource(),
		},
	}
}

func iosxrNCS5500Profile() *Profile {
	scale := ncs5500TestsSource("Scale Tests, 3000 rules")
	same := ncs5500TestsSource("Specific NCS5500 implementation")
	basis := Support{OK: true, Basis: Published, Source: asr9kGuide("Supported Matching Criteria and Actions; NCS 5500 is for the most part the same")}
	p := &Profile{
		Name: nameNCS5500, Title: "Cisco NCS 5500 (Jericho+ with external TCAM), IOS XR", Enforces: InHardware, costModel: modelTernary,
		Actions: xrActions(basis),
		RTBH:    assumedSupport(rfc5635Source()),
		Limits: Limits{
			MaxRules: 3000, MaxRulesSource: scale,
			MaxEntries: 4096, MaxEntriesSource: ncs5500TestsSource("Scale Tests: 3000 in use and 1096 free; up to about 4200 are programmed in seconds, the rest takes minutes"),
			RulesPerSecond: 250, RulesPerSecondSource: ncs5500TestsSource("Programming rate"),
		},
		Quirks: append(
			xrQuirks(),
			Quirk{"Of 9,000 rules 535 failed in hardware; BGP showed all of them.", ncs5500TestsSource("Scale Tests, 9000 rules")},
			Quirk{"IPv6 needs hw-module profile flowspec v6-enable and a reload, and slows all forwarding from 835 to 700 million packets per second.", ncs5500TestsSource("IPv6 specific mode")},
			Quirk{"Packets from GRE tunnels, from BVI interfaces and multicast are not matched.", ncs5500TestsSource("Interface support")},
			Quirk{"Matching packets are recirculated.", ncs5500TestsSource("Recirculation")},
			Quirk{"32,000 entries since IOS XR 7.6.1, only with NC57 line cards in native mode and the profile l3max-se; " +
				"in that case set max_entries.", ncs5500TestsSource("Latest Scale")},
		),
	}
	p.Components = append(xrComponents(flowspec.IPv4, basis, basis.Source),
		xrComponents(flowspec.IPv6, assumedSupport(same), same)...)
	return p
}

func iosxrASR9KProfile() *Profile {
	guide := asr9kGuide("Supported Matching Criteria and Actions")
	p := &Profile{
		Name: "iosxr-asr9k", Title: "Cisco ASR 9000, IOS XR", Enforces: InHardware, costModel: modelTernary,
		Actions: xrActions(publishedSupport(asr9kGuide("Traffic Filtering Actions"))),
		RTBH:    assumedSupport(rfc5635Source()),
		Limits: Limits{
			MaxRules: 3000, MaxRulesSource: ncs5500TestsSource("Scale Tests, 3000 rules: the validated scale on all the IOS XR platforms"),
		},
		Quirks: append(
			xrQuirks(),
			Quirk{"First generation Ethernet line cards (A9K-40G, A9K-4T, A9K-2T20G, A9K-8T/4, A9K-8T, A9K-16T/8) do not support FlowSpec.", asr9kGuide("Limitations")},
		),
	}
	p.Components = append(xrComponents(flowspec.IPv4, publishedSupport(guide), guide),
		xrComponents(flowspec.IPv6, assumedSupport(asr9kGuide(guide.Part+"; the list names IPv4, IPv6 is taken to be the same")), guide)...)
	return p
}

func junosMXProfile() *Profile {
	p := &Profile{
		Name: "junos-mx", Title: "Juniper MX Series, Junos", Enforces: InHardware, costModel: modelTernary,
		RTBH: assumedSupport(rfc5635Source()),
		NotTogether: []Combination{
			{flowspec.Port, flowspec.DestinationPort, junosFlowRoutesGuide()},
			{flowspec.Port, flowspec.SourcePort, junosFlowRoutesGuide()},
		},
		Quirks: []Quirk{
			{"Rules follow the RFC 8955 order only with term-order standard.", junosTermOrderSource()},
			{"A controller's rules fail validation without no-validate and an import policy, or RFC 9117.", junosNoValidateSource()},
			{"Redirect to an address as in the first draft (0x0800) needs legacy-redirect-ip-action; tidegate's form does not.", junosLegacyRedirectSource()},
			{"Length ranges reduce throughput: with a length range in 400 of 2,000 rules, an MX301 forwarded 66 % of line rate. From " +
				"Junos 24.4, routing-options flow fast-lookup-filter (and the same under rib inet6.0) restores it.", junosFastLookupSource()},
		},
	}
	p.Components = componentSupportList(flowspec.IPv4, publishedSupport(junosFlowSource()),
		flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol, flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort,
		flowspec.ICMPType, flowspec.ICMPCode, flowspec.PacketLength, flowspec.DSCP, flowspec.Fragment)
	p.Components = append(p.Components, componentSupportList(flowspec.IPv6, publishedSupport(junosFlow6Source()),
		flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol, flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort,
		flowspec.ICMPType, flowspec.ICMPCode, flowspec.PacketLength, flowspec.DSCP, flowspec.Fragment, flowspec.FlowLabel)...)
	p.Components = append(
		p.Components,
		ComponentSupport{Family: flowspec.IPv4, Type: flowspec.TCPFlags, Support: publishedSupport(junosFlowSource()), Bits: knownTCPFlags},
		ComponentSupport{Family: flowspec.IPv6, Type: flowspec.TCPFlags, Support: publishedSupport(junosFlow6Source()), Bits: knownTCPFlags},
	)
	p.Actions = append(actionSupportList(publishedSupport(junosActionsSource()), Discards, PolicesBytes, Continues, Samples),
		actionSupportList(unsupported(Published, junosFlow6Source(), "lists rate-limit in bits per second only"), PolicesPackets)...)
	p.Actions = append(
		p.Actions,
		ActionSupport{Ability: RedirectsAS2, Support: publishedSupport(junosActionsSource()), Encoding: "0x8008"},
		ActionSupport{Ability: Marks, Support: publishedSupport(junosFlow6Source())},
		ActionSupport{Ability: RedirectsToIPv4, Support: publishedSupport(junosLegacyRedirectSource()), Encoding: "0x010c, draft-ietf-idr-flowspec-redirect-ip-02"},
		ActionSupport{Ability: RedirectsToIPv6, Support: unsupported(Published, ietfRedirectReportSource(), "does not implement the IPv6 extended community for it")},
	)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Assumed, noStatementSource(), "is not known to take this form of route target"),
		RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT)...)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Assumed, noStatementSource(), "lists redirect, but no copy"), CopiesToIP)...)
	return p
}
