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

const changeLong = `Replaces a running mitigation with a new one. Routers receive the new rules before the old ones are
withdrawn, so no attack traffic passes in between. The output lists any routers that do not accept the
new rules. Settings that you do not specify are kept: match, action, targets, router groups and expiry
time. A new action replaces the entire old action, including sampling.

  tidegate mitigation change M17 --rate 20Mbps --reason "the shop must work"     switch to a rate limit
  tidegate mitigation change M17 --target 203.0.113.0/28 --reason "it spreads"
  tidegate mitigation change M17 --discard --preview                             preview the change

A change has the same flags, checks and approvals as mitigation start. The old mitigation stays active
until the change is approved. Changing a policy's mitigation makes it a manual one: further reports of
the attack no longer update or renew it.`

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
	cmd.Flags().Lookup("target").Usage = "new target prefixes or addresses; repeatable or comma-separated"
	cmd.Flags().Lookup("lifetime").Usage = "remaining lifetime, e.g. 10m"
	cmd.Flags().BoolVar(&preview, "preview", false, "preview the change without applying it")
	f.addWriteFlags(cmd)
	return cmd
}

// changeRequest returns the request that changes the mitigation with the given ID. It sets only the
// fields whose flags were given.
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
