package configure

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const linksLong = `A customer that sends traffic from its point-to-point link address cannot be defended at that address,
because a discard rule would disconnect it. These commands show which customers still do so, and help
to migrate them (docs/guide/links.md).

  tidegate links status                                        show progress and deadlines
  tidegate links notify                                        preview the emails; --send sends them
  tidegate links plan uni-a --due YYYY-MM-DD --reason "call"   record an agreed migration date
  tidegate links filter lb-7 --format iosxr                    print an edge access list for a block`

// LinksCommand returns the command "tidegate links".
func LinksCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("links", "track traffic sent from link addresses, and help customers migrate off them", linksLong,
		linksStatusCommand(a), linksListCommand(a), linksShowCommand(a), linksPlanCommand(a),
		linksNotifyCommand(a), linksFilterCommand(a))
}

func linksStatusCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "status", "show how many link addresses are still in use, block deadlines, and blocking customers",
		"  tidegate links status", cli.ExactArgs(),
		(*output.Printer).LinkSummary,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.GetLinkSummaryResponse, error) {
			return c.Links.GetLinkSummary(ctx, &pb.GetLinkSummaryRequest{})
		})
}

func linksListCommand(a *cli.App) *cobra.Command {
	var req pb.ListLinksRequest
	var uses []string
	var csv bool
	separator := ","
	c := a.NewCommand("list", "list links, sorted by the traffic sent from their addresses",
		`--csv or -o csv writes UTF-8 CSV with one row per link. Excel opens the file correctly on a double
click only if the separator matches your locale: use ";" where the decimal separator is a comma.

  tidegate links list --use sending --csv --separator ";" > links.csv`, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			var err error
			if req.Uses, err = parseLinkUses(uses); err != nil {
				return err
			}
			if csv && len(separator) != 1 || strings.ContainsAny(separator, "\"\r\n") {
				return &client.UsageError{Text: fmt.Sprintf(`--separator %q is not one character; write "," or ";"`, separator)}
			}
			return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
				// The node sorts all links for each page, so the pages are as large as possible.
				pages := cli.Paginate(ctx, func(ctx context.Context, token string) (*pb.ListLinksResponse, error) {
					return c.Links.ListLinks(ctx, &pb.ListLinksRequest{
						Customer: req.GetCustomer(), Block: req.GetBlock(), Uses: req.GetUses(), PageSize: api.MaxPage, PageToken: token,
					})
				})
				if csv {
					return p.LinksCSV(pages, separator[0])
				}
				return p.Links(pages)
			})
		})
	c.PreRun = func(*cobra.Command, []string) {
		if a.Format == "csv" {
			a.Format = string(output.Table)
			csv = true
		}
	}
	f := c.Flags()
	f.StringVar(&req.Customer, "customer", "", "list only links of this customer")
	f.StringVar(&req.Block, "block", "", "list only links in this protected block")
	f.StringSliceVar(&uses, "use", nil, "list only links in these states (comma-separated): unknown, sending, agreed, clean, filtered")
	f.BoolVar(&csv, "csv", false, "write CSV for a spreadsheet")
	f.StringVar(&separator, "separator", separator, "column separator for --csv")
	cli.MarkSelectorFlags(c, "customer", "block", "use")
	return c
}

// parseLinkUses parses the values of --use.
func parseLinkUses(words []string) ([]pb.LinkUse, error) {
	var out []pb.LinkUse
	for _, w := range words {
		n := pb.LinkUse_value["LINK_USE_"+strings.ToUpper(strings.TrimSpace(w))]
		if n == 0 {
			return nil, &client.UsageError{Text: fmt.Sprintf("--use: %q is not a valid state; "+
				"use unknown, sending, agreed, clean or filtered", w)}
		}
		out = append(out, pb.LinkUse(n))
	}
	return out, nil
}

func linksShowCommand(a *cli.App) *cobra.Command {
	return a.NewLongRunningCommand("show LINK|CUSTOMER", "show a link's daily traffic, migration plan and history",
		`LINK is the link's prefix, or an address in it. For a customer, each of its links is shown.

  tidegate links show 203.0.113.4/30
  tidegate links show uni-a`, cli.ExactArgs("LINK|CUSTOMER"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			prefixes, err := linksNamedBy(ctx, c, args[0])
			if err != nil {
				return err
			}
			return a.ForEachID(p, prefixes, func(prefix string) error {
				r, err := c.Links.GetLink(ctx, &pb.GetLinkRequest{Link: prefix})
				if err != nil {
					return err
				}
				return p.LinkRecord(r)
			})
		})
}

