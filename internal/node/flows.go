package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/clickhouse"
	"github.com/tidegate/tidegate/internal/flow/nfdump"
	"github.com/tidegate/tidegate/internal/incident/transit/sampler"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/bystander"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/outbound"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Flows configures the store from which this node queries flow records. At most one store is
// configured.
type Flows struct {
	ClickHouse ClickHouse `yaml:"clickhouse"`
	Nfdump     Nfdump     `yaml:"nfdump"`
	Collector  string     // URL of a `tidegate flows` collector
	// Shards lists the URLs of additional collectors. The customers are divided among them and the
	// collector in the field Collector.
	Shards []string

	// NoRefinement disables the refinement of attack signals with flow records from the store.
	NoRefinement bool
}

// ClickHouse configures access to akvorado's ClickHouse database. It is unused if URL is empty.
type ClickHouse struct {
	URL            string `yaml:"url"`
	User           string `yaml:"user"`
	PasswordSecret string `yaml:"password_secret" parse:"secret"` // key of Config.Secrets, or empty
	Database       string `yaml:"database"`
	Table          string `yaml:"table"`
}

// Nfdump configures access to nfcapd's files on this machine. It is unused if Directories is empty.
type Nfdump struct {
	Directories []string `yaml:"directories" parse:"path" required:"list the directories that nfcapd writes to, one for each router, e.g. [/var/cache/nfdump/pe1]"`
	// Zone is the time zone of the timestamps in the file names. If it is nil, the local time zone
	// is used.
	Zone *time.Location `yaml:"time_zone" parse:"zone"`
}

// CheckSection implements strict.Checker.
func (f *Flows) CheckSection(s *strict.Section) {
	refine := true
	s.DecodeKey("refine", &refine)
	f.NoRefinement = !refine
	var collector collectorSection
	s.DecodeKey("collector", &collector)
	f.Collector = collector.URL
	f.Shards = collector.Shards
	stores := slices.DeleteFunc([]string{"clickhouse", "nfdump", "collector"}, func(key string) bool { return !s.Has(key) })
	if len(stores) != 1 {
		s.AddProblem("", "names %d stores; write exactly one, e.g. clickhouse: {url: \"http://127.0.0.1:8123\"}", len(stores))
	}
}

// collectorSection is the form of Flows.Collector and Flows.Shards in the config file.
type collectorSection struct {
	URL    string   `yaml:"url"`
	Shards []string `yaml:"shards"`
}

// CheckSection implements strict.Checker.
func (c *collectorSection) CheckSection(s *strict.Section) {
	const problem = "is not a valid URL such as http://127.0.0.1:7490"
	if !isHTTPURL(c.URL) {
		s.AddProblem("url", problem)
	}
	for i, shard := range c.Shards {
		if !isHTTPURL(shard) {
			s.AddProblem(itemKey("shards", i, ""), problem)
		}
	}
}

// CheckSection implements strict.Checker.
func (c *ClickHouse) CheckSection(s *strict.Section) {
	if !isHTTPURL(c.URL) {
		// Do not quote the URL in the message, because it may contain a password.
		s.AddProblem("url", "must be a URL without credentials, such as http://127.0.0.1:8123")
	}
	if err := readPlaintextHosts(s).checkURL(c.URL, c.PasswordSecret != ""); err != nil {
		s.AddProblem("url", "%s", err)
	}
}

// CheckSection implements strict.Checker.
func (n *Nfdump) CheckSection(s *strict.Section) {
	routers := map[string]string{}
	for i, path := range n.Directories {
		path = filepath.Clean(path)
		if other, twice := routers[filepath.Base(path)]; twice {
			s.AddProblem(itemKey("directories", i, ""), "has the same name as %q; write one directory for each router, named after it", other)
		}
		routers[filepath.Base(path)] = path
		n.Directories[i] = path
	}
}

func (f Flows) hasStore() bool {
	return f.ClickHouse.URL != "" || len(f.Nfdump.Directories) > 0 || f.Collector != ""
}

// flowStore returns a client for the configured flow store, or nil if there is none.
func (w *wiring) flowStore(reports *collectorhealth.Registry) flow.Store {
	password, _ := w.n.secret(w.n.cfg.Flows.ClickHouse.PasswordSecret)
	return w.n.cfg.Flows.openStore(password, w.poolConfig(reports))
}

// incidentFlowStore returns the store for the harm check and for the effect of rules. Without a
// configured one, it consists of the collectors that connect to this node.
func (w *wiring) incidentFlowStore(configured flow.Store, reports *collectorhealth.Registry) flow.Store {
	if configured != nil {
		return configured
	}
	return collector.NewPool(w.poolConfig(reports))
}

func (w *wiring) poolConfig(reports *collectorhealth.Registry) collector.PoolConfig {
	return collector.PoolConfig{
		Keys: w.collectorTLS, Now: wallClock(), Assess: reports.Assess,
		Trusts: func(id string) bool { return reports.Trusts(w.controller.State(), id) },
	}
}

