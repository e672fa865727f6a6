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

const linksLong = `Customers that send from the address of their own link cannot be defended there: a discard would cut them off. These
commands say who still does, and help to move them (docs/guide/customers.md#move-customers-off-link-addresses).

  tidegate links status                                            how many still send, and which block is due
  tidegate links notify                                            whom to write to, and what; --send sends it
  tidegate links plan uni-a --due YYYY-MM-DD --reason "call"       what a customer agreed to
  tidegate links filter lb-7 --format iosxr                        the access list for the edge, once a block is free`

func (a *app) linksCommand() *cobra.Command {
	return a.newCommandGroup("links", "show which links still send from their own address, and write to their customers", linksLong,
		a.linksStatusCommand(), a.linksListCommand(), a.linksShowCommand(), a.linksPlanCommand(),
		a.linksNotifyCommand(), a.linksFilterCommand())
}

func (a *app) linksStatusCommand() *cobra.Command {
	return a.newLongRunningCommand("status", "count the links that still send, and show which block is due and who holds it back",
		"  tidegate links status", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Links.GetLinkSummary(ctx, &pb.GetLinkSummaryRequest{})
			if err != nil {
				return err
			}
			return p.LinkSummary(r)
		})
}

func (a *app) linksListCommand() *cobra.Command {
	var req pb.ListLinksRequest
	var uses []string
	var csv bool
	separator := ","
	c := a.newCommand("list", "list links, those that send the most first",
		`--csv, or -o csv, writes a file for a spreadsheet: one line for each link, in UTF-8. Excel takes it at a double click only if its
separator is that of your country, which is ";" wherever decimals have a comma.

  tidegate links list --use sending --csv --separator ";" > links.csv`, exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			var err error
			if req.Uses, err = parseLinkUses(uses); err != nil {
				return err
			}
			if csv && len(separator) != 1 || strings.ContainsAny(separator, "\"\r\n") {
				return &client.UsageError{Text: fmt.Sprintf(`--separator %q is not one character; write "," or ";"`, separator)}
			}
			return a.withClient(ctx, func(ctx context.Context, c *client.Client) error {
				pages := paginate(ctx, func(ctx context.Context, token string) (*pb.ListLinksResponse, error) {
					return c.Links.ListLinks(ctx, &pb.ListLinksRequest{
						Customer: req.GetCustomer(), Block: req.GetBlock(), Uses: req.GetUses(), PageSize: listPageSize, PageToken: token,
					})
				})
				if csv {
					return p.LinksCSV(pages, separator[0])
				}
				return p.Links(pages)
			})
		})
	c.PreRun = func(*cobra.Command, []string) {
		if a.format == "csv" {
			a.format = string(output.Table)
			csv = true
		}
	}
	f := c.Flags()
	f.StringVar(&req.Customer, "customer", "", "only links of this customer")
	f.StringVar(&req.Block, "block", "", "only links in this protected block")
	f.StringSliceVar(&uses, "use", nil, "only links that are unknown, sending, agreed, clean or filtered; several: sending,agreed")
	f.BoolVar(&csv, "csv", false, "write a file for a spreadsheet")
	f.StringVar(&separator, "separator", separator, "between the columns of --csv")
	markSelectorFlags(c, "customer", "block", "use")
	return c
}

// parseLinkUses parses the values of --use.
func parseLinkUses(words []string) ([]pb.LinkUse, error) {
	var out []pb.LinkUse
	for _, w := range words {
		n := pb.LinkUse_value["LINK_USE_"+strings.ToUpper(strings.TrimSpace(w))]
		if n == 0 {
			return nil, &client.UsageError{Text: fmt.Sprintf("--use: there is no state %q; write unknown, sending, agreed, clean or filtered", w)}
		}
		out = append(out, pb.LinkUse(n))
	}
	return out, nil
}

func (a *app) linksShowCommand() *cobra.Command {
	return a.newLongRunningCommand("show LINK", "show what a link sent on which day, what was agreed, and what changed",
		"LINK is the link's prefix, or an address in it.\n\n  tidegate links show 203.0.113.4/30", exactArgs("LINK"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Links.GetLink(ctx, &pb.GetLinkRequest{Link: args[0]})
			if err != nil {
				return err
			}
			return p.LinkRecord(r)
		})
}

