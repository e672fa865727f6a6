package routers

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addUpstreams adds to c the upstream providers to which the router passes blackhole routes. It
// also adds the official and protected prefixes, which determine the blackhole routes that the
// router accepts. If the router is a provider's FlowSpec peer, only the prefixes are required. It
// returns a usage error if the required Upstream or Customer documents are missing.
func addUpstreams(c *setup.Config, docs []*pb.Document) error {
	var official, protected []netip.Prefix
	for _, d := range docs {
		owner := "Customer/" + d.GetCustomer().GetId()
		if d.GetProtectedBlock() != nil {
			owner = "ProtectedBlock/" + d.GetProtectedBlock().GetName()
		}
		links := slices.Clone(d.GetProtectedBlock().GetPrefixes())
		for _, l := range d.GetCustomer().GetLinks() {
			links = append(links, l.GetPrefix())
		}
		var err error
		if official, err = appendPrefixes(official, owner, d.GetCustomer().GetOfficial()); err != nil {
			return err
		}
		if network := d.GetNetwork(); c.Provider && network.GetMitigateUnassigned() {
			if official, err = appendPrefixes(official, "Network/"+network.GetName(), network.GetAggregates()); err != nil {
				return err
			}
		}
		if protected, err = appendPrefixes(protected, owner, links); err != nil {
			return err
		}
		if u := d.GetUpstream(); u != nil {
			if err := addUpstream(c, u); err != nil {
				return err
			}
		}
	}
	if len(c.Upstreams) == 0 && !c.Provider {
		return &client.UsageError{Text: fmt.Sprintf("no Upstream document names router %s, so it has no provider to send blackhole "+
			"routes to; add it to routers in the provider's Upstream document", c.Router.Name)}
	}
	if len(official) == 0 {
		return &client.UsageError{Text: fmt.Sprintf("no Customer document has official prefixes, and %s accepts blackhole routes only "+
			"within official prefixes; with -f, also pass the files of the customers and protected blocks", c.Router.Name)}
	}
	if c.CarriesDiversions() && slices.ContainsFunc(c.Upstreams, func(u setup.Upstream) bool { return len(u.Diverts) == 0 }) {
		return &client.UsageError{Text: fmt.Sprintf("router %s cannot carry both diversions and blackhole routes; "+
			"give the scrubbing centre a separate Router document", c.Router.Name)}
	}
	slices.SortFunc(c.Upstreams, func(a, b setup.Upstream) int { return strings.Compare(a.Name, b.Name) })
	c.Official = space.Fewest(official)
	c.Protected = space.Intersect(space.Fewest(protected), c.Official)
	return nil
}

// appendPrefixes parses a list of prefixes and addresses, appends them to the given slice and
// returns the result. The argument owner names the document in errors.
func appendPrefixes(to []netip.Prefix, owner string, list []string) ([]netip.Prefix, error) {
	for _, text := range list {
		p, err := netip.ParsePrefix(text)
		if a, errAddr := netip.ParseAddr(text); errAddr == nil {
			p, err = netip.PrefixFrom(a, a.BitLen()), nil
		}
		if err != nil {
			return nil, &client.UsageError{Text: fmt.Sprintf("%s: %q is not a valid prefix, e.g. 203.0.113.0/24", owner, text)}
		}
		to = append(to, p.Masked())
	}
	return to, nil
}

// addUpstream adds provider u to c if its document lists the router. It skips a provider that
// accepts only FlowSpec rules.
func addUpstream(c *setup.Config, u *pb.Upstream) error {
	reached := false
	out := setup.Upstream{Name: u.GetName(), ASN: flowspec.ASN(u.GetAsn()), MaxRoutes: int(u.GetMaxRoutes())}
	for _, r := range u.GetRouters() {
		if r.GetRouter() != c.Router.Name {
			continue
		}
		reached = true
		// The field is empty if the neighbour's address is unknown.
		if a, err := netip.ParseAddr(r.GetNeighbour()); err == nil {
			out.Neighbours = append(out.Neighbours, a)
		}
	}
	takesRoutes := u.GetTag() != "" || len(u.GetCommunities()) > 0
	if !reached || !takesRoutes {
		return nil
	}
	var err error
	if out.Diverts, err = appendPrefixes(nil, "Upstream/"+u.GetName(), u.GetDiverts()); err != nil {
		return err
	}
	var services []setup.Service
	add := func(name, tag string, communities []string, class bool) error {
		s := setup.Service{Name: name, Class: class}
		for i, text := range append([]string{tag}, communities...) {
			x, err := community.Parse(text)
			if err != nil {
				return &client.UsageError{Text: fmt.Sprintf("Upstream/%s: %v", u.GetName(), err)}
			}
			if i == 0 {
				s.Tag = x
				continue
			}
			s.Communities = append(s.Communities, x)
		}
		services = append(services, s)
		return nil
	}
	if u.GetTag() != "" {
		if err := add(u.GetName(), u.GetTag(), u.GetCommunities(), false); err != nil {
			return err
		}
	}
	for _, k := range u.GetClasses() {
		if err := add(u.GetName()+"/"+k.GetName(), k.GetTag(), k.GetCommunities(), true); err != nil {
			return err
		}
	}
	out.Services = services
	c.Upstreams = append(c.Upstreams, out)
	return nil
}
