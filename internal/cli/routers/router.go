// Package routers implements the commands that set up, qualify and inspect routers, and the Linux
// enforcer.
package routers

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const routerSetupLong = `Prints the router's configuration for its BGP sessions with the nodes, based on its Router document
and the nodes' addresses: neighbours, address families, limits, validation, and the interfaces on which
rules apply. Comments explain the settings. Unknown values appear as placeholders such as <PASSWORD>,
and the last lines list the manual steps. Secrets are never printed.

For a router with carries: upstream, it also prints the routing policies that pass blackhole routes to
providers: the import policy for the nodes, the export policy for each provider, and the filter that
blocks these routes toward all other neighbours.

For a Linux router, --out writes all files of its service. If the local node lacks the secret that
password_secret names, it generates one and adds it to the node's config file. For a router that is
already in service, add --password-only, and follow the printed steps in order.

  tidegate router setup edge1 --format enforce --outside eth1 --out edge1
  tidegate router setup edge1 --format junos --inside ae10.0,ae11.0 > edge1.txt
  tidegate router setup edge1 --format frr -f routers.yaml --asn 65001 --node n1=192.0.2.1   without a cluster`

// RouterCommand returns the command "tidegate router".
func RouterCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("router", "configure and qualify routers, and check their counters", "",
		routerSetupCommand(a), routerEnforceCommand(a), routerQualifyCommand(a),
		routerReceiverCommand(a), routerStatusCommand(a), routerCountersCommand(a),
		routerRecordCommand(a))
}

// printedSetup is the output of `tidegate router setup` with -o json or -o yaml.
type printedSetup struct {
	Router string   `json:"router"`
	Format string   `json:"format"`
	Text   string   `json:"text"`
	ByHand []string `json:"by_hand"`
}

// setupFlags holds the flags of `tidegate router setup`. They override details that would otherwise
// come from the cluster, and supply those that the cluster does not know.
type setupFlags struct {
	format  string
	docs    cli.DocumentFlags
	asn     uint32
	nodes   []string
	outside []string
	inside  []string
	clients []string
	again   bool

	keepInterfaces, noPassword, passwordOnly bool
	out, nodeConfig                          string
}

