package routers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

const routerEnforceLong = `Enforces the cluster's rules on this Linux router, in a dedicated nftables table. The nodes connect to
it by BGP. It requires root or CAP_NET_ADMIN. The package installs it as tidegate-enforce.service.

  listen: 192.0.2.11:1179          # address and port of the Router document
  asn: 65010
  router_id: 192.0.2.11
  neighbours: [192.0.2.1]          # the nodes; other peers are rejected
  interfaces: [transit]            # rules apply to inbound traffic on these interfaces
  expire_after: 1m                 # how long rules outlive this process (the default)
  metrics: 127.0.0.1:7495          # omit to disable metrics

"tidegate router setup NAME --format enforce --outside IFACE" prints this file.`

func routerEnforceCommand(a *cli.App) *cobra.Command {
	var file string
	c := a.NewCommand("enforce", "enforce rules on this Linux router with nftables", routerEnforceLong, cli.ExactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			cfg, err := enforcer.LoadService(file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			// A missing interface is not a usage error, so that systemd restarts the service. At
			// boot, an interface may appear late.
			if err := enforcer.CheckInterfaces(cfg.Interfaces); err != nil {
				return fmt.Errorf("cannot use %q: %w", file, err)
			}
			return RunEnforcer(ctx, a, cfg)
		})
	c.PersistentFlags().StringVarP(&file, "config", "c", enforcer.DefaultServiceFile, "the service's config file")
	c.AddCommand(routerEnforceStatusCommand(a, &file))
	return c
}

// RunEnforcer runs the nftables enforcer until ctx is done. If cfg names servers to report to, the
// enforcer sends them the state of its rules.
func RunEnforcer(ctx context.Context, a *cli.App, cfg enforcer.Config) (err error) {
	deps := enforcer.Deps{
		Logger: slog.New(slog.NewTextHandler(a.Stderr, nil)),
		Ready:  func() error { return a.NotifyServiceManager("READY=1") },
	}
	if len(cfg.Report.Servers) > 0 {
		r, reporterErr := newEvidenceReporter(cfg.Report)
		if reporterErr != nil {
			return &client.UsageError{Text: reporterErr.Error()}
		}
		defer func() { err = errors.Join(err, r.Close()) }()
		deps.Reporter = r
	}
	e, err := enforcer.New(cfg, deps)
	if err != nil {
		return err
	}
	return e.Run(ctx)
}

func routerEnforceStatusCommand(a *cli.App, file *string) *cobra.Command {
	return a.NewCommand("status", "show the running service's BGP sessions and each rule's drop counters", "", cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			cfg, err := enforcer.LoadService(*file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			ctx, cancel := context.WithTimeout(ctx, a.Timeout)
			defer cancel()
			status, err := enforcer.ReadStatus(ctx, cfg.Socket)
			if err != nil {
				return err
			}
			return p.Enforcement(&status)
		})
}

// enforceFormat is the --format value with which "router setup" prints the config file for "router
// enforce".
const enforceFormat setup.Format = "enforce"

// renderEnforcerConfig returns the config file for "router enforce", and the steps that the
// operator must do manually.
func renderEnforcerConfig(c *setup.Config) (text string, manualSteps []string, err error) {
	r := &c.Router
	switch {
	case r.Carries != wanted.FlowSpec || c.Reflects > 0 || c.Provider:
		return "", nil, &client.UsageError{Text: "--format enforce requires one of your own routers " +
			"that has carries: flowspec and is not a route reflector"}
	case r.TTLSecurity:
		return "", nil, &client.UsageError{Text: "router enforce does not support TTL security; " +
			"replace ttl_security with password_secret in the Router document"}
	case len(c.Outside) == 0:
		return "", nil, &client.UsageError{Text: "--outside is missing; name the interfaces to transit and peers, e.g. --outside eth1"}
	}
	var neighbours, interfaces []string
	for _, n := range c.Nodes {
		if !n.Address.IsValid() {
			return "", nil, &client.UsageError{Text: fmt.Sprintf("node %s does not report its BGP source address; add --node %[1]s=ADDRESS",
				n.Name)}
		}
		neighbours = append(neighbours, strconv.Quote(n.Address.String()))
	}
	for _, name := range c.Outside {
		interfaces = append(interfaces, strconv.Quote(name))
	}
	routerID := r.Address.String()
	if !r.Address.Is4() {
		routerID = "<ROUTER-ID>"
		manualSteps = append(manualSteps, routerID+": an IPv4 address of the router")
	}
	const bgpPort = 179
	var b strings.Builder
	fmt.Fprintf(&b, "# %s of router %s\n", enforcer.DefaultServiceFile, r.Name)
	fmt.Fprintf(&b, "listen: %q\n", netip.AddrPortFrom(r.Address, cmp.Or(r.Port, bgpPort)))
	fmt.Fprintf(&b, "asn: %d\nrouter_id: %s\n", r.ASN, routerID)
	fmt.Fprintf(&b, "neighbours: [%s]\ninterfaces: [%s]\n", strings.Join(neighbours, ", "), strings.Join(interfaces, ", "))
	fmt.Fprintln(&b, "metrics: 127.0.0.1:7495")
	fmt.Fprintln(&b,
		"# Reports to the nodes when rules are not enforced here. Create the certificate with: tidegate pki issue router/"+r.Name)
	fmt.Fprintln(&b, `# report: {servers: ["NODE:7400"], tls_dir: DIRECTORY}`)
	if r.HoldTime > 0 {
		fmt.Fprintf(&b, "hold_time: %s\n", r.HoldTime)
	}
	if c.Secret != "" {
		fmt.Fprintln(&b, "password_file: enforce.password")
		manualSteps = append(manualSteps, "write the secret "+c.Secret+" into enforce.password beside this file, readable by the group tidegate only")
	}
	for _, todo := range manualSteps {
		fmt.Fprintln(&b, "# TO DO BY HAND:", todo)
	}
	return b.String(), manualSteps, nil
}
