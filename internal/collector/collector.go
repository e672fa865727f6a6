// Package collector implements tidegate's own flow store, for operators who have no other. A
// Collector receives export datagrams, decodes them with internal/flow/decode, removes duplicates
// and passes the flows to the detector. It keeps recent flows in memory. For past hours it keeps
// only the totals that nodes query regularly for links and customers, so it is not an archive:
// looking up arbitrary flows of last week requires akvorado.
//
// `tidegate flows` runs the Collector, which implements flow.Store and serves it over HTTP. Nodes
// query it through the clients Store and Shards like any other store. Sieve and Simulated provide
// the same filtering and storage for internal/collector/replay.
package collector

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/internal/collector/downsample"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Config specifies where a collector listens, which data it keeps, and its callbacks.
type Config struct {
	// ID is DETECTOR/NAME, under which the nodes know the collector's reports. It is empty for a
	// collector that does not report.
	ID     string
	Listen []string       // UDP addresses, as host:port
	From   []netip.Prefix // allowed senders; empty allows all
	// Sampling holds sampling rates that override those reported by the exporters in each prefix.
	Sampling map[netip.Prefix]uint64
	Dir      string // data directory; created if missing
	// Minutes is the age, in minutes, up to which stored flows get most of the memory. Older flows
	// are downsampled more heavily.
	Minutes int
	Memory  int64         // octets, for recent flows
	Keep    time.Duration // retention of the hourly totals

	// Tap receives the decoded flows, except for duplicates and flows removed by downsampling. It
	// runs in the goroutine that decodes the datagram, one call at a time. It must not block or
	// retain the flows.
	Tap func(at time.Time, flows []decode.Flow)
	// Calm reports whether the traffic to a /24 or /48 is normal, so that its web traffic may be
	// downsampled (see package downsample). It must not block, and may be nil.
	Calm func(network netip.Prefix) bool
	// Counters receives the interface counters of sFlow. It may be called concurrently, and may be
	// nil.
	Counters func(at time.Time, c decode.Counters)
	// Learned returns the detector's baseline for flow.Learner. It is nil if there is no detector.
	Learned func(targets []netip.Prefix) (*flow.Samples, error)
	// Metrics holds additional metrics that are served with the collector's own.
	Metrics []prometheus.Collector
}

// ringMemory returns the number of octets for the ring of recent flows, which is seven eighths of
// the configured memory. The remaining eighth is for the queue and the deduplicator.
func (c *Config) ringMemory() int64 { return c.Memory * 7 / 8 }

const (
	// maxExporters is the maximum number of exporters in each decoding lane. It bounds the memory
	// that forged sender addresses can consume. The exporter indexes of all lanes together must fit
	// into 16 bits.
	maxExporters = 4096
	// silenceTimeout is the time without datagrams after which an exporter is reported as silent.
	silenceTimeout = 5 * time.Minute
	// maxRingQueries is the number of Sum and Sample calls that may run concurrently.
	maxRingQueries = 2
)

// Collector receives flows from exporters, stores them, and answers queries about them.
type Collector struct {
	cfg     Config
	log     *slog.Logger
	now     func() time.Time
	sockets []*socket
	files   dayFiles
	limits  queryLimits
	// querySlots is a semaphore with one element for each running query. Only a goroutine that
	// holds a slot may read the records of a ringView.
	querySlots  chan struct{}
	closedHours chan []block // finished hours, waiting to be written

	lanes      []lane
	refused    atomic.Uint64 // datagrams rejected by Config.From
	in         intake
	addresses  atomic.Pointer[[]netip.Addr] // exporter addresses, by exporter index
	queue      chan []record                // chunks from the intake to the store
	freeChunks chan []record                // emptied chunks, for reuse

	mu       sync.Mutex // guards the fields below
	ring     *ring
	hours    *hourlyCounters // nil in a Simulated
	writeErr error           // result of writing the last hour
}

// New creates the data directory, loads the saved state and opens the sockets of a collector.
func New(cfg Config, log *slog.Logger) (*Collector, error) {
	return NewWithClock(cfg, log, time.Now)
}