func routerSetupCommand(a *cli.App) *cobra.Command {
	var f setupFlags
	c := a.NewCommand("setup NAME --format FORMAT", "print a router's configuration for its BGP sessions with the nodes",
		routerSetupLong, cli.ExactArgs("NAME"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			format, err := f.validate()
			if err != nil {
				return err
			}
			var config setup.Config
			if len(f.docs.Files) > 0 {
				config, err = f.configFromFiles(a, args[0])
			} else {
				err = a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
					config, err = fetchSetupConfig(ctx, c, args[0])
					return err
				})
				if err == nil && (config.Router.Carries == wanted.Upstream || config.Provider) {
					err = a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
						docs, err := a.FetchAllDocuments(ctx, c)
						if err != nil {
							return err
						}
						return addUpstreams(&config, docs)
					})
				}
			}
			if err != nil {
				return err
			}
			if err := f.applyTo(&config); err != nil {
				return err
			}
			text, manualSteps, err := f.render(format, config)
			if err != nil {
				return err
			}
			if f.out != "" {
				steps, err := f.writeEnforcerFiles(a, &config, text)
				if err != nil {
					return err
				}
				manualSteps = append(manualSteps, steps...)
			}
			done, err := p.PrintValueIfStructured(printedSetup{Router: args[0], Format: string(format), Text: text, ByHand: append([]string{}, manualSteps...)})
			if done {
				return err
			}
			if format == enforceFormat { // Nobody reads a file that is piped to the router.
				for _, step := range manualSteps {
					a.PrintNotice("to do: " + step)
				}
			}
			if f.out == "" {
				_, err = a.Stdout.Write([]byte(text))
			}
			return err
		})
	c.Flags().StringVar(&f.format, "format", "", setupFormatNames()+cli.MandatorySuffix)
	c.Flags().StringSliceVar(&f.outside, "outside", nil,
		"interfaces to transit and peers, on which rules apply (junos, eos, sros, enforce)")
	c.Flags().StringSliceVar(&f.inside, "inside", nil,
		"interfaces to customers and to the core, on which rules do not apply (junos, iosxr)")
	c.Flags().StringSliceVar(&f.nodes, "node", nil,
		"source address of a node's BGP sessions, as NAME=ADDRESS (default: as reported by the nodes)")
	c.Flags().StringSliceVar(&f.clients, "client", nil, "addresses of the clients of a route reflector")
	c.Flags().StringArrayVarP(&f.docs.Files, "file", "f", nil,
		"read the documents from a file, directory or standard input instead of the cluster; requires --asn and --node")
	c.Flags().BoolVar(&f.again, "again", false,
		"do not shut down the upstream sessions; use it if the router already has this configuration, with all export policies")
	c.Flags().BoolVar(&f.keepInterfaces, "keep-interfaces", false,
		"instead of --outside or --inside: you have already chosen the interfaces on the router (junos, iosxr)")
	c.Flags().StringVar(&f.out, "out", "", "write the config file, the BGP password and a certificate to this directory (enforce)")
	c.Flags().StringVarP(&f.nodeConfig, "config", "c", "", "with --out: the node's config file (default: that of the local node)")
	c.Flags().BoolVar(&f.noPassword, "allow-no-password", false, "accept BGP sessions without a password (enforce)")
	c.Flags().BoolVar(&f.passwordOnly, "password-only", false, "with --out: write only the BGP password, for a router that is in service without one")
	c.MarkFlagsMutuallyExclusive("password-only", "allow-no-password")
	c.Flags().Uint32Var(&f.asn, "asn", 0, "AS number of the nodes (default: as reported by the nodes)")
	return c
}

// render returns the router configuration in the given format, and the steps that the operator must
// do manually.
func (f *setupFlags) render(format setup.Format, c setup.Config) (text string, manualSteps []string, err error) {
	if c.CarriesDiversions() && format != setup.BIRD {
		return "", nil, &client.UsageError{Text: fmt.Sprintf("%s carries diversions, for which only --format bird is available; on other routers, "+
			"import its routes into a separate table that forwards nothing: docs/guide/providers.md#divert-a-prefix-to-a-scrubbing-centre", c.Router.Name)}
	}
	if format == enforceFormat {
		return f.renderEnforcerConfig(&c)
	}
	if err := f.requireInterfaces(format, &c); err != nil {
		return "", nil, err
	}
	text, manualSteps = setup.Print(format, c)
	return text, manualSteps, nil
}

// requireInterfaces returns a usage error if a router that enforces rules would do so on all its
// interfaces or on none. The other formats print a placeholder, which no router accepts.
func (f *setupFlags) requireInterfaces(format setup.Format, c *setup.Config) error {
	enforces := c.Router.Carries == wanted.FlowSpec && !c.Provider && c.Reflects == 0
	if !enforces || f.keepInterfaces || len(c.Outside)+len(c.Inside) > 0 {
		return nil
	}
	const remedy = "name the interfaces to customers and the core with --inside, or add --keep-interfaces if you have chosen them on the router"
	switch format {
	case setup.Junos:
		return &client.UsageError{Text: "--outside or --inside is missing, so rules would also act on traffic between customers; " + remedy}
	case setup.IOSXR:
		return &client.UsageError{Text: "--inside is missing, so rules would act nowhere; " + remedy}
	default:
		return nil
	}
}

func setupFormatNames() string {
	var names []string
	for _, f := range append(setup.Formats(), enforceFormat) {
		names = append(names, string(f))
	}
	return strings.Join(names[:len(names)-1], ", ") + " or " + names[len(names)-1]
}

