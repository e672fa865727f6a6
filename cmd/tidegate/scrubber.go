package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) scrubberCommand() *cobra.Command {
	return a.newCommandGroup("scrubber", "show the health and load of scrubbers",
		`A scrubber is defined by a Scrubber document. To divert all traffic for a target to it:

  tidegate mitigation start --target ADDRESS --scrubber NAME --reason TEXT`, a.scrubberListCommand())
}

func (a *app) scrubberListCommand() *cobra.Command {
	return a.newClientCommand("list", "show the health and load of scrubbers, and the mitigations that use them",
		`The load is the sum of the rates that detectors report for the diverted attacks. Mitigations fall back
while their scrubber is down, full or disabled, or its health is unknown.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
			if err != nil {
				return err
			}
			return p.Scrubbers(r)
		})
}
