package main

import (
	"context"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	detectorTrialLong = `Counts the incidents that were seen in observe mode, and lists what to set up
before going live. Mark a false alarm with tidegate attack mark.`

	detectorLiveLong = `Enables automatic mitigation, according to the policies, of the attacks that the
collectors detect on these customers. The command first shows the results of observe mode
and any missing setup, and asks for confirmation on a terminal. Collectors apply the change
within 15 seconds, without a restart.

  tidegate detector live uni-a uni-b --reason "a week without false alarms"`

	detectorObserveLong = `Attacks on these customers are still listed, but the collectors start no new
mitigation. Running mitigations stay until they end or you withdraw them. Manual
mitigations and other detectors are not affected.

  tidegate detector observe uni-a --reason "false alarm during backups"`
)

func (a *app) detectorTrialCommand() *cobra.Command {
	var since string
	var req pb.GetTrialRequest
	cmd := a.newClientCommand("trial [CUSTOMER...]", "show the results of observe mode and the setup needed to go live",
		detectorTrialLong, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			req.Customers = args
			if since != "" {
				from, err := a.parseSince(since)
				if err != nil {
					return err
				}
				req.Since = timestamppb.New(from)
			}
			trial, err := c.Rollout.GetTrial(ctx, &req)
			if err != nil {
				return err
			}
			return p.ObserveModeResults(trial)
		})
	cmd.Flags().StringVar(&since, "since", "", "count incidents in this period, e.g. 7d (default 30d)")
	cmd.Flags().Uint32Var(&req.Limit, "limit", api.MaxListed, "list at most this many customers")
	cmd.Flags().Uint32Var(&req.Offset, "offset", 0, "skip this many customers")
	return cmd
}

func (a *app) detectorLiveCommand() *cobra.Command {
	var yes bool
	confirm := func(ctx context.Context, c *client.Client, p *output.Printer, customers []string) error {
		if p.Format != output.Table {
			return nil
		}
		trial, err := c.Rollout.GetTrial(ctx, &pb.GetTrialRequest{Customers: customers, Limit: 1})
		if err != nil {
			return err
		}
		p.GoLiveReadiness(trial)
		p.Sentence("")
		in, isFile := a.stdin.(*os.File)
		if yes || !isFile || !term.IsTerminal(int(in.Fd())) {
			return nil
		}
		if !promptYesNo(ctx, a.stdin, a.stderr) {
			return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "no mode was changed"}}
		}
		return nil
	}
	cmd := a.modeCommand("live", "enable automatic mitigation for some or all customers", detectorLiveLong, "mitigate", confirm)
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (a *app) detectorObserveCommand() *cobra.Command {
	return a.modeCommand("observe", "return some or all customers to observe mode", detectorObserveLong, "observe", nil)
}

// modeCommand returns a command that sets the detection mode of some or all customers. If the
// function confirm is not nil, it is called before the change and can cancel it by returning an
// error.
func (a *app) modeCommand(name, short, long, mode string,
	confirm func(context.Context, *client.Client, *output.Printer, []string) error,
) *cobra.Command {
	var all bool
	var w writeFlags
	// With newLongRunningCommand, the time that the user takes to confirm does not count toward
	// --timeout.
	cmd := a.newLongRunningCommand(name+" [CUSTOMER...] --reason TEXT", short, long, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, customers []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			if all == (len(customers) > 0) {
				return &client.UsageError{Text: "specify either customer IDs or --all; tidegate detector trial lists the customers"}
			}
			if confirm != nil {
				if err := confirm(ctx, c, p, customers); err != nil {
					return err
				}
			}
			ctx, cancel := context.WithTimeout(ctx, a.timeout)
			defer cancel()
			r, err := c.Rollout.SetMode(ctx, &pb.SetModeRequest{RequestId: w.ensureRequestID(a), Reason: reason, Mode: mode, Customers: customers, All: all})
			if err != nil {
				return err
			}
			return p.DetectionModeSet(r)
		})
	w.addFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "all customers, including those that are added later")
	return cmd
}
