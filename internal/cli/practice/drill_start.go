package practice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/daemon"
	"github.com/tidegate/tidegate/internal/cli/oncall"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const drillStartLong = `Simulates a reflection attack on a customer's address, runs the detector on the simulated flows, and
reports the attack to your cluster as a drill. Your policies evaluate it. It then opens an incident
that pages your staff, ends after three minutes, and is listed in reports but not counted.
The flood grows with the customer's detection thresholds.

No packets are sent and no rule is announced. Your collectors' baselines, real attacks and customers
are not affected. Like a collector, the command reports with a detector's certificate.

  tidegate drill start 203.0.113.10`

const (
	// drillLearningSeconds is how long the detector sees only normal traffic. It needs 90 seconds to
	// learn a baseline.
	drillLearningSeconds = 150
	// drillAttackSeconds is how long the flood is simulated. The detector repeats its report every 15
	// seconds, and the later reports have the full rate.
	drillAttackSeconds = 40
	// drillSamplingRate is a sampling rate that is common on edge routers.
	drillSamplingRate = 1000
	// drillMargin is the factor by which the flood exceeds a raised detection threshold.
	drillMargin = 2
	// maxDrillScale limits the factor by which the simulated traffic is scaled, so that the sampling
	// rate stays below the highest that the decoder accepts. The flood then has about 40 Tbit/s.
	maxDrillScale = 16_000
	// drillPollInterval is how long the command waits before each look for the incident. Incidents are
	// updated every second, and until then that of an ongoing drill shows the previous verdict.
	drillPollInterval = 2 * time.Second
)

func drillStartCommand(a *cli.App) *cobra.Command {
	var detectorDir string
	cmd := a.NewLongRunningCommand("start ADDRESS", "rehearse a simulated attack on your own cluster; it pages your staff", drillStartLong, cli.ExactArgs("ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			target, err := spelling.Prefix(args[0])
			if err != nil || !target.IsSingleIP() {
				return &client.UsageError{Text: fmt.Sprintf("%q is not a single IP address; give one of a customer, such as 203.0.113.10", args[0])}
			}
			dir := cmp.Or(detectorDir, filepath.Join(a.TLSDir, "..", "detector"))
			if id, _, err := auth.FilesIn(dir).Identity(); err != nil || id.Role != auth.Detector {
				return &client.UsageError{Text: fmt.Sprintf("%q holds no readable detector certificate; run this command as root on a node "+
					"with a collector, or give --detector-tls-dir (tidegate pki issue detector/drill)", dir)}
			}
			signal, err := detectSimulatedAttack(ctx, a, target)
			if err != nil {
				return err
			}
			if err := reportDrill(ctx, a, dir, signal); err != nil {
				return err
			}
			id, err := awaitDrillIncident(ctx, a, c, target)
			if err != nil {
				return err
			}
			p.Now = a.Now() // The incident began after the command did.
			return oncall.ShowIncident(ctx, c, p, id)
		})
	cmd.Flags().StringVar(&detectorDir, "detector-tls-dir", "", "directory with a detector's certificate (default: detector, next to --tls-dir)")
	return cmd
}

// detectSimulatedAttack runs a detector with the cluster's inventory on simulated flows to target,
// first normal traffic and then a flood. It returns the detector's last signal about the flood.
func detectSimulatedAttack(ctx context.Context, a *cli.App, target netip.Prefix) (*pb.Signal, error) {
	defer a.StartProgress("simulating the attack")()
	flags := daemon.NewReplayFlags()
	cfg, err := flags.PipelineConfig()
	if err != nil {
		return nil, err
	}
	// The notes concern the policies and routers of the simulation, whose verdicts are not used.
	cfg.Documents, err = daemon.LoadReplayDocuments(ctx, a, flags, func(string, ...any) {})
	if err != nil {
		return nil, err
	}
	scale, owned := drillScale(cfg.Documents, target.Addr())
	if !owned {
		return nil, &client.UsageError{Text: fmt.Sprintf("%s belongs to no customer; give an address of a customer (tidegate customer list)", target.Addr())}
	}
	var last *pb.Signal
	cfg.Judged = func(signal *pb.Signal, _ *pb.Verdict) {
		if len(signal.GetSignatures()) > 0 {
			last = signal
		}
	}
	// With a fixed start time and seed, every drill has the same traffic.
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	random := rand.New(rand.NewPCG(0, 0))
	pipeline, err := replay.NewPipeline(cfg, now, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, fmt.Errorf("cannot simulate the attack: %w", err)
	}
	streamsAt := sim.OfficeTrafficWith(now.Add(drillLearningSeconds*time.Second), sim.ReflectionFlood())
	router := sim.RouterAddress(0)
	for range drillLearningSeconds + drillAttackSeconds {
		for _, sample := range sim.Sample(random, target, drillSamplingRate, 1, streamsAt(now)...) {
			// Reporting a sparser sampling rate scales the traffic without more samples to process.
			datagram := sim.SFlowDatagram(router, scale*drillSamplingRate, 1, sim.SampleFrame(sample))
			if err := pipeline.ProcessDatagram(router, now, datagram); err != nil {
				return nil, fmt.Errorf("cannot decode a simulated flow: %w", err)
			}
		}
		now = now.Add(time.Second)
		if err := errors.Join(ctx.Err(), pipeline.Step(ctx, now)); err != nil {
			return nil, err
		}
	}
	if last == nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("the detector ignored a simulated flood of %s on %s; "+
			"check the thresholds and trusted sources under detection in the customer's document", format.Rate(float64(scale)*drillFloodRate().Bits), target.Addr())}
	}
	return last, nil
}

