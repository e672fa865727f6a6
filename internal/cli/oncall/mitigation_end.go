package oncall

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func mitigationExtendCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	var lifetime, by time.Duration
	var shorten bool
	cmd := a.NewClientCommand("extend ID... --by 30m --reason TEXT", "extend mitigations, or set their remaining lifetime",
		"--by 30m adds 30 minutes to the current expiry time.\n--lifetime 30m sets the expiry time to 30 minutes from now.",
		cli.OneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			switch {
			case lifetime == 0 && by == 0:
				return &client.UsageError{Text: "--by is missing: give the time to add, e.g. --by 30m, " +
					"or set the remaining lifetime with --lifetime"}
			case lifetime < 0 || by < 0:
				return &client.UsageError{Text: "the duration must not be negative; " +
					"to end a mitigation sooner, use --lifetime with --shorten"}
			}
			reason, err := w.RequireReason()
			if err != nil {
				return err
			}
			return a.ForEachID(p, args, func(id string) error {
				req := &pb.ExtendRequest{Reason: reason, Id: id, Shorten: shorten}
				if by != 0 {
					req.By = durationpb.New(by)
				} else {
					req.Lifetime = durationpb.New(lifetime)
				}
				req.RequestId = w.RequestIDFor(a, args, id)
				r, err := c.Mitigations.Extend(ctx, req)
				if err != nil {
					return err
				}
				if err := p.Extended(r); err != nil {
					return err
				}
				return cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
			})
		})
	cli.DurationVar(cmd.Flags(), &by, "by", 0, "time to add to the current expiry time, e.g. 30m")
	cli.DurationVar(cmd.Flags(), &lifetime, "lifetime", 0, "remaining lifetime, counted from now, e.g. 30m")
	cmd.MarkFlagsMutuallyExclusive("by", "lifetime")
	cmd.Flags().BoolVar(&shorten, "shorten", false, "with --lifetime: allow the mitigation to end sooner than before")
	w.AddFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = "reason, recorded in the audit log but not shown with the mitigation" + cli.MandatorySuffix
	return cmd
}

func mitigationWithdrawCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	var legitimate bool
	var lifetime time.Duration
	cmd := a.NewClientCommand("withdraw ID... --reason TEXT", "end mitigations and withdraw their rules", "", cli.OneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.RequireReason()
			if err != nil {
				return err
			}
			return a.ForEachID(p, args, func(id string) error {
				r, err := c.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{
					RequestId: w.RequestIDFor(a, args, id), Reason: reason, Id: id, Legitimate: legitimate, LegitimateFor: cli.OptionalDuration(lifetime),
				})
				if err != nil {
					return err
				}
				if x := r.GetException(); x != nil {
					a.PrintNotice(fmt.Sprintf("the traffic of %s counts as legitimate until %s (%s)", id, x.GetExpires().AsTime().Format(time.RFC3339),
						display.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources())))
				}
				return p.Withdrawn(r)
			})
		})
	cmd.Flags().BoolVar(&legitimate, "legitimate", false,
		"declare the traffic legitimate: adds an exception, so that policies do not mitigate it again")
	cli.DurationVar(cmd.Flags(), &lifetime, "legitimate-for", 0,
		"with --legitimate: duration of the exception, at most 90 days (default 7 days)")
	w.AddFlags(cmd)
	return cmd
}

func mitigationWithdrawAllCommand(a *cli.App) *cobra.Command {
	var customer string
	var freeze bool
	var limit time.Duration
	var breakGlass bool
	cmd := cli.NewWriteCommand(a, "withdraw-all --reason TEXT", "withdraw all mitigations, or all of one customer's", "", cli.ExactArgs(),
		cli.WithVerdict((*output.Printer).WithdrawnAll),
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.WithdrawAllResponse, error) {
			if limit != 0 && !freeze {
				return nil, &client.UsageError{Text: "--freeze-for requires --freeze"}
			}
			return c.Mitigations.WithdrawAll(ctx, &pb.WithdrawAllRequest{
				RequestId: w.ID(), Reason: w.Reason, Customer: customer, Freeze: freeze, FreezeFor: cli.OptionalDuration(limit), BreakGlass: breakGlass,
			})
		})
	cmd.Flags().StringVar(&customer, "customer", "", "withdraw only this customer's mitigations")
	cli.MarkSelectorFlags(cmd, "customer")
	cmd.Flags().BoolVar(&freeze, "freeze", false,
		"also freeze the cluster in the same step, so that policies cannot restart the mitigations")
	cli.DurationVar(cmd.Flags(), &limit, "freeze-for", 0, "duration of the freeze, e.g. 2h (default: until tidegate cluster unfreeze)")
	cli.AddBreakGlassFlag(cmd, &breakGlass)
	return cmd
}
