package collector

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

var (
	noon   = time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	router = netip.MustParseAddr("192.0.2.1")
	link   = netip.MustParseAddr("198.18.0.1")
	server = netip.MustParseAddr("203.0.113.7")
	web    = netip.MustParseAddr("198.51.100.80")
)

// testCollector is a Collector with a fake clock. It also has a simple reference store, which
// receives the same flows from sendV5.
type testCollector struct {
	*Collector
	t         testing.TB
	clock     time.Time
	reference flowstest.Store
}

func newTestCollector(t testing.TB, dir string, at time.Time) *testCollector {
	t.Helper()
	b := &testCollector{t: t, clock: at}
	cfg := Config{Dir: dir, Minutes: 30, Memory: 16 << 20, Keep: 48 * time.Hour}
	c, err := NewWithClock(cfg, slog.New(slog.DiscardHandler), func() time.Time { return b.clock })
	if err != nil {
		t.Fatal(err)
	}
	b.Collector = c
	return b
}

// receive decodes a datagram and stores its flows before it returns.
func (b *testCollector) receive(from netip.Addr, data []byte) {
	b.Collector.receiveSequentially(0, []decode.Input{{From: netip.AddrPortFrom(from, 0), At: b.clock, Data: data}}, b.clock)
	b.drainQueue()
}

// add processes and stores a decoded flow before it returns.
func (b *testCollector) add(f *decode.Flow) {
	b.in.at = b.clock
	b.Collector.processFlows([]decode.Flow{*f})
	b.drainQueue()
}

// eachFlow returns a Config.Tap that calls tap for each flow.
func eachFlow(tap func(time.Time, *decode.Flow)) func(time.Time, []decode.Flow) {
	return func(at time.Time, flows []decode.Flow) {
		for i := range flows {
			tap(at, &flows[i])
		}
	}
}

// sendV5 sends the flows to the collector in one NetFlow v5 datagram with the given sampling rate,
// and adds them to the reference store.
func (b *testCollector) sendV5(rate uint16, list ...sim.Flow) {
	b.receive(router, sim.V5(b.clock, rate, list...))
	for _, f := range list {
		b.reference.Add(flow.Row{
			Time: b.clock, Source: f.Source, Destination: f.Destination, Protocol: f.Protocol, SourcePort: f.SourcePort, DestinationPort: f.DestinationPort,
			TCPFlags: f.TCPFlags, Exporter: router.String(), Input: fmt.Sprint(f.Input), Output: fmt.Sprint(f.Output),
			Packets: uint64(f.Packets) * uint64(rate), Bytes: uint64(f.Bytes) * uint64(rate), Samples: uint64(f.Packets), Rate: uint64(rate),
		})
	}
}

// runUntil advances the clock minute by minute until it reaches at, and writes each hour that ends.
func (b *testCollector) runUntil(at time.Time) {
	for b.clock.Before(at) {
		b.clock = b.clock.Add(time.Minute)
		b.runPeriodicChecks()
		select {
		case blocks := <-b.closedHours:
			b.writeClosedHour(blocks)
		default:
		}
	}
}

// checkAgainstReference checks that the collector and the reference store return the same rows for
// q.
func (b *testCollector) checkAgainstReference(q flow.SumQuery) {
	b.t.Helper()
	want, err := b.reference.Sum(b.t.Context(), q)
	if err != nil {
		b.t.Fatal(err)
	}
	got, err := b.Sum(b.t.Context(), q)
	if err != nil {
		b.t.Errorf("Sum(%+v) = %v, want no error", q, err)
		return
	}
	anyOrder := cmpopts.SortSlices(func(a, b flow.Row) bool { return fmt.Sprint(a) < fmt.Sprint(b) })
	if diff := cmp.Diff(want.Rows, got.Rows, cmpopts.EquateComparable(netip.Addr{}), cmpopts.EquateEmpty(), anyOrder); diff != "" {
		b.t.Errorf("Sum(%+v) (-want +got):\n%s", q, diff)
	}
}

func matchFrom(p string, others ...flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: flowspec.IPv4, Components: append([]flowspec.Component{flowspec.Source(netip.MustParsePrefix(p))}, others...)}
}

func matchTo(p string, others ...flowspec.Component) flowspec.Match {
	return flowspec.Match{Family: flowspec.IPv4, Components: append([]flowspec.Component{flowspec.Destination(netip.MustParsePrefix(p))}, others...)}
}

