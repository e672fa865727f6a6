package main

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const changeLong = `A new mitigation takes the place of the running one. Routers get its rules before those of the other one are withdrawn, so the
attack is not let through; the answer names routers that do not take the new rules. What no flag names stays as it is: match,
action, targets, router groups, end. A new action takes the place of the whole old one, sampling included.

  tidegate mitigation change M17 --rate 20Mbps --reason "the shop must work"     discard no more, limit
  tidegate mitigation change M17 --target 203.0.113.0/28 --reason "it spreads"
  tidegate mitigation change M17 --discard --preview                            what it would do

It is judged like a start, with the same approvals; until it is approved the other one stays. Flags are those of start. A
mitigation of a policy is then yours: further reports of its attack neither change nor renew it.`

func (a *app) mitigationChangeCommand() *cobra.Command {
	var f startFlags
	var preview bool
	var cmd *cobra.Command
	cmd = a.newCommand("change ID --reason TEXT", "change a running mitigation without a gap", changeLong, exactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			if err := f.validateActionFlags(); err != nil {
				return err
			}
			req := f.changeRequest(cmd, args[0])
			if preview {
				return a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
					return runPreview(ctx, c, p, &pb.PreviewRequest{Change: req}, "")
				})
			}
			reason, err := f.write.requireReason()
			if err != nil {
				return err
			}
			if err := a.previewAndConfirm(ctx, p, &f, &pb.PreviewRequest{Change: req}); err != nil {
				return err
			}
			req.RequestId = f.write.ensureRequestID(a)
			req.Reason = reason
			return a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
				r, err := c.Mitigations.Change(ctx, req)
				if err != nil {
					return err
				}
				return a.printStartResult(ctx, c, p, r)
			})
		})
	f.addRuleFlags(cmd)
	cmd.Flags().Lookup("target").Usage = "other prefixes or addresses; repeat it or separate by commas"
	cmd.Flags().Lookup("lifetime").Usage = "remaining lifetime, e.g. 10m"
	cmd.Flags().BoolVar(&preview, "preview", false, "show what it would do, and change nothing")
	f.addWriteFlags(cmd)
	return cmd
}

// changeRequest returns the request that changes mitigation id. It sets only the fields whose flags
// were given.
func (f *startFlags) changeRequest(cmd *cobra.Command, id string) *pb.ChangeRequest {
	req := &pb.ChangeRequest{Id: id, Reason: f.write.reason, Targets: f.targets, AtOnce: f.atOnce, BreakGlass: f.breakGlass}
	if f.vector != "" || f.match != "" {
		req.Match = wrapperspb.String(f.matchText())
	}
	if len(f.givenActionFlags()) > 0 || f.action.GetSample() || f.action.GetContinue() {
		req.Action = &f.action
	}
	if cmd.Flags().Changed("lifetime") {
		req.Lifetime = durationpb.New(f.lifetime)
	}
	return req
}
