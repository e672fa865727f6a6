package oncall

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MitigationCommand returns the command "tidegate mitigation".
func MitigationCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("mitigation", "start, preview, list, show, change, extend and withdraw mitigations", "",
		mitigationStartCommand(a), mitigationPreviewCommand(a), mitigationSuggestCommand(a),
		mitigationListCommand(a), mitigationShowCommand(a), mitigationChangeCommand(a),
		mitigationExtendCommand(a), mitigationWithdrawCommand(a), mitigationWithdrawAllCommand(a),
		mitigationExceptionCommand(a))
}

func mitigationListCommand(a *cli.App) *cobra.Command {
	var req pb.ListRequest
	c := a.NewLongRunningCommand("list", "list mitigations, newest first", "", cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			var all []*pb.Mitigation
			if err := p.Mitigations(a.MitigationPages(ctx, c, &req, func(ms []*pb.Mitigation) { all = append(all, ms...) })); err != nil {
				return err
			}
			printCaution(a, p, rulesNotSentWarning(ctx, c, all...))
			return nil
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "list only this customer's mitigations")
	c.Flags().BoolVar(&req.IncludeOver, "all", false, "include mitigations that have ended")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "maximum number of mitigations to list (default 1000)")
	c.Flags().Uint32Var(&req.Page, "page", 0, "page of results to show, with --limit mitigations per page (default 1)")
	return c
}

func mitigationShowCommand(a *cli.App) *cobra.Command {
	var why bool
	c := a.NewClientCommand("show ID...", "show mitigations: rules, exempt addresses, causes, notes", "", cli.OneOrMoreArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			return a.ForEachID(p, args, func(id string) error {
				r, err := c.Mitigations.Get(ctx, &pb.GetRequest{Id: id, WithEvidence: true})
				if err != nil {
					return err
				}
				show := p.Mitigation
				if why {
					show = p.MitigationHistory
				}
				return printAndWarnIfRulesNotSent(ctx, a, c, p, r.GetMitigation(), func() error { return show(r) })
			})
		})
	c.Flags().BoolVar(&why, "why", false, "show the mitigation's history, with the reason for each event")
	return c
}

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

func mitigationChangeCommand(a *cli.App) *cobra.Command {
	var f startFlags
	var preview bool
	var cmd *cobra.Command
	cmd = a.NewCommand("change ID --reason TEXT", "change a running mitigation without a gap", changeLong, cli.ExactArgs("ID"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			if err := f.validateActionFlags(); err != nil {
				return err
			}
			req := f.changeRequest(cmd, args[0])
			if preview {
				return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
					return runPreview(ctx, c, p, &pb.PreviewRequest{Change: req}, "")
				})
			}
			reason, err := f.write.RequireReason()
			if err != nil {
				return err
			}
			if err := previewAndConfirm(ctx, a, p, &f, &pb.PreviewRequest{Change: req}); err != nil {
				return err
			}
			req.RequestId = f.write.EnsureRequestID(a)
			req.Reason = reason
			return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
				r, err := c.Mitigations.Change(ctx, req)
				if err != nil {
					return err
				}
				return printStartResult(ctx, a, c, p, r)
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
	req := &pb.ChangeRequest{Id: id, Reason: f.write.Reason, Targets: f.targets, AtOnce: f.atOnce, BreakGlass: f.breakGlass}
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

// previewAndConfirm previews a request that may discard traffic. It prints any resulting caution to
// standard error, where scripts expect it. If there is a caution and standard input is a terminal,
// the user must confirm, unless --yes is set. It returns nil if the request may proceed.
func previewAndConfirm(ctx context.Context, a *cli.App, p *output.Printer, f *startFlags, req *pb.PreviewRequest) error {
	mayDiscard := len(f.givenActionFlags()) == 0 || f.action.GetDiscard() || f.action.GetUpstream() != ""
	if !mayDiscard {
		return nil
	}
	var v *pb.Verdict
	if err := a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Mitigations.Preview(ctx, req)
		v = r.GetVerdict()
		return err
	}); err != nil {
		return err
	}
	caution := v.GetCaution()
	if caution == "" || v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		return nil
	}
	a.PrintNotice("caution: " + caution)
	if p.Width > 0 {
		// Standard output is a terminal too, so the user has just seen the caution. The printed
		// result must not repeat it.
		p.Confirmed = v.GetCaution()
	}
	return confirmOnTerminal(ctx, a, f.yes)
}

// confirmOnTerminal asks the user whether to continue if standard input is a terminal and yes is
// false. It returns a refusal if the user declines.
func confirmOnTerminal(ctx context.Context, a *cli.App, yes bool) error {
	in, isFile := a.Stdin.(*os.File)
	interactive := !yes && isFile && term.IsTerminal(int(in.Fd()))
	if interactive && !cli.PromptYesNo(ctx, a.Stdin, a.Stderr) {
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "nothing was changed"}}
	}
	return nil
}

// loadPreparedRules sets the targets, match and action from the prepared rules of the attack that
// --prepared names. It fails if any of these was also given as a flag.
func (f *startFlags) loadPreparedRules(ctx context.Context, c *client.Client) error {
	hasMatch := f.vector != "" || f.match != ""
	if len(f.targets) > 0 || hasMatch || len(f.givenActionFlags()) > 0 {
		return &client.UsageError{Text: "--prepared sets the targets, matches and action; " +
			"omit --target, --vector, --match and the action flags"}
	}
	list, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: api.MaxListed})
	if err != nil {
		return err
	}
	found := slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool {
		return !slices.Contains(a.GetAttackIds(), f.preparedID) || a.GetPrepared() == nil
	})
	if len(found) != 1 {
		text := fmt.Sprintf("%q does not identify exactly one attack with prepared rules: "+
			"the attack may have ended or already be mitigated; see tidegate attack list", f.preparedID)
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "unknown_attack", Text: text}}
	}
	f.preparedAttack = found[0]
	prepared := found[0].GetPrepared()
	f.targets = prepared.GetTargets()
	f.match = prepared.GetMatch()
	f.action.Discard = prepared.GetAction().GetDiscard()
	f.action.Rate = prepared.GetAction().GetRate()
	return nil
}
