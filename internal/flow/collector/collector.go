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
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Config says where a collector listens and what it keeps.
type Config struct {
	Listen   []string                // UDP addresses for datagrams of exporters, host:port
	From     []netip.Prefix          // whose datagrams are read; empty: all
	Sampling map[netip.Prefix]uint64 // rates of exporters that do not tell theirs
	Dir      string                  // of the files; it is made
	Minutes  int                     // flows of this period get most of the memory
	Memory   int64                   // for those, in octets
	Keep     time.Duration           // how long the files are kept

	// Tap receives every flow except duplicates. It runs under the collector's lock, so it must not block, and must not keep f.
	Tap func(at time.Time, f *decode.Flow)
	// Learned answers for flow.Learner; nil if there is no detector.
	Learned func(targets []netip.Prefix) (*flow.Samples, error)
	// Metrics are served with the collector's own.
	Metrics []prometheus.Collector
}

const (
	// maxExporters bounds what forged senders can fill.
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
	sockets []*net.UDPConn
	files   files
	answers chan struct{} // holds one for each question that is answered
	closed  chan []block  // hours that are over

	mu         sync.Mutex // guards what follows
	decoder    *decode.Decoder
	ring       *ring
	hours      *hours
	exporters  []exporter
	places     map[netip.Addr]uint16
	drops      []uint32   // datagrams that the kernel threw away, of each socket
	deliveries deliveries // datagrams, by the kernel's count
	refused    uint64     // datagrams from addresses outside of Config.From
	strange    bool       // something came that no exporter sends
	writing    error      // why the last hour could not be written

	dedup      *deduplicator
	duplicates uint64 // flows
	socket     int    // of the current datagram
	feed       uint16 // its socket and protocol version
	repeated   bool   // it was received before
	lossLogged uint64 // lost datagrams at the last warning
	lossWarned time.Time
}

// exporter is one that was heard.
type exporter struct {
	address netip.Addr
	last    time.Time
	warned  time.Time // about duplicates
	silent  bool
	bad     bool // its last datagram could not be read

	deliveries deliveries
	gapsWarned time.Time
}

// New opens the sockets and files of a collector.
func New(cfg Config, log *slog.Logger) (*Collector, error) {
	return newAt(cfg, log, time.Now)
}

func newAt(cfg Config, log *slog.Logger, now func() time.Time) (*Collector, error) {
	c := &Collector{
		cfg: cfg, log: log, now: now, files: files{cfg.Dir, cfg.Keep}, answers: make(chan struct{}, maxAnswers), closed: make(chan []block, 1),
		places: map[netip.Addr]uint16{},
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("cannot make the directory of the collector: %w", err)
	}
	s := newServices()
	c.decoder = decode.New(decode.Config{Sampling: cfg.Sampling, Exporters: maxExporters}, log, c.add)
	c.ring, c.dedup = newRing(cfg.Minutes, cfg.Memory*7/8, s, now()), newDeduplicator(min(cfg.Memory/16, 1<<30))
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
		c.sockets, c.drops = append(c.sockets, s), append(c.drops, 0)
	}
	return c, nil
}

func (c *Collector) close() (err error) {
	for _, s := range c.sockets {
		err = errors.Join(err, s.Close())
	}
	return err
}

// Addresses are those on which datagrams are received.
func (c *Collector) Addresses() []string {
	var out []string
	for _, s := range c.sockets {
		out = append(out, s.LocalAddr().String())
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
			case <-t.C:
				c.tick()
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

// buffer is the room for datagrams that wait in the kernel, in octets: some hundred thousand flows.
const buffer = 8 << 20

func listen(address string, log *slog.Logger) (*net.UDPConn, error) {
	a, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for datagrams on %q: %w", address, err)
	}
	s, err := net.ListenUDP("udp", a)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for datagrams on %q: %w", address, err)
	}
	if got, err := prepare(s, buffer); err != nil || got < buffer {
		log.Warn("the socket's buffer is small, so that datagrams may be lost: run sysctl -w net.core.rmem_max=8388608, and start again",
			"address", address, "octets", got, "error", err)
	}
	return s, nil
}

// read receives the datagrams of a socket.
func (c *Collector) read(ctx context.Context, socket int) error {
	s, b, control := c.sockets[socket], make([]byte, 1<<16), make([]byte, dropsSize)
	for {
		n, m, _, from, err := s.ReadMsgUDPAddrPort(b, control)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot receive datagrams on %s: %w", s.LocalAddr(), err)
		}
		c.mu.Lock()
		c.socket = socket
		c.countDrops(drops(control[:m]))
		c.receive(from.Addr().Unmap(), b[:n])
		c.mu.Unlock()
	}
}

// countDrops takes the kernel's count of the datagrams that it dropped before the current one.
func (c *Collector) countDrops(total uint32, known bool) {
	var dropped uint32
	if known {
		dropped, c.drops[c.socket] = total-c.drops[c.socket], total
	}
	c.deliveries.add(c.now(), decode.Delivery{Sent: 1 + dropped, Received: 1})
}