// validate checks the flags that do not depend on a document, and returns the selected format.
func (f *setupFlags) validate() (setup.Format, error) {
	format := setup.Format(strings.ToLower(f.format))
	if !slices.Contains(setup.Formats(), format) && format != enforceFormat {
		problem := fmt.Sprintf("--format: %q is not a supported format", f.format)
		if f.format == "" {
			problem = "--format is missing"
		}
		return "", &client.UsageError{Text: problem + "; use " + setupFormatNames()}
	}
	if format != enforceFormat && (f.out != "" || f.noPassword) {
		return "", &client.UsageError{Text: "--out and --allow-no-password apply only to --format enforce"}
	}
	if f.passwordOnly && f.out == "" {
		return "", &client.UsageError{Text: "--password-only needs --format enforce and --out DIR"}
	}
	outside, inside := format.Lists()
	outside = outside || format == enforceFormat
	for _, list := range []struct {
		flag  string
		names []string
		taken bool
	}{{"outside", f.outside, outside}, {"inside", f.inside, inside}} {
		switch {
		case len(list.names) == 0:
		case !outside && !inside:
			return "", &client.UsageError{Text: fmt.Sprintf("--%s: format %s does not enforce rules on any interface; omit the flag",
				list.flag, format)}
		case !list.taken:
			other := map[string]string{"outside": "inside", "inside": "outside"}[list.flag]
			return "", &client.UsageError{Text: fmt.Sprintf("--%s: format %s expects the opposite set of interfaces; list them with --%s",
				list.flag, format, other)}
		}
		for _, name := range list.names {
			if err := cli.ValidateInterfaceName(list.flag, name); err != nil {
				return "", err
			}
		}
	}
	if len(f.outside) > 0 && len(f.inside) > 0 {
		return "", &client.UsageError{Text: "--outside and --inside are mutually exclusive; use only one"}
	}
	return format, nil
}

// configFromFiles builds the setup configuration for the named router from the documents in the -f
// files, without contacting a cluster.
func (f *setupFlags) configFromFiles(a *cli.App, name string) (setup.Config, error) {
	if f.asn == 0 || len(f.nodes) == 0 {
		return setup.Config{}, &client.UsageError{Text: "-f does not contact the cluster, so specify the nodes and their AS number, " +
			"e.g. --asn 65001 --node n1=192.0.2.1,n2=192.0.2.2"}
	}
	docs, err := f.docs.LoadDocuments(a)
	if err != nil {
		return setup.Config{}, err
	}
	var others []string
	for _, d := range docs {
		switch r := d.GetRouter(); {
		case r == nil:
		case r.GetName() == name:
			config, violations := setupConfigFor(r)
			if len(violations) > 0 {
				return config, client.UsageErrorWithPositions(violations, f.docs.Loaded)
			}
			if config.Router.Carries != wanted.Upstream && !config.Provider {
				return config, nil
			}
			if violations := api.CheckDocuments(docs); len(violations) > 0 {
				return config, client.UsageErrorWithPositions(violations, f.docs.Loaded)
			}
			return config, addUpstreams(&config, docs)
		default:
			others = append(others, r.GetName())
		}
	}
	text := fmt.Sprintf("there is no Router document named %q in %s", name, strings.Join(f.docs.Files, ", "))
	if len(others) > 0 {
		text += "; available routers: " + strings.Join(others, ", ")
	}
	return setup.Config{}, &client.UsageError{Text: text}
}

// setupConfigFor converts a Router document to a setup configuration, and also returns the
// document's validation errors.
func setupConfigFor(r *pb.Router) (setup.Config, []*pb.FieldViolation) {
	session, violations := api.RouterSession(r)
	return setup.Config{
		Router: session, Secret: r.GetPasswordSecret(), Validates: r.GetValidation() == "ibgp-9117", MaxPrefix: int(r.GetMaxPrefix()),
		Reflects: int(r.GetClients()), Provider: r.GetProvider(),
	}, violations
}

