package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// nonEnforcingProfile returns the profile of a BGP daemon that accepts every rule that passes
// flowspec.CheckSafe, but enforces none. Interoperability tests have shown that the daemon receives
// and understands each component and action, except for the actions in the argument lacks.
// docs/contributing/interop.md lists the results.
func nonEnforcingProfile(name, title string, lacks ...ActionSupport) *Profile {
	seen := Support{OK: true, Basis: Measured, Source: interopTestSource()}
	p := &Profile{Name: name, Title: title, Enforces: CarriesOnly, costModel: modelRoutes}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		for t := flowspec.DestinationPrefix; t <= flowspec.FlowLabel; t++ {
			if t.In(f) {
				p.Components = append(p.Components, componentSupportList(f, seen, t)...)
			}
		}
	}
	for _, a := range allAbilities() {
		if i := slices.IndexFunc(lacks, func(l ActionSupport) bool { return l.Ability == a }); i >= 0 {
			p.Actions = append(p.Actions, lacks[i])
			continue
		}
		p.Actions = append(p.Actions, actionSupportList(seen, a)...)
	}
	return p
}

const routersTest = "integration/routers_test.go"

func interopTestSource() Source { return testSource("TestInterop", "docs/contributing/interop.md") }

// measuredRTBHSupport returns the Support of a daemon that accepted blackhole routes in TestRTBHRouters.
func measuredRTBHSupport() Support {
	return Support{OK: true, Basis: Measured, Source: testSource("TestRTBHRouters", "integration/rtbh_test.go")}
}

func frrProfile() *Profile {
	lacks := actionSupportList(unsupported(Measured, interopTestSource(), "keeps the community 0x800c and does not know it"), PolicesPackets)
	lacks = append(lacks, actionSupportList(unsupported(Measured, interopTestSource(), "looks for the bits of a traffic-action in another octet"), Continues, Samples)...)
	lacks = append(lacks, actionSupportList(unsupported(Measured, interopTestSource(), "keeps attribute 25 and does not know it"), RedirectsIPv6RT, RedirectsToIPv6)...)
	p := nonEnforcingProfile("frr", "FRRouting bgpd", lacks...)
	p.RTBH = measuredRTBHSupport()
	p.Quirks = []Quirk{
		{"The Netfilter driver that would put rules into the kernel is not part of FRR. " +
			"With such a driver, a rate above 0 would redirect traffic instead of limiting it.", frrGuide("Limitations / Known Issues")},
		{"It does not validate rules (RFC 8955 section 6).", frrGuide("Limitations / Known Issues")},
		{
			"It advertises every rule to its other neighbours unless an outbound map denies it. For a route reflector use frr-reflector.",
			testSource("TestRouters", routersTest),
		},
	}
	return p
}

// frrReflectorProfile returns the profile of FRR as a route reflector. All rules together must fit into a
// single UPDATE message, because FRR miscalculates the length of full messages.
func frrReflectorProfile() *Profile {
	p := frrProfile()
	p.Name = "frr-reflector"
	p.Title = "FRRouting bgpd as a route reflector"
	p.evidenceProfile = "frr"
	p.costModel = modelMessage
	measured := testSource("TestReflector", "integration/reflector_test.go")
	p.Limits = Limits{MaxEntries: maxMessageOctets, MaxEntriesSource: measured}
	p.Quirks = append(p.Quirks, Quirk{
		"When the rules exceed one 4,096-octet message, FRR 8.4 sends a message of 4,097 octets, " +
			"and the receiving router ends the session each time. " +
			"All rules together are therefore limited to 80 % of one message.", measured,
	})
	return p
}

// maxMessageOctets is the maximum length of a BGP message (RFC 4271 section 4).
const maxMessageOctets = 4096

func birdProfile() *Profile {
	p := nonEnforcingProfile("bird", "BIRD 2")
	p.RTBH = measuredRTBHSupport()
	p.Quirks = []Quirk{
		{
			"Rules are stored in the flow4 and flow6 tables, which the kernel protocol does not support.",
			birdGuide("chapter 6.6, Kernel", "bird-6"),
		},
		{"validate on checks rules by RFC 8955 section 6 and RFC 9117, and needs a base table with a trie.", birdGuide("chapter 6.3, BGP, validate", "bird-6")},
		{"A rule that BIRD cannot parse resets the session, which by default stays down for 60 seconds or more.", safeSubsetSource()},
	}
	return p
}

func gobgpProfile() *Profile {
	p := nonEnforcingProfile("gobgp", "GoBGP gobgpd")
	p.RTBH = unsupported(Published, gobgpGuide(), "has no data plane of its own and installs a route only through another daemon")
	p.Quirks = []Quirk{
		{
			"A malformed rule from any neighbour can crash versions before 4.",
			Source{Title: "decision 1, GoBGP v4", URL: "docs/contributing/decisions.md"},
		},
	}
	return p
}

// linuxEdgeProfile returns the profile of a Linux router that enforces rules with nftables.
func linuxEdgeProfile() *Profile {
	payload := nftManual("PAYLOAD EXPRESSIONS")
	p := &Profile{
		Name: "linux-edge", Title: "Linux router with nftables", Enforces: InSoftware, costModel: modelNft,
		RTBH: assumedSupport(rfc5635Source()),
		Quirks: []Quirk{
			{"Each rule that is evaluated in sequence reduces throughput; sets and maps do not.", nftManual("SETS, MAPS")},
		},
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		for t := flowspec.DestinationPrefix; t <= flowspec.FlowLabel; t++ {
			if t.In(f) {
				p.Components = append(p.Components, componentSupportList(f, publishedSupport(payload), t)...)
			}
		}
	}
	p.Actions = append(actionSupportList(publishedSupport(nftManual("VERDICT STATEMENT")), Discards, Continues),
		actionSupportList(publishedSupport(nftManual("LIMIT STATEMENT")), PolicesBytes, PolicesPackets)...)
	p.Actions = append(p.Actions, actionSupportList(publishedSupport(nftManual("PAYLOAD STATEMENT")), Marks)...)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Assumed, noStatementSource(), "has no VRF and no tunnel to redirect to in the lab"),
		RedirectsAS2, RedirectsIPv4RT, RedirectsAS4, RedirectsIPv6RT, RedirectsToIPv4, RedirectsToIPv6)...)
	p.Actions = append(p.Actions, actionSupportList(unsupported(Published, nftManual("DUP STATEMENT"), "cannot copy in family inet, only in ip and ip6 (tried with nft 1.0.6)"), CopiesToIP)...)
	p.Actions = append(p.Actions, actionSupportList(publishedSupport(nftManual("LOG STATEMENT")), Samples)...)
	return p
}

// linuxEdgePBRProfile returns the linuxEdgeProfile profile for a kernel with policy-based routing, which adds
// redirects to an address.
func linuxEdgePBRProfile() *Profile {
	p := linuxEdgeProfile()
	p.Name = "linux-edge-pbr"
	p.Title = "linux-edge with policy routing"
	p.Quirks = nil
	for i := range p.Actions {
		if a := &p.Actions[i]; a.Ability == RedirectsToIPv4 || a.Ability == RedirectsToIPv6 {
			a.Support = Support{OK: true, Basis: Measured, Source: testSource("TestRedirect", "internal/router/enforcer")}
		}
	}
	return p
}
