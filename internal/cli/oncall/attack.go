package oncall

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/report"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// AttackCommand returns the command "tidegate attack".
func AttackCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("attack", "list and show the attacks that detectors report", "",
		attackListCommand(a), attackShowCommand(a), attackMarkCommand(a), attackEvidenceCommand(a))
}

func attackListCommand(a *cli.App) *cobra.Command {
	var req pb.ListAttacksRequest
	var since string
	var all bool
	c := a.NewLongRunningCommand("list", "list attacks, unmitigated ones first",
		`PASSED is the share of the attack traffic that reaches the customer. LOSS is the
share of the most affected legitimate service that the rules drop. A value with ~
is estimated from flow samples, and does not prove that routers enforce the rules.
A dash means unknown, and "doubtful" that the rules drop new traffic that may be
legitimate. Below the table is one command for each customer that needs a person.
-o wide adds the reasons and the prepared rules.`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if since != "" {
				from, err := a.ParseSince(since)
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

const attackEvidenceLong = `Exports the sampled sources of an incident for a CERT or an abuse contact: their
addresses, AS numbers, ports, times in UTC, estimated rates and the sampling rate.
The argument is an incident ID, or a mitigation ID or address to select its latest incident.

  tidegate attack evidence I20261231-031500-4f2a9c07 -f sources.csv
  tidegate attack evidence 203.0.113.9 --format json`

func attackEvidenceCommand(a *cli.App) *cobra.Command {
	var formatName, file string
	cmd := a.NewLongRunningCommand("evidence ID|TARGET", "export the sources of an incident as CSV or JSON", attackEvidenceLong, cli.ExactArgs("ID|TARGET"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			form := report.Format(cmp.Or(formatName, strings.ToLower(strings.TrimPrefix(filepath.Ext(file), "."))))
			if form == "" && p.Format != output.Table {
				form = report.JSON
			}
			form = cmp.Or(form, report.CSV)
			if form != report.CSV && form != report.JSON {
				return &client.UsageError{Text: fmt.Sprintf("evidence cannot be written as %q; use --format csv or --format json", form)}
			}
			id, err := resolveIncidentID(ctx, c, args[0])
			if err != nil {
				return err
			}
			evidence, err := report.CollectEvidence(ctx, c.Incidents, id)
			if err != nil {
				return err
			}
			for _, warning := range evidence.Warnings {
				a.PrintNotice(warning)
			}
			return writeReport(a, file, form, evidence.Write)
		})
	cmd.Flags().StringVar(&formatName, "format", "", "output format: csv or json (default: from the file extension, otherwise csv)")
	cmd.Flags().StringVarP(&file, "file", "f", "", "write to this file (default: standard output)")
	return cmd
}

// resolveIncidentID returns arg if it is an incident ID. Otherwise arg names a mitigation or a
// target, and the ID of its latest incident is returned.
func resolveIncidentID(ctx context.Context, c *client.Client, arg string) (string, error) {
	if strings.HasPrefix(arg, "I") {
		return arg, nil
	}
	req, err := buildAttackRequest(ctx, c, []string{arg}, time.Time{})
	if err != nil {
		return "", err
	}
	r, err := c.Traffic.GetAttack(ctx, req)
	if err == nil && r.GetIncident() == nil {
		return "", &client.NotFoundError{Text: "the attack has no incident yet: try again in a few seconds"}
	}
	return r.GetIncident().GetId(), err
}

const attackMarkLong = `Marks an incident as a false alarm, so that reports count it as one. Any incident
can be marked: mitigated, observed, doubtful, or on a link. Marking changes no rules
and adds no exception. To find the ID, run tidegate attack list --since 24h.`

func attackMarkCommand(a *cli.App) *cobra.Command {
	var undo bool
	var reason string
	c := cli.NewReadCommand(a, "mark INCIDENT --reason TEXT", "mark an incident as not an attack", attackMarkLong, cli.ExactArgs("INCIDENT"),
		(*output.Printer).MarkedIncident,
		func(ctx context.Context, c *client.Client, args []string) (*pb.MarkIncidentResponse, error) {
			return c.Incidents.MarkIncident(ctx, &pb.MarkIncidentRequest{Id: args[0], NotAnAttack: !undo, Reason: client.ToUTF8(reason)})
		})
	c.Flags().StringVar(&reason, "reason", "", "description of the traffic, explaining why it was not an attack")
	cli.RequireFlags(c, "reason")
	c.Flags().BoolVar(&undo, "undo", false, "remove the false alarm mark")
	return c
}

const attackShowLong = `Shows the latest attack on an address or prefix, or that of a mitigation such as M17.
An ongoing attack that needs a person comes first. Without an argument, it shows the first
attack in tidegate attack list.

It prints at most 15 lines: the status and its evidence, the rate and the capacity, the rule
and its effect, a chart, and the next command. -o wide adds why the attack was reported, its
composition compared with normal traffic, and how much of each service is delivered. For an
attacked link, -o wide or --format also prints an access list.

With an incident ID, it shows the outcome and the start of the timeline; -o wide prints the
whole timeline with the reasons.`

func attackShowCommand(a *cli.App) *cobra.Command {
	var at, format string
	c := a.NewLongRunningCommand("show [TARGET|ID]", "show an attack's status, rule and next step", attackShowLong, cli.OptionalArg("TARGET|ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if err := validateAccessListFormat(format); err != nil {
				return err
			}
			if len(args) > 0 && strings.HasPrefix(args[0], "I") {
				return ShowIncident(ctx, c, p, args[0])
			}
			by, err := a.ParseTimeFlag("--at", at, a.TimeParser().ParseTime)
			if err != nil {
				return err
			}
			req, err := buildAttackRequest(ctx, c, args, by)
			if err != nil {
				return err
			}
			r, err := c.Traffic.GetAttack(ctx, req)
			if err != nil {
				return err
			}
			p.Owner = func(id string) *pb.Mitigation {
				// If the lookup fails, the attack is printed without the mitigation's rule.
				r, _ := c.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
				return r.GetMitigation()
			}
			if err := p.Attack(r); err != nil {
				return err
			}
			attack := r.GetSummary().GetAttack()
			linkUnderAttack := attack.GetLink() != "" && r.GetSummary().GetEnded() == nil
			// An access list on our own routers cannot relieve a full circuit in front of them.
			behindFullCircuit := attack.GetAssessment().GetUpstream() != ""
			wantsAccessList := p.Format == output.Table && (p.Wide || format != "")
			if !linkUnderAttack || behindFullCircuit || !wantsAccessList {
				return nil
			}
			showAccessList(ctx, c, p, attack, format)
			return nil
		})
	c.Flags().StringVar(&at, "at", "", "show the latest attack that started by this time, e.g. 22:00")
	c.Flags().StringVar(&format, "format", "", accessListFormatUsage)
	return c
}

// ShowIncident prints the incident with the given ID.
func ShowIncident(ctx context.Context, c *client.Client, p *output.Printer, id string) error {
	r, err := c.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: id})
	if err != nil {
		return err
	}
	return p.Incident(r)
}

