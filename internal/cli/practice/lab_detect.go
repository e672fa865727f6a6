package practice

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/internal/cli"
	// Renamed, because api/client has the same name.
	usage "github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/detector"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

const labDetectLong = `Counts the packets that arrive on an interface, before any firewall. For each address and vector
above the threshold, it reports the start, updates and end of an attack to the cluster. The name in
the detector certificate is the source of the signals. Each output line is a JSON object with a signal
and its verdict.

  tidegate lab detect --interface upstream --inside 203.0.113.0/24 --threshold 1000

Use it in labs only: it has no baseline of normal traffic, so a busy server looks like one under
attack. It requires root or CAP_NET_RAW.`

func labDetectCommand(a *cli.App) *cobra.Command {
	var cfg detector.Config
	var inside []string
	c := a.NewCommand("detect", "report floods that an interface receives", labDetectLong, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) (err error) {
			for _, text := range inside {
				var in traffic.Prefix
				if err := in.UnmarshalText([]byte(text)); err != nil {
					return &usage.UsageError{Text: "--inside " + err.Error()}
				}
				cfg.Inside = append(cfg.Inside, in.Prefix)
			}
			if err := cfg.Check(); err != nil {
				return &usage.UsageError{Text: err.Error()}
			}
			if len(a.Servers) == 0 {
				return &usage.UsageError{Text: "--server is missing; give the addresses of the cluster's nodes as host:port"}
			}
			c, err := client.New(client.Config{Servers: a.Servers, TLSDir: a.TLSDir})
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, c.Close()) }()
			return detector.Run(ctx, cfg, c, p.W)
		})
	f := c.Flags()
	f.StringSliceVar(&cfg.Interfaces, "interface", nil, "interfaces to monitor (default: all except loopback)")
	f.StringSliceVar(&inside, "inside", nil, "destination prefixes to monitor (default: all)")
	f.Float64Var(&cfg.Threshold, "threshold", 1000, "attack threshold in packets per second, per vector and destination address")
	cli.DurationVar(f, &cfg.Window, "window", 0, "time over which rates are averaged (default 200ms)")
	cli.DurationVar(f, &cfg.Update, "update", 0, "how often an attack is reported again while it lasts (default 10s)")
	cli.DurationVar(f, &cfg.Quiet, "quiet", 0, "end an attack after this long below the threshold (default 5s)")
	f.Float64Var(&cfg.Confidence, "confidence", 0, "confidence of every signal, up to 1 (default 0.9)")
	f.BoolVar(&cfg.Drill, "drill", false, "mark the signals as drills: they are evaluated, but no rules are announced")
	return c
}
