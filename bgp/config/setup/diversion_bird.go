package setup

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// birdDiversionPort is the nominal port of the nodes in the sessions for diversions. Any port serves
// but 179, which the sessions for blackhole routes have.
const birdDiversionPort = 1180

// CarriesDiversions reports whether the router passes the session's routes to a scrubbing centre.
func (c *Config) CarriesDiversions() bool {
	return slices.ContainsFunc(c.Upstreams, func(u Upstream) bool { return len(u.Diverts) > 0 })
}

// writeBIRDDiversionImport writes the tables and the import filter for the nodes' diversion routes.
func (p *configWriter) writeBIRDDiversionImport(name string) {
	p.addComment("Diversion routes stay in tables of their own. Never connect these to a kernel or pipe protocol: " +
		"the router would discard all traffic to a diverted prefix.")
	for _, f := range p.families() {
		p.writeLine("ipv%s table %s_table%[1]s;", birdFamilySuffix(f), name)
	}
	p.writeLine("filter %s_in {", name)
	p.addComment("Remove NO_EXPORT so that the route can be sent to the scrubbing centre. Its next hop is not used.")
	p.writeLine("  bgp_community.delete([(65535, 65281)]);\n  dest = RTD_UNREACHABLE;")
	p.addComment("Accept only the listed prefixes. Generate this configuration again when they change.")
	for _, u := range p.Upstreams {
		for _, prefix := range u.Diverts {
			p.writeLine("  if net = %s && %s then accept;", prefix, birdTagCondition(tagsOf(u.Services), "&&"))
		}
	}
	p.writeLine("  reject;\n}")
}

// writeBIRDDiversionExport writes the sessions with the scrubbing centres, which advertise the routes
// in the diversion tables and no others.
func (p *configWriter) writeBIRDDiversionExport(name string) {
	for _, u := range p.Upstreams {
		to := name + "_to_" + birdName(u.Name)
		p.endParagraph()
		p.writeLine("filter %s {", to)
		for _, s := range u.Services {
			p.writeLine("  if %s then {", birdTagCondition(tagsOf(u.Services), "&&"))
			p.writeBIRDAcceptWithCommunities(s.Communities)
		}
		p.writeLine("  reject;\n}")
		for i, neighbour := range p.upstreamNeighbours(u) {
			p.writeLine("protocol bgp %s_%d {\n  local as %d;\n  neighbor %s as %d;", to, i+1, p.Router.ASN, neighbour, u.ASN)
			address, err := netip.ParseAddr(neighbour) // A placeholder may be of either family.
			for _, f := range p.families() {
				if err != nil || address.Is4() == (f == flowspec.IPv4) {
					p.writeLine("  ipv%s { table %s_table%[1]s; import none; export filter %[3]s; next hop self; };", birdFamilySuffix(f), name, to)
				}
			}
			p.writeLine("}")
		}
		p.addTodo("%s: the protocols %s_* replace any session with %s. Add the password and the multihop setting that it requires, "+
			"and list one neighbour for each address family in the Upstream document", u.Name, to, u.describeNeighbours())
	}
	p.addTodo("return path: route the clean traffic to the customer, and clamp the TCP MSS if it arrives through a tunnel")
}
