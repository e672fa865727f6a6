package daemon

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/api/auth"
	apiclient "github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/collector/heartbeat"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/kafka"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// detectFlags holds the flags of `tidegate flows --detect`.
type detectFlags struct {
	enabled, observe bool
	// untilLive allows "tidegate detector live" or a document to end observe mode. It has no effect
	// without --observe, so that removing --observe still ends observe mode.
	untilLive  bool
	configFile string
	name       string
	mergeFiles []string
	shardText  string
	shard      shard.Shard
	settings   detect.Settings
}

// parse validates the detection flags and reads the file named by --detect-config.
func (o *detectFlags) parse() error {
	if !o.enabled {
		usesDetectFlags := o.observe || o.configFile != "" || o.shardText != "" || len(o.mergeFiles) > 0
		if usesDetectFlags {
			return &client.UsageError{Text: "--observe, --shard, --merge-baselines and --detect-config need --detect"}
		}
		return nil
	}
	if o.shardText != "" {
		var err error
		o.shard, err = shard.Parse(o.shardText)
		if err != nil {
			return &client.UsageError{Text: "--shard " + err.Error()}
		}
	}
	if o.name != "" && !isCollectorName(o.name) {
		return &client.UsageError{Text: fmt.Sprintf("--name %q is not a valid name; "+
			"use a short ASCII name without spaces, such as paris-1", o.name)}
	}
	if o.configFile != "" {
		data, err := readDetectConfig(o.configFile)
		if err == nil {
			o.settings, err = detect.ParseSettings(o.configFile, data)
		}
		if err != nil {
			return &client.UsageError{Text: "--detect-config: " + err.Error()}
		}
	}
	switch {
	case o.observe && o.untilLive:
		o.settings.ObserveUntilLive()
	case o.observe:
		o.settings.ObserveAll()
	}
	return nil
}

// maxDetectConfigBytes is the maximum size of the --detect-config file. It is enough for the
// settings of 20,000 customers.
const maxDetectConfigBytes = 2 << 20

func readDetectConfig(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(f, maxDetectConfigBytes+1))
	if len(data) > maxDetectConfigBytes {
		return nil, fmt.Errorf("%q is larger than 2 MiB; is it a config file?", name)
	}
	return data, err
}

// maxCollectorNameLength is the length in bytes of the longest collector name that nodes accept.
const maxCollectorNameLength = 320

func isCollectorName(name string) bool {
	notInName := func(r rune) bool { return r <= ' ' || r > '~' }
	return name != "" && len(name) <= maxCollectorNameLength && !strings.ContainsFunc(name, notInName)
}

// loadOrCreateCollectorName returns the collector name stored in dir, and generates and stores one
// if there is none. The plain host name would not do, because it changes with containers and may
// not be unique.
func loadOrCreateCollectorName(dir string) (string, error) {
	file := filepath.Join(dir, "name")
	data, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	if name := strings.TrimSpace(string(data)); isCollectorName(name) {
		return name, nil
	}
	name := formatCollectorName(rand.Uint32())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return name, atomicfile.Write(file, []byte(name+"\n"))
}

// derivedCollectorName returns a collector name that is stable across restarts without being
// stored. It is derived from the host name, the data directory and the listen addresses.
func derivedCollectorName(cfg *collector.Config) string {
	return formatCollectorName(crc32.ChecksumIEEE(fmt.Append(nil, cfg.Dir, cfg.Listen)))
}

// formatCollectorName returns the host name followed by the upper 24 bits of the given number, in
// hexadecimal.
func formatCollectorName(number uint32) string {
	// The error is ignored, because the host name only helps operators to locate the collector.
	host, _ := os.Hostname()
	if !isCollectorName(host) {
		host = "collector"
	}
	return fmt.Sprintf("%s-%06x", host, number>>8)
}

// RejectWildcardExporters returns a usage error if exporters contains a /0 prefix, which would
// admit flows from any address.
func RejectWildcardExporters(flag string, exporters []netip.Prefix) error {
	for _, p := range exporters {
		if p.Bits() == 0 {
			return &client.UsageError{Text: fmt.Sprintf("%s %s would accept forged flows from anywhere; list the routers' addresses",
				flag, p)}
		}
	}
	return nil
}

