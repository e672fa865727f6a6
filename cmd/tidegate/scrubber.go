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
		`A scrubber is declared by a Scrubber document. Divert all traffic of a target to it:

  tidegate mitigation start --target ADDRESS --scrubber NAME --reason TEXT`, a.scrubberListCommand())
}

func (a *app) scrubberListCommand() *cobra.Command {
	return a.newClientCommand("list", "show the health and load of scrubbers, and the mitigations that use them",
		`The load is the sum of the rates that detectors report for the diverted attacks. While a scrubber is down, full, disabled or of
unknown health, mitigations fall back.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
			if err != nil {
				return err
			}
			return p.Scrubbers(r)
		})
}
