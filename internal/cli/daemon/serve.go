package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
)

// ServeCommand returns the command "tidegate serve".
func ServeCommand(a *cli.App) *cobra.Command {
	var file string
	var external bool
	var memory int64
	c := a.NewCommand("serve --config FILE", "run a node", `Runs one node until it receives SIGTERM or SIGINT.
A second signal stops it immediately.

The config file contains this node's own settings: its name, addresses, data directory, certificates,
secrets and the cluster's members. Without a cluster section, it runs as a single node. If it also has
no tls section, it creates its own certificates on first start and prints how to use them.
"tidegate check" validates the file without starting the node.`,
		cli.ExactArgs(), func(ctx context.Context, _ *output.Printer, _ []string) error {
			if memory < minNodeMemory || memory > maxNodeMemory {
				return &client.UsageError{Text: fmt.Sprintf("--memory %d is not between %d and %d (MiB)", memory, minNodeMemory, maxNodeMemory)}
			}
			cfg, err := cli.ReadNodeConfig(file)
			if err != nil {
				return err
			}
			cli.InstallFallbackRootCAs()
			if external {
				cfg.Speaker.Process = node.External
			}
			// gRPC and its gateway log client errors to standard error, unstructured and without a
			// rate limit, so discard their logs. The relevant errors are also returned to the node,
			// which logs them itself.
			grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
			reload := make(chan os.Signal, 1)
			signal.Notify(reload, syscall.SIGHUP)
			defer signal.Stop(reload)
			deps := node.Deps{Logger: NewLogger(a, cfg.Log), Version: a.Version, Reload: reload}
			if deps.Speaker, err = speakerCommandLine(file); err != nil {
				return err
			}
			makesPKI := cfg.WillCreateAdminCertificate()
			deps.Listening = func(at node.Addresses) {
				if makesPKI {
					printFirstStartHelp(a, cfg, at)
				}
				if err := a.NotifyServiceManager("READY=1"); err != nil {
					deps.Logger.Warn("cannot notify the service manager that the node is ready", "err", err)
				}
			}
			// The limit outlasts ctx, because a node that stops saves all its incidents.
			limited, endLimit := context.WithCancel(context.WithoutCancel(ctx))
			var limiting sync.WaitGroup
			limiting.Go(func() { limitMemory(limited, memory, deps.Logger) })
			defer limiting.Wait()
			defer endLimit()
			n, err := node.New(cfg, deps)
			if err == nil {
				err = n.Run(ctx)
			}
			if errors.Is(err, node.ErrTLS) || errors.Is(err, node.ErrSecret) || errors.Is(err, node.ErrPeersFile) {
				// These are usage errors, as they are in "tidegate check".
				return &client.UsageError{Text: err.Error()}
			}
			return err
		})
	cli.AddConfigFlag(c, &file)
	c.Flags().Int64Var(&memory, "memory", defaultNodeMemory, "memory limit in MiB; a node whose data needs more exceeds it, and logs a warning")
	c.Flags().BoolVar(&external, "external-speaker", false,
		"do not start the BGP speaker, because it runs as a separate service; same as speaker: {process: external}")
	return c
}

// printFirstStartHelp prints how to connect to a single node that has just created its own
// certificates.
func printFirstStartHelp(a *cli.App, cfg node.Config, at node.Addresses) {
	server := at.API
	if host, port, err := net.SplitHostPort(server); err == nil {
		if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
			server = net.JoinHostPort("127.0.0.1", port)
		}
	}
	dirs := cfg.OwnPKIDirs()
	fmt.Fprintf(a.Stdout, `This node created its own certificates. To connect to it, run in another shell:

  export TIDEGATE_SERVER=%s
  export TIDEGATE_TLS_DIR=%s
  tidegate cluster status

Other certificates: %s (operator), %s (detector)
`, server, dirs.Admin, dirs.Operator, dirs.Detector)
}

// NewLogger returns a logger with the configured level and format. It writes to standard error, as
// service managers expect.
func NewLogger(a *cli.App, l node.Log) *slog.Logger {
	o := &slog.HandlerOptions{Level: l.Level}
	if l.Format == "json" {
		return slog.New(slog.NewJSONHandler(a.Stderr, o))
	}
	return slog.New(slog.NewTextHandler(a.Stderr, o))
}
