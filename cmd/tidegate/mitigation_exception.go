package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) mitigationException() *cobra.Command {
	list := a.command("list", "list the traffic that was declared legitimate", "", exactly(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Mitigations.ListExceptions(ctx, &pb.ListExceptionsRequest{})
			if err != nil {
				return err
			}
			return p.Exceptions(r)
		})
	var w writeFlags
	remove := a.command("remove ID --reason TEXT", "let policies act on the traffic of an exception again", "", exactly("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.why()
			if err != nil {
				return err
			}
			r, err := c.Mitigations.RemoveException(ctx, &pb.RemoveExceptionRequest{RequestId: w.id(a), Reason: reason, Id: args[0]})
			if err != nil {
				return err
			}
			return p.ExceptionRemoved(r)
		})
	w.add(remove)
	return a.group("exception", "list and remove the exceptions of withdraw --legitimate", "", list, remove)
}
