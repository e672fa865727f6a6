package configure

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/node"
	"github.com/tidegate/tidegate/internal/notify/mail"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// CustomerCommand returns the command "tidegate customer".
func CustomerCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("customer", "show customers and their traffic, look up an address, and preview their mail",
		"Wherever a command takes a customer's ID, it also takes its whole name or one of its addresses.",
		customerListCommand(a), customerShowCommand(a), customerTrafficCommand(a),
		customerAdoptCapacityCommand(a), customerLookupCommand(a), customerPreviewMailCommand(a))
}

func customerListCommand(a *cli.App) *cobra.Command {
	return a.NewLongRunningCommand("list [SEARCH]", "list customers, or search them by name, address, contact or interface", "", cli.OptionalArg("SEARCH"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			return p.Customers(cli.Paginate(ctx, func(ctx context.Context, token string) (*pb.ListDocumentsResponse, error) {
				return c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Customer", Search: cmp.Or(args...), PageSize: cli.ListPageSize, PageToken: token})
			}))
		})
}

// getCustomer fetches the document of the customer with the given ID, name or address.
func getCustomer(ctx context.Context, c *client.Client, customer string) (*pb.GetDocumentResponse, error) {
	return c.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: customer}, ResolveCustomer: true})
}

func customerShowCommand(a *cli.App) *cobra.Command {
	var vrps string
	cmd := a.NewCommand("show ID", "show one customer and its links", "", cli.ExactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			var r *pb.GetDocumentResponse
			var links []*pb.LinkRecord
			if err := a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
				r, err = getCustomer(ctx, c, args[0])
				if err != nil {
					return err
				}
				links, err = c.LinksOf(ctx, r.GetDocument().GetCustomer().GetId())
				return err
			}); err != nil {
				return err
			}
			if err := printRPKIFindingsWithCluster(ctx, a, vrps, []*pb.Document{r.GetDocument()}); err != nil {
				return err
			}
			return p.Customer(r, links)
		})
	addVRPsFlag(cmd, &vrps)
	return cmd
}

func customerLookupCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "lookup ADDRESS", "show the customer of an address, and whether it is protected", "", cli.ExactArgs("ADDRESS"),
		(*output.Printer).Lookup,
		func(ctx context.Context, c *client.Client, args []string) (*pb.LookupResponse, error) {
			return c.Inventory.Lookup(ctx, &pb.LookupRequest{Address: args[0]})
		})
}

const adoptCapacityLong = `Sets the capacity in a customer's document to the value measured while its line was
congested. tidegate customer traffic ID shows this value. Imports keep it until the
capacity in their source changes. If you apply files that you wrote, update them too.

  tidegate customer adopt-capacity uni-a`

func customerAdoptCapacityCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	cmd := a.NewCommand("adopt-capacity ID", "store a customer's measured capacity in the inventory", adoptCapacityLong, cli.ExactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			// Read from the leader: applying a stale document from a follower would undo a later
			// change.
			a.Consistent = true
			var document *pb.Document
			err := a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
				document, err = documentWithMeasuredCapacity(ctx, c, args[0])
				return err
			})
			if err != nil {
				return err
			}
			change := fmt.Sprintf("the measured capacity of %s is %s", args[0], document.GetCustomer().GetCapacity())
			a.PrintNotice(change)
			return applyDocuments(ctx, a, p, &pb.ApplyRequest{RequestId: w.EnsureRequestID(a), Reason: cmp.Or(w.Reason, change), Documents: []*pb.Document{document}}, nil)
		})
	w.AddFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = "reason for the change (default: a note with the measured capacity)"
	return cmd
}

