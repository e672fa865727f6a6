package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const attackMarkLong = `Marks an incident as a false alarm, so that reports count it as one. Any incident
can be marked: mitigated, observed, doubtful, or on a link. Marking changes no rules
and adds no exception. To find the ID, run tidegate attack list --since 24h.`

func (a *app) attackMarkCommand() *cobra.Command {
	var undo bool
	var reason string
	c := a.newLongRunningCommand("mark INCIDENT --reason TEXT", "mark an incident as not an attack", attackMarkLong, exactArgs("INCIDENT"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Incidents.MarkIncident(ctx, &pb.MarkIncidentRequest{Id: args[0], NotAnAttack: !undo, Reason: client.ToUTF8(reason)})
			if err != nil {
				return err
			}
			return p.MarkedIncident(r)
		})
	c.Flags().StringVar(&reason, "reason", "", "description of the traffic, explaining why it was not an attack"+mandatorySuffix)
	c.Flags().BoolVar(&undo, "undo", false, "remove the false alarm mark")
	return c
}