// lost is how many datagrams the kernel threw away.
func (c *Collector) lost() (n uint64) {
	for _, d := range c.drops {
		n += uint64(d)
	}
	return n
}

func (c *Collector) receive(from netip.Addr, b []byte) {
	if len(c.cfg.From) > 0 && !slices.ContainsFunc(c.cfg.From, func(p netip.Prefix) bool { return p.Contains(from) }) {
		c.refused++
		return
	}
	now := c.now()
	c.advance(now)
	if len(b) > 1 {
		c.feed, c.repeated = uint16(c.socket)<<4^uint16(b[1]), c.dedup.repeats(from.As16(), b, now)
	}
	g, err := c.decoder.Decode(from, now, b)
	if errors.Is(err, decode.ErrTooMany) {
		return // counted
	}
	if g.Protocol == "" {
		if !c.strange {
			c.log.Warn("received a datagram that is not sFlow, NetFlow or IPFIX; further ones are only counted", "from", from, "error", err)
		}
		c.strange = true
		return
	}
	e := &c.exporters[c.place(g.Exporter)]
	if e.silent {
		c.log.Info("the exporter sends again", "exporter", e.address)
	}
	if err != nil && !e.bad {
		c.log.Warn("cannot decode all data from an exporter", "exporter", e.address, "protocol", g.Protocol, "error", err)
	}
	e.last, e.silent, e.bad = now, false, err != nil
	if !c.repeated {
		e.deliveries.add(now, g.Delivery)
	}
}

// place is where an exporter stands in the list.
func (c *Collector) place(a netip.Addr) uint16 {
	place, known := c.places[a]
	if !known {
		place = uint16(len(c.exporters))
		c.places[a] = place
		c.exporters = append(c.exporters, exporter{address: a})
	}
	return place
}

// add keeps a flow. The decoder calls it, inside of receive.
func (c *Collector) add(f *decode.Flow) {
	k, s := of(f, c.place(f.Exporter))
	if k.duplicate = sameRouter; !c.repeated {
		k.duplicate = c.dedup.classify(&k, f, c.feed, c.ring.now)
	}
	c.ring.add(k, f)
	c.hours.add(&k, &s)
	if k.duplicate == unique {
		if c.cfg.Tap != nil {
			c.cfg.Tap(c.ring.now, f)
		}
		return
	}
	c.duplicates++
	if e := &c.exporters[k.exporter]; c.ring.now.Sub(e.warned) > time.Hour {
		e.warned = c.ring.now
		c.log.Warn("traffic is sampled or exported twice, and is counted once: for the best estimates, sample it only where it enters the network",
			"exporter", e.address, "input", f.Input, "destination", flow.Network(f.Destination), "same_router", k.duplicate == sameRouter)
	}
}

// advance begins a new minute and a new hour when it is time.
func (c *Collector) advance(now time.Time) {
	c.ring.advance(now)
	if !c.hours.advance(now) {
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
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	c.advance(now)
	if lost := c.lost(); lost > c.lossLogged && now.Sub(c.lossWarned) >= time.Minute {
		c.log.Warn("datagrams were lost, so rates are too low: give the collector more CPU, or sample fewer packets", "datagrams", lost-c.lossLogged)
		c.lossLogged, c.lossWarned = lost, now
	}
	for i := range c.exporters {
		e := &c.exporters[i]
		if lost := 1 - e.deliveries.share(now.Add(-time.Minute), now); lost > flow.MaxLost && now.Sub(e.gapsWarned) > time.Hour {
			e.gapsWarned = now
			c.log.Warn("the exporter's sequence numbers have gaps, so rates are too low", "exporter", e.address, "lost_percent", int(100*lost))
		}
		if !e.silent && now.Sub(e.last) > quiet {
			e.silent = true
			c.log.Warn("an exporter has stopped sending", "exporter", e.address, "last", e.last.UTC().Format(time.RFC3339))
		}
	}
}

func (c *Collector) names(place uint16, number uint32) (name, port string) {
	a := c.exporters[place].address
	return a.String(), c.decoder.Interface(a, number)
}

// Sum implements flow.Store.
func (c *Collector) Sum(ctx context.Context, q flow.Question) (*flow.Answer, error) {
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
	hourly := q.From.Equal(q.From.Truncate(time.Hour)) && q.To.Equal(q.To.Truncate(time.Hour)) && (!slices.Contains(q.By, flow.Time) || q.Step%time.Hour == 0)
	s, prefixes, shapeless := shapeOf(&q)

	c.mu.Lock()
	now := c.now()
	c.advance(now)
	oldest, hour, services := c.ring.oldest(!hourly), c.hours.start, c.ring.services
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
	c.mu.Unlock()
	return c.recent(&q, v, services, now)
}
