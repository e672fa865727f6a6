package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const approvalLong = `Some requests need the approval of a second person: a mitigation or a step whose policy says so or that acts on many
addresses, a source that overlaps protected space, a withdrawal of many mitigations, an apply that removes many links. They are
checked at once, and carried out when somebody other than the requester approves them. An id is that of a mitigation (M17) or of
another request (A3).

  tidegate approval list                                  what awaits approval
  tidegate approval show M17                              what approving it would do now
  tidegate approval approve M17 --reason "seen, agreed"   with a certificate of role approver or admin
  tidegate approval reject A3 --reason "wrong customer"`

func (a *app) approvalCommand() *cobra.Command {
	return a.group("approval", "list, show, approve and reject pending requests", approvalLong,
		a.approvalList(), a.approvalShow(), a.approvalApprove(), a.approvalReject())
}

func (a *app) approvalList() *cobra.Command {
	var req pb.ListApprovalsRequest
	c := a.readCommand("list", "list pending requests", "", exactly(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Approvals.ListApprovals(ctx, &req)
			if err != nil {
				return err
			}
			return p.Approvals(r)
		})
	c.Flags().BoolVar(&req.IncludeDecided, "all", false, "also requests that were decided or lapsed recently")
	return c
}

func (a *app) approvalShow() *cobra.Command {
	var pcap string
	cmd := a.readCommand("show ID", "show what approving it would do now, and change nothing", "", exactly("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.Approvals.GetApproval(ctx, &pb.GetApprovalRequest{Id: args[0], WithImpact: pcap == ""})
			if err != nil {
				return err
			}
			if pcap != "" && len(r.GetAfter()) > 1 {
				return &client.UsageError{Text: "--pcap works only for a request about one mitigation; leave it out"}
			}
			if pcap != "" && len(r.GetAfter()) == 1 {
				if r.Impact, err = impactOn(ctx, c, pcap, r.GetAfter()[0]); err != nil {
					return err
				}
			}
			return p.Approval(r)
		})
	addPcap(cmd, &pcap)
	return cmd
}

func (a *app) approvalApprove() *cobra.Command {
	var w writeFlags
	var breakGlass bool
	cmd := a.command("approve ID... --reason TEXT", "approve pending requests of somebody else", "", atLeast("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.why()
			if err != nil {
				return err
			}
			return a.each(p, args, func(id string) error {
				if breakGlass {
					r, err := c.Approvals.BreakGlass(ctx, &pb.BreakGlassRequest{RequestId: w.ofOne(a, args, id), Reason: reason, Id: id})
					if err != nil {
						return err
					}
					return a.withReach(ctx, c, p, r.GetMitigation(), func() error { return p.Approved(r) })
				}
				r, err := c.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: w.ofOne(a, args, id), Reason: reason, Id: id})
				if err != nil {
					return err
				}
				return a.withReach(ctx, c, p, r.GetMitigation(), func() error { return p.Approved(r) })
			})
		})
	addBreakGlass(cmd, &breakGlass)
	w.add(cmd)
	return cmd
}

// addBreakGlassFlag adds the --break-glass flag, which bypasses a required approval.
func addBreakGlass(c *cobra.Command, set *bool) {
	c.Flags().BoolVar(set, "break-glass", false, "act without approval; every node logs it, and a mitigation ends after break_glass_lifetime")
}

func (a *app) approvalReject() *cobra.Command {
	var w writeFlags
	cmd := a.command("reject ID --reason TEXT", "reject a pending request", "", exactly("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.why()
			if err != nil {
				return err
			}
			r, err := c.Approvals.Reject(ctx, &pb.RejectRequest{RequestId: w.id(a), Reason: reason, Id: args[0]})
			if err != nil {
				return err
			}
			return p.Rejected(r)
		})
	w.add(cmd)
	return cmd
}
