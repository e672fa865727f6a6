package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultCustomersShown is the number of customers that "detector status" lists in a table by
// default. That many fit on a screen below the collectors and exporters.
const defaultCustomersShown = 20

func (a *app) detectorStatusCommand() *cobra.Command {
	var req pb.GetDetectionRequest
	c := a.newClientCommand("status", "show whether the collectors would detect an attack",
		`Shows the status of each collector, exporter and customer. CUSTOMERS is the share of
an exporter's samples that are destined for customers. -o wide adds the columns that do
not fit. Customers are sorted by state (unseen, learning, watched), then by the normal
utilisation of their lines.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if req.GetLimit() == 0 && p.Format == output.Table {
				req.Limit = defaultCustomersShown
			}
			r, err := c.Detection.GetDetection(ctx, &req)
			if err != nil {
				return err
			}
			return p.Detection(r)
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "show only this customer")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "list at most this many customers (default 20; 1000 in JSON and YAML)")
	c.Flags().Uint32Var(&req.Offset, "offset", 0, "skip this many customers")
	return c
}

func (a *app) detectorForgetCommand() *cobra.Command {
	return a.newClientCommand("forget NAME", "stop the alerts about a retired collector or exporter",
		"NAME is a collector's name or an exporter's address, as shown by tidegate detector\n"+
			"status. Stop the collector or exporter first: monitoring resumes if it sends again.",
		exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Detection.ForgetCollector(ctx, &pb.ForgetCollectorRequest{Name: args[0]})
			if err != nil {
				return err
			}
			return p.CollectorForgotten(r)
		})
}
