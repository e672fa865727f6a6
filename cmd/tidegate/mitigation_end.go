package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) mitigationExtendCommand() *cobra.Command {
	var w writeFlags
	var lifetime, by time.Duration
	var shorten bool
	cmd := a.newClientCommand("extend ID... --by 30m --reason TEXT", "have mitigations end later, or set what remains of their lifetime",
		"--by 30m has them end half an hour later than now, --lifetime 30m half an hour from now.", oneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			switch {
			case lifetime == 0 && by == 0:
				return &client.UsageError{Text: "--by is missing: how much later to end, e.g. 30m; or give --lifetime, the remaining lifetime counted from now"}
			case lifetime < 0 || by < 0:
				return &client.UsageError{Text: "a negative duration extends nothing; to end one sooner, give --lifetime, the remaining lifetime"}
			case lifetime != 0 && by != 0:
				return &client.UsageError{Text: "--by and --lifetime exclude each other: give one of the two"}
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
				return alreadyPrinted(client.Await(r.GetVerdict()))
			})
		})
	durationVar(cmd.Flags(), &by, "by", 0, "how much later to end, e.g. 30m")
	durationVar(cmd.Flags(), &lifetime, "lifetime", 0, "remaining lifetime, counted from now, e.g. 30m")
	cmd.Flags().BoolVar(&shorten, "shorten", false, "with --lifetime: do not warn about an earlier end")
	w.addFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = "why, in your words; it is recorded in the audit, and not shown with the mitigation" + mandatorySuffix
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
						format.ExceptionBounds(x.GetMaxBitsPerSecond(), x.GetMaxPacketsPerSecond(), x.GetMaxSources())))
				} else if legitimate {
					a.printNotice("warning: no exception is confirmed; check tidegate mitigation exception list, and upgrade older nodes")
				}
				return p.Withdrawn(r)
			})
		})
	cmd.Flags().BoolVar(&legitimate, "legitimate", false, "it was not an attack: policies leave this traffic alone, also in later reports")
	durationVar(cmd.Flags(), &lifetime, "legitimate-for", 0, "with --legitimate: for how long, at most 90 days (default 7 days)")
	w.addFlags(cmd)
	return cmd
}

func (a *app) mitigationWithdrawAllCommand() *cobra.Command {
	var w writeFlags
	var customer string
	var freeze bool
	var limit time.Duration
	var breakGlass bool
	cmd := a.newClientCommand("withdraw-all --reason TEXT", "end every mitigation, or every one of a customer", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			if limit != 0 && !freeze {
				return &client.UsageError{Text: "--freeze-for limits a freeze, and --freeze is missing"}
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
			return alreadyPrinted(client.Await(r.GetVerdict()))
		})
	cmd.Flags().StringVar(&customer, "customer", "", "only those of this customer")
	markSelectorFlags(cmd, "customer")
	cmd.Flags().BoolVar(&freeze, "freeze", false, "freeze the cluster in the same log entry, so that nothing starts again by itself")
	durationVar(cmd.Flags(), &limit, "freeze-for", 0, "how long, e.g. 2h (default: until it is unfrozen)")
	addBreakGlassFlag(cmd, &breakGlass)
	w.addFlags(cmd)
	return cmd
}
