package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const attackMarkLong = `Reports then count the incident as a false alarm. Any incident can be marked:
mitigated, observed, doubtful, or on a link. The mark changes no rule and adds no
exception. tidegate attack list --since 24h lists the incidents.`

func (a *app) attackMarkCommand() *cobra.Command {
	var undo bool
	var reason string
	c := a.newLongRunningCommand("mark INCIDENT --reason TEXT", "mark an incident as not an attack", attackMarkLong, exactArgs("INCIDENT"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Incidents.MarkIncident(ctx, &pb.MarkIncidentRequest{Id: args[0], NotAnAttack: !undo, Reason: client.UTF8(reason)})
			if err != nil {
				return err
			}
			return p.MarkedIncident(r)
		})
	c.Flags().StringVar(&reason, "reason", "", "what the traffic was"+mandatorySuffix)
	c.Flags().BoolVar(&undo, "undo", false, "take the mark back")
	return c
}