// NewWithClock is like New, but calls the function now to read the time, so that time can be
// simulated.
func NewWithClock(cfg Config, log *slog.Logger, now func() time.Time) (*Collector, error) {
	c := &Collector{
		cfg: cfg, log: log, now: now, files: dayFiles{cfg.Dir, cfg.Keep}, querySlots: make(chan struct{}, maxRingQueries), closedHours: make(chan []block, 1),
	}
	c.limits = newQueryLimits(cfg.Memory)
	chunks := min(max(cfg.Memory/16/recordSize/chunkSize, 16), maxChunks)
	c.queue = make(chan []record, chunks)
	c.freeChunks = make(chan []record, chunks)
	c.addresses.Store(&[]netip.Addr{})
	c.in.exporterIndexes = map[netip.Addr]uint16{}
	c.in.dedup = newDeduplicator(min(cfg.Memory/16, 1<<30))
	c.in.downsampler = downsample.New(cfg.Calm, uint64(now().UnixNano()))
	c.createLanes()
	if err := os.MkdirAll(cfg.Dir, 0o700); IsDiskFull(err) {
		log.Error("cannot create the collector's data directory; nothing is saved until disk space is freed", "error", err)
	} else if err != nil {
		return nil, fmt.Errorf("cannot create the collector's data directory: %w", err)
	}
	s := newServicePortSet()
	c.ring = newRing(cfg.Minutes, cfg.ringMemory(), s, now())
	var err error
	if c.hours, err = loadHourlyCounters(cfg.Dir, s, now(), log); err != nil {
		return nil, err
	}
	if err := c.files.restoreCheckpoint(); err != nil {
		log.Error("cannot restore the counters of the interrupted hour", "error", err)
	}
	for _, address := range cfg.Listen {
		s, err := listen(address, log)
		if err != nil {
			return nil, errors.Join(err, c.closeSockets())
		}
		c.sockets = append(c.sockets, s)
	}
	return c, nil
}

func (c *Collector) closeSockets() (err error) {
	for _, s := range c.sockets {
		err = errors.Join(err, s.reader.close())
	}
	return err
}

// Addresses returns the local UDP addresses on which the collector receives datagrams.
func (c *Collector) Addresses() []string {
	var out []string
	for _, s := range c.sockets {
		out = append(out, s.address.String())
	}
	return out
}

// Run receives and stores flows until ctx is done. Before it returns, it saves the counters of the
// current hour.
func (c *Collector) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for i := range c.sockets {
		g.Go(func() error { return c.readSocket(ctx, i) })
	}
	g.Go(func() error {
		<-ctx.Done()
		return c.closeSockets()
	})
	g.Go(func() error {
		t := time.NewTicker(time.Second)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case chunk := <-c.queue:
				c.storeChunk(chunk)
				if len(c.queue) == 0 {
					c.drainQueue() // Also store the records of the intake's partly filled chunk.
				}
			case <-t.C:
				c.runPeriodicChecks()
				c.drainQueue()
			}
		}
	})
	g.Go(func() error {
		t := time.NewTicker(10 * time.Second)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case blocks := <-c.closedHours:
				c.writeClosedHour(blocks)
			case <-t.C:
				// The disk may have been full at startup. If this still fails, the writes below
				// report the error.
				_ = os.MkdirAll(c.cfg.Dir, 0o700)
				c.saveCheckpointIfDue()
				if err := c.saveHourlyQueries(); err != nil {
					c.log.Error("cannot save the list of hourly queries", "error", err)
				}
			}
		}
	})
	return errors.Join(g.Wait(), c.saveOnShutdown())
}

// saveOnShutdown stores the queued records, and writes the counters of the current, partial hour
// and the list of hourly queries to disk.
func (c *Collector) saveOnShutdown() error {
	c.drainQueue()
	select {
	case blocks := <-c.closedHours:
		c.writeClosedHour(blocks)
	default:
	}
	c.mu.Lock()
	blocks := c.hours.closeHour(c.now(), c.resolveNames)
	c.mu.Unlock()
	err := c.files.appendBlocks(blocks)
	if err == nil {
		err = c.files.removeCheckpoint()
	}
	return errors.Join(err, c.saveHourlyQueries())
}

// saveHourlyQueries writes the list of hourly queries to disk if it has changed. It releases c.mu
// during the write, so that storing flows does not wait for the disk.
func (c *Collector) saveHourlyQueries() error {
	c.mu.Lock()
	if !c.hours.changed {
		c.mu.Unlock()
		return nil
	}
	list := c.hours.snapshotQueries()
	c.hours.changed = false
	c.mu.Unlock()
	b, err := json.Marshal(list)
	if err == nil {
		err = replaceFile(c.hours.file, b)
	}
	if err != nil {
		c.mu.Lock()
		c.hours.changed = true
		c.mu.Unlock()
	}
	return err
}