// collectorTLS returns the TLS configuration for querying a collector. It registers the collector's
// certificate with the watcher, which lists it and warns before it expires.
func (w *wiring) collectorTLS() *tls.Config {
	c := w.keys.Client()
	verify := c.VerifyConnection
	c.VerifyConnection = func(state tls.ConnectionState) error {
		if err := verify(state); err != nil {
			return err
		}
		w.certWatcher.Accepted(auth.Describe(state.VerifiedChains))()
		return nil
	}
	return c
}

// tunnelReceiver returns the function that adds the connections from collectors to a flow store, or
// nil if the store does not consist of collectors.
func tunnelReceiver(store flow.Store) api.TunnelReceiver {
	if pool, ok := store.(*collector.Pool); ok {
		return pool.Attach
	}
	return nil
}

// openStore returns a client for the store. If that is a collector, it completes pool with the URLs.
func (f Flows) openStore(password string, pool collector.PoolConfig) flow.Store {
	if c := f.ClickHouse; c.URL != "" {
		return clickhouse.New(clickhouse.Config{URL: c.URL, User: c.User, Password: password, Database: c.Database, Table: c.Table})
	}
	if n := f.Nfdump; len(n.Directories) > 0 {
		return nfdump.New(nfdump.Config{Directories: n.Directories, Zone: n.Zone})
	}
	if f.Collector != "" {
		pool.URLs = append([]string{f.Collector}, f.Shards...)
		return collector.NewPool(pool)
	}
	return nil
}

// newOutboundChecker returns the monitor of traffic from unassigned addresses.
func (w *wiring) newOutboundChecker(store flow.Store) *outbound.Checker {
	return outbound.NewChecker(w.controller, collector.Stores(store))
}

// newBystanderChecker returns the component that checks merged rules against customers' baselines.
func (w *wiring) newBystanderChecker(store flow.Store, reports *collectorhealth.Registry, transits *sampler.Sampler) *bystander.Checker {
	return bystander.NewChecker(bystander.Deps{
		Cluster: w.controller, Collectors: func() []flow.Learner { return collector.Learners(store) },
		Detection: reports.Status, Analysis: transits.Latest, Logger: w.n.log.With("part", "baselines"),
	})
}

// newTransitSampler returns the analyzer of the traffic on full transit circuits.
func (w *wiring) newTransitSampler(store flow.Store, indexOf func(inventory.UpstreamRouter) string, log *slog.Logger) *sampler.Sampler {
	return sampler.New(sampler.Deps{
		Cluster: w.controller, Store: store, Collectors: collector.Stores(store), Now: wallClock(), Logger: log.With("part", "transit"),
		InterfaceIndex: indexOf,
	})
}

// flowCheckTimeout bounds the queries of CheckFlows.
const flowCheckTimeout = 20 * time.Second

// CheckFlows checks that the configured flow store has recent flows. A failure is graded Caution,
// because a node works without flows.
func CheckFlows(ctx context.Context, cfg Config, now time.Time) []Finding {
	ctx, cancel := context.WithTimeout(ctx, flowCheckTimeout)
	defer cancel()
	secrets, _ := readSecretFiles(cfg.Secrets) // The function Check reports these errors.
	var client func() *tls.Config
	if keys, err := loadKeys(cfg, slog.New(slog.DiscardHandler)); err == nil {
		client = keys.Client
	}
	c, subject := &checker{}, "flows"
	store := cfg.Flows.openStore(secrets[cfg.Flows.ClickHouse.PasswordSecret], collector.PoolConfig{Keys: client})
	if store == nil {
		return nil
	}
	answer, err := recentFlows(ctx, store, now)
	if files, ok := store.(*nfdump.Store); ok {
		subject, err = "flows.nfdump", cmp.Or(files.Check(ctx, now), err)
	}
	if err != nil {
		c.addFinding(Caution, subject, "%s", err)
		return c.findings
	}
	c.addFinding(Good, "flows", "the flow store has recent flows of %s", format.Plural(len(answer.Rows), "router"))
	for _, r := range answer.Rows {
		if r.Rate == 0 {
			c.addFinding(Caution, subject, "router %q does not export its sampling rate, so its rates are too low; set it in the flow store", r.Exporter)
		}
	}
	return c.findings
}

// recentFlows sums recent flows by exporter, trying several periods until one has flows. Different
// periods are needed because a newly started collector has just a few seconds of data, whereas
// nfcapd's data is available only once a file is complete.
func recentFlows(ctx context.Context, store flow.Store, now time.Time) (a *flow.SumResult, err error) {
	for _, period := range []time.Duration{2 * time.Minute, 5 * time.Second, 15 * time.Minute, 2 * time.Hour} {
		a, err = store.Sum(ctx, flow.SumQuery{From: now.Add(-period), To: now, By: []flow.Column{flow.Exporter}})
		if err == nil && len(a.Rows) == 0 {
			err = flow.ErrNoFlows
		}
		if !errors.Is(err, flow.ErrNoFlows) {
			return a, err
		}
	}
	return nil, fmt.Errorf("no recent flows; check that the routers export flows: %w", err)
}
