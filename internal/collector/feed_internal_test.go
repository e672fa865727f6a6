package collector

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// numberedIPFIX returns the nth IPFIX datagram of a stream, with 30 flows sampled at 1:1000.
// Datagram 0 also contains the template.
func numberedIPFIX(n int, at time.Time) decode.Input {
	var sets, records [][]byte
	if n == 0 {
		sets = append(sets, sim.Set(2, sim.Template(256, append(sim.FlowFields(false), sim.Field{Element: 34, Length: 4})...)))
	}
	for i := range 30 {
		f := sim.Flow{Source: web, Destination: server, Protocol: 17, SourcePort: uint16(n), DestinationPort: uint16(i), Packets: 1, Bytes: 100}
		records = append(records, binary.BigEndian.AppendUint32(sim.Record(f), 1000))
	}
	data := sim.IPFIX(at, 1, append(sets, sim.Set(256, records...))...)
	binary.BigEndian.PutUint32(data[8:], uint32(30*n))
	return decode.Input{From: netip.AddrPortFrom(router, 0), At: at, Data: data, Unordered: true}
}

// TestFeedCountsReorderedDatagramsExactly checks that datagrams delayed by a slow Kafka partition
// are neither lost nor mistaken for loss, which would inflate the packet count.
func TestFeedCountsReorderedDatagramsExactly(t *testing.T) {
	const (
		seconds   = 8
		perSecond = 300
	)
	// A third of the datagrams is late, in runs of five so that the others appear to be in order.
	// With the shorter delay, the template is late too.
	for _, late := range []int{1, 6} {
		b := newTestCollector(t, t.TempDir(), noon)
		b.queue = make(chan []record, maxChunks) // as with the default memory, so that nothing is shed
		var packets uint64
		b.cfg.Tap = eachFlow(func(_ time.Time, f *decode.Flow) { packets += f.Packets * f.Rate })
		arrivals := make([][]decode.Input, (seconds+late)*perSecond)
		for n := range seconds * perSecond {
			slot := n
			if slow := n/5%3 == 0; slow && (n >= perSecond || late == 1) {
				slot += late * perSecond
			}
			arrivals[slot] = append(arrivals[slot], numberedIPFIX(n, noon.Add(time.Duration(n)*time.Second/perSecond)))
		}
		for _, batch := range arrivals {
			b.Feed(batch, false)
			b.drainQueue()
			b.clock = b.clock.Add(time.Second / perSecond)
		}
		if want := uint64(seconds * perSecond * 30 * 1000); packets != want {
			t.Errorf("%d s late: %d packets, want %d", late, packets, want)
		}
		if lost := b.Status().Exporters[0].Lost; lost > flow.MaxLost {
			t.Errorf("%d s late: Lost = %v, want at most %v", late, lost, flow.MaxLost)
		}
	}
}

// TestFeedIgnoresStaleAndUnlistedFlows checks that Feed ignores the flows in stale datagrams and in
// datagrams from outside Config.From, but still learns templates from stale datagrams.
func TestFeedIgnoresStaleAndUnlistedFlows(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	b.cfg.From = []netip.Prefix{netip.PrefixFrom(router, 32)}
	var ages []time.Duration
	b.cfg.Tap = eachFlow(func(_ time.Time, f *decode.Flow) { ages = append(ages, f.Age) })
	withoutTemplate := numberedIPFIX(1, noon.Add(-time.Hour))
	withTemplate := numberedIPFIX(0, noon.Add(-time.Hour))
	v5 := decode.Input{From: withTemplate.From, Data: sim.V5(noon, 1000, sim.Flow{Source: web, Destination: server, Packets: 1, Bytes: 99})}
	for _, old := range []decode.Input{withoutTemplate, withTemplate, v5} {
		old.Stale = true
		b.Feed([]decode.Input{old}, false)
	}
	stranger := numberedIPFIX(0, noon)
	stranger.From = netip.AddrPortFrom(web, 0)
	b.Feed([]decode.Input{stranger}, false)
	if len(ages) > 0 || len(b.Status().Exporters) > 0 {
		t.Fatalf("after stale and unlisted datagrams: got %d flows and exporters %v, want none", len(ages), b.Status().Exporters)
	}
	b.Feed([]decode.Input{numberedIPFIX(2, noon.Add(-4*time.Second))}, false)
	if len(ages) != 30 || slices.Min(ages) != 4*time.Second {
		t.Errorf("ages of fresh flows decoded with the stale template = %v, want 30 ages with a minimum of 4s", ages)
	}
}

