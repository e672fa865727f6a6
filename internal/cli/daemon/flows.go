package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/collector/heartbeat"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/flow/kafka"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/internal/lib/tunnel"
	"github.com/tidegate/tidegate/internal/node"
)

const flowsLong = `Collects sFlow v5, NetFlow v5 and v9, and IPFIX until SIGTERM or SIGINT. It keeps recent flows in
memory, and hourly totals for links and customers on disk. Add the collector to each node's config
file:

  flows: {collector: {url: "http://127.0.0.1:7490"}}

With --detect, it learns each customer's normal traffic, and reports attacks and their signatures to
--server, using the detector certificate in --tls-dir. Flows are not authenticated, so list your
routers with --from. Metrics are served at /metrics on the --answer address.`

// flowsFlags holds the flags of `tidegate flows`.
type flowsFlags struct {
	cfg                       collector.Config
	queryAddress, queryTLSDir string
	from, sampling            []string
	memory                    int64 // MiB
	detection                 detectFlags
	kafka                     kafkaFlags
	flags                     *pflag.FlagSet
}

// FlowsCommand returns the command "tidegate flows".
func FlowsCommand(a *cli.App) *cobra.Command {
	var o flowsFlags
	c := a.NewCommand("flows", "collect flows from routers (sFlow, NetFlow, IPFIX) and detect attacks", flowsLong, cli.ExactArgs(), func(ctx context.Context, _ *output.Printer, _ []string) error {
		if err := o.parse(); err != nil {
			return err
		}
		return runCollector(ctx, a, &o)
	})
	o.addFlags(c.Flags())
	c.AddCommand(flowsReplayCommand(a))
	return c
}

// addFlags defines the flags of `tidegate flows` in f.
func (o *flowsFlags) addFlags(f *pflag.FlagSet) {
	o.flags = f
	o.kafka.addFlags(f)
	f.StringSliceVar(&o.cfg.Listen, "listen", []string{"127.0.0.1:2055", "127.0.0.1:4739", "127.0.0.1:6343"}, "UDP addresses to receive flows on, host:port; with --kafka, none by default")
	f.StringSliceVar(&o.from, "from", nil, "addresses or prefixes of the routers allowed to send flows; required beyond loopback")
	f.StringSliceVar(&o.sampling, "sampling", nil,
		"override the sampling rate that routers export: ADDRESS=1000 means 1:1000; use 1 for unsampled flows")
	f.StringVar(&o.queryAddress, "answer", "127.0.0.1:7490", "listen address of the API that nodes query, host:port")
	f.StringVar(&o.queryTLSDir, "answer-tls", "",
		"TLS directory for the query API, with ca.pem and the cert.pem and key.pem of member/NAME; required for remote nodes")
	f.StringVar(&o.cfg.Dir, "data", filepath.Join(defaultDataDir, "flows"), "directory for hourly totals and baselines")
	cli.DurationVar(f, &o.cfg.Keep, "keep", 400*24*time.Hour, "retention period of hourly totals")
	f.IntVar(&o.cfg.Minutes, "minutes", collector.DefaultMinutes, "give most of the memory to flows from the last N minutes")
	f.Int64Var(&o.memory, "memory", 1024, "memory limit in MiB; at the limit, older flows are downsampled")
	f.BoolVar(&o.detection.enabled, "detect", false, "detect attacks and report them to the cluster")
	f.StringVar(&o.detection.name, "name", "",
		"with --detect: collector name shown in tidegate detector status (default: generated and stored in --data)")
	f.StringVar(&o.detection.shardText, "shard", "", "with --detect: monitor only shard I/N of the customers, e.g. 2/4")
	f.StringArrayVar(&o.detection.mergeFiles, "merge-baselines", nil,
		"with --detect: import customer baselines from a retired shard's baselines file; repeatable")
	f.BoolVar(&o.detection.observe, "observe", false, "with --detect: list attacks without announcing any rules")
	f.BoolVar(&o.detection.untilLive, "until-live", false, "with --observe: allow tidegate detector live or a document to end observe mode")
	f.StringVar(&o.detection.configFile, "detect-config", "", "with --detect: YAML file with trusted sources and per-customer thresholds")
}

