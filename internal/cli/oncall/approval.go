package oncall

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const approvalLong = `Some requests need the approval of a second person:

  - a mitigation or escalation step that covers many addresses, or whose policy requires approval
  - a rule whose source prefix overlaps protected address space
  - a withdrawal of many mitigations
  - an apply that removes many links

Such a request is validated immediately, and takes effect when a user other than the requester
approves it. ID is a mitigation ID (M17) or the ID of another request (A3).

  tidegate approval list                                  list pending requests
  tidegate approval show M17                              preview the effect of approving it
  tidegate approval approve M17 --reason "seen, agreed"   needs the role approver or admin
  tidegate approval reject A3 --reason "wrong customer"   an operator can reject only their own request`

// ApprovalCommand returns the command "tidegate approval".
func ApprovalCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("approval", "list, show, approve and reject pending requests", approvalLong,
		approvalListCommand(a), approvalShowCommand(a), approvalApproveCommand(a),
		approvalRejectCommand(a))
}

func approvalListCommand(a *cli.App) *cobra.Command {
	var req pb.ListApprovalsRequest
	c := cli.NewReadCommand(a, "list", "list pending requests", "", cli.ExactArgs(),
		(*output.Printer).Approvals,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListApprovalsResponse, error) {
			return c.Approvals.ListApprovals(ctx, &req)
		})
	c.Flags().BoolVar(&req.IncludeDecided, "all", false, "include requests that were recently approved, rejected or expired")
	return c
}

func approvalShowCommand(a *cli.App) *cobra.Command {
	var pcap string
	cmd := a.NewLongRunningCommand("show ID", "show a request and preview the effect of approving it", "", cli.ExactArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: args[0], WithImpact: pcap == ""})
			if err != nil {
				return err
			}
			if pcap != "" && len(r.GetAfter()) > 1 {
				return &client.UsageError{Text: "--pcap works only for a request about one mitigation; omit --pcap"}
			}
			if pcap != "" && len(r.GetAfter()) == 1 {
				if r.Impact, err = impactOnCapture(ctx, c, pcap, r.GetAfter()[0]); err != nil {
					return err
				}
			}
			return p.Approval(r)
		})
	addPcapFlag(cmd, &pcap)
	return cmd
}

func approvalApproveCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	var breakGlass bool
	cmd := a.NewClientCommand("approve ID... --reason TEXT", "approve other users' pending requests", "", cli.OneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.RequireReason()
			if err != nil {
				return err
			}
			return a.ForEachID(p, args, func(id string) error {
				if breakGlass {
					r, err := c.Approvals.BreakGlass(ctx, &pb.BreakGlassRequest{RequestId: w.RequestIDFor(a, args, id), Reason: reason, Id: id})
					if err != nil {
						return err
					}
					return printAndWarnIfRulesNotSent(ctx, a, c, p, r.GetMitigation(), func() error { return p.Approved(r) })
				}
				r, err := c.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: w.RequestIDFor(a, args, id), Reason: reason, Id: id})
				if err != nil {
					return err
				}
				return printAndWarnIfRulesNotSent(ctx, a, c, p, r.GetMitigation(), func() error { return p.Approved(r) })
			})
		})
	cli.AddBreakGlassFlag(cmd, &breakGlass)
	w.AddFlags(cmd)
	return cmd
}

func approvalRejectCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "reject ID --reason TEXT", "reject a pending request, or cancel your own", "", cli.ExactArgs("ID"),
		(*output.Printer).Rejected,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RejectResponse, error) {
			return c.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: w.ID(), Reason: w.Reason, Id: args[0]})
		})
}