// TestPropertySumMatchesReferenceStore compares the results of random queries about recent minutes
// with those of a reference store that scans every flow.
func TestPropertySumMatchesReferenceStore(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	b := newTestCollector(t, t.TempDir(), noon)
	ports := []uint16{53, 80, 443, 40000, 50000}
	for minute := range 8 {
		b.runUntil(noon.Add(time.Duration(minute) * time.Minute))
		for range 10 {
			f := sim.Flow{
				Source: netip.AddrFrom4([4]byte{198, 18, byte(r.IntN(3)), byte(r.IntN(4))}), Destination: netip.AddrFrom4([4]byte{203, 0, 113, byte(r.IntN(4))}),
				Protocol: []uint8{1, 6, 17}[r.IntN(3)], SourcePort: ports[r.IntN(5)], DestinationPort: ports[r.IntN(5)],
				Output: uint16(r.IntN(2) + 1), Packets: uint32(r.IntN(9) + 1),
			}
			f.Input = uint16(f.Source.As4()[3]%2 + 1) // each flow has a single path
			// Flows that are merged have the same packet length.
			f.Bytes = f.Packets * uint32(40+f.SourcePort%1000)
			b.sendV5(uint16(1+r.IntN(2)*99), f)
		}
	}
	columns := []flow.Column{
		flow.Time, flow.Source, flow.Destination, flow.Protocol, flow.SourcePort, flow.DestinationPort, flow.TCPFlags, flow.Exporter, flow.Input, flow.Output,
		flow.SourceService, flow.DestinationService, flow.DestinationNet,
	}
	where := []flowspec.Match{
		matchFrom("198.18.1.0/24"), matchFrom("198.18.2.0/31"), matchFrom("198.18.0.0/16", flowspec.Proto(17)), matchTo("203.0.113.2/32"), matchTo("203.0.113.0/31", flowspec.Proto(6, 17)),
		matchTo("203.0.113.0/24", flowspec.Ports(flowspec.DestinationPort, flowspec.One(443))), matchFrom("198.18.0.0/15", flowspec.Ports(flowspec.Port, flowspec.Range{Lo: 1, Hi: 1023})),
		matchTo("203.0.113.0/24", flowspec.Length(flowspec.Range{Lo: 101, Hi: 65535})),
	}
	for range 200 {
		q := flow.SumQuery{From: noon.Add(time.Duration(r.IntN(4)) * time.Minute), Step: time.Duration(1+r.IntN(2)*4) * time.Minute}
		q.To = q.From.Add(time.Duration(1+r.IntN(5)) * time.Minute)
		for _, i := range r.Perm(len(columns))[:1+r.IntN(4)] {
			if c := columns[i]; c < flow.SourceService {
				// Never group by both a port and its service.
				q.By = append(q.By, c)
			}
		}
		if len(q.By) == 0 {
			q.By = []flow.Column{flow.SourceService, flow.DestinationNet}
		}
		for _, i := range r.Perm(len(where))[:r.IntN(4)] {
			q.Where = append(q.Where, where[i])
		}
		b.checkAgainstReference(q)
	}
}

// TestRingKeepsMinuteDetailForHours checks that per-minute queries are still exact after three
// hours, so that the legitimate traffic before an attack can be looked up, and that the flows have
// expired after 13 hours.
func TestRingKeepsMinuteDetailForHours(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	for range 20 {
		b.sendV5(10, sim.Flow{Source: web, Destination: server, Protocol: 6, TCPFlags: 2, SourcePort: 443, DestinationPort: 40000, Packets: 2, Bytes: 2000},
			sim.Flow{Source: link, Destination: server, Protocol: 17, SourcePort: 40000, DestinationPort: 53, Packets: 1, Bytes: 80})
		b.runUntil(b.clock.Add(time.Minute))
	}
	b.runUntil(noon.Add(3 * time.Hour))
	q := flow.SumQuery{From: noon.Add(2 * time.Minute), To: noon.Add(12 * time.Minute), By: []flow.Column{flow.Time}, Step: time.Minute, Where: []flowspec.Match{matchTo("203.0.113.7/32")}}
	b.checkAgainstReference(q)
	q.Where = []flowspec.Match{matchTo("203.0.113.0/24", flowspec.Proto(6), flowspec.Ports(flowspec.SourcePort, flowspec.One(443)))}
	q.By = []flow.Column{flow.Destination, flow.Protocol, flow.SourceService, flow.DestinationService}
	b.checkAgainstReference(q)
	q.By = []flow.Column{flow.Source, flow.TCPFlags}
	b.checkAgainstReference(q)
	b.runUntil(noon.Add(13 * time.Hour))
	q.By = nil
	if _, err := b.Sum(t.Context(), q); !errors.Is(err, flow.ErrNoFlows) {
		t.Errorf("after 13 hours: Sum error = %v, want %v", err, flow.ErrNoFlows)
	}
}

