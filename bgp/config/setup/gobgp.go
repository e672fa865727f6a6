package setup

import (
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// writeGoBGP writes the configuration as a TOML file for gobgpd.
func (p *configWriter) writeGoBGP() {
	p.addComment("Tested with gobgpd 3.10.0. Write it to a file and run \"gobgpd -f FILE\". " +
		"If your file already has a [global.config] section, omit the one below.")
	if p.carriesBlackholes() {
		var hops []string
		for _, f := range p.families() {
			hops = append(hops, p.discardNextHop(f).String())
		}
		p.addComment("gobgpd accepts and propagates blackhole routes. To discard packets it needs zebra, with a discard route for %s.",
			strings.Join(hops, " and "))
	} else {
		p.addComment("gobgpd accepts and propagates rules. It does not enforce or validate them.")
	}
	p.addComment("No max-prefix limit is set, because gobgpd closes the session when one is exceeded, which removes all mitigations.")
	p.endParagraph()
	id := p.Router.Address.String()
	if !p.Router.Address.Is4() {
		id = p.placeholder("router-id", "the router's BGP identifier, in IPv4 address format")
	}
	p.writeLine("[global.config]\n  as = %d\n  router-id = %q\n  port = %d\n  local-address-list = [%q]", p.Router.ASN, id, p.port(), p.Router.Address.String())
	for _, n := range p.nodeNeighbours() {
		p.writeLine("[[neighbors]]\n  [neighbors.config]\n    neighbor-address = %q\n    peer-as = %d\n    description = \"tidegate %s\"", n.address, p.NodeASN, n.name)
		if p.Secret != "" {
			p.writeLine("    auth-password = %q", p.passwordPlaceholder())
		}
		p.addCommentOnce(whyPassive)
		p.writeLine("  [neighbors.transport.config]\n    passive-mode = true")
		if hops := p.multihopTTL(); hops > 0 {
			p.writeLine("  [neighbors.ebgp-multihop.config]\n    enabled = true\n    multihop-ttl = %d", hops)
		}
		if keepalive, hold, ok := p.sessionTimers(); ok {
			p.addCommentOnce(whyHoldTime)
			p.writeLine("  [neighbors.timers.config]\n    hold-time = %d\n    keepalive-interval = %d", hold, keepalive)
		}
		if p.Router.TTLSecurity {
			p.addCommentOnce(whyTTL)
			p.writeLine("  [neighbors.ttl-security.config]\n    enabled = true\n    ttl-min = 255")
		}
		p.addCommentOnce(whyRestart)
		p.writeLine("  [neighbors.graceful-restart.config]\n    enabled = true\n    restart-time = 60")
		for _, f := range p.families() {
			p.writeGoBGPFamily(f)
		}
	}
	p.writeReflectorClients(p.writeGoBGPClients)
	if p.exportsToUpstreams() {
		p.writeGoBGPUpstreamPolicies()
	}
}

func (p *configWriter) writeGoBGPFamily(f flowspec.Family) {
	kind := "flowspec"
	if p.carriesBlackholes() {
		kind = "unicast"
	}
	p.writeLine("  [[neighbors.afi-safis]]\n    [neighbors.afi-safis.config]\n      afi-safi-name = \"%s-%s\"", familyKeyword(f), kind)
	p.writeLine("    [neighbors.afi-safis.mp-graceful-restart.config]\n      enabled = true")
}
