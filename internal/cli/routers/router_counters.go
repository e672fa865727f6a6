package routers

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	"github.com/tidegate/tidegate/internal/router/telemetry"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const routerCountersLong = `Shows which routers report FlowSpec counters, and why a poll fails or returns no counters for some
rules. The leader polls the routers in the counters section of its config file: Junos by SNMP, IOS XR
by gNMI. Neither method has been tested on hardware.`

const routerRecordLong = `Polls a router from the counters section of the config file, and prints its raw responses and how they
were parsed. No running node is needed. SNMP and gNMI polling are untested on hardware, so attach this
output to bug reports. It contains the addresses in the router's rules, but no secrets.

  tidegate router record edge1 --config n1.yaml > edge1.txt`

func routerCountersCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "counters", "show which routers report counters, and why polls fail", routerCountersLong, cli.ExactArgs(),
		(*output.Printer).Counters,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListPeersResponse, error) {
			return c.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
		})
}

func routerRecordCommand(a *cli.App) *cobra.Command {
	var file string
	var polls uint8
	c := a.NewCommand("record NAME --config FILE", "print a router's raw counter responses for a bug report",
		routerRecordLong, cli.ExactArgs("NAME"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			if p.Format != output.Table || polls == 0 {
				return &client.UsageError{Text: "router record prints text only, and needs at least one poll; " +
					"omit --output, and omit --polls or set it above 0"}
			}
			cfg, err := cli.ReadNodeConfig(file)
			if err != nil {
				return err
			}
			target, err := cfg.CounterTarget(args[0])
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			defer target.Reader.Close()
			w := bufio.NewWriter(p.W)
			fmt.Fprintf(w, "# tidegate %s, reader %s\n", a.Version, target.Kind)
			for left := polls; ; left-- {
				limited, cancel := context.WithTimeout(ctx, counters.TimeoutIntervals*cfg.Counters.Interval)
				err := errors.Join(telemetry.Record(limited, target.Reader, w), w.Flush())
				cancel()
				if err != nil || left == 1 {
					return err
				}
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(cfg.Counters.Interval):
				}
			}
		})
	cli.AddConfigFlag(c, &file)
	c.Flags().Uint8Var(&polls, "polls", 1,
		"number of polls to record, one interval apart; several polls reveal how the router caches counters")
	return c
}

// PeersCommand returns the command "tidegate peers".
func PeersCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "peers", "show the BGP sessions of all nodes", "", cli.ExactArgs(),
		(*output.Printer).Peers,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListPeersResponse, error) {
			return c.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
		})
}