// TestSumFiltersAggregatedTCPFlags checks that the flags of a one-packet flow are matched exactly,
// while the ORed flags of a longer flow match if any of its packets could have matched.
func TestSumFiltersAggregatedTCPFlags(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	// The first flow has one packet and the second has two. Both have the flags SYN and ACK.
	single := sim.Flow{Source: link, Destination: server, Protocol: 6, TCPFlags: uint8(flowspec.SYN | flowspec.ACK), SourcePort: 443, DestinationPort: 40000, Packets: 1, Bytes: 40}
	several := single
	several.Packets, several.Bytes, several.DestinationPort = 2, 80, 50000
	b.sendV5(1, single, several)
	for _, row := range []struct {
		name string
		ask  flowspec.Component
		want uint64 // packets
	}{
		{"SYN and ACK", flowspec.Flags(flowspec.SYN | flowspec.ACK), 3},
		{"SYN without ACK: one packet of several may have had it", flowspec.FlagsExcept(flowspec.SYN, flowspec.ACK), 2},
		{"RST", flowspec.Flags(flowspec.RST), 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			a, err := b.Sum(t.Context(), flow.SumQuery{From: noon, To: noon.Add(time.Minute), Where: []flowspec.Match{matchFrom("198.18.0.1/32", row.ask)}})
			if err != nil || len(a.Rows) != 1 || a.Rows[0].Packets != row.want {
				t.Errorf("Sum = %+v, %v; want one row with %d packets", a, err, row.want)
			}
		})
	}
}

// hourlyQueries returns the queries that the cluster makes about whole hours: the volume by
// interface, the traffic from the links, and the traffic to the links.
func hourlyQueries(hour time.Time, hours int, links ...string) []flow.SumQuery {
	var sent, answers []flowspec.Match
	for _, p := range links {
		sent, answers = append(sent, matchFrom(p)), append(answers, matchTo(p, flowspec.Length(flowspec.Range{Lo: 101, Hi: 65535})))
	}
	q := flow.SumQuery{From: hour, To: hour.Add(time.Duration(hours) * time.Hour), Most: 1000}
	volume, out, in := q, q, q
	volume.By = []flow.Column{flow.Exporter, flow.Input}
	out.Where, out.By = sent, []flow.Column{flow.Source, flow.Exporter, flow.Input, flow.Protocol, flow.SourceService, flow.DestinationService}
	in.Where, in.By = answers, []flow.Column{flow.Destination, flow.Protocol, flow.SourceService, flow.DestinationService}
	return []flow.SumQuery{volume, out, in}
}

