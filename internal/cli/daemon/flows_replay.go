package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/flow/clickhouse"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const flowsReplayLong = `Runs past flows through detection and your policies, and lists each attack with its rules and their
estimated effect. It also lists the pages (on-call alerts) that the traffic would have raised without
probes, and their rate per week. Nothing is announced.

It reads pcap or pcapng captures of flow datagrams, nfcapd and sfcapd files, directories of such
files, or akvorado's ClickHouse database or Kafka topic. Corrupt input is reported and skipped.

The inventory and policies come from --inventory, or otherwise from the cluster. If there are no
policies, the default policies are used.`

// maxReplayedExporters limits the number of exporters in a replay. As in a collector, this bounds
// the decoder's memory.
const maxReplayedExporters = 4096

// assumedRouter is the Router document that a replay adds to an inventory without routers, so that
// it can still show rules.
const assumedRouter = `
kind: Router
name: assumed
address: 192.0.2.1
asn: 64500
group: edge
families: [ipv4, ipv6]
validation: ibgp-9117
profile: bird
max_prefix: 3000
`

// ReplayFlags holds the flags of `tidegate flows replay`.
type ReplayFlags struct {
	inventory cli.DocumentFlags
	// collector holds --sampling, --memory and --detect-config, which have the same meaning as in
	// `tidegate flows`.
	collector    flowsFlags
	store        clickhouse.Config
	kafka        kafkaFlags
	passwordFile string
	since, until string
	baselines    string
}

// NewReplayFlags returns ReplayFlags with a collector's default settings.
func NewReplayFlags() *ReplayFlags {
	o := &ReplayFlags{}
	// Defining the collector's flags in an unused flag set fills in their default values.
	o.collector.addFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	o.collector.detection.enabled = true
	return o
}

func flowsReplayCommand(a *cli.App) *cobra.Command {
	o := NewReplayFlags()
	c := a.NewCommand("replay [FILE|DIR]...", "try detection on past flows, without announcing anything", flowsReplayLong, cobra.ArbitraryArgs,
		func(ctx context.Context, p *output.Printer, paths []string) error {
			return replayFlows(ctx, a, p, o, paths)
		})
	f := c.Flags()
	o.kafka.addFlags(f)
	f.StringArrayVar(&o.inventory.Files, "inventory", nil,
		"file or directory with documents, or - for standard input; repeatable (default: the cluster's documents)")
	f.StringVar(&o.since, "since", "", "skip flows before this time, or this long ago, such as 24h")
	f.StringVar(&o.until, "until", "", "stop at this time, after this day, or this long ago")
	f.StringVar(&o.store.URL, "clickhouse", "", "URL of akvorado's ClickHouse, such as http://127.0.0.1:8123; needs --since")
	f.StringVar(&o.store.User, "clickhouse-user", "", "ClickHouse user")
	f.StringVar(&o.passwordFile, "clickhouse-password-file", "", "file with the ClickHouse password")
	f.StringVar(&o.store.Database, "clickhouse-database", "default", "ClickHouse database")
	f.StringVar(&o.store.Table, "clickhouse-table", "flows", "ClickHouse table")
	f.StringSliceVar(&o.collector.sampling, "sampling", nil, "override the sampling rate that routers export: ADDRESS=1000 means 1:1000")
	f.StringVar(&o.collector.detection.configFile, "detect-config", "", "YAML file with trusted sources and per-customer thresholds")
	f.Int64Var(&o.collector.memory, "memory", o.collector.memory, "memory limit in MiB")
	f.StringVar(&o.baselines, "save-baselines", "",
		"write the learned baselines to this new file; to use it, copy it to baselines in a collector's --data directory")
	return c
}

// buildOptions validates the flags and converts them to replay options.
func (o *ReplayFlags) buildOptions(a *cli.App, paths []string) (options replay.Options, err error) {
	inputs := slices.DeleteFunc([]bool{len(paths) > 0, o.store.URL != "", o.kafka.isEnabled()}, func(named bool) bool { return !named })
	switch {
	case len(inputs) != 1:
		return options, errors.New("specify exactly one input: files and directories, --clickhouse, or --kafka")
	case o.kafka.isEnabled() && o.since == "":
		return options, errors.New("--kafka needs --since, such as --since 1h")
	case o.store.URL != "" && o.since == "":
		return options, errors.New("--clickhouse needs --since, such as --since 24h")
	}
	if err := o.kafka.validate(); err != nil {
		return options, err
	}
	options.Config, err = o.PipelineConfig()
	if err != nil {
		return options, err
	}
	options.Since, err = a.ParseTimeFlag("--since", o.since, a.TimeParser().ParseTimeOrDuration)
	if err != nil {
		return options, err
	}
	options.Until, err = a.ParseTimeFlag("--until", o.until, a.TimeParser().ParseTimeOrDuration)
	if err != nil {
		return options, err
	}
	if !options.Until.IsZero() && !options.Since.Before(options.Until) {
		return options, errors.New("--since is not before --until")
	}
	return options, checkNewBaselinesFile(o.baselines)
}

// PipelineConfig returns the settings of the simulated collector, without the documents.
func (o *ReplayFlags) PipelineConfig() (cfg replay.Config, err error) {
	c := &o.collector
	if err := c.parse(); err != nil {
		return cfg, err
	}
	// A replay never announces rules, and observe mode would hide them from the result.
	c.detection.settings.MitigateAll()
	cfg.Detect.Settings = c.detection.settings
	cfg.Detect.Memory = c.cfg.Memory / 2
	cfg.Decode.Sampling = c.cfg.Sampling
	cfg.Decode.Exporters = maxReplayedExporters
	return cfg, nil
}

// checkNewBaselinesFile returns an error if path exists or cannot be created. It lets the command
// fail before a long replay instead of after it. An empty path is accepted.
func checkNewBaselinesFile(path string) error {
	if path == "" {
		return nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("--save-baselines %q exists; remove it, or name a new file", path)
	}
	if err != nil {
		return fmt.Errorf("--save-baselines: %w", err)
	}
	return errors.Join(file.Close(), os.Remove(path))
}

// LoadReplayDocuments loads and validates the documents for a replay, from --inventory or else from
// the cluster. It adds the default policies if there are no policies, and assumedRouter if there
// are no routers.
func LoadReplayDocuments(ctx context.Context, a *cli.App, o *ReplayFlags, note replay.Note) (documents []*pb.Document, err error) {
	switch {
	case len(o.inventory.Files) > 0:
		documents, err = o.inventory.LoadDocuments(a)
	case len(a.Servers) == 0:
		err = &client.UsageError{Text: "no source of customers is specified; name their files with --inventory, or a cluster with --server"}
	default:
		err = a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
			documents, err = a.FetchAllDocuments(ctx, c)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(documents, func(d *pb.Document) bool { return d.GetCustomer() != nil }) {
		return nil, &client.UsageError{Text: "the inventory has no customers, so there is nothing to monitor"}
	}
	var assumed []string
	if !slices.ContainsFunc(documents, func(d *pb.Document) bool { return d.GetPolicy() != nil }) {
		note("the inventory has no policies, so those of `tidegate policy defaults` were used")
		assumed = append(assumed, defaults.Policies)
	}
	if !slices.ContainsFunc(documents, func(d *pb.Document) bool { return d.GetRouter() != nil }) {
		note("the inventory has no routers, so one with the profile bird was assumed; your routers may support fewer rules or matches")
		assumed = append(assumed, assumedRouter)
	}
	for _, text := range assumed {
		defaults, err := manifest.Parse("defaults.yaml", []byte(text))
		if err != nil {
			return nil, err
		}
		documents = append(documents, manifest.Protos(defaults)...)
	}
	_, violations, refusal := api.NewRehearsal(documents)
	if len(violations) > 0 {
		return nil, client.UsageErrorWithPositions(violations, o.inventory.Loaded)
	}
	if refusal != "" {
		return nil, &client.UsageError{Text: "cannot use the inventory: " + refusal}
	}
	return documents, nil
}

// openReplaySources returns the flow sources for a replay: the files in paths, the Kafka topic or
// the ClickHouse table.
func openReplaySources(ctx context.Context, a *cli.App, o *ReplayFlags, paths []string, options replay.Options, note replay.Note) ([]replay.Source, error) {
	if len(paths) > 0 {
		defer a.StartProgress("scanning the files")()
		sources, err := replay.FileSources(ctx, paths, options.Since, options.Until, note)
		if err != nil && ctx.Err() == nil {
			return nil, &client.UsageError{Text: err.Error()}
		}
		return sources, err
	}
	if o.kafka.isEnabled() {
		return replay.KafkaSources(ctx, &o.kafka.Config, options.Since)
	}
	address, err := url.Parse(o.store.URL)
	if err != nil || address.User != nil || address.Host == "" {
		// The error omits the URL, because it may contain a password.
		return nil, &client.UsageError{Text: "--clickhouse must be a URL without credentials, such as http://127.0.0.1:8123"}
	}
	if !o.kafka.AllowPlaintext { // Both sources share the flag.
		const remedy = "use https, or add --allow-plaintext if you trust the path"
		if err := plaintext.CheckURL(address, o.passwordFile != "", remedy); err != nil {
			return nil, &client.UsageError{Text: "--clickhouse: " + err.Error()}
		}
	}
	if o.passwordFile != "" {
		password, err := os.ReadFile(o.passwordFile)
		if err != nil {
			return nil, &client.UsageError{Text: "--clickhouse-password-file: " + err.Error()}
		}
		o.store.Password = strict.ParseSecret(password)
	}
	source, err := replay.ClickHouseSource(ctx, o.store, options.Since, cmp.Or(options.Until, a.Now()))
	return []replay.Source{source}, err
}

// replayFlows runs `tidegate flows replay`. If the replay fails after some flows were read, it
// still prints the partial result.
func replayFlows(ctx context.Context, a *cli.App, p *output.Printer, o *ReplayFlags, paths []string) error {
	options, err := o.buildOptions(a, paths)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	result := &replay.Result{Notes: []string{}}
	defer func() {
		for _, note := range result.Notes {
			a.PrintNotice(note)
		}
	}()
	options.Documents, err = LoadReplayDocuments(ctx, a, o, result.Note)
	if err != nil {
		return err
	}
	sources, err := openReplaySources(ctx, a, o, paths, options, result.Note)
	if err != nil {
		return err
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(o.collector.memory << 20))
	progress := newReplayProgress(a)
	options.Progress = progress.show
	err = replay.Run(ctx, options, sources, result)
	progress.clear()
	if result.Flows == 0 {
		return err
	}
	if err == nil && o.baselines != "" {
		err = result.Detector.SaveBaselines(o.baselines)
	}
	return errors.Join(err, p.Replay(result))
}

// replayProgress prints the progress of a replay to standard error. On a terminal it overwrites one
// line, and otherwise it prints a new line every ten seconds.
type replayProgress struct {
	app        *cli.App
	isTerminal bool
	nextUpdate time.Time
}

func newReplayProgress(a *cli.App) *replayProgress {
	p := &replayProgress{app: a}
	if file, ok := a.Stderr.(*os.File); ok {
		_, width := output.DetectTerminal(file, a.Env)
		p.isTerminal = width > 0
	}
	return p
}

func (p *replayProgress) show(result *replay.Result, done float64) {
	const (
		onTerminal = 250 * time.Millisecond // The line is overwritten, so it can be updated often.
		inLog      = 10 * time.Second       // Every line stays in the log, so updates are rare.
	)
	now := time.Now()
	if now.Before(p.nextUpdate) {
		return
	}
	text := fmt.Sprintf("replaying: %s, at %s, %s, %s", format.Percent(done), result.To.Format(time.RFC3339),
		format.Plural(int(result.Flows), "flow"), format.Plural(len(result.Attacks), "attack"))
	if p.isTerminal {
		p.nextUpdate = now.Add(onTerminal)
		fmt.Fprint(p.app.Stderr, cli.ClearLine, text)
	} else {
		p.nextUpdate = now.Add(inLog)
		fmt.Fprintln(p.app.Stderr, text)
	}
}

func (p *replayProgress) clear() {
	if p.isTerminal {
		fmt.Fprint(p.app.Stderr, cli.ClearLine)
	}
}
