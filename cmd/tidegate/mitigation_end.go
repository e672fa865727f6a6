package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) mitigationExtendCommand() *cobra.Command {
	var w writeFlags
	var lifetime, by time.Duration
	var shorten bool
	cmd := a.newClientCommand("extend ID... --by 30m --reason TEXT", "extend mitigations, or set their remaining lifetime",
		"--by 30m adds 30 minutes to the current expiry time.\n--lifetime 30m sets the expiry time to 30 minutes from now.",
		oneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			switch {
			case lifetime == 0 && by == 0:
				return &client.UsageError{Text: "--by is missing: give the time to add, e.g. --by 30m, " +
					"or set the remaining lifetime with --lifetime"}
			case lifetime < 0 || by < 0:
				return &client.UsageError{Text: "the duration must not be negative; " +
					"to end a mitigation sooner, set its remaining lifetime with --lifetime"}
			case lifetime != 0 && by != 0:
				return &client.UsageError{Text: "--by and --lifetime are mutually exclusive; use only one"}
			}
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			return a.forEachID(p, args, func(id string) error {
				req := &pb.ExtendRequest{Reason: reason, Id: id}
				warning := ""
				if by != 0 {
					req.By = durationpb.New(by)
				} else if req.Lifetime = durationpb.New(lifetime); !shorten {
					warning = shorteningWarning(ctx, c, id, lifetime)
				}
				req.RequestId = w.requestIDFor(a, args, id)
				r, err := c.Mitigations.Extend(ctx, req)
				if err != nil {
					return err
				}
				if warning != "" {
					a.printNotice(warning)
				}
				if err := p.Extended(r); err != nil {
					return err
				}
				return markErrorAsPrinted(client.RequestError(r.GetVerdict()))
			})
		})
	durationVar(cmd.Flags(), &by, "by", 0, "time to add to the current expiry time, e.g. 30m")
	durationVar(cmd.Flags(), &lifetime, "lifetime", 0, "remaining lifetime, counted from now, e.g. 30m")
	cmd.Flags().BoolVar(&shorten, "shorten", false, "with --lifetime: do not warn if this shortens the mitigation")
	w.addFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = "reason, recorded in the audit log but not shown with the mitigation" + mandatorySuffix
	return cmd
}

// shorteningWarning returns a warning if lifetime is shorter than the mitigation's remaining
// lifetime. Otherwise it returns "".
func shorteningWarning(ctx context.Context, c *client.Client, id string, lifetime time.Duration) string {
	r, err := c.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
	left := time.Until(r.GetMitigation().GetExpires().AsTime()).Truncate(time.Second)
	if err != nil || lifetime >= left {
		// If the lookup failed, the following Extend call reports the error.
		return ""
	}
	return fmt.Sprintf("warning: %s had %s left, so --lifetime %s shortened it; use --by to add time", id, reason.Span(left), reason.Span(lifetime))
}

func (a *app) mitigationWithdrawCommand() *cobra.Command {
	var w writeFlags
	var legitimate bool
	var lifetime time.Duration
	cmd := a.newClientCommand("withdraw ID... --reason TEXT", "end mitigations and withdraw their rules", "", oneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			return a.forEachID(p, args, func(id string) error {
				r, err := c.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{
					RequestId: w.requestIDFor(a, args, id), Reason: reason, Id: id, Legitimate: legitimate, LegitimateFor: optionalDuration(lifetime),
				})
				if err != nil {
					return err
				}
				if x := r.GetException(); x != nil {
					a.printNotice(fmt.Sprintf("the traffic of %s counts as legitimate until %s (%s)", id, x.GetExpires().AsTime().Format(time.RFC3339),
						display.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources())))
				} else if legitimate {
					a.printNotice("warning: the cluster did not confirm an exception for this traffic; " +
						"check tidegate mitigation exception list, and upgrade older nodes")
				}
				return p.Withdrawn(r)
			})
		})
	cmd.Flags().BoolVar(&legitimate, "legitimate", false,
		"declare the traffic legitimate: adds an exception, so that policies do not mitigate it again")
	durationVar(cmd.Flags(), &lifetime, "legitimate-for", 0,
		"with --legitimate: duration of the exception, at most 90 days (default 7 days)")
	w.addFlags(cmd)
	return cmd
}

func (a *app) mitigationWithdrawAllCommand() *cobra.Command {
	var w writeFlags
	var customer string
	var freeze bool
	var limit time.Duration
	var breakGlass bool
	cmd := a.newClientCommand("withdraw-all --reason TEXT", "withdraw all mitigations, or all of one customer's", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			if limit != 0 && !freeze {
				return &client.UsageError{Text: "--freeze-for requires --freeze"}
			}
			r, err := c.Mitigations.WithdrawAll(ctx, &pb.WithdrawAllRequest{
				RequestId: w.ensureRequestID(a), Reason: reason, Customer: customer, Freeze: freeze, FreezeFor: optionalDuration(limit), BreakGlass: breakGlass,
			})
			if err != nil {
				return err
			}
			if err := p.WithdrawnAll(r); err != nil {
				return err
			}
			return markErrorAsPrinted(client.RequestError(r.GetVerdict()))
		})
	cmd.Flags().StringVar(&customer, "customer", "", "withdraw only this customer's mitigations")
	markSelectorFlags(cmd, "customer")
	cmd.Flags().BoolVar(&freeze, "freeze", false,
		"also freeze the cluster in the same step, so that policies cannot restart the mitigations")
	durationVar(cmd.Flags(), &limit, "freeze-for", 0, "duration of the freeze, e.g. 2h (default: until tidegate cluster unfreeze)")
	addBreakGlassFlag(cmd, &breakGlass)
	w.addFlags(cmd)
	return cmd
}