// parse validates the flags and completes the collector and detector configuration from them.
func (o *flowsFlags) parse() error {
	usageError := func(format string, args ...any) error { return &client.UsageError{Text: fmt.Sprintf(format, args...)} }
	var err error
	if o.cfg.From, err = ParseExporterPrefixes("--from", o.from); err != nil {
		return err
	}
	o.cfg.Sampling = map[netip.Prefix]uint64{}
	for _, text := range o.sampling {
		exporter, rate, _ := strings.Cut(text, "=")
		p, err := spelling.Prefix(exporter)
		if err != nil {
			return usageError("--sampling %v", err)
		}
		if o.cfg.Sampling[p], err = spelling.Whole[uint64](rate, 1, 1<<24); err != nil {
			return usageError("--sampling %q has no valid sampling rate (%v); use the form ADDRESS=1000", text, err)
		}
	}
	if err := o.kafka.validate(); err != nil {
		return err
	}
	if o.kafka.isEnabled() && !o.flags.Changed("listen") {
		o.cfg.Listen = nil
	}
	switch {
	case len(o.cfg.Listen) == 0 && !o.kafka.isEnabled():
		return usageError("--listen is empty; write an address such as 127.0.0.1:2055")
	case o.cfg.Minutes < 1 || o.cfg.Minutes > 24*60:
		return usageError("--minutes %d is not between 1 and 1440", o.cfg.Minutes)
	case o.memory < 64 || o.memory > 1<<20:
		return usageError("--memory %d is not between 64 and 1048576 (MiB)", o.memory)
	case o.cfg.Keep < 24*time.Hour:
		return usageError("--keep %s is less than a day", o.cfg.Keep)
	}
	host, _, err := net.SplitHostPort(o.queryAddress)
	if err != nil {
		return usageError("--answer %q is not host:port, e.g. 127.0.0.1:7490", o.queryAddress)
	}
	if o.queryTLSDir == "" && !plaintext.IsLoopback(host) {
		return usageError("--answer %q can be reached from other machines, so it requires --answer-tls: "+
			"a directory with a member/NAME certificate (see tidegate pki issue)", o.queryAddress)
	}
	// Recent flows get five eighths of the memory. Half of the rest is headroom for the garbage
	// collector, and the other half holds the hourly totals.
	o.cfg.Memory = o.memory << 20 * 5 / 8
	return cmp.Or(o.checkExporters(), o.detection.parse())
}

// checkExporters requires --from if flows can arrive from other machines. Forged flows could start
// mitigations with --detect. Without it, they still shape the nodes' signatures and estimates.
func (o *flowsFlags) checkExporters() error {
	var source string
	if o.kafka.isEnabled() {
		source = "--kafka" // akvorado passes on forged flows too.
	}
	for _, address := range o.cfg.Listen {
		// The collector rejects a malformed address.
		if host, _, err := net.SplitHostPort(address); err == nil && !plaintext.IsLoopback(host) {
			source = "--listen " + address
		}
	}
	switch {
	case source == "":
		return nil
	case len(o.cfg.From) == 0:
		return &client.UsageError{Text: source + " needs --from, because anyone could send forged flows; list the routers' addresses"}
	case o.detection.enabled:
		return RejectWildcardExporters("--from", o.cfg.From)
	}
	return nil
}

// ParseExporterPrefixes parses the exporter addresses or prefixes of a flag. The flag's name is
// used in the usage error.
func ParseExporterPrefixes(flag string, texts []string) (out []netip.Prefix, err error) {
	for _, text := range texts {
		p, err := spelling.Prefix(text)
		if err != nil {
			return nil, &client.UsageError{Text: fmt.Sprintf("%s %v", flag, err)}
		}
		out = append(out, p)
	}
	return out, nil
}

