package oncall

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DetectorCommand returns the command "tidegate detector".
func DetectorCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("detector", "show detection status, switch between observe and live mode, and quarantine detectors", "",
		detectorStatusCommand(a), detectorTrialCommand(a), detectorLiveCommand(a),
		detectorObserveCommand(a), detectorForgetCommand(a), detectorListCommand(a),
		detectorQuarantineCommand(a), detectorReleaseCommand(a))
}

func detectorListCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "list", "list detectors with active mitigations, and those in quarantine", "", cli.ExactArgs(),
		(*output.Printer).Detectors,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListDetectorsResponse, error) {
			return c.Cluster.ListDetectors(ctx, &pb.ListDetectorsRequest{})
		})
}

func detectorQuarantineCommand(a *cli.App) *cobra.Command {
	var limit time.Duration
	cmd := cli.NewWriteCommand(a, "quarantine NAME --reason TEXT", "stop the signals of a detector from starting mitigations",
		"Signals from a quarantined detector do not start or escalate mitigations. Existing mitigations stay\n"+
			"active while the attack is reported, and then until their lifetime expires. Withdraw any that are\n"+
			"false positives.", cli.ExactArgs("NAME"),
		(*output.Printer).DetectorQuarantined,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.QuarantineDetectorResponse, error) {
			return c.Cluster.QuarantineDetector(ctx, &pb.QuarantineDetectorRequest{RequestId: w.ID(), Reason: w.Reason, Detector: args[0], Duration: cli.OptionalDuration(limit)})
		})
	cli.DurationVar(cmd.Flags(), &limit, "for", 0, "duration of the quarantine, e.g. 24h (default: until tidegate detector release)")
	return cmd
}

func detectorReleaseCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "release NAME --reason TEXT", "end the quarantine of a detector", "", cli.ExactArgs("NAME"),
		(*output.Printer).DetectorReleased,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.ReleaseDetectorResponse, error) {
			return c.Cluster.ReleaseDetector(ctx, &pb.ReleaseDetectorRequest{RequestId: w.ID(), Reason: w.Reason, Detector: args[0]})
		})
}

const (
	detectorTrialLong = `Counts the incidents that were seen in observe mode, and lists what to set up
before going live. Mark a false alarm with tidegate attack mark.`

	detectorLiveLong = `Enables automatic mitigation, according to the policies, of the attacks that are
detected on these customers. The command first shows the results of observe mode and any
missing setup, and asks for confirmation on a terminal. Collectors apply the change within
15 seconds, without a restart. --all leaves out customers whose own document sets observe
mode; name them to take them live.

  tidegate detector live uni-a uni-b --reason "a week without false alarms"`

	detectorObserveLong = `Attacks on these customers are still listed, but no detector starts a new
mitigation. Running mitigations stay until they end or you withdraw them. Manual
mitigations are not affected.

  tidegate detector observe uni-a --reason "false alarm during backups"`
)

func detectorTrialCommand(a *cli.App) *cobra.Command {
	var since string
	var req pb.GetTrialRequest
	cmd := a.NewClientCommand("trial [CUSTOMER...]", "show the results of observe mode and the setup needed to go live",
		detectorTrialLong, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			req.Customers = args
			if since != "" {
				from, err := a.ParseSince(since)
				if err != nil {
					return err
				}
				req.Since = timestamppb.New(from)
			}
			trial, err := c.Rollout.GetTrial(ctx, &req)
			if err != nil {
				return err
			}
			return p.ObserveModeResults(trial, len(args) > 0)
		})
	cmd.Flags().StringVar(&since, "since", "", "count incidents in this period, e.g. 7d (default 30d)")
	cmd.Flags().Uint32Var(&req.Limit, "limit", api.MaxListed, "list at most this many customers")
	cmd.Flags().Uint32Var(&req.Offset, "offset", 0, "skip this many customers")
	return cmd
}

func detectorLiveCommand(a *cli.App) *cobra.Command {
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
		in, isFile := a.Stdin.(*os.File)
		if yes || !isFile || !term.IsTerminal(int(in.Fd())) {
			return nil
		}
		if !cli.PromptYesNo(ctx, a.Stdin, a.Stderr) {
			return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "no mode was changed"}}
		}
		return nil
	}
	cmd := modeCommand(a, "live", "enable automatic mitigation for some or all customers", detectorLiveLong, "mitigate", confirm)
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func detectorObserveCommand(a *cli.App) *cobra.Command {
	return modeCommand(a, "observe", "return some or all customers to observe mode", detectorObserveLong, "observe", nil)
}

// modeCommand returns a command that sets the detection mode of some or all customers. If the
// function confirm is not nil, it is called before the change and can cancel it by returning an
// error.
func modeCommand(a *cli.App, name, short, long, mode string,
	confirm func(context.Context, *client.Client, *output.Printer, []string) error,
) *cobra.Command {
	var all bool
	var w cli.WriteFlags
	// With NewLongRunningCommand, the time that the user takes to confirm does not count toward
	// --timeout.
	cmd := a.NewLongRunningCommand(name+" [CUSTOMER...] --reason TEXT", short, long, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, customers []string) error {
			reason, err := w.RequireReason()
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
			ctx, cancel := context.WithTimeout(ctx, a.Timeout)
			defer cancel()
			r, err := c.Rollout.SetMode(ctx, &pb.SetModeRequest{RequestId: w.EnsureRequestID(a), Reason: reason, Mode: mode, Customers: customers, All: all})
			if err != nil {
				return err
			}
			return p.DetectionModeSet(r)
		})
	w.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "all customers, including those that are added later")
	return cmd
}

// defaultCustomersShown is the number of customers that "detector status" lists in a table by
// default. That many fit on a screen below the collectors and exporters.
const defaultCustomersShown = 20

func detectorStatusCommand(a *cli.App) *cobra.Command {
	var req pb.GetDetectionRequest
	c := a.NewClientCommand("status", "show whether the collectors would detect an attack",
		`Shows the status of each collector, exporter and customer. CUSTOMERS is the share of
an exporter's samples that are destined for customers. -o wide adds the columns that do
not fit. Customers are sorted by state (unseen, learning, watched), then by the normal
utilisation of their lines.`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if req.GetLimit() == 0 && p.Format == output.Table {
				req.Limit = defaultCustomersShown
			}
			r, err := c.Detection.GetDetection(ctx, &req)
			if err != nil {
				return err
			}
			return p.Detection(r)
		})
	c.Flags().StringVar(&req.Customer, "customer", "", "show only this customer")
	c.Flags().Uint32Var(&req.Limit, "limit", 0, "list at most this many customers (default 20; 1000 in JSON and YAML)")
	c.Flags().Uint32Var(&req.Offset, "offset", 0, "skip this many customers")
	return c
}

func detectorForgetCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "forget NAME", "stop the alerts about a retired collector or exporter",
		"NAME is a collector's name or an exporter's address, as shown by tidegate detector\n"+
			"status. Stop the collector or exporter first: monitoring resumes if it sends again.",
		cli.ExactArgs("NAME"),
		(*output.Printer).CollectorForgotten,
		func(ctx context.Context, c *client.Client, args []string) (*pb.ForgetCollectorResponse, error) {
			return c.Detection.ForgetCollector(ctx, &pb.ForgetCollectorRequest{Name: args[0]})
		})
}
