package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) detectorCommand() *cobra.Command {
	return a.newCommandGroup("detector", "show detection status, switch between observe and live mode, and quarantine detectors", "",
		a.detectorStatusCommand(), a.detectorTrialCommand(), a.detectorLiveCommand(),
		a.detectorObserveCommand(), a.detectorForgetCommand(), a.detectorListCommand(),
		a.detectorQuarantineCommand(), a.detectorReleaseCommand())
}

func (a *app) detectorListCommand() *cobra.Command {
	return a.newClientCommand("list", "list detectors with active mitigations, and those in quarantine", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Cluster.ListDetectors(ctx, &pb.ListDetectorsRequest{})
			if err != nil {
				return err
			}
			return p.Detectors(r)
		})
}

func (a *app) detectorQuarantineCommand() *cobra.Command {
	var w writeFlags
	var limit time.Duration
	cmd := a.newClientCommand("quarantine NAME --reason TEXT", "stop the signals of a detector from starting mitigations",
		"Signals from a quarantined detector do not start or escalate mitigations. Existing mitigations stay\n"+
			"active while the attack is reported, and then until their lifetime expires. Withdraw any that are\n"+
			"false positives.", exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Cluster.QuarantineDetector(ctx, &pb.QuarantineDetectorRequest{RequestId: w.ensureRequestID(a), Reason: reason, Detector: args[0], Duration: optionalDuration(limit)})
			if err != nil {
				return err
			}
			return p.DetectorQuarantined(r)
		})
	durationVar(cmd.Flags(), &limit, "for", 0, "duration of the quarantine, e.g. 24h (default: until tidegate detector release)")
	w.addFlags(cmd)
	return cmd
}

func (a *app) detectorReleaseCommand() *cobra.Command {
	var w writeFlags
	cmd := a.newClientCommand("release NAME --reason TEXT", "end the quarantine of a detector", "", exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Cluster.ReleaseDetector(ctx, &pb.ReleaseDetectorRequest{RequestId: w.ensureRequestID(a), Reason: reason, Detector: args[0]})
			if err != nil {
				return err
			}
			return p.DetectorReleased(r)
		})
	w.addFlags(cmd)
	return cmd
}

// optionalDuration converts d to a protobuf duration, and returns nil if d is zero.
func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}
