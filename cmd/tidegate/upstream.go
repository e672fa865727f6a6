package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) upstreamCommand() *cobra.Command {
	return a.newCommandGroup("upstream", "show and report transit utilisation",
		`When a transit circuit is full, see what fills it, and send the provider the filters:

  tidegate upstream show
  tidegate upstream request`,
		a.upstreamListCommand(), a.upstreamShowCommand(), a.upstreamRequestCommand(), a.upstreamLoadCommand())
}

func (a *app) upstreamListCommand() *cobra.Command {
	return a.newClientCommand("list", "show transit utilisation and the traffic that providers discard",
		`A provider's transit links count as full when inbound traffic reaches 90 % of their capacity. Policies
request a discard from the provider only then. Operators can request one at any time with
tidegate mitigation start --upstream NAME.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
			if err != nil {
				return err
			}
			return p.Upstreams(r)
		})
}

func (a *app) upstreamLoadCommand() *cobra.Command {
	var over time.Duration
	c := a.newClientCommand("load NAME RATE", "report the inbound rate over all transit circuits of a provider",
		`Use this command in scripts that poll interface counters. Report every few seconds, because each report
is valid for 30 seconds.

  tidegate upstream load transit-a 97Gbps --over 10s

Interface counters omit 20 bytes per packet (preamble and inter-frame gap), so a flood of small packets
saturates a circuit when the counters show 76 %. Report 8 × (bytes + 20 × packets) per second.`, exactArgs("NAME", "RATE"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Upstreams.ReportLoad(ctx, &pb.ReportLoadRequest{Upstream: args[0], Rate: args[1], Over: optionalDuration(over)})
			if err != nil {
				return err
			}
			return p.LoadReported(r)
		})
	durationVar(c.Flags(), &over, "over", 0, "averaging time of the rate, e.g. 10s (default: an instantaneous value)")
	return c
}
