package routers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Hole is one remotely triggered blackhole (RTBH) route (RFC 7999) in a router's own table.
type Hole struct {
	Prefix  netip.Prefix
	NextHop netip.Addr
	// Blackhole and NoExport are true if the route carries the BLACKHOLE or NO_EXPORT community,
	// respectively.
	Blackhole, NoExport bool
	MED                 uint32
	// Discards is true if the router would discard packets to Prefix.
	Discards bool
}

// BlackholeRouter is a BGP daemon that accepts only unicast routes with the BLACKHOLE community.
type BlackholeRouter interface {
	Name() string
	Address() netip.Addr
	ASN() flowspec.ASN
	// Holes returns the routes in the router's IPv4 and IPv6 unicast tables, sorted by prefix.
	Holes(ctx context.Context) ([]Hole, error)
	// ShowsDiscard reports whether Holes fills in Hole.Discards for this router.
	ShowsDiscard() bool
}

type birdBlackholeRouter struct{ bird }

// StartBlackholeBIRD starts BIRD 2 with RTBH sessions for the lab's neighbours, and waits until it
// answers birdc.
func (l *Lab) StartBlackholeBIRD(ctx context.Context, address netip.Addr, asn flowspec.ASN) (BlackholeRouter, error) {
	return asBlackholeRouter(l.StartBIRDWith(ctx, l.sessionConfig(setup.BIRD, wanted.RTBH, address, asn), asn, address))
}

// Blackholes returns a view of the RTBH routes of r. It returns an error unless r is FRR or BIRD.
func Blackholes(r Router) (BlackholeRouter, error) { return asBlackholeRouter(r, nil) }

func asBlackholeRouter(r Router, err error) (BlackholeRouter, error) {
	if err != nil {
		return nil, err
	}
	switch r := r.(type) {
	case *bird:
		return &birdBlackholeRouter{*r}, nil
	case *frr:
		return &frrBlackholeRouter{*r}, nil
	}
	return nil, fmt.Errorf("cannot read the RTBH routes of %s", r.Name())
}

// Holes implements BlackholeRouter.
func (r *birdBlackholeRouter) Holes(ctx context.Context) ([]Hole, error) {
	text, err := r.birdc(ctx, "show route all")
	if err != nil {
		return nil, err
	}
	return parseBIRDBlackholes(string(text))
}

// ShowsDiscard implements BlackholeRouter. It returns true, because BIRD shows the destination of
// each route.
func (r *birdBlackholeRouter) ShowsDiscard() bool { return true }

// parseBIRDBlackholes parses the output of "show route all", which has a line with each route's prefix
// and type, followed by its attributes.
func parseBIRDBlackholes(text string) ([]Hole, error) {
	var out []Hole
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if p, err := netip.ParsePrefix(words[0]); err == nil && len(words) > 1 {
			out = append(out, Hole{Prefix: p, Discards: words[1] == "blackhole"})
			continue
		}
		if len(out) == 0 {
			continue
		}
		h := &out[len(out)-1]
		var err error
		switch words[0] {
		case "BGP.next_hop:":
			h.NextHop, err = netip.ParseAddr(words[1])
		case "BGP.med:":
			h.MED, err = parseMED(words[1])
		case "BGP.community:":
			h.Blackhole = slices.Contains(words, "(65535,666)")
			h.NoExport = slices.Contains(words, "(65535,65281)")
		}
		if err != nil {
			return nil, fmt.Errorf("cannot parse %q from bird: %w", line, err)
		}
	}
	sortBlackholes(out)
	return out, nil
}

func parseMED(text string) (uint32, error) {
	v, err := strconv.ParseUint(text, 10, 32)
	return uint32(v), err
}

func sortBlackholes(h []Hole) {
	slices.SortFunc(h, func(a, b Hole) int { return a.Prefix.Compare(b.Prefix) })
}

type frrBlackholeRouter struct{ frr }

// StartBlackholeFRR starts FRR's bgpd with RTBH sessions for the lab's neighbours, and waits until
// they can connect. Without zebra, bgpd does not resolve next hops, but it still lists the received
// routes.
func (l *Lab) StartBlackholeFRR(ctx context.Context, address netip.Addr, asn flowspec.ASN) (BlackholeRouter, error) {
	return asBlackholeRouter(l.StartFRRWith(ctx, l.sessionConfig(setup.FRR, wanted.RTBH, address, asn), asn, address))
}

// Holes implements BlackholeRouter.
func (r *frrBlackholeRouter) Holes(ctx context.Context) ([]Hole, error) {
	var out []Hole
	for _, family := range []string{"ipv4", "ipv6"} {
		text, err := r.vtysh(ctx, "show bgp "+family+" unicast json")
		if err != nil {
			return nil, err
		}
		prefixes, err := parseFRRPrefixes(text)
		if err != nil {
			return nil, err
		}
		for _, p := range prefixes {
			if text, err = r.vtysh(ctx, "show bgp "+family+" unicast "+p.String()+" json"); err != nil {
				return nil, err
			}
			holes, err := parseFRRBlackholes(text)
			if err != nil {
				return nil, err
			}
			out = append(out, holes...)
		}
	}
	sortBlackholes(out)
	return out, nil
}

// ShowsDiscard implements BlackholeRouter. It returns false, because next hops are resolved by
// zebra and not by bgpd.
func (r *frrBlackholeRouter) ShowsDiscard() bool { return false }

// parseFRRPrefixes returns the prefixes in the output of "show bgp ipv4 unicast json".
func parseFRRPrefixes(text []byte) ([]netip.Prefix, error) {
	var in struct {
		Routes map[netip.Prefix]json.RawMessage `json:"routes"`
	}
	if err := json.Unmarshal(text, &in); err != nil {
		return nil, fmt.Errorf("cannot read the table of frr: %w", err)
	}
	var out []netip.Prefix
	for p := range in.Routes {
		out = append(out, p)
	}
	return out, nil
}

// parseFRRBlackholes parses the output of "show bgp ipv4 unicast PREFIX json". If the prefix has been
// withdrawn meanwhile, it returns no routes and no error.
func parseFRRBlackholes(text []byte) ([]Hole, error) {
	var in struct {
		Prefix netip.Prefix `json:"prefix"`
		Paths  []struct {
			MED       uint32 `json:"metric"`
			Community struct {
				List []string `json:"list"`
			} `json:"community"`
			NextHops []struct {
				IP netip.Addr `json:"ip"`
			} `json:"nexthops"`
		} `json:"paths"`
	}
	if err := json.Unmarshal(text, &in); err != nil {
		return nil, fmt.Errorf("cannot read a route of frr: %w", err)
	}
	var out []Hole
	for _, p := range in.Paths {
		if len(p.NextHops) == 0 {
			return nil, errors.New("cannot read a route of frr: no next hop")
		}
		out = append(out, Hole{
			Prefix: in.Prefix, NextHop: p.NextHops[0].IP, MED: p.MED,
			Blackhole: slices.Contains(p.Community.List, "blackhole"), NoExport: slices.Contains(p.Community.List, "noExport"),
		})
	}
	return out, nil
}