// TestPoolLearnedFindsOwningCollector checks that Shards.Learned returns a target's baseline from
// whichever of two collectors has it, and ErrNoFlows if neither does.
func TestPoolLearnedFindsOwningCollector(t *testing.T) {
	var urls []string
	for _, own := range []netip.Addr{server, link} {
		b := newTestCollector(t, t.TempDir(), noon)
		b.cfg.Learned = func(targets []netip.Prefix) (*flow.Samples, error) {
			if !targets[0].Contains(own) {
				return nil, flow.ErrNoFlows
			}
			return &flow.Samples{Records: []flow.Record{{Destination: own}}}, nil
		}
		s := httptest.NewUnstartedServer(nil) // used only for its listener
		done := make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { done <- b.Serve(ctx, s.Listener, "", nil) }()
		t.Cleanup(func() {
			cancel()
			<-done
		})
		urls = append(urls, "http://"+s.Listener.Addr().String())
	}
	pool := NewPool(PoolConfig{URLs: urls})
	for _, target := range []netip.Addr{server, link} {
		got, err := pool.Learned(t.Context(), []netip.Prefix{netip.PrefixFrom(target, 32)})
		if err != nil || got.Records[0].Destination != target {
			t.Errorf("Learned(%s) = %v, %v; want a record for that target", target, got, err)
		}
	}
	if _, err := pool.Learned(t.Context(), []netip.Prefix{netip.PrefixFrom(web, 32)}); !errors.Is(err, flow.ErrNoFlows) {
		t.Errorf("Learned for a target without a baseline: error = %v, want %v", err, flow.ErrNoFlows)
	}
}

// TestPoolFailsOverFromDeadCollector checks that queries are answered by another collector if the
// preferred one refuses connections or hangs.
func TestPoolFailsOverFromDeadCollector(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	b.sendV5(100, sim.Flow{Source: web, Destination: server, Packets: 1, Bytes: 100})
	b.advanceTo(noon.Add(time.Second))
	alive := httptest.NewServer(b.handler(""))
	defer alive.Close()
	stopped := httptest.NewServer(nil)
	stopped.Close()
	release := make(chan struct{})
	hanging := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	defer hanging.Close()
	defer close(release)
	q := flow.SampleQuery{From: noon, To: b.clock, Targets: []netip.Prefix{netip.PrefixFrom(server, 32)}, Limit: 10}

	for _, dead := range []string{stopped.URL, hanging.URL} {
		pool := NewPool(PoolConfig{URLs: []string{dead, alive.URL}})
		if dead == hanging.URL { // the first query times out before the pool fails over
			short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, err := pool.Sample(short, q)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("first Sample: error = %v, want %v", err, context.DeadlineExceeded)
			}
		}
		if got, err := pool.Sample(t.Context(), q); err != nil || len(got.Records) != 1 {
			t.Errorf("dead collector (hanging = %t): Sample() = %v, %v; want 1 record", dead == hanging.URL, got, err)
		}
		if got, err := pool.Sum(t.Context(), flow.SumQuery{From: noon, To: b.clock}); err != nil || got.Rows[0].Packets != 100 {
			t.Errorf("dead collector (hanging = %t): Sum() = %v, %v; want 100 packets", dead == hanging.URL, got, err)
		}
		if _, err := pool.Learned(t.Context(), q.Targets); !errors.Is(err, flow.ErrNoFlows) {
			t.Errorf("dead collector (hanging = %t): Learned() error = %v, want %v", dead == hanging.URL, err, flow.ErrNoFlows)
		}
		if got := pool.baselineTimeout(pool.configured[0]); got != failedTimeout {
			t.Errorf("dead collector (hanging = %t): baselineTimeout() = %v, want %v", dead == hanging.URL, got, failedTimeout)
		}
	}
}

// TestFeedCountsAreIndependentOfDecoderParallelism checks that one and three decoding lanes give
// the same counts for a batch that interleaves eight exporters. Each exporter needs its own
// template, and its datagrams must stay in order.
func TestFeedCountsAreIndependentOfDecoderParallelism(t *testing.T) {
	const exporters, each = 8, 20
	for memory, lanes := range map[int64]int{16 << 20: 1, 3 * 8 * minLaneMemory: 3} {
		packets := map[netip.Addr]uint64{}
		cfg := Config{Dir: t.TempDir(), Minutes: 30, Memory: memory}
		cfg.Tap = eachFlow(func(_ time.Time, f *decode.Flow) { packets[f.Exporter] += f.Packets * f.Rate })
		c, err := NewWithClock(cfg, slog.New(slog.DiscardHandler), func() time.Time { return noon })
		if err != nil || len(c.lanes) != lanes {
			t.Fatalf("NewWithClock: want %d lanes and no error, got another lane count or error %v", lanes, err)
		}
		var batch []decode.Input
		for i := range exporters * each {
			in := numberedIPFIX(i/exporters, noon)
			in.From = netip.AddrPortFrom(nthAddr(i%exporters), 0)
			// Give each exporter its own source address, so that the flows are not duplicates.
			in.Data = bytes.ReplaceAll(in.Data, web.AsSlice(), in.From.Addr().AsSlice())
			batch = append(batch, in)
		}
		c.Feed(batch, false)
		status := c.Status().Exporters
		if len(status) != exporters {
			t.Fatalf("%d lanes: exporters = %+v, want %d of them", lanes, status, exporters)
		}
		for _, e := range status {
			if e.Flows != each*30 || e.Lost != 0 || packets[e.Address] != each*30*1000 {
				t.Errorf("%d lanes: got %d packets and status %+v, want %d packets, %d flows and no loss", lanes, packets[e.Address], e, each*30*1000, each*30)
			}
		}
	}
}