func (a *app) linksPlanCommand() *cobra.Command {
	var w writeFlags
	var block, due string
	var plan pb.LinkPlan
	var cmd *cobra.Command
	cmd = a.newClientCommand("plan CUSTOMER|--block BLOCK --due DATE --reason TEXT", "record when a customer means to be done, or when a block has to be free",
		`What is not given stays as it is; --due "" takes a date back.

  tidegate links plan uni-a --due YYYY-MM-DD --owner ann --moves-to 203.0.113.64/28 --reason "call with its technician"
  tidegate links plan --block links-4 --due YYYY-MM-DD --reason "project plan"`, cobra.MaximumNArgs(1),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			given := cmd.Flags().Changed
			if (len(args) == 1) == given("block") {
				return &client.UsageError{Text: "name a customer, or a block with --block, and not both"}
			}
			req := &pb.PlanLinksRequest{Reason: reason}
			if given("block") {
				hasCustomerFlags := given("owner") || given("notes") || given("moves-to")
				if !given("due") || hasCustomerFlags {
					return &client.UsageError{Text: "a block has --due, and nothing else"}
				}
				req.Block, req.Due = block, due
			} else {
				if req.Plan, err = fetchLinkPlan(ctx, c, args[0]); err != nil {
					return err
				}
				for name, change := range map[string]func(){
					"due":      func() { req.Plan.Deadline = due },
					"owner":    func() { req.Plan.Owner = plan.GetOwner() },
					"notes":    func() { req.Plan.Notes = plan.GetNotes() },
					"moves-to": func() { req.Plan.MovesTo = plan.GetMovesTo() },
				} {
					if given(name) {
						change()
					}
				}
			}
			req.RequestId = w.ensureRequestID(a)
			r, err := c.Links.PlanLinks(ctx, req)
			if err != nil {
				return err
			}
			return p.Done(r)
		})
	f := cmd.Flags()
	f.StringVar(&block, "block", "", "the protected block that has to be free")
	f.StringVar(&due, "due", "", "the day, as YYYY-MM-DD")
	f.StringVar(&plan.Owner, "owner", "", "who of you looks after the customer")
	f.StringVar(&plan.Notes, "notes", "", "what else was agreed")
	f.StringSliceVar(&plan.MovesTo, "moves-to", nil, "where it sends from then on, such as the pool of its NAT: no policy discards all traffic to it")
	markSelectorFlags(cmd, "block")
	w.addFlags(cmd)
	return cmd
}

// fetchLinkPlan returns the customer's current renumbering plan, or an empty plan if it has none.
// Every link of a customer carries the same plan, so it is read from the first link.
func fetchLinkPlan(ctx context.Context, c *client.Client, customer string) (*pb.LinkPlan, error) {
	l, err := c.Links.ListLinks(ctx, &pb.ListLinksRequest{Customer: customer, PageSize: 1})
	if err != nil {
		return nil, err
	}
	if len(l.GetLinks()) == 0 {
		return nil, &client.NotFoundError{Text: fmt.Sprintf("customer %q has no links", customer)}
	}
	one, err := c.Links.GetLink(ctx, &pb.GetLinkRequest{Link: l.GetLinks()[0].GetPrefix()})
	if err != nil {
		return nil, err
	}
	plan := one.GetPlan()
	if plan == nil {
		plan = &pb.LinkPlan{}
	}
	plan.Customer = customer
	return plan, nil
}

func (a *app) linksNotifyCommand() *cobra.Command {
	var w writeFlags
	var req pb.NotifyLinksRequest
	var send bool
	cmd := a.newLongRunningCommand("notify", "show which emails customers would get, and with --send send them",
		`Customers that send from the address of a link get a first email with their own figures, and later reminders; those that were
written to and stopped get a confirmation. First emails and reminders leave out customers that had an email in the last two
weeks, or agreed on a date to come, unless --again is given.

  tidegate links notify --block links-4                                       show who would get one, and the first one whole
  tidegate links notify --block links-4 --limit 20 --send --reason "batch 1"  send them`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if req.Preview = !send; send {
				var err error
				if req.Reason, err = w.requireReason(); err != nil {
					return err
				}
				req.RequestId = w.ensureRequestID(a)
			}
			r, err := c.Links.NotifyLinks(ctx, &req)
			if err != nil {
				return err
			}
			return p.LinkLetters(r, req.GetPreview())
		})
	f := cmd.Flags()
	f.StringSliceVar(&req.Customers, "customer", nil, "only to these customers")
	f.StringVar(&req.Block, "block", "", "only to customers with links in this protected block")
	f.Uint32Var(&req.Limit, "limit", 0, "at most this many emails, to those that send the most (default: all)")
	f.BoolVar(&req.Again, "again", false, "also to customers that had an email in the last two weeks, or agreed on a date to come")
	f.BoolVar(&send, "send", false, "send them; without it nothing is sent")
	markSelectorFlags(cmd, "customer", "block")
	w.addFlags(cmd)
	f.Lookup("reason").Usage = "why, in your words; it is recorded with the emails (mandatory with --send)"
	return cmd
}
