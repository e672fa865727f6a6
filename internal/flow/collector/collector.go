// Package collector is a store of flows for operators who have no other: it receives what exporters send, keeps all flows of the last
// minutes, and of past hours what nodes ask about links and customers. It answers as flow.Store, also over HTTP: Store is the client of
// a node, which knows no difference to other stores. It is no archive: who wants to look at any flow of last week needs akvorado.
// `tidegate flows` runs it; internal/flow/decode reads the datagrams.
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

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/downsample"
)

// Config says where a collector listens and what it keeps.
type Config struct {
	Listen   []string                // UDP addresses for datagrams of exporters, host:port
	From     []netip.Prefix          // whose datagrams are read; empty: all
	Sampling map[netip.Prefix]uint64 // rates that override those of the exporters
	Dir      string                  // of the files; it is made
	Minutes  int                     // flows of this period get most of the memory
	Memory   int64                   // for those, in octets
	Keep     time.Duration           // how long the files are kept

	// Tap receives the flows except duplicates. It runs in a socket's reader, one call at a time, so it must not block, and must not keep them.
	Tap func(at time.Time, flows []decode.Flow)
	// Calm reports whether the web traffic to a /24 or /48 may be thinned; see package calm. It must not block, and may be nil.
	Calm func(network netip.Prefix) bool
	// Counters receives the interface counters of sFlow, from several readers at a time. It may be nil.
	Counters func(at time.Time, c decode.Counters)
	// Learned answers for flow.Learner; nil if there is no detector.
	Learned func(targets []netip.Prefix) (*flow.Samples, error)
	// Metrics are served with the collector's own.
	Metrics []prometheus.Collector
}

// ringMemory leaves an eighth to the queue and the duplicate filter.
func (c *Config) ringMemory() int64 { return c.Memory * 7 / 8 }

const (
	// maxExporters bounds what forged senders can fill, in each lane. The places of all lanes together fit into 16 bits.
	maxExporters = 4096
	// quiet is how long an exporter may send nothing.
	quiet = 5 * time.Minute
	// maxAnswers is how many questions are answered at once.
	maxAnswers = 2
)

// Collector receives flows and answers questions about them.
type Collector struct {
	cfg     Config
	log     *slog.Logger
	now     func() time.Time
	sockets []*socket
	files   files
	limits  limits
	answers chan struct{} // holds one for each question that is answered; only these may read a view of the ring
	closed  chan []block  // hours that are over

	lanes     []lane
	refused   atomic.Uint64 // datagrams from addresses outside of Config.From
	in        intake
	addresses atomic.Pointer[[]netip.Addr] // of the exporters, by their places
	queue     chan []record                // from the readers to the store
	free      chan []record                // and back, for reuse

	mu      sync.Mutex // guards the store, which follows
	ring    *ring
	hours   *hours // nil in a Simulated
	writing error  // why the last hour could not be written
}

// New opens the sockets and files of a collector.
func New(cfg Config, log *slog.Logger) (*Collector, error) {
	return NewWithClock(cfg, log, time.Now)
}

// NewWithClock is New for simulated time.
func NewWithClock(cfg Config, log *slog.Logger, now func() time.Time) (*Collector, error) {
	c := &Collector{
		cfg: cfg, log: log, now: now, files: files{cfg.Dir, cfg.Keep}, answers: make(chan struct{}, maxAnswers), closed: make(chan []block, 1),
	}
	c.limits = newLimits(cfg.Memory)
	chunks := min(max(cfg.Memory/16/recordSize/chunkSize, 16), maxChunks)
	c.queue = make(chan []record, chunks)
	c.free = make(chan []record, chunks)
	c.addresses.Store(&[]netip.Addr{})
	c.in.places = map[netip.Addr]uint16{}
	c.in.dedup = newDeduplicator(min(cfg.Memory/16, 1<<30))
	c.in.calm = downsample.New(cfg.Calm, uint64(now().UnixNano()))
	c.openLanes()
	if err := os.MkdirAll(cfg.Dir, 0o700); IsDiskFull(err) {
		log.Error("cannot make the directory of the collector; nothing is saved until the disk has room", "error", err)
	} else if err != nil {
		return nil, fmt.Errorf("cannot make the directory of the collector: %w", err)
	}
	s := newServices()
	c.ring = newRing(cfg.Minutes, cfg.ringMemory(), s, now())
	var err error
	if c.hours, err = openHours(cfg.Dir, s, now(), log); err != nil {
		return nil, err
	}
	if err := c.files.restore(); err != nil {
		log.Error("cannot restore the counters of the interrupted hour", "error", err)
	}
	for _, address := range cfg.Listen {
		s, err := listen(address, log)
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.sockets = append(c.sockets, s)
	}
	return c, nil
}

func (c *Collector) close() (err error) {
	for _, s := range c.sockets {
		err = errors.Join(err, s.reader.close())
	}
	return err
}

// Addresses are those on which datagrams are received.
func (c *Collector) Addresses() []string {
	var out []string
	for _, s := range c.sockets {
		out = append(out, s.address.String())
	}
	return out
}

