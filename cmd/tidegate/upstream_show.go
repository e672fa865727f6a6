package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) upstreamShowCommand() *cobra.Command {
	return a.newClientCommand("show [NAME]", "show what fills a transit circuit, and what to do",
		`Shows the status and the load of the circuit, the floods that cross it, what the provider has been
given, and the next action. Without NAME, it shows the congested circuits, or all if none is congested.`, optionalArg("NAME"),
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