// fetchSetupConfig builds the setup configuration for the named router from its Router document in
// the cluster, and from the AS number and BGP source addresses that the nodes report.
func fetchSetupConfig(ctx context.Context, c *client.Client, name string) (setup.Config, error) {
	d, err := c.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Router", Name: name}})
	if err != nil {
		return setup.Config{}, err
	}
	// Validation errors are ignored, because the cluster has accepted the document, possibly under
	// the validation rules of an older version.
	config, _ := setupConfigFor(d.GetDocument().GetRouter())
	status, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return setup.Config{}, err
	}
	for _, n := range status.GetNodes() {
		if n.GetAsn() != 0 {
			config.NodeASN = flowspec.ASN(n.GetAsn())
		}
		for _, text := range []string{
			n.GetBgpAddress(), n.GetBgpAddressIpv6(), n.GetRtbhAddress(), n.GetRtbhAddressIpv6(), n.GetUpstreamAddress(), n.GetUpstreamAddressIpv6(),
		} {
			if err := rejectDiscardNextHop(&config.Router, parseAddrOrZero(text), n.GetId()); err != nil {
				return setup.Config{}, err
			}
		}
		config.Nodes = append(config.Nodes, setup.Node{Name: n.GetId(), Address: sessionSourceAddress(n, &config.Router), API: n.GetApiAddress()})
	}
	return config, nil
}

// sessionSourceAddress returns the address from which node n connects to router r, or the zero
// address if the node reports none. An older node leaves newer address fields empty.
// bgp.Config.Source then falls back to the address that such a node really uses.
func sessionSourceAddress(n *pb.Node, r *wanted.Router) netip.Addr {
	ends := bgp.Config{
		LocalAddress: parseAddrOrZero(n.GetBgpAddress()), LocalIPv6: parseAddrOrZero(n.GetBgpAddressIpv6()),
		RTBHAddress: parseAddrOrZero(n.GetRtbhAddress()), RTBHIPv6: parseAddrOrZero(n.GetRtbhAddressIpv6()),
		UpstreamAddress: parseAddrOrZero(n.GetUpstreamAddress()), UpstreamIPv6: parseAddrOrZero(n.GetUpstreamAddressIpv6()),
	}
	return ends.Source(r)
}

func parseAddrOrZero(text string) netip.Addr {
	a, _ := netip.ParseAddr(text) // An empty text means no address, and yields the zero value.
	return a
}

// rejectDiscardNextHop returns a usage error if the given address is one of the router's blackhole
// next hops. The router's discard route for that next hop would make the address unreachable. The
// argument owner names the node or router that has the address.
func rejectDiscardNextHop(r *wanted.Router, a netip.Addr, owner string) error {
	isDiscardNextHop := a == r.DiscardIPv4 || a == r.DiscardIPv6
	if !a.IsValid() || !isDiscardNextHop {
		return nil
	}
	return &client.UsageError{Text: fmt.Sprintf("%s would discard all traffic to %s: "+
		"its address %s is also the blackhole next hop in the Router document of %[1]s; "+
		"set the next hop to an unused address", r.Name, owner, a)}
}