// runCollector runs the flow collector and its query API, plus the detector and the Kafka reader if
// they are enabled. It returns when ctx is done or one of them fails.
func runCollector(ctx context.Context, a *cli.App, o *flowsFlags) error {
	log := NewLogger(a, node.Log{})
	var keys *auth.Keys
	var cluster string
	if o.queryTLSDir != "" {
		files := auth.FilesIn(o.queryTLSDir)
		id, certCluster, err := files.Identity()
		if err == nil {
			keys, err = auth.LoadKeys(files, certCluster, id.Name, log)
		}
		cluster = certCluster
		if err != nil {
			return &client.UsageError{Text: "--answer-tls: " + err.Error()}
		}
	}
	unlock, err := collector.LockDir(o.cfg.Dir, log)
	if err != nil {
		return err
	}
	defer unlock()
	collector.UseHugePages(o.cfg.Memory)
	var topic *kafka.Reader
	if o.kafka.isEnabled() {
		topic = kafka.NewReader(o.kafka.Config, log)
		o.cfg.Metrics = topic.Metrics()
	}
	detect, err := setUpDetection(a, &o.detection, &o.cfg, topic, log)
	if err != nil {
		return err
	}
	// reserve is the most memory, in MiB, that is subtracted from --memory to get the Go runtime's
	// limit. That limit does not count the program's code, and is exceeded during bursts.
	const reserve = 64
	debug.SetMemoryLimit((o.memory - min(o.memory/8, reserve)) << 20)
	// Nearly all of the heap is free of pointers, so frequent garbage collection costs less than
	// using twice the memory.
	const garbagePercent = 20
	defer debug.SetGCPercent(debug.SetGCPercent(garbagePercent))
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", o.queryAddress)
	if err != nil {
		return fmt.Errorf("cannot listen for queries: %w", err)
	}
	c, err := collector.New(o.cfg, log)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	scheme := "http"
	if keys != nil {
		scheme = "https"
	}
	if len(o.cfg.Listen) > 0 {
		fmt.Fprintf(a.Stdout, "Receiving sFlow v5, NetFlow v5 and v9, and IPFIX on %s (UDP).\n", strings.Join(c.Addresses(), ", "))
	}
	if topic != nil {
		fmt.Fprintf(a.Stdout, "Reading the Kafka topic %s from %s.\n", o.kafka.Topic, strings.Join(o.kafka.Brokers, ", "))
	}
	fmt.Fprintf(a.Stdout, "Serving node queries at %s://%s.\nStoring data in %s.\n", scheme, l.Addr(), o.cfg.Dir)
	if err := a.NotifyServiceManager("READY=1"); err != nil {
		log.Warn("cannot notify the service manager that the collector is ready", "err", err)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.Run(ctx) })
	g.Go(func() error { return c.Serve(ctx, l, cluster, keys) })
	tunnels := tunnel.NewListener()
	g.Go(func() error { return c.ServeTunnels(ctx, tunnels, cluster, keys) })
	g.Go(func() error {
		return detect(ctx, c, heartbeat.Offer{TLSHost: certificateHost(keys), Listener: tunnels})
	})
	if topic != nil {
		g.Go(func() error {
			topic.Run(ctx, c.Feed)
			return nil
		})
	}
	if keys != nil {
		g.Go(func() error { return keys.Run(ctx, nil, time.Now) })
	}
	return g.Wait()
}

// certificateHost returns a host for which the certificate of the query API is valid, or "" if keys
// is nil.
func certificateHost(keys *auth.Keys) string {
	if keys == nil {
		return ""
	}
	switch leaf := keys.Client().Certificates[0].Leaf; {
	case len(leaf.IPAddresses) > 0:
		return leaf.IPAddresses[0].String()
	case len(leaf.DNSNames) > 0:
		return leaf.DNSNames[0]
	default:
		return "localhost" // The nodes will refuse the certificate, and say why.
	}
}

// kafkaFlags holds the flags with which `tidegate flows` and `tidegate flows replay` read
// akvorado's Kafka topic.
type kafkaFlags struct{ kafka.Config }

const defaultSASLMechanism = "scram-sha-512"

func (o *kafkaFlags) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.Brokers, "kafka", nil, "read akvorado's topic of raw flows from these Kafka brokers, host:port")
	f.StringVar(&o.Topic, "kafka-topic", kafka.DefaultTopic, "Kafka topic name, including its version suffix")
	f.BoolVar(&o.TLS, "kafka-tls", false, "connect with TLS; implied by --kafka-ca and --kafka-cert")
	f.StringVar(&o.CAFile, "kafka-ca", "", "PEM file with the brokers' CA (default: system CAs)")
	f.StringVar(&o.CertFile, "kafka-cert", "", "PEM file with a client certificate")
	f.StringVar(&o.KeyFile, "kafka-key", "", "PEM file with the client certificate's private key")
	f.StringVar(&o.User, "kafka-user", "", "SASL user")
	f.StringVar(&o.PasswordFile, "kafka-password-file", "", "file with the SASL password")
	f.StringVar(&o.Mechanism, "kafka-sasl", defaultSASLMechanism, "SASL mechanism: plain, scram-sha-256 or scram-sha-512")
	f.BoolVar(&o.AllowPlaintext, "allow-plaintext", false, "send the flow source's password without TLS, even beyond loopback")
}

func (o *kafkaFlags) isEnabled() bool { return len(o.Brokers) > 0 }

// validate checks the Kafka flags and reads the files that they name. It does not connect to a
// broker.
func (o *kafkaFlags) validate() error {
	if !o.isEnabled() {
		texts := o.CAFile + o.CertFile + o.KeyFile + o.User + o.PasswordFile
		changedDefault := o.Topic != kafka.DefaultTopic || o.Mechanism != defaultSASLMechanism
		if o.TLS || texts != "" || changedDefault {
			return &client.UsageError{Text: "the --kafka-* flags need --kafka, such as --kafka 127.0.0.1:9092"}
		}
		return nil
	}
	if err := o.Check(); err != nil {
		return &client.UsageError{Text: "--kafka: " + err.Error()}
	}
	return nil
}