// writeClosedHour appends the counters of a finished hour to the day's file. If that fails, it logs
// the error and the collector keeps running. Queries then report the hour as missing.
func (c *Collector) writeClosedHour(blocks []block) {
	err := c.files.appendBlocks(blocks)
	if err != nil {
		c.log.Error("cannot save the last hour's flow totals", "error", err)
	}
	c.mu.Lock()
	c.writeErr = err
	c.mu.Unlock()
}

// advanceStoreClock moves the ring and the hourly counters to the given time. If the current hour
// has ended, it queues the hour's counters for writing. The caller must hold c.mu.
func (c *Collector) advanceStoreClock(now time.Time) {
	c.ring.advance(now)
	if c.hours == nil || !c.hours.advance(now) {
		return
	}
	blocks := c.hours.closeHour(now, c.resolveNames)
	select {
	case c.closedHours <- blocks:
	default:
		c.log.Error("lost an hour of flow totals: the previous hour is still being written to disk")
	}
}

// runPeriodicChecks checks the exporters and advances the store's clock. It runs every second, even
// if no datagrams arrive.
func (c *Collector) runPeriodicChecks() {
	now := c.now()
	c.checkExporters(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceStoreClock(now)
}

// resolveNames returns an exporter's address as text, and the name of its interface with the given
// number. It acquires none of the collector's locks.
func (c *Collector) resolveNames(exporterIndex uint16, number uint32) (name, port string) {
	a := (*c.addresses.Load())[exporterIndex]
	return a.String(), c.laneOf(a).decoder.Interface(a, number)
}

// isHourly reports whether q asks for whole hours, which the hourly counters can answer.
func isHourly(q *flow.SumQuery) bool {
	wholePeriod := q.From.Equal(q.From.Truncate(time.Hour)) && q.To.Equal(q.To.Truncate(time.Hour))
	wholeSteps := !slices.Contains(q.By, flow.Time) || q.Step%time.Hour == 0
	return wholePeriod && wholeSteps
}

// Sum implements flow.Store.
func (c *Collector) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	for _, column := range q.By {
		if column < flow.Time || column > flow.DestinationNet {
			return nil, fmt.Errorf("cannot group by column %d: this collector runs an older version than the querying node", column)
		}
	}
	select {
	case c.querySlots <- struct{}{}:
		defer func() { <-c.querySlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	hourly := isHourly(&q)
	s, prefixes, shapeErr := shapeOf(&q)

	c.mu.Lock()
	now := c.now()
	c.advanceStoreClock(now)
	oldest := c.ring.coverageStart(!hourly)
	hour := c.hours.start
	services := c.ring.services
	if hourly && shapeErr == nil {
		shapeErr = c.hours.register(s, prefixes, now)
	}
	c.mu.Unlock()

	var err error
	switch {
	case !hourly:
		err = fmt.Errorf("%w: the collector has complete flows only since %s; queries for earlier periods must cover whole hours",
			flow.ErrNoFlows, oldest.UTC().Format(time.RFC3339))
	case q.To.After(hour):
		err = fmt.Errorf("%w: the hour starting at %s has not ended yet", flow.ErrNoFlows, hour.UTC().Format(time.RFC3339))
	case shapeErr != nil:
		err = fmt.Errorf("cannot query past hours: %w", shapeErr)
	default:
		var blocks []block
		if blocks, err = c.files.readBlocks(s.id(), q.From, q.To); err != nil {
			return nil, err
		}
		a, pastErr := sumPastHours(&q, s, prefixes, blocks)
		if err = pastErr; !errors.Is(err, flow.ErrNoFlows) {
			return a, err
		}
	}
	if q.From.Before(oldest) {
		return nil, err
	}
	c.mu.Lock()
	v := c.ring.viewBetween(q.From, q.To)
	first := c.ring.firstFlowTime()
	c.mu.Unlock()
	a, err := c.sumRecent(&q, v, services, now)
	if err == nil && !hourly {
		a.Missing = max(first.Sub(q.From), 0)
	}
	return a, err
}
