package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const upstreamRequestLong = `Prints one request that asks the provider to filter the floods on a transit circuit, whoever owns
their targets. It is built from the circuit's flow samples, and includes the filters for the floods of
the last hour. Send it to the provider unchanged. The command changes nothing.

NAME may be left out if only one upstream exists or is full. Notes for you go to standard error.

  tidegate upstream request
  tidegate upstream request transit-a --format junos > request.txt`

func (a *app) upstreamRequestCommand() *cobra.Command {
	var requestFormat string
	c := a.newClientCommand("request [NAME]", "print the filters that the provider of a full circuit should apply", upstreamRequestLong, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Transit.AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: strings.Join(args, ""), Format: strings.ToLower(requestFormat)})
			if err != nil {
				return err
			}
			if r.GetRequest() == "" && r.GetUnknown() != "" {
				return fmt.Errorf("cannot prepare a request for %s: %s", r.GetUpstream(), r.GetUnknown())
			}
			return p.TransitRequest(r, a.stderr)
		})
	c.Args = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return exactArgs("NAME")(c, args)
	}
	c.Flags().StringVar(&requestFormat, "format", "text", "output format: text, or a router configuration format: "+filterFormatNames())
	return c
}