// Run receives datagrams until ctx ends. Then it writes what was counted of the hour at hand.
func (c *Collector) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for i := range c.sockets {
		g.Go(func() error { return c.read(ctx, i) })
	}
	g.Go(func() error {
		<-ctx.Done()
		return c.close()
	})
	g.Go(func() error {
		t := time.NewTicker(time.Second)
		defer t.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case chunk := <-c.queue:
				c.store(chunk)
				if len(c.queue) == 0 {
					c.drain() // what the readers held back meanwhile
				}
			case <-t.C:
				c.tick()
				c.drain()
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
			case blocks := <-c.closed:
				c.write(blocks)
			case <-t.C:
				_ = os.MkdirAll(c.cfg.Dir, 0o700) // the disk may have been full at the start; the writes report what still fails
				c.checkpoint()
				if err := c.save(); err != nil {
					c.log.Error("cannot save the list of questions to count", "error", err)
				}
			}
		}
	})
	return errors.Join(g.Wait(), c.finish())
}

// finish writes what there is of the hour at hand.
func (c *Collector) finish() error {
	c.drain()
	select {
	case blocks := <-c.closed:
		c.write(blocks)
	default:
	}
	c.mu.Lock()
	blocks := c.hours.close(c.now(), c.names)
	c.mu.Unlock()
	err := c.files.write(blocks)
	if err == nil {
		err = c.files.dropCheckpoint()
	}
	return errors.Join(err, c.save())
}

// save writes down which questions are counted, if that changed. Datagrams do not wait for the disk.
func (c *Collector) save() error {
	c.mu.Lock()
	if !c.hours.changed {
		c.mu.Unlock()
		return nil
	}
	list := c.hours.questions()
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

// write keeps an hour that is over. If the disk does not take it, the collector goes on: the hour is missing, and is said to be.
func (c *Collector) write(blocks []block) {
	err := c.files.write(blocks)
	if err != nil {
		c.log.Error("cannot save the last hour of flow sums", "error", err)
	}
	c.mu.Lock()
	c.writing = err
	c.mu.Unlock()
}

// advance begins a new minute and a new hour when it is time.
func (c *Collector) advance(now time.Time) {
	c.ring.advance(now)
	if c.hours == nil || !c.hours.advance(now) {
		return
	}
	blocks := c.hours.close(now, c.names)
	select {
	case c.closed <- blocks:
	default:
		c.log.Error("lost an hour of flow sums: the previous hour is still being written to disk")
	}
}

// tick does what time asks for, datagrams or not.
func (c *Collector) tick() {
	now := c.now()
	c.checkExporters(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(now)
}

// names takes no lock of the collector.
func (c *Collector) names(place uint16, number uint32) (name, port string) {
	a := (*c.addresses.Load())[place]
	return a.String(), c.laneOf(a).decoder.Interface(a, number)
}

// Sum implements flow.Store.
func (c *Collector) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	for _, column := range q.By {
		if column < flow.Time || column > flow.DestinationNet {
			return nil, fmt.Errorf("cannot answer by column %d: this collector is older than the node that asks", column)
		}
	}
	select {
	case c.answers <- struct{}{}:
		defer func() { <-c.answers }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	wholePeriod := q.From.Equal(q.From.Truncate(time.Hour)) && q.To.Equal(q.To.Truncate(time.Hour))
	wholeSteps := !slices.Contains(q.By, flow.Time) || q.Step%time.Hour == 0
	hourly := wholePeriod && wholeSteps
	s, prefixes, shapeless := shapeOf(&q)

	c.mu.Lock()
	now := c.now()
	c.advance(now)
	oldest := c.ring.oldest(!hourly)
	hour := c.hours.start
	services := c.ring.services
	if hourly && shapeless == nil {
		shapeless = c.hours.remember(s, prefixes, now)
	}
	c.mu.Unlock()

	var err error
	switch {
	case !hourly:
		err = fmt.Errorf("%w: the collector has all flows since %s only; questions about earlier ones must be about whole hours",
			flow.ErrNoFlows, oldest.UTC().Format(time.RFC3339))
	case q.To.After(hour):
		err = fmt.Errorf("%w: the hour from %s is not over", flow.ErrNoFlows, hour.UTC().Format(time.RFC3339))
	case shapeless != nil:
		err = fmt.Errorf("cannot answer about past hours: %w", shapeless)
	default:
		var blocks []block
		if blocks, err = c.files.read(s.id(), q.From, q.To); err != nil {
			return nil, err
		}
		a, none := past(&q, s, prefixes, blocks)
		if err = none; !errors.Is(err, flow.ErrNoFlows) {
			return a, err
		}
	}
	if q.From.Before(oldest) {
		return nil, err
	}
	c.mu.Lock()
	v := c.ring.between(q.From, q.To)
	first := c.ring.firstFlow()
	c.mu.Unlock()
	a, err := c.recent(&q, v, services, now)
	if err == nil && !hourly {
		a.Missing = max(first.Sub(q.From), 0)
	}
	return a, err
}
