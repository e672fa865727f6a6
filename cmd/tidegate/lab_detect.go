package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api/client"
	usage "github.com/tidegate/tidegate/internal/cli/client" // renamed to avoid api/client
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/detector"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

const labDetectLong = `Counts what comes in at an interface, before any firewall, and reports every address and vector above the threshold to the
cluster: when it begins, while it lasts, and when it is over. The certificate, of role detector, names the source. Each
line of the output is a JSON object: a signal, and the verdict on it.

  tidegate lab detect --interface upstream --inside 203.0.113.0/24 --threshold 1000

It is a tool for labs: it knows no normal traffic, so that a busy server looks like one under attack. It needs root, or
the capability NET_RAW.`

func (a *app) labDetectCommand() *cobra.Command {
	var cfg detector.Config
	var inside []string
	c := a.newCommand("detect", "report floods that an interface receives", labDetectLong, exactArgs(),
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
			if len(a.servers) == 0 {
				return &usage.UsageError{Text: "--server is missing; write the addresses of the cluster, host:port"}
			}
			c, err := client.New(client.Config{Servers: a.servers, TLSDir: a.tlsDir})
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, c.Close()) }()
			return detector.Run(ctx, cfg, c, p.W)
		})
	f := c.Flags()
	f.StringSliceVar(&cfg.Interfaces, "interface", nil, "interfaces to look at; default all but the loopback")
	f.StringSliceVar(&inside, "inside", nil, "destinations to look at, as prefixes; default all")
	f.Float64Var(&cfg.Threshold, "threshold", 1000, "packets per second, of one vector to one address, that are an attack")
	durationVar(f, &cfg.Window, "window", 0, "time over which rates are averaged (default 200ms)")
	durationVar(f, &cfg.Update, "update", 0, "how often an attack is reported again while it lasts (default 10s)")
	durationVar(f, &cfg.Quiet, "quiet", 0, "an attack is over after this long below the threshold (default 5s)")
	f.Float64Var(&cfg.Confidence, "confidence", 0, "confidence of every signal, up to 1 (default 0.9)")
	f.BoolVar(&cfg.Drill, "drill", false, "drills: judged, never announced")
	return c
}
