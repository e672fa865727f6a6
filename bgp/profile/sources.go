package profile

// The names of the profiles that the code refers to.
const (
	nameGeneric = "generic"
	nameNCS5500 = "iosxr-ncs5500"
)

// ncs5500TestsSource returns the Source for a section of Cisco's article about FlowSpec tests on the
// NCS 5500. It is the only known publication on the cost of FlowSpec rules in a router's table.
func ncs5500TestsSource(section string) Source {
	return Source{
		Title: "N. Fevrier (Cisco), BGP FlowSpec on NCS5500: A few tests on scale, rate and memory usage",
		Part:  section,
		URL:   "https://xrdocs.io/ncs5500/tutorials/bgp-flowspec-on-ncs5500",
		Date:  "2019-09-02",
	}
}

func asr9kGuide(section string) Source {
	return Source{
		Title: "Cisco ASR 9000 Series Aggregation Services Router Routing Configuration Guide, Implementing BGP Flowspec",
		Part:  section,
		URL:   "https://www.manualslib.com/manual/1311082/Cisco-Asr-9000-Series.html?page=237",
		Date:  "Release 5.3.x",
	}
}

func cisco8000LengthSource() Source {
	return Source{
		Title: "Cisco 8000 BGP Configuration Guide, BGP flowspec IPv6 packet length",
		URL:   "https://www.cisco.com/c/en/us/td/docs/iosxr/cisco8000/bgp/bgp-config-cisco8000/r-wrapper-bgp-flowspec/c-bgp-fs-ipv6-packet-length.html",
		Date:  "Release 25.4.1",
	}
}

func junosFlowSource() Source {
	return Source{
		Title: "Juniper Networks, Junos CLI Reference, flow (routing-options)",
		URL:   "https://juniper.net/documentation/us/en/software/junos/cli-reference/topics/ref/statement/flow-edit-routing-options.html",
	}
}

func junosFlow6Source() Source {
	return Source{
		Title: "Juniper Networks, Junos CLI Reference, flow (IPv6)",
		URL:   "https://juniper.net/documentation/us/en/software/junos/cli-reference/topics/ref/statement/flow-ipv6-edit-routing-options.html",
	}
}

func junosActionsSource() Source {
	return Source{
		Title: "Juniper Networks, JUNOS Routing Protocols Configuration Guide, Configuring the Action, Table 7: Flow Route Action Modifiers",
		URL:   "http://www.juniper.net/techpubs/software/junos/junos73/swconfig73-routing/html/routing-tables-config54.html",
		Date:  "JUNOS 7.3",
	}
}

func junosFlowRoutesGuide() Source {
	return Source{
		Title: "Juniper Networks, Understanding Flow Routes, Table 1: Flow Route Match Conditions",
		URL:   "https://www.juniper.net/documentation/en_US/junos13.1/topics/concept/flow-routes-understanding.html",
		Date:  "Junos 13.1",
	}
}

func junosLegacyRedirectSource() Source {
	return Source{
		Title: "Juniper Networks, BGP User Guide, legacy-redirect-ip-action",
		URL:   "https://www.juniper.net/documentation/jp/ja/software/junos/bgp/topics/ref/statement/legacy-redirect-ip-action-edit-protocols-bgp.html",
	}
}

func junosTermOrderSource() Source {
	return Source{
		Title: "Juniper Networks, ACX Series Universal Access Router Configuration Guide, statement flow: term-order, default legacy",
		URL:   "https://www.easymanua.ls/juniper/acx2000/manual/1495754?p=1582",
		Date:  "2017",
	}
}

func junosNoValidateSource() Source {
	return Source{
		Title: "Juniper Networks, Enabling BGP to Carry Flow-Specification Routes",
		URL: "https://www.juniper.net/documentation/en_US/release-independent/downloads/juniper-library-junos103.zip " +
			"(topics/usage-guidelines/routing-enabling-bgp-to-carry-flow-specification-routes.html)",
		Date: "Junos 10.3",
	}
}

func junosFastLookupSource() Source {
	return Source{
		Title: "D. Roy (Juniper), MX301 High-Performance FlowSpec Without Compromise",
		URL:   "https://community.juniper.net/blogs/david-roy/2026/01/07/mx301-high-performance-flowspec-without-compromise",
	}
}

// srosGuide returns the Source for a topic in Nokia's 7750 SR manuals.
func srosGuide(title, release, path string) Source {
	return Source{Title: "Nokia, " + title, URL: "https://infocenter.nokia.com/public/" + path, Date: "SR OS " + release}
}

func srosFlowSpecSource() Source {
	return srosGuide("Unicast Routing Protocols Guide, BGP FlowSpec, Subcomponents of IPv4 flow route NLRI", "22.5", "7750SR225R1A/topic/com.nokia.Unicast_Guide/bgp_flowspec-ai9exj5yj3.html")
}

