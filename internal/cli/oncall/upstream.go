package oncall

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// UpstreamCommand returns the command "tidegate upstream".
func UpstreamCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("upstream", "show and report transit utilisation",
		`When a transit circuit is full, see what fills it, and send the provider the filters:

  tidegate upstream show
  tidegate upstream request --send`,
		upstreamListCommand(a), upstreamShowCommand(a), upstreamRequestCommand(a), upstreamLoadCommand(a))
}

func upstreamListCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "list", "show transit utilisation and the traffic that providers discard",
		`A provider's transit links count as full when inbound traffic reaches 90 % of their capacity. Policies
request a discard from the provider only then. Operators can request one at any time with
tidegate mitigation start --upstream NAME.`, cli.ExactArgs(),
		(*output.Printer).Upstreams,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListUpstreamsResponse, error) {
			return c.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
		})
}

func upstreamLoadCommand(a *cli.App) *cobra.Command {
	var over time.Duration
	c := cli.NewReadCommand(a, "load NAME RATE", "report the inbound rate over all transit circuits of a provider",
		`Use this command in scripts that poll interface counters. Report every few seconds, because each report
is valid for 30 seconds.

  tidegate upstream load transit-a 97Gbps --over 10s

Interface counters omit 20 bytes per packet (preamble and inter-frame gap), so a flood of small packets
saturates a circuit when the counters show 76 %. Report 8 × (bytes + 20 × packets) per second.`, cli.ExactArgs("NAME", "RATE"),
		(*output.Printer).LoadReported,
		func(ctx context.Context, c *client.Client, args []string) (*pb.ReportLoadResponse, error) {
			return c.Upstreams.ReportLoad(ctx, &pb.ReportLoadRequest{Upstream: args[0], Rate: args[1], Over: cli.OptionalDuration(over)})
		})
	cli.DurationVar(c.Flags(), &over, "over", 0, "averaging time of the rate, e.g. 10s (default: an instantaneous value)")
	return c
}

// ScrubberCommand returns the command "tidegate scrubber".
func ScrubberCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("scrubber", "show the health and load of scrubbers",
		`A scrubber is defined by a Scrubber document. To divert all traffic for a target to it:

  tidegate mitigation start --target ADDRESS --scrubber NAME --reason TEXT`, scrubberListCommand(a))
}

func scrubberListCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "list", "show the health and load of scrubbers, and the mitigations that use them",
		`The load is the sum of the rates that detectors report for the diverted attacks. Mitigations fall back
while their scrubber is down, full or disabled, or its health is unknown.`, cli.ExactArgs(),
		(*output.Printer).Scrubbers,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListScrubbersResponse, error) {
			return c.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
		})
}

func upstreamShowCommand(a *cli.App) *cobra.Command {
	return a.NewClientCommand("show [NAME]", "show what fills a transit circuit, and what to do",
		`Shows the status and the load of the circuit, the floods that cross it, what the provider has been
given, and the next action. Without NAME, it shows the congested circuits, or all if none is congested.`, cli.OptionalArg("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
			if err != nil {
				return err
			}
			selected := slices.DeleteFunc(slices.Clone(r.GetUpstreams()), func(u *pb.UpstreamStatus) bool {
				if len(args) > 0 {
					return u.GetName() != args[0]
				}
				congested := u.GetFull() || (u.GetIncident() != nil && u.GetIncident().GetEnded() == nil)
				return !congested
			})
			switch {
			case len(selected) > 0:
				r.Upstreams = selected
			case len(args) > 0:
				return &client.NotFoundError{Text: fmt.Sprintf("there is no upstream %q; tidegate upstream list shows all", args[0])}
			}
			return p.Circuits(r)
		})
}