// buildAttackRequest returns a request for the attack on the target or mitigation in args. If args
// is empty, it selects the first attack in the attack list, which is the most urgent one.
func buildAttackRequest(ctx context.Context, c *client.Client, args []string, at time.Time) (*pb.GetAttackRequest, error) {
	req := &pb.GetAttackRequest{}
	if !at.IsZero() {
		req.At = timestamppb.New(at)
	}
	switch {
	case len(args) == 0:
		list, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: 1})
		if err != nil {
			return nil, err
		}
		if len(list.GetAttacks()) == 0 || len(list.GetAttacks()[0].GetTargets()) == 0 {
			return nil, &client.NotFoundError{Text: "no attack is currently reported; " +
				"run tidegate detector status to check that detection works"}
		}
		req.Target = list.GetAttacks()[0].GetTargets()[0]
	case strings.ContainsAny(args[0], ".:"):
		req.Target = args[0]
	default:
		req.Mitigation = args[0]
	}
	return req, nil
}

// showAccessList prints the access list that "tidegate mitigation suggest" derives for an attacked
// link or backbone address. If that fails, it prints at most a warning, because the attack itself has already been
// printed.
func showAccessList(ctx context.Context, c *client.Client, p *output.Printer, attack *pb.Attack, format string) {
	targets := attack.GetTargets()
	if link, err := netip.ParsePrefix(attack.GetLink()); err == nil {
		targets = slices.DeleteFunc(slices.Clone(targets), func(text string) bool {
			target, err := netip.ParsePrefix(text)
			return err != nil || !link.Overlaps(target)
		})
	} else if !attack.GetInfrastructure() {
		return
	}
	r, err := c.Mitigations.Suggest(ctx, &pb.SuggestRequest{Targets: targets, AllAttackedLinks: true})
	switch {
	case status.Code(err) == codes.PermissionDenied:
		// The caller is a customer, who does not operate the routers.
	case err != nil:
		p.Caution("cannot derive an access list: " + status.Convert(err).Message())
	case r.GetUnknown() != "":
		p.Caution("cannot derive an access list: " + r.GetUnknown())
	default:
		keepAccessListsInFormat(r, format)
		p.AttackedLink(r)
	}
}