// TestSumKeepsHourlyCountsForEarlierQueries checks that a query is counted hourly once it has been
// made, and that the counts survive a restart. Sum must return ErrNoFlows for prefixes and hours
// that were not counted.
func TestSumKeepsHourlyCountsForEarlierQueries(t *testing.T) {
	dir, links := t.TempDir(), []string{"198.18.0.0/22", "198.18.8.0/31"}
	b := newTestCollector(t, dir, noon)
	traffic := func() {
		b.sendV5(100, sim.Flow{Source: link, Destination: web, Protocol: 6, SourcePort: 40000, DestinationPort: 443, Input: 3, Packets: 10, Bytes: 9000},
			sim.Flow{Source: web, Destination: link, Protocol: 6, SourcePort: 443, DestinationPort: 40000, Input: 1, Packets: 10, Bytes: 14000},
			sim.Flow{Source: web, Destination: link, Protocol: 6, SourcePort: 80, DestinationPort: 40000, Input: 1, Packets: 10, Bytes: 400},
			sim.Flow{Source: server, Destination: web, Protocol: 17, SourcePort: 500, DestinationPort: 500, Input: 2, Packets: 1, Bytes: 100})
	}
	traffic()
	b.runUntil(noon.Add(time.Hour + 5*time.Minute))
	// Only the volume by interface (query 0) is counted from the start. The other two queries fail
	// for the first hour, but are counted from now on.
	for i, q := range hourlyQueries(noon, 1, links...) {
		if _, err := b.Sum(t.Context(), q); (i == 0) != (err == nil) || err != nil && !errors.Is(err, flow.ErrNoFlows) {
			t.Errorf("query %d, made for the first time: Sum error = %v, want nil for query 0 and %v for the others", i, err, flow.ErrNoFlows)
		}
	}
	traffic()
	b.runUntil(noon.Add(2*time.Hour + 10*time.Minute))
	// The second hour has been counted for all three queries.
	hour := noon.Add(time.Hour)
	for _, q := range hourlyQueries(hour, 1, links...) {
		b.checkAgainstReference(q)
	}
	for _, q := range hourlyQueries(hour, 1, links[0])[1:] { // a subset of the counted prefixes
		b.checkAgainstReference(q)
	}
	// Other links, an hour that has not ended, and a minute before the start have no counts.
	if _, err := b.Sum(t.Context(), hourlyQueries(hour, 1, "198.19.0.0/24", "198.19.2.0/24")[1]); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "2 of 2 prefixes") {
		t.Errorf("Sum for links that were not counted: error = %v, want ErrNoFlows with \"2 of 2 prefixes\"", err)
	}
	if _, err := b.Sum(t.Context(), hourlyQueries(hour, 2, links...)[1]); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "has not ended yet") {
		t.Errorf("Sum including the current hour: error = %v, want ErrNoFlows with \"has not ended yet\"", err)
	}
	q := flow.SumQuery{From: noon.Add(-2 * time.Minute), To: noon.Add(-time.Minute), By: []flow.Column{flow.Source}}
	if _, err := b.Sum(t.Context(), q); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "whole hours") {
		t.Errorf("Sum for an old minute: error = %v, want ErrNoFlows with \"whole hours\"", err)
	}

	// A restart in the middle of an hour loses only the flows during the downtime.
	traffic()
	if err := b.saveOnShutdown(); err != nil {
		t.Fatal(err)
	}
	// The new collector's reference store gets a copy of the flows that the old one received.
	twin := &b.reference
	b = newTestCollector(t, dir, b.clock.Add(2*time.Minute))
	rows, err := twin.Sum(t.Context(), flow.SumQuery{From: noon, To: noon.Add(24 * time.Hour), By: []flow.Column{
		flow.Time, flow.Source, flow.Destination, flow.Protocol, flow.SourcePort, flow.DestinationPort, flow.Exporter, flow.Input, flow.Output,
	}, Step: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	b.reference.Add(rows.Rows...)
	traffic()
	b.runUntil(noon.Add(3*time.Hour + 10*time.Minute))
	for _, q := range hourlyQueries(hour, 2, links...) {
		b.checkAgainstReference(q)
		q.By, q.Step = append(q.By, flow.Time), time.Hour
		b.checkAgainstReference(q)
	}

	// An hour in which no exporter sent anything must not be reported as zero traffic.
	b.runUntil(noon.Add(4*time.Hour + 10*time.Minute))
	if _, err := b.Sum(t.Context(), hourlyQueries(noon.Add(3*time.Hour), 1, links...)[1]); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "no exporter") {
		t.Errorf("Sum for an hour without flows: error = %v, want ErrNoFlows with \"no exporter\"", err)
	}
	// The same applies to an hour in which the collector did not run.
	b = newTestCollector(t, dir, noon.Add(6*time.Hour))
	if _, err := b.Sum(t.Context(), hourlyQueries(noon.Add(4*time.Hour), 1, links...)[1]); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "nothing was counted") {
		t.Errorf("Sum for an hour of downtime: error = %v, want ErrNoFlows with \"nothing was counted\"", err)
	}
}

// TestTruncatedHourlySumsReturnErrTooLarge checks an hourly query whose smaller rows were dropped,
// as happens under a flood of forged addresses. Sum must return as many rows as the query's limit
// or fail with ErrTooLarge, and never omit rows silently.
func TestTruncatedHourlySumsReturnErrTooLarge(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	ask := func(most int) (*flow.SumResult, error) {
		q := hourlyQueries(noon, 1, "198.18.0.0/16")[1]
		q.Most = most
		return b.Sum(t.Context(), q)
	}
	// The first query only starts the hourly counting. Flows from 1001 sources follow.
	_, _ = ask(0)
	b.sendV5(1, sim.Flow{Source: link, Destination: web, Protocol: 6, Packets: 1, Bytes: 40})
	for i := range 1000 {
		b.sendV5(1, sim.Flow{Source: netip.AddrFrom4([4]byte{198, 18, byte(4 + i>>8), byte(i)}), Destination: web, Protocol: 6, Packets: 1, Bytes: 40})
	}
	for _, c := range b.hours.queries {
		if c.Shape.Of != 0 {
			c.dropSmallerHalfOfRows()
			if len(c.sums) != 501 {
				t.Errorf("dropSmallerHalfOfRows left %d of 1001 equal rows, want 501", len(c.sums))
			}
		}
	}
	b.runUntil(noon.Add(time.Hour + 10*time.Minute))
	if a, err := ask(500); err != nil || len(a.Rows) != 500 {
		t.Errorf("Sum with Most = 500: error = %v, want nil and exactly 500 rows", err)
	}
	for _, most := range []int{0, 1000} {
		if _, err := ask(most); !errors.Is(err, flow.ErrTooLarge) {
			t.Errorf("Sum with Most = %d: error = %v, want %v", most, err, flow.ErrTooLarge)
		}
	}
}