// documentWithMeasuredCapacity fetches a customer's document and sets its capacity to the measured
// value, rounded up to whole Mbit/s. It fails if no usable measurement exists.
func documentWithMeasuredCapacity(ctx context.Context, c *client.Client, id string) (*pb.Document, error) {
	status, err := c.Detection.GetDetection(ctx, &pb.GetDetectionRequest{Customer: id})
	if err != nil {
		return nil, err
	}
	stored, err := getCustomer(ctx, c, id)
	if err != nil {
		return nil, err
	}
	for _, row := range status.GetCustomers() {
		if collectorhealth.DescribeLine(row.GetLine()).Adoptable {
			measured := fmt.Sprintf("%.0fMbps", math.Ceil(row.GetLine().GetCapacityBitsPerSecond()/1e6))
			importer.AdoptCapacity(stored.GetDocument().GetCustomer(), measured)
			return stored.GetDocument(), nil
		}
	}
	return nil, fmt.Errorf("cannot adopt the capacity of %q: no working collector has measured it; "+
		"a measurement requires probes or port counters, and an attack that congests the line", id)
}

func customerPreviewMailCommand(a *cli.App) *cobra.Command {
	var file string
	cmd := a.NewClientCommand("preview-mail ID", "preview the attack notification emails for a customer",
		`Shows the recipients and the text of the emails for the start and end of an attack. Nothing is sent.

  tidegate customer preview-mail uni-a --config /etc/tidegate/node.yaml`, cli.ExactArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			var section node.Mail
			if file != "" {
				cfg, err := cli.ReadNodeConfig(file)
				if err != nil {
					return err
				}
				section = cfg.Mail
			}
			texts, err := mail.LoadTemplates(section.Templates, section.Language)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			r, err := getCustomer(ctx, c, args[0])
			if err != nil {
				return err
			}
			to, all, err := texts.Preview(r.GetDocument().GetCustomer())
			if err != nil {
				return err
			}
			if section.Server == "" {
				p.Sentence("A node sends email only if its config file has a mail section; use --config to preview with that section.\n")
			}
			for _, t := range all {
				p.Sentence("From: %s\nTo: %s\nSubject: %s\n\n%s", cmp.Or(section.From, "-"),
					cmp.Or(strings.Join(to, ", "), "none: the customer has no email address"), t.Subject, t.Body)
			}
			return nil
		})
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file whose mail section to use (default: the built-in templates)")
	return cmd
}

const customerTrafficLong = `Says why a customer's connection is slow, and what to do next. The verdict covers the transit
circuits, attacks, tidegate's own rules and the line. The inbound traffic of the customer, address
or prefix follows: the load compared with the capacity and the normal load, a chart, and the top
hosts, services and sources. Without an argument, it lists the most utilised lines.

  tidegate customer traffic
  tidegate customer traffic uni-a
  tidegate customer traffic "Hospital 7"
  tidegate customer traffic 203.0.113.9 --last 6h`

func customerTrafficCommand(a *cli.App) *cobra.Command {
	var last time.Duration
	var limit uint32
	cmd := a.NewLongRunningCommand("traffic [ID|NAME|ADDRESS]", "show why a customer is slow, or the most utilised lines",
		customerTrafficLong, cli.OptionalArg("ID|NAME|ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if len(args) == 0 {
				return showMostUtilizedLines(ctx, c, p, limit)
			}
			req := &pb.GetLoadRequest{Last: cli.OptionalDuration(last)}
			if _, err := spelling.Prefix(args[0]); err == nil || resemblesAddress(args[0]) {
				req.Target = args[0]
			} else {
				req.Customer = args[0]
			}
			r, err := c.Load.GetLoad(ctx, req)
			if err != nil {
				return err
			}
			if err := p.CustomerLoad(r); err != nil || r.GetUnknown() == "" {
				return err
			}
			return fmt.Errorf("cannot show the traffic: %s", r.GetUnknown())
		})
	cli.DurationVar(cmd.Flags(), &last, "last", 0, "the period of the chart, 5m to 12h (default 1h)")
	cmd.Flags().Uint32Var(&limit, "limit", 0, "number of customer lines to list (default 10)")
	return cmd
}

// resemblesAddress reports whether text is a mistyped address or prefix rather than a name, which
// may also contain a colon or a slash.
func resemblesAddress(text string) bool {
	return strings.ContainsAny(text, ":/") && strings.Trim(text, "0123456789abcdefABCDEF.:/") == ""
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
