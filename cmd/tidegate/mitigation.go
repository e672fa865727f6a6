package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) mitigationCommand() *cobra.Command {
	return a.group("mitigation", "start, preview, list, show, change, extend and withdraw mitigations", "",
		a.mitigationStart(), a.mitigationPreview(), a.mitigationSuggest(), a.mitigationList(), a.mitigationShow(),
		a.mitigationChange(), a.mitigationExtend(), a.mitigationWithdraw(), a.mitigationWithdrawAll(), a.mitigationException())
}

func (a *app) mitigationList() *cobra.Command {
	var req pb.ListRequest
	c := a.readCommand("list", "list mitigations, newest first", "", exactly(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			var all []*pb.Mitigation
			if err := p.Mitigations(a.mitigationPages(ctx, c, &req, func(ms []*pb.Mitigation) { all = append(all, ms...) })); err != nil {
				return err
			}
			a.caution(p, unreached(ctx, c, all...))
			return nil
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "only those of this customer")
	c.Flags().BoolVar(&req.IncludeOver, "all", false, "also those that are over")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "list at most this many (default 1000)")
	c.Flags().Uint32Var(&req.Page, "page", 0, "which so many, counted from 1 (default 1)")
	return c
}

func (a *app) mitigationShow() *cobra.Command {
	var why bool
	c := a.command("show ID...", "show mitigations: rules, exempt addresses, causes, notes", "", atLeast("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			return a.each(p, args, func(id string) error {
				r, err := c.Mitigations.Get(ctx, &pb.GetRequest{Id: id, WithEvidence: true})
				if err != nil {
					return err
				}
				show := p.Mitigation
				if why {
					show = p.Why
				}
				return a.withReach(ctx, c, p, r.GetMitigation(), func() error { return show(r) })
			})
		})
	c.Flags().BoolVar(&why, "why", false, "show its history, with the reason for each event")
	return c
}
