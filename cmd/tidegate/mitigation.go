package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) mitigationCommand() *cobra.Command {
	return a.newCommandGroup("mitigation", "start, preview, list, show, change, extend and withdraw mitigations", "",
		a.mitigationStartCommand(), a.mitigationPreviewCommand(), a.mitigationSuggestCommand(),
		a.mitigationListCommand(), a.mitigationShowCommand(), a.mitigationChangeCommand(),
		a.mitigationExtendCommand(), a.mitigationWithdrawCommand(), a.mitigationWithdrawAllCommand(),
		a.mitigationExceptionCommand())
}

func (a *app) mitigationListCommand() *cobra.Command {
	var req pb.ListRequest
	c := a.newLongRunningCommand("list", "list mitigations, newest first", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			var all []*pb.Mitigation
			if err := p.Mitigations(a.mitigationPages(ctx, c, &req, func(ms []*pb.Mitigation) { all = append(all, ms...) })); err != nil {
				return err
			}
			a.printCaution(p, rulesNotSentWarning(ctx, c, all...))
			return nil
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "list only this customer's mitigations")
	c.Flags().BoolVar(&req.IncludeOver, "all", false, "include mitigations that have ended")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "maximum number of mitigations to list (default 1000)")
	c.Flags().Uint32Var(&req.Page, "page", 0, "page of results to show, with --limit mitigations per page (default 1)")
	return c
}

func (a *app) mitigationShowCommand() *cobra.Command {
	var why bool
	c := a.newClientCommand("show ID...", "show mitigations: rules, exempt addresses, causes, notes", "", oneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			return a.forEachID(p, args, func(id string) error {
				r, err := c.Mitigations.Get(ctx, &pb.GetRequest{Id: id, WithEvidence: true})
				if err != nil {
					return err
				}
				show := p.Mitigation
				if why {
					show = p.MitigationHistory
				}
				return a.printAndWarnIfRulesNotSent(ctx, c, p, r.GetMitigation(), func() error { return show(r) })
			})
		})
	c.Flags().BoolVar(&why, "why", false, "show the mitigation's history, with the reason for each event")
	return c
}