// linksNamedBy returns the prefixes of the links of the customer that name denotes. If name is an
// address or a prefix, even a mistyped one, it returns just name.
func linksNamedBy(ctx context.Context, c *client.Client, name string) ([]string, error) {
	if _, err := spelling.Prefix(name); err == nil || regexp.MustCompile(`^(\d+\.\d+\.|[[:xdigit:]]{4}:)`).MatchString(name) {
		return []string{name}, nil
	}
	links, err := c.LinksOf(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(links) == 0 {
		return nil, &client.NotFoundError{Text: fmt.Sprintf("customer %q has no links", name)}
	}
	var prefixes []string
	for _, l := range links {
		prefixes = append(prefixes, l.GetPrefix())
	}
	return prefixes, nil
}

func linksPlanCommand(a *cli.App) *cobra.Command {
	var block, due string
	var plan pb.LinkPlan
	var cmd *cobra.Command
	cmd = cli.NewWriteCommand(a, "plan CUSTOMER|--block BLOCK --due DATE --reason TEXT",
		"record a customer's migration plan, or the deadline for a link block",
		`Fields that you do not specify are unchanged. --due "" clears the date.

  tidegate links plan uni-a --due YYYY-MM-DD --owner ann --moves-to 203.0.113.64/28 --reason "call with its technician"
  tidegate links plan --block links-4 --due YYYY-MM-DD --reason "project plan"`, cobra.MaximumNArgs(1),
		cli.PrintResult,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.PlanLinksResponse, error) {
			given := cmd.Flags().Changed
			if (len(args) == 1) == given("block") {
				return nil, &client.UsageError{Text: "specify either a customer or --block, but not both"}
			}
			req := &pb.PlanLinksRequest{Reason: w.Reason}
			if given("block") {
				hasCustomerFlags := given("owner") || given("notes") || given("moves-to")
				if !given("due") || hasCustomerFlags {
					return nil, &client.UsageError{Text: "--block requires --due, and cannot be combined with --owner, --notes or --moves-to"}
				}
				req.Block, req.Due = block, due
			} else {
				var err error
				if req.Plan, err = fetchLinkPlan(ctx, c, args[0]); err != nil {
					return nil, err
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
			req.RequestId = w.ID()
			return c.Links.PlanLinks(ctx, req)
		})
	f := cmd.Flags()
	f.StringVar(&block, "block", "", "protected block whose deadline to set")
	f.StringVar(&due, "due", "", "date by which the link addresses must be out of use, as YYYY-MM-DD")
	f.StringVar(&plan.Owner, "owner", "", "staff member responsible for the customer")
	f.StringVar(&plan.Notes, "notes", "", "notes on the agreement with the customer")
	f.StringSliceVar(&plan.MovesTo, "moves-to", nil,
		"the customer's new source prefixes, such as its NAT pool; policies never discard all traffic to them")
	cli.MarkSelectorFlags(cmd, "block")
	return cmd
}

// fetchLinkPlan returns the customer's current plan for moving off its link addresses, or an empty
// plan if it has none. Every link of a customer carries the same plan, so it is read from the first
// link.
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

func linksNotifyCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	var req pb.NotifyLinksRequest
	var customers []string
	var send bool
	cmd := a.NewLongRunningCommand("notify", "preview emails to customers about link addresses, or send them with --send",
		`Customers that send traffic from a link address get an initial email with their traffic statistics,
and later reminders. Notified customers that have stopped get a confirmation. Unless --again is set,
initial emails and reminders skip customers that were emailed in the last two weeks or have agreed on
a future date.

Without --send, the command lists the recipients and shows the first email in full.

  tidegate links notify --block links-4
  tidegate links notify --block links-4 --limit 20 --send --reason "batch 1"`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			req.Preview = !send
			for _, text := range customers {
				if strings.Contains(text, " ") { // A name may contain a comma, but a list of IDs has no space.
					req.Customers = append(req.Customers, text)
				} else {
					req.Customers = append(req.Customers, strings.Split(text, ",")...)
				}
			}
			if send {
				var err error
				if req.Reason, err = w.RequireReason(); err != nil {
					return err
				}
				req.RequestId = w.EnsureRequestID(a)
			}
			r, err := c.Links.NotifyLinks(ctx, &req)
			if err != nil {
				return err
			}
			return p.LinkEmails(r, req.GetPreview())
		})
	f := cmd.Flags()
	f.StringArrayVar(&customers, "customer", nil, "email only these customers")
	f.StringVar(&req.Block, "block", "", "email only customers with links in this protected block")
	f.Uint32Var(&req.Limit, "limit", 0, "maximum number of emails, starting with the customers that send the most traffic (default: all)")
	f.BoolVar(&req.Again, "again", false, "include customers that were emailed in the last two weeks or have agreed on a future date")
	f.BoolVar(&send, "send", false, "send the emails instead of previewing them")
	cli.MarkSelectorFlags(cmd, "customer", "block")
	w.AddFlags(cmd)
	f.Lookup("reason").Usage = "reason, recorded with the emails (mandatory with --send)"
	return cmd
}
