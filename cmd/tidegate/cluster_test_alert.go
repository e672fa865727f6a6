package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const testAlertLong = `The leader sends the alert TidegateTest to every Alertmanager, webhook and staff
address in its config file. The alert resolves after two minutes. The exit code is 1
unless all receivers accept it. With --severity page, it pages the on-call engineer.`

func (a *app) clusterTestAlertCommand() *cobra.Command {
	var severity string
	cmd := a.newClientCommand("test-alert", "send a test alert to the staff", testAlertLong, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Alerts.TestAlert(ctx, &pb.TestAlertRequest{Severity: severity})
			if err != nil {
				return err
			}
			if len(r.GetDeliveries()) == 0 {
				return fmt.Errorf("the leader %s has no alert receivers: add an alerts section to each node's config file", r.GetNode())
			}
			if err := p.AlertDeliveries(r); err != nil {
				return err
			}
			if slices.ContainsFunc(r.GetDeliveries(), func(d *pb.AlertDelivery) bool { return d.GetError() != "" }) {
				return markErrorAsPrinted(errors.New("a receiver did not accept the test alert"))
			}
			return nil
		})
	cmd.Flags().StringVar(&severity, "severity", "info", "severity of the test alert: info, warning or page")
	return cmd
}