// TestDayFilesSurviveTruncationAndExpire checks that a block truncated by a crash hides neither
// earlier nor later blocks, and that files older than the retention period are deleted.
func TestDayFilesSurviveTruncationAndExpire(t *testing.T) {
	f := dayFiles{t.TempDir(), 48 * time.Hour}
	// one returns a block for the given hour after noon, and hours lists the hours that can be
	// read.
	one := func(hour int) []block {
		return []block{{
			Shape: 7, From: noon.Add(time.Duration(hour) * time.Hour), To: noon.Add(time.Duration(hour+1) * time.Hour), Heard: true,
			Rows: []counter{{Source: link, Exporter: "pe1", Bytes: uint64(hour)}},
		}}
	}
	hours := func() (out []int) {
		list, err := f.readBlocks(7, noon.Add(-24*time.Hour), noon.Add(240*time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range list {
			out = append(out, int(b.From.Sub(noon)/time.Hour))
		}
		return out
	}
	write := func(hour int) {
		if err := f.appendBlocks(one(hour)); err != nil {
			t.Fatal(err)
		}
	}
	write(0)
	write(1)
	path := f.path(noon)
	b, err := os.ReadFile(path)
	if err == nil {
		// Cutting off five octets damages the block of hour 1.
		err = os.WriteFile(path, b[:len(b)-5], 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]int{0}, hours()); diff != "" {
		t.Errorf("readable hours after the file was truncated (-want +got):\n%s", diff)
	}
	write(2)
	if diff := cmp.Diff([]int{0, 2}, hours()); diff != "" {
		t.Errorf("readable hours after appending to the truncated file (-want +got):\n%s", diff)
	}
	if list, err := f.readBlocks(8, noon, noon.Add(24*time.Hour)); err != nil || len(list) > 0 {
		t.Errorf("readBlocks for another query shape = %v, %v; want no blocks", list, err)
	}
	// A write four days later deletes the first day's file, because the retention period is 48
	// hours.
	write(96)
	if diff := cmp.Diff([]int{96}, hours()); diff != "" {
		t.Errorf("readable hours after four days (-want +got):\n%s", diff)
	}
	left, err := filepath.Glob(filepath.Join(f.dir, "*"))
	if err != nil || !slices.Equal(left, []string{f.path(noon.Add(96 * time.Hour))}) {
		t.Errorf("remaining files = %v, %v; want only %s", left, err, f.path(noon.Add(96*time.Hour)))
	}
}

// BenchmarkReceive measures decoding and storing flows while hourly queries for 5,000 links are
// being counted.
func BenchmarkReceive(b *testing.B) {
	c := newTestCollector(b, b.TempDir(), noon)
	var links []string
	for i := range 5000 {
		links = append(links, fmt.Sprintf("198.18.%d.%d/31", i/128, i%128*2))
	}
	for _, q := range hourlyQueries(noon.Add(-time.Hour), 1, links...) {
		_, _ = c.Sum(b.Context(), q)
	}
	r := rand.New(rand.NewPCG(1, 2))
	var datagrams [][]byte
	for range 20_000 {
		var list []sim.Flow
		for range 25 {
			list = append(list, sim.Flow{
				Source: netip.AddrFrom4([4]byte{198, byte(18 + r.IntN(8)), byte(r.IntN(256)), byte(r.IntN(256))}), Destination: netip.AddrFrom4([4]byte{203, 0, byte(r.IntN(256)), byte(r.IntN(256))}),
				Protocol: 6, SourcePort: uint16(r.IntN(60000)), DestinationPort: 443, Input: uint16(r.IntN(100)), Packets: 1, Bytes: uint32(40 + r.IntN(1400)),
			})
		}
		datagrams = append(datagrams, sim.V5(noon, 1000, list...))
	}
	used, n := processorTime(b), 0
	b.ReportAllocs()
	for b.Loop() {
		c.receive(router, datagrams[n%len(datagrams)])
		n++
	}
	b.ReportMetric(float64(25*n)/(processorTime(b)-used).Seconds(), "flows/cpu-s")
}
