package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// srosProfile returns the profile of Nokia SR OS with filters of type packet-length, as package setup
// configures them. It is based on Nokia's table of IPv4 FlowSpec components, without that table's
// footnotes. IPv6 is assumed to be the same, and the actions that every filter offers are assumed
// to be supported.
func srosProfile() *Profile {
	p := &Profile{
		Name: "sros-7750", Title: "Nokia 7750 SR, SR OS 22 or later", Enforces: InHardware, costModel: modelTernary,
		RTBH: assumedSupport(rfc5635Source()),
		Quirks: []Quirk{
			{"Rules act only on interfaces whose ingress filter embeds them.", srosFlowRoutesSource()},
			{"The defaults are 512 entries per family and no length match: router setup prints ip-filter-max-size and filter-cam-type packet-length.", srosYANGModelSource()},
			{"A filter entry for port 0, ICMP type or code 0, or only cleared TCP flags also matches non-initial fragments.", srosMatchCriteriaSource()},
			{"On a LAG, each forwarding complex passes the full rate limit unless the filter has shared-policer.", srosSharedPolicerSource()},
			{"Only some platforms match RST, so the default rules for ack_flood and rst_flood are refused.", thirdPartySummarySource()},
			{"The default rule for icmp_flood is refused: it needs a range of ICMP types.", srosFlowSpecSource()},
		},
	}
	noField := unsupported(Published, srosLengthFilterSource(), "cannot match it in a filter of type packet-length")
	p.Components = append(srosComponents(flowspec.IPv4, publishedSupport(srosFlowSpecSource())), srosComponents(flowspec.IPv6, assumedSupport(srosFlowSpecSource()))...)
	p.Components = append(p.Components,
		ComponentSupport{Family: flowspec.IPv4, Type: flowspec.DSCP, Support: noField},
		ComponentSupport{Family: flowspec.IPv6, Type: flowspec.DSCP, Support: assumedSupport(srosFlowSpecSource()), OneValue: true},
		ComponentSupport{Family: flowspec.IPv6, Type: flowspec.FlowLabel, Support: noField},
	)
	p.Actions = slices.Concat(
		actionSupportList(assumedSupport(vendorMatrixSource()), Discards, PolicesBytes),
		[]ActionSupport{
			{Ability: RedirectsAS2, Support: assumedSupport(vendorMatrixSource()), Encoding: "0x8008"},
			{Ability: RedirectsToIPv4, Support: publishedSupport(ietfRedirectReportSource()), Encoding: "0x010c"},
			{Ability: RedirectsToIPv6, Support: publishedSupport(ietfRedirectReportSource()), Encoding: "0x000c"},
			{Ability: CopiesToIP, Support: unsupported(Published, ietfRedirectReportSource(), "does not implement it")},
		},
		actionSupportList(unknownSupport(), PolicesPackets, Continues, Samples, RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT, Marks),
	)
	return p
}

// srosComponents returns the component support of SR OS that IPv4 and IPv6 share. Nokia lists the
// "port" and TCP flags components as supported, each with a footnote that may restrict it. The
// profile therefore splits "port" into source and destination port, which is exact in any case, and
// allows only the TCP flags that every platform matches.
func srosComponents(f flowspec.Family, s Support) []ComponentSupport {
	rows := componentSupportList(f, s, flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength)
	for _, t := range [...]flowspec.ComponentType{flowspec.IPProtocol, flowspec.ICMPType, flowspec.ICMPCode} {
		rows = append(rows, ComponentSupport{Family: f, Type: t, Support: s, OneValue: true})
	}
	return append(rows,
		ComponentSupport{Family: f, Type: flowspec.Port, Support: unsupported(Assumed, s.Source, "may restrict it")},
		ComponentSupport{Family: f, Type: flowspec.TCPFlags, Support: assumedSupport(thirdPartySummarySource()), OneMask: true, Bits: uint64(flowspec.SYN | flowspec.ACK)},
		ComponentSupport{Family: f, Type: flowspec.Fragment, Support: s, OneMask: true, Bits: flowspec.IsFragment, NoNot: true},
	)
}

// eosProfile returns the profile of Arista EOS. Its components come from a third party's summary of
// Arista's manual, so their basis is Assumed. Arista's own summary lists the RFCs that EOS
// implements, including RFC 7674, which defines the three forms of rt-redirect.
func eosProfile() *Profile {
	quoted := assumedSupport(thirdPartySummarySource())
	p := &Profile{
		Name: "eos", Title: "Arista, EOS 4.21.3F or later", Enforces: InHardware, costModel: modelTernary,
		RTBH: assumedSupport(rfc5635Source()),
		Quirks: []Quirk{
			{"IPv4 packets with options can bypass a redirect to a next hop.", eosAdvisorySource()},
			{"A 7280SR2A with EOS 4.33.5M accepted rate limits without enforcing them: test one before you rely on the default policies.", vendorMatrixSource()},
		},
	}
	for _, port := range [...]flowspec.ComponentType{flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort} {
		p.NotTogether = append(p.NotTogether, Combination{flowspec.Fragment, port, thirdPartySummarySource()})
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		p.Components = append(p.Components, componentSupportList(f, quoted, flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol,
			flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort, flowspec.ICMPType, flowspec.ICMPCode, flowspec.DSCP)...)
		p.Components = append(p.Components,
			ComponentSupport{Family: f, Type: flowspec.TCPFlags, Support: quoted, Bits: knownTCPFlags &^ uint64(flowspec.ECE|flowspec.CWR)},
			ComponentSupport{Family: f, Type: flowspec.PacketLength, Support: unsupported(Assumed, thirdPartySummarySource(), "matches it only with a TCAM profile that has a length field")},
		)
	}
	p.Components = append(p.Components,
		ComponentSupport{Family: flowspec.IPv4, Type: flowspec.Fragment, Support: quoted, OneMask: true, Bits: flowspec.IsFragment, NoNot: true},
		ComponentSupport{Family: flowspec.IPv6, Type: flowspec.Fragment, Support: unsupported(Assumed, thirdPartySummarySource(), "matches fragments of IPv4 only")},
		ComponentSupport{Family: flowspec.IPv6, Type: flowspec.FlowLabel, Support: unknownSupport()},
	)
	p.Actions = slices.Concat(
		actionSupportList(publishedSupport(eosFlowSpecSource()), Discards, RedirectsAS2, RedirectsIPv4RT, RedirectsAS4),
		actionSupportList(assumedSupport(eosFlowSpecSource()), PolicesBytes),
		actionSupportList(unsupported(Assumed, eosAdvisorySource(), "redirects to a next hop, but the encoding that it expects is not known"), RedirectsToIPv4),
		actionSupportList(unknownSupport(), PolicesPackets, Continues, Samples, RedirectsIPv6RT, Marks, RedirectsToIPv6, CopiesToIP),
	)
	return p
}

func unknownSupport() Support {
	return unsupported(Assumed, noStatementSource(), "is not known to support it")
}
