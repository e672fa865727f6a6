package drill

import (
	"context"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// This file runs the outside scrubbing centre. The edge router announces a diverted prefix to the
// centre over the management network, so that the session survives a failure of the return path.
// The centre announces the prefix to the provider.

const (
	// centreNode is the name of the lab node that acts as the scrubbing centre.
	centreNode = "centre"
	// centreAddress and centrePeer are the centre's and the provider's end of their link.
	centreAddress, centrePeer = "192.0.2.73", "192.0.2.72"
	// diversionTable is the number of the kernel table in which the provider keeps the centre's
	// routes. The provider consults it before its static routes to the customers. That stands in for
	// the longest match, by which a real diversion takes precedence over the network's aggregate.
	diversionTable = 100
	// The names of the centre's two BGP sessions.
	sessionCentreToEdge     = "from_the_centre_to_the_edge_router"
	sessionCentreToProvider = "from_the_centre_to_the_provider"
)

// startCentre starts BIRD at the scrubbing centre, and makes the provider prefer its routes. It
// returns the edge router's configuration for diversions, from "tidegate router setup".
func (t *transitLink) startCentre(ctx context.Context, onEvent func(Event)) (edge string, err error) {
	printed, err := t.testbed.runCLI(ctx, "router", "setup", t.CentreRouter.GetName(), "--format", "bird")
	if err != nil {
		return "", err
	}
	if _, err := runOnNode(ctx, t.provider, "", "ip", "rule", "add", "lookup", strconv.Itoa(diversionTable)); err != nil {
		return "", err
	}
	t.hasDiversionRule = true
	centre := t.testbed.net.Node(centreNode)
	config := fmt.Sprintf(birdConfigHeader, centre.Address()) +
		fmt.Sprintf("protocol bgp %s from transit { local %s as %d; neighbor %s as %d; ipv4 { import where net ~ [ %s ]; export none; }; }\n",
			sessionCentreToEdge, centre.Address(), t.Centre.GetAsn(), t.CentreRouter.GetAddress(), t.CentreRouter.GetAsn(), t.divertibleIPv4()) +
		fmt.Sprintf("protocol bgp %s from transit { local %s as %d; neighbor %s as %d; ipv4 { import none; export all; }; }\n",
			sessionCentreToProvider, centreAddress, t.Centre.GetAsn(), centrePeer, t.Upstream.GetAsn())
	err = t.startBIRD(ctx, centre, config, func(line []byte) error {
		t.handleBIRDLogLine(string(line), onEvent)
		return nil
	})
	// The enforcer listens on port 179 of the router's first address, so the session with the centre
	// must bind to another one.
	bound := fmt.Sprintf("strict bind on; local %s as ", t.CentreRouter.GetAddress())
	return strings.ReplaceAll(enableSessions(printed), "local as ", bound), err
}

// divertibleIPv4 returns the IPv4 prefixes that the centre accepts, separated by commas.
func (t *transitLink) divertibleIPv4() string {
	var out []string
	for _, text := range t.Centre.GetDiverts() {
		if p, err := parsePrefix(text); err == nil && p.Addr().Is4() {
			out = append(out, p.String())
		}
	}
	return strings.Join(out, ", ")
}

// providerDiversionConfig returns the provider's BIRD configuration for the centre's routes.
func (t *transitLink) providerDiversionConfig() string {
	return fmt.Sprintf(`ipv4 table diverted;
protocol kernel { kernel table %d; ipv4 { table diverted; import none; export all; }; }
protocol bgp centre from transit { local %s as %d; neighbor %s as %d; ipv4 { table diverted; import all; export none; }; }
`, diversionTable, centrePeer, t.Upstream.GetAsn(), centreAddress, t.Centre.GetAsn())
}

// divertedPrefixes returns the prefixes that the provider routes to the scrubbing centre.
func (t *transitLink) divertedPrefixes() (out []netip.Prefix, err error) {
	if t.Centre == nil {
		return nil, nil
	}
	err = t.provider.Do(func() (err error) {
		out, err = netns.ForwardedPrefixes(diversionTable)
		return err
	})
	return out, err
}

// removeDiversionRule removes the routing rule that startCentre has added, if any.
func (t *transitLink) removeDiversionRule(ctx context.Context) error {
	if !t.hasDiversionRule {
		return nil
	}
	_, err := runOnNode(ctx, t.provider, "", "ip", "rule", "delete", "lookup", strconv.Itoa(diversionTable))
	return err
}
