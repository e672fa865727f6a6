package main

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) attackCommand() *cobra.Command {
	return a.newCommandGroup("attack", "list and show the attacks that detectors report", "",
		a.attackListCommand(), a.attackShowCommand(), a.attackMarkCommand(), a.attackEvidenceCommand())
}

func (a *app) attackListCommand() *cobra.Command {
	var req pb.ListAttacksRequest
	var since string
	var all bool
	c := a.newLongRunningCommand("list", "list attacks, unmitigated ones first",
		`PASSED is the share of the attack traffic that reaches the customer. LOSS is the
share of the most affected legitimate service that the rules drop. A value with ~
is estimated from flow samples, and does not prove that routers enforce the rules.
A dash means unknown, and "doubtful" that the rules drop new traffic that may be
legitimate. Below the table is one command for each customer that needs a person.
-o wide adds the reasons and the prepared rules.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if since != "" {
				from, err := a.parseSince(since)
				if err != nil {
					return err
				}
				req.Since = timestamppb.New(from)
			}
			req.HideHarmless = !all
			r, err := c.Traffic.ListAttacks(ctx, &req)
			if err != nil {
				return err
			}
			if err := p.Attacks(r); err != nil || p.Format != output.Table {
				return err
			}
			// Customers may not call GetDetection, and older nodes do not support it. In both cases
			// only the attack list is printed.
			if status, err := c.Detection.GetDetection(ctx, &pb.GetDetectionRequest{Limit: 1}); err == nil {
				p.WarnDetectionLost(status.GetSummary())
			}
			return nil
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "list only attacks on this customer")
	c.Flags().StringVar(&req.Mitigation, "mitigation", "", "list only attacks that this mitigation handles")
	c.Flags().BoolVar(&req.Overlapping, "overlapping", false, "with --mitigation: include other attacks within its targets")
	c.Flags().StringVar(&since, "since", "", "also list past incidents from this period, e.g. 24h")
	c.Flags().BoolVar(&all, "all", false,
		"include harmless surges: traffic that may be legitimate and is small relative to the line's capacity")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "maximum number of attacks to list (default 1000)")
	return c
}
