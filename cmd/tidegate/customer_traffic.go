package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const customerTrafficLong = `Shows the inbound traffic of a customer, address or prefix, whether or not it is under
attack: the current load compared with the capacity and the normal load, a chart, and the
top hosts, services and sources. Without an argument, it lists the most utilised lines.

  tidegate customer traffic
  tidegate customer traffic uni-a
  tidegate customer traffic 203.0.113.9 --last 6h`

func (a *app) customerTrafficCommand() *cobra.Command {
	var last time.Duration
	var limit uint32
	cmd := a.newLongRunningCommand("traffic [ID|ADDRESS]", "show a customer's inbound traffic, or the most utilised lines",
		customerTrafficLong, optionalArg("ID|ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if len(args) == 0 {
				return showMostUtilizedLines(ctx, c, p, limit)
			}
			req := &pb.GetLoadRequest{Last: optionalDuration(last)}
			if _, err := spelling.Prefix(args[0]); err == nil || strings.ContainsAny(args[0], ":/") {
				req.Target = args[0]
			} else {
				req.Customer = args[0]
			}
			r, err := c.Load.GetLoad(ctx, req)
			if err != nil {
				return err
			}
			if r.GetUnknown() != "" {
				return unknownTrafficError(r)
			}
			return p.CustomerLoad(r)
		})
	durationVar(cmd.Flags(), &last, "last", 0, "the period of the chart, 5m to 12h (default 1h)")
	cmd.Flags().Uint32Var(&limit, "limit", 0, "number of customer lines to list (default 10)")
	return cmd
}

// unknownTrafficError returns the error for a load response without flow samples. The message
// includes the line's state and probe results, if they are known.
func unknownTrafficError(r *pb.GetLoadResponse) error {
	clauses := append([]string{r.GetUnknown()}, r.GetMissing()...)
	description := collectorhealth.DescribeLine(r.GetLine())
	if description.State != "" {
		clauses = append(clauses, "the line is "+description.State)
	}
	if description.Probes != "" {
		clauses = append(clauses, "probes: "+description.Probes)
	}
	return fmt.Errorf("cannot show the traffic: %s", strings.Join(clauses, "; "))
}

func showMostUtilizedLines(ctx context.Context, c *client.Client, p *output.Printer, limit uint32) error {
	r, err := c.Load.ListLines(ctx, &pb.ListLinesRequest{Limit: limit})
	if err != nil {
		return err
	}
	if r.GetUnknown() != "" && len(r.GetLines()) == 0 {
		return fmt.Errorf("cannot list the most utilised lines: %s", r.GetUnknown())
	}
	return p.MostUtilizedLines(r)
}

// optionalArg returns a validator that accepts zero or one positional argument.
func optionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return exactArgs(name)(cmd, args)
	}
}
