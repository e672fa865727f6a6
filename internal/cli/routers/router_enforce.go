package routers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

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
  password_file: enforce.password  # the BGP password; required beyond loopback
  interfaces: [transit]            # rules apply to inbound traffic on these interfaces
  expire_after: 1m                 # how long rules outlive this process (the default)
  metrics: 127.0.0.1:7495          # omit to disable metrics

"tidegate router setup NAME --format enforce --outside IFACE --out DIR" writes this file, the
password, and the certificate with which the service reports to the nodes.`

func routerEnforceCommand(a *cli.App) *cobra.Command {
	var file string
	c := a.NewCommand("enforce", "enforce rules on this Linux router with nftables", routerEnforceLong, cli.ExactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			cfg, err := enforcer.LoadService(file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if err := cfg.CheckPassword(); err != nil {
				return &client.UsageError{Text: fmt.Sprintf("cannot use %q: %v", file, err)}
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

// CheckEnforcerFile returns an error if "tidegate router enforce" would refuse the config file, or
// the password or the certificates that it names.
func CheckEnforcerFile(file string) error {
	cfg, err := enforcer.LoadService(file)
	if err != nil {
		return err
	}
	if err := cfg.CheckPassword(); err != nil || len(cfg.Report.Servers) == 0 {
		return err
	}
	r, err := newEvidenceReporter(cfg.Report) // It does not connect yet.
	if err != nil {
		return err
	}
	return r.Close()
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