// applyTo adds the values of the flags to c, and validates the resulting configuration.
func (f *setupFlags) applyTo(c *setup.Config) error {
	c.Outside = f.outside
	c.Inside = f.inside
	c.Again = f.again
	if f.asn != 0 {
		c.NodeASN = flowspec.ASN(f.asn)
	}
	if c.NodeASN == 0 {
		return &client.UsageError{Text: "no node reports its AS number; add --asn with the value of bgp.asn in the nodes' config files"}
	}
	if c.Router.Carries == wanted.Upstream && c.NodeASN != c.Router.ASN {
		return &client.UsageError{Text: fmt.Sprintf("%s is in AS %d and the nodes are in AS %d, "+
			"but a session with carries: upstream must be iBGP: over eBGP, NO_EXPORT does not "+
			"stop the routes from reaching the router's iBGP neighbours; put the nodes into AS %[2]d (bgp.asn)",
			c.Router.Name, c.Router.ASN, c.NodeASN)}
	}
	if c.Router.Carries != wanted.FlowSpec && len(f.outside)+len(f.inside) > 0 {
		return &client.UsageError{Text: fmt.Sprintf("--outside and --inside apply only to FlowSpec rules, "+
			"but %s carries blackhole routes, which affect all interfaces; omit these flags", c.Router.Name)}
	}
	if f.again && c.Router.Carries != wanted.Upstream {
		return &client.UsageError{Text: fmt.Sprintf("--again applies only to routers with carries: upstream; "+
			"the sessions of %s are never generated as shut down, so omit --again", c.Router.Name)}
	}
	given := make(map[string]bool)
	for _, text := range f.nodes {
		name, address, _ := strings.Cut(text, "=")
		a, err := netip.ParseAddr(address)
		if err != nil || auth.CheckName(name) != nil || !isPeerAddress(a) {
			return &client.UsageError{Text: fmt.Sprintf("--node: %q is not NAME=ADDRESS, e.g. n1=192.0.2.1", text)}
		}
		if given[name] {
			return &client.UsageError{Text: fmt.Sprintf("--node: %s is given twice; give only the source address of its sessions with %s",
				name, c.Router.Name)}
		}
		given[name] = true
		if to := c.Router.Address; a.Is4() != to.Is4() {
			return &client.UsageError{Text: fmt.Sprintf("--node: %s cannot connect to %s, the address of %s: one is IPv4, the other IPv6", a, to, c.Router.Name)}
		}
		if i := slices.IndexFunc(c.Nodes, func(n setup.Node) bool { return n.Name == name }); i >= 0 {
			c.Nodes[i].Address = a
			continue
		}
		c.Nodes = append(c.Nodes, setup.Node{Name: name, Address: a})
	}
	if err := f.addReflectorClients(c); err != nil {
		return err
	}
	return validatePeerAddresses(c)
}

// addReflectorClients parses the values of --client and adds them to c as route reflector clients.
func (f *setupFlags) addReflectorClients(c *setup.Config) error {
	if len(f.clients) > 0 && c.Reflects == 0 {
		return &client.UsageError{Text: fmt.Sprintf("--client: %s is not a route reflector; "+
			"set clients: %d and client_profile in its Router document", c.Router.Name, len(f.clients))}
	}
	for _, text := range f.clients {
		a, err := netip.ParseAddr(text)
		if err != nil || !isPeerAddress(a) {
			return &client.UsageError{Text: fmt.Sprintf("--client: %q is not a valid router address, e.g. 192.0.2.21", text)}
		}
		c.Clients = append(c.Clients, a)
	}
	return nil
}

// isPeerAddress reports whether a can be the address of a BGP neighbour: a global unicast or
// loopback address without a zone.
func isPeerAddress(a netip.Addr) bool {
	return a.Zone() == "" && (a.IsGlobalUnicast() || a.IsLoopback())
}

// validatePeerAddresses rejects duplicate addresses among the router, its clients and the nodes,
// because a router identifies its neighbours by address. It also rejects any of these addresses
// that is a blackhole next hop.
func validatePeerAddresses(c *setup.Config) error {
	owners := map[netip.Addr]string{c.Router.Address: c.Router.Name}
	for _, a := range c.Clients {
		if other, taken := owners[a]; taken {
			return &client.UsageError{Text: fmt.Sprintf("--client: %s is already the address of %s", a, other)}
		}
		owners[a] = "a client"
	}
	for _, n := range c.Nodes {
		if other, taken := owners[n.Address]; taken {
			return &client.UsageError{Text: fmt.Sprintf("%s and %s have the same address, %s; "+
				"set the node's address with --node %[2]s=ADDRESS", other, n.Name, n.Address)}
		}
		if n.Address.IsValid() {
			owners[n.Address] = n.Name
		}
	}
	for a, owner := range owners {
		if err := rejectDiscardNextHop(&c.Router, a, owner); err != nil {
			return err
		}
	}
	return nil
}
