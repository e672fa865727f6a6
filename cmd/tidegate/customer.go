package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) customerCommand() *cobra.Command {
	return a.newCommandGroup("customer", "show customers and their traffic, look up an address, and preview their mail", "",
		a.customerListCommand(), a.customerShowCommand(), a.customerTrafficCommand(),
		a.customerAdoptCapacityCommand(), a.customerLookupCommand(), a.customerPreviewMailCommand())
}

func (a *app) customerListCommand() *cobra.Command {
	return a.newLongRunningCommand("list", "list customers", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			return p.Customers(a.documentPages(ctx, c, "Customer"))
		})
}

func (a *app) customerShowCommand() *cobra.Command {
	var vrps string
	cmd := a.newCommand("show ID", "show one customer and its links", "", exactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			var r *pb.GetDocumentResponse
			if err := a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
				r, err = c.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: args[0]}})
				return err
			}); err != nil {
				return err
			}
			if err := a.printRPKIFindingsWithCluster(ctx, vrps, []*pb.Document{r.GetDocument()}); err != nil {
				return err
			}
			return p.Customer(r)
		})
	addVRPsFlag(cmd, &vrps)
	return cmd
}

func (a *app) customerLookupCommand() *cobra.Command {
	return a.newClientCommand("lookup ADDRESS", "show the customer of an address, and whether it is protected", "", exactArgs("ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Lookup(ctx, &pb.LookupRequest{Address: args[0]})
			if err != nil {
				return err
			}
			return p.Lookup(r)
		})
}