// setUpDetection attaches a detector to the collector's config and returns the function that runs
// the detector. Without --detect, the returned function does nothing. The argument topic is nil
// unless flows are read from Kafka.
func setUpDetection(a *cli.App,
	o *detectFlags, cfg *collector.Config, topic *kafka.Reader, log *slog.Logger,
) (func(context.Context, *collector.Collector, heartbeat.Offer) error, error) {
	if !o.enabled {
		return func(context.Context, *collector.Collector, heartbeat.Offer) error { return nil }, nil
	}
	const advice = "a detector's certificate (tidegate pki issue detector/flows)"
	if len(a.Servers) == 0 || a.TLSDir == "" {
		return nil, &client.UsageError{Text: "--detect needs --server, and --tls-dir with " + advice}
	}
	id, _, err := auth.FilesIn(a.TLSDir).Identity()
	if err == nil && id.Role != auth.Detector {
		return nil, &client.UsageError{Text: fmt.Sprintf("--tls-dir %q has role %s, which cannot report attacks; use %s", a.TLSDir, id.Role, advice)}
	}
	if o.name == "" {
		name, err := loadOrCreateCollectorName(cfg.Dir)
		if collector.IsDiskFull(err) {
			name = derivedCollectorName(cfg)
			log.Error("cannot save the collector's name in --data; set it with --name", "name", name, "error", err)
		} else if err != nil {
			return nil, fmt.Errorf("cannot save the collector's name in --data: %w", err)
		}
		o.name = name
	}
	cfg.ID = collectorhealth.ID(id.Name, o.name)
	// Containers inherit proxy variables that are meant for the Internet.
	cluster, err := apiclient.New(apiclient.Config{Servers: a.Servers, TLSDir: a.TLSDir, NoProxy: true})
	if err != nil {
		return nil, &client.UsageError{Text: "--detect: " + err.Error()}
	}
	if o.untilLive && !o.observe {
		log.Warn("--until-live has no effect without --observe: attacks are mitigated by default")
	}
	cfg.Memory /= 2
	d := detect.New(detect.Config{Settings: o.settings, Memory: cfg.Memory, Seed: rand.Uint64(), Shard: o.shard}, log)
	file := filepath.Join(cfg.Dir, "baselines")
	if err := d.Load(file); err != nil {
		log.Warn("cannot load the baselines; learning starts again", "error", err)
	}
	for _, retired := range o.mergeFiles {
		customers, err := d.Merge(retired)
		if err != nil {
			text := fmt.Sprintf("--merge-baselines: %v; specify a copy of the baselines file from the retired shard's --data directory",
				err)
			return nil, errors.Join(&client.UsageError{Text: text}, cluster.Close())
		}
		log.Info("merged the baselines of a retired shard", "file", retired, "customers", customers)
	}
	meter := ports.New(d.AddPortReading)
	cfg.Counters = meter.Add
	cfg.Tap = d.AddAll
	cfg.Calm = d.CanDownsample
	cfg.Metrics = append(cfg.Metrics, d.Metrics()...)
	cfg.Learned = func(targets []netip.Prefix) (*flow.Samples, error) {
		return impact.SamplesOf(d.Baseline(targets), time.Now())
	}
	return func(ctx context.Context, c *collector.Collector, offer heartbeat.Offer) error {
		fmt.Fprintf(a.Stdout, "Detecting attacks and reporting them to %s.\n", strings.Join(a.Servers, ", "))
		if o.settings.Observe {
			fmt.Fprintln(a.Stdout, "Observe mode: attacks are listed, not mitigated.")
		} else if o.observe {
			fmt.Fprintln(a.Stdout, "Observe mode: attacks are listed, not mitigated, except for customers switched to live mode.")
		}
		if !o.shard.HasAllCustomers() {
			fmt.Fprintf(a.Stdout, "Monitoring the customers of shard %s.\n", o.shard)
		}
		deps := heartbeat.Deps{Collector: c.Status, Detector: d.Status, Ports: meter, Sharer: d, Defer: d.SuppressNewAttacks, Send: cluster.ReportCollector, Logger: log}
		if topic != nil {
			deps.Kafka = topic.Status
		}
		reporter := heartbeat.New(heartbeat.Config{Name: o.name, Version: a.Version, Shard: o.shard}, deps)
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error { return d.Run(ctx, meteredCluster{cluster, meter}, file) })
		g.Go(func() error { return reporter.Run(ctx) })
		for address, node := range cluster.DetectionClients() {
			g.Go(func() error { return offer.Run(ctx, o.name, node, log.With("node", address)) })
		}
		g.Go(func() error { return probes.Poll(ctx, d, cluster.PollProbes) })
		return errors.Join(g.Wait(), cluster.Close())
	}, nil
}

// meteredCluster wraps a detect.Cluster. It passes each inventory that the detector fetches on to
// the ports.Meter, which measures the customers' router ports.
type meteredCluster struct {
	detect.Cluster
	meter *ports.Meter
}

func (c meteredCluster) Targets(ctx context.Context) (*pb.ListTargetsResponse, error) {
	inventory, err := c.Cluster.Targets(ctx)
	if err == nil {
		c.meter.SetInventory(inventory)
	}
	return inventory, err
}