func srosFlowRoutesSource() Source {
	return srosGuide("Unicast Routing Protocols Guide, Using flow routes to create dynamic filter entries", "22.2", "7750SR222R1A/topic/com.nokia.Unicast_Guide/using_flow_rout-d497e10999.html")
}

func srosLengthFilterSource() Source {
	return srosGuide("Router Configuration Guide, filter type packet-length", "22.5", "7750SR225R1A/topic/com.nokia.Router_Configuration_Guide/ipv4-_ipv6_filt-ai9exj5xol.html")
}

func srosMatchCriteriaSource() Source {
	return srosGuide("Router Configuration Guide, IPv4/IPv6 filter policy entry match criteria", "22.7", "7750SR227R1A/topic/com.nokia.Router_Configuration_Guide/ipv4sol-ipv6_fi-ai9exj5xn4.html")
}

func srosSharedPolicerSource() Source {
	return srosGuide("Router Configuration Guide, Rate limit and shared policer", "22.7", "7750SR227R1A/topic/com.nokia.Router_Configuration_Guide/filter-rate-limit-shared-policer.html")
}

func srosYANGModelSource() Source {
	return Source{Title: "Nokia, YANG module nokia-conf-router", URL: "https://github.com/nokia/7x50_YangModels", Date: "26.3"}
}

// ietfRedirectReportSource returns the Source for the vendors' own implementation report to the IETF.
func ietfRedirectReportSource() Source {
	return Source{
		Title: "Nokia and Juniper, IETF implementation report for draft-ietf-idr-flowspec-redirect-ip",
		URL:   "https://github.com/ietf/wiki.ietf.org/blob/3460be7/group/idr/implementations/draft-ietf-idr-flowspec-redirect-ip.md",
		Date:  "2026-03-02",
	}
}

func eosFlowSpecSource() Source {
	return Source{Title: "Arista, summary of the TOI BGP Flowspec: RFC 5575 and RFC 7674", URL: "https://www.arista.com/en/support/toi/tag/flowspec", Date: "EOS 4.21.3F"}
}

func eosAdvisorySource() Source {
	return Source{Title: "Arista, CVE-2024-6437", URL: "https://raw.githubusercontent.com/CVEProject/cvelistV5/main/cves/2024/6xxx/CVE-2024-6437.json", Date: "2025-01-10"}
}

func thirdPartySummarySource() Source {
	return Source{
		Title: "Nokia's and Arista's BGP guides as summarised by prefixd, ADR 028 section 7",
		URL:   "https://github.com/lance0/prefixd/blob/0518d96/docs/adr/028-amplification-matches.md",
	}
}

func vendorMatrixSource() Source {
	return Source{Title: "prefixd, Vendor Capability Matrix", URL: "https://github.com/lance0/prefixd/blob/0518d96/docs/reference/vendors.md"}
}

func frrGuide(section string) Source {
	return Source{
		Title: "FRRouting User Guide, Flowspec",
		Part:  section,
		URL:   "https://docs.frrouting.org/en/latest/flowspec.html",
	}
}

func gobgpGuide() Source {
	return Source{
		Title: "GoBGP documentation, Flowspec",
		URL:   "https://github.com/osrg/gobgp/blob/master/docs/sources/flowspec.md",
	}
}

func birdGuide(section, file string) Source {
	return Source{
		Title: "BIRD 2.0 User's Guide",
		Part:  section,
		URL:   "https://bird.network.cz/?get_doc&v=20&f=" + file + ".html",
		Date:  "2.0.12",
	}
}

func nftManual(section string) Source {
	return Source{
		Title: "nftables manual, nft(8)",
		Part:  section,
		URL:   "https://www.netfilter.org/projects/nftables/manpage.html",
		Date:  "nftables 1.0.6",
	}
}

func rfc8955Source(section string) Source {
	return Source{Title: "RFC 8955 section " + section, URL: "https://www.rfc-editor.org/rfc/rfc8955", Date: "December 2020"}
}

func rfc5635Source() Source {
	return Source{Title: "RFC 5635 section 4 and RFC 7999 section 3", URL: "https://www.rfc-editor.org/rfc/rfc5635", Date: "August 2009"}
}

func testSource(name, url string) Source {
	return Source{Title: "test " + name, URL: url}
}

func safeSubsetSource() Source {
	return Source{Title: "CheckSafe: the rules that FRR 8.4.4 and BIRD 2.0.12 accept without a session reset", URL: "bgp/flowspec"}
}

func noStatementSource() Source {
	return Source{Title: "no published statement was found"}
}