// drillFloodRate returns the rate of the simulated flood before it is scaled.
func drillFloodRate() signature.Rate {
	flood := sim.ReflectionFlood()
	meanSize := float64(flood.Size[0][0]+flood.Size[0][1]) / 2
	return signature.Rate{Bits: flood.PPS * meanSize * 8, Packets: flood.PPS}
}

// drillScale returns the factor by which the simulated traffic must grow for the flood to exceed
// the detection thresholds that the documents set for target. It reports whether a customer has
// that address.
func drillScale(documents []*pb.Document, target netip.Addr) (scale int, owned bool) {
	contains := func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && p.Contains(target)
	}
	var threshold signature.Rate
	for _, d := range documents {
		settings := d.GetDetector().GetDetection()
		c := d.GetCustomer()
		onLink := slices.ContainsFunc(c.GetLinks(), func(l *pb.Link) bool { return contains(l.GetPrefix()) })
		if onLink || slices.ContainsFunc(c.GetOfficial(), contains) {
			owned = true
			settings = c.GetDetection()
		}
		// The cluster has validated the rates, so an error means that a threshold is not set.
		bits, _ := spelling.Measured(settings.GetMinRate(), spelling.Bits)
		packets, _ := spelling.Measured(settings.GetMinPackets(), spelling.Packets)
		threshold = signature.Rate{Bits: max(threshold.Bits, bits), Packets: max(threshold.Packets, packets)}
	}
	// Traffic that reaches either threshold is an attack.
	flood := drillFloodRate()
	needed := drillMargin * min(threshold.Bits/flood.Bits, threshold.Packets/flood.Packets)
	return int(min(max(math.Ceil(needed), 1), maxDrillScale)), owned
}

// reportDrill marks the signal as a drill, and reports it with the detector certificate in dir.
func reportDrill(ctx context.Context, a *cli.App, dir string, signal *pb.Signal) error {
	signal.Drill = true
	signal.ObserveMode = false
	signal.AttackId = incident.DrillAttackID
	signal.PartOf = ""
	signal.Kind = pb.SignalKind_SIGNAL_KIND_START
	signal.DetectedAt = nil
	asDetector := *a
	asDetector.TLSDir = dir
	return asDetector.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Signals.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{signal}})
		for _, verdict := range r.GetVerdicts() {
			err = errors.Join(err, client.VerdictError(verdict))
		}
		return err
	})
}

// awaitDrillIncident waits up to --timeout for an ongoing drill on target, and returns the ID of its
// incident.
func awaitDrillIncident(ctx context.Context, a *cli.App, c *client.Client, target netip.Prefix) (string, error) {
	isOngoingDrill := func(in *pb.Incident) bool { return incident.IsDrill(in) && in.GetEnded() == nil }
	for range max(a.Timeout/drillPollInterval, 1) {
		if err := sleep.For(ctx, drillPollInterval); err != nil {
			return "", err
		}
		r, err := c.Incidents.ListIncidents(ctx, &pb.ListIncidentsRequest{Target: target.String()})
		if err != nil {
			return "", err
		}
		if i := slices.IndexFunc(r.GetIncidents(), isOngoingDrill); i >= 0 {
			return r.GetIncidents()[i].GetId(), nil
		}
	}
	return "", fmt.Errorf("the cluster opened no incident for the drill within %s; "+
		"if it was upgraded, run tidegate cluster finalize first", a.Timeout)
}
