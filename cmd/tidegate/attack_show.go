package main

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const attackShowLong = `Shows the latest attack on an address or prefix, or that of a mitigation such as M17.
An ongoing attack that needs a person comes first. Without an argument, it shows the first
attack in tidegate attack list.

It prints at most 15 lines: the status and its evidence, the rate and the capacity, the rule
and its effect, a chart, and the next command. -o wide adds why the attack was reported, its
composition compared with normal traffic, and how much of each service is delivered. For an
attacked link, -o wide or --format also prints an access list.

With an incident ID, it shows the outcome and the start of the timeline; -o wide prints the
whole timeline with the reasons.`

func (a *app) attackShowCommand() *cobra.Command {
	var at, format string
	c := a.newLongRunningCommand("show [TARGET|ID]", "show an attack's status, rule and next step", attackShowLong, optionalArg("TARGET|ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if err := validateAccessListFormat(format); err != nil {
				return err
			}
			if len(args) > 0 && strings.HasPrefix(args[0], "I") {
				return showIncident(ctx, c, p, args[0])
			}
			by, err := a.parseTimeFlag("--at", at, a.timeParser().ParseTime)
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
			p.Owner = newMitigationLookup(ctx, c)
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

func showIncident(ctx context.Context, c *client.Client, p *output.Printer, id string) error {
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
