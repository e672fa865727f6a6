// Package setup prints the router's side of its BGP sessions with the tidegate nodes. The
// configuration covers neighbours, address families, prefix limits, the settings that make the
// router accept rules from a central controller, and the interfaces on which rules apply. For a
// router that faces upstream providers, it also covers the policies that export blackhole routes to
// them.
//
// Print renders a Config in one vendor Format, from the format's file in the directory templates.
// "tidegate router setup" calls it with a Router document and the cluster's nodes, and the
// integration tests call it for their own routers.
// Package profile describes how routers handle rules, and package render prints the rules
// themselves as configuration.
//
// The output for FRR 8.4.4, BIRD 2.0.12 and gobgpd 3.10.0 is tested with those daemons (see
// TestPrintedRouterSetupWorks and the TestUpstream tests in package integration). The other formats
// follow the vendors' documentation, and have not been tested on a router.
package setup

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Format identifies the configuration syntax of a router or BGP daemon.
type Format string

// The supported formats.
const (
	Junos Format = "junos" // set commands
	IOSXR Format = "iosxr"
	EOS   Format = "eos"
	SROS  Format = "sros" // MD-CLI
	FRR   Format = "frr"
	BIRD  Format = "bird"  // BIRD 2
	GoBGP Format = "gobgp" // gobgpd's TOML
)

// Formats returns all formats, in the order in which they are shown to users.
func Formats() []Format { return []Format{Junos, IOSXR, EOS, SROS, FRR, BIRD, GoBGP} }

// Lists reports whether the format uses the interface list Config.Outside, and whether it uses
// Config.Inside.
func (f Format) Lists() (outside, inside bool) {
	switch f {
	case Junos:
		return true, true
	case IOSXR:
		return false, true
	case EOS, SROS:
		return true, false
	case FRR, BIRD, GoBGP: // these daemons enforce no rules
	}
	return false, false
}

// Node is one BGP speaker of the tidegate cluster.
type Node struct {
	Name string
	// Address is the source address from which the node connects to the router. It is the zero Addr
	// if unknown.
	Address netip.Addr
	// API is the address of the node's API, host:port, to which a Linux router reports. It is empty
	// if unknown.
	API string
}

// Config describes a router's BGP sessions with the nodes.
type Config struct {
	// Router holds the session settings from the nodes' point of view. Its password is never
	// printed.
	Router wanted.Router
	// Secret is the name of the TCP-MD5 secret in the nodes' configuration files. It is empty if
	// the sessions do not use TCP-MD5.
	Secret string
	// Validates is true if the router validates rules according to RFC 9117. Otherwise the router
	// must not validate them.
	Validates bool
	// MaxPrefix is the prefix limit to configure on the router. The nodes use at most 80 % of it.
	MaxPrefix int
	NodeASN   flowspec.ASN
	Nodes     []Node
	// Reflects is the number of routers that receive announcements through this router as their
	// route reflector. The field Clients holds their addresses, as far as they are known.
	Reflects int
	Clients  []netip.Addr
	// Outside lists the interfaces on which rules apply, and the field Inside lists those on which
	// they do not. Format.Lists reports which of the two a format uses.
	Outside, Inside []string
	// Upstreams lists the providers to which the router exports blackhole routes, if Router.Carries
	// is wanted.Upstream. The router then accepts only host routes that are inside the prefixes in
	// the field Official and outside those in the field Protected. Both fields should be minimal
	// lists of prefixes.
	Upstreams           []Upstream
	Official, Protected []netip.Prefix
	// Again is true if the router already runs an earlier version of this configuration, including
	// all export policies. It matters only for a router that exports blackhole routes to providers:
	// its sessions then do not start shut down.
	Again bool
	// Provider is true if the router belongs to a provider that accepts FlowSpec rules from the
	// nodes. The router accepts only rules for destinations inside the prefixes in the field
	// Official.
	Provider bool
}

// Print returns the configuration for c in format f, and the steps that the operator must complete
// by hand: one for each placeholder, and one for each setting that the format cannot express. The
// text also ends with these steps. For an unknown format, Print returns no text. Only the format
// BIRD supports sessions that carry diversions.
func Print(f Format, c Config) (text string, open []string) {
	if c.CarriesDiversions() && f != BIRD {
		return "", nil
	}
	if !slices.Contains(Formats(), f) {
		return "", nil
	}
	w := &writer{commentPrefix: "#", seen: make(map[string]bool)}
	v := &view{Config: c, Format: f, name: "tidegate-" + c.Router.Name, w: w}
	switch f {
	case IOSXR, EOS, FRR:
		w.commentPrefix = "!"
	case BIRD:
		v.name = birdName(v.name)
	default:
	}
	if err := v.parseTemplates().ExecuteTemplate(w, "main", v); err != nil {
		panic(err) // The templates are part of the program, and accept any Config.
	}
	text = w.finish()
	if f == SROS {
		for i := range w.todos {
			w.todos[i] = shortenNames(w.todos[i])
		}
		text = shortenNames(text)
	}
	return text, w.todos
}
