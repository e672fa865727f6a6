//go:build slow

package flows_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/clickhouse"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
)

// flowsTable creates the columns of akvorado's flows table that tidegate queries. In akvorado,
// TCPFlags is disabled by default.
const flowsTable = `CREATE TABLE flows (
	TimeReceived DateTime, SamplingRate UInt64, EType UInt32, Proto UInt32, Bytes UInt64, Packets UInt64,
	ExporterAddress LowCardinality(IPv6), ExporterName LowCardinality(String), InIfName LowCardinality(String), OutIfName LowCardinality(String),
	SrcAddr IPv6, DstAddr IPv6, SrcPort UInt16, DstPort UInt16, TCPFlags UInt16
) ENGINE = MergeTree ORDER BY (toStartOfFiveMinutes(TimeReceived), ExporterAddress, InIfName, OutIfName)`

// clickHouseServer is a running ClickHouse.
type clickHouseServer struct {
	url  string
	used atomic.Int64 // the processor time of all queries so far, in microseconds
}

// startClickHouse starts a ClickHouse server with an empty flows table.
func startClickHouse(t *testing.T) *clickHouseServer {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	module := filepath.Join(cache, "tidegate", "clickhouse-26.7.3", "package")
	if _, err := os.Stat(module); err != nil {
		routers.Missing(t, "the engine of ClickHouse (make clickhouse)")
	}
	cmd := exec.CommandContext(t.Context(), "node", "testdata/clickhouse.js", module, t.TempDir())
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(cmd.Process.Kill(), cmd.Wait()); err != nil && !strings.Contains(err.Error(), "killed") {
			t.Error(err)
		}
	})
	port, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("reading the port of ClickHouse: %v", err)
	}
	e := &clickHouseServer{url: "http://127.0.0.1:" + strings.TrimSpace(port)}
	// The type of the column ExporterAddress needs this setting.
	e.do(t, "SET allow_suspicious_low_cardinality_types = 1")
	e.do(t, flowsTable)
	return e
}

// RoundTrip implements http.RoundTripper.
func (e *clickHouseServer) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err == nil {
		n, _ := strconv.ParseInt(resp.Header.Get("X-CPU-Microseconds"), 10, 64)
		e.used.Add(n)
	}
	return resp, err
}

func (e *clickHouseServer) do(t *testing.T, query string) {
	t.Helper()
	resp, err := (&http.Client{Transport: e}).Post(e.url, "text/plain", strings.NewReader(query))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		t.Fatalf("got status %d, want 200: %s\nquery: %s", resp.StatusCode, text, query)
	}
}

// TestClickHouseMatchesInMemoryStore checks that a real ClickHouse returns the same results as the
// in-memory store.
func TestClickHouseMatchesInMemoryStore(t *testing.T) {
	t.Parallel()
	e := startClickHouse(t)
	hour := time.Now().UTC().Truncate(time.Hour)
	simple := &flowstest.Store{}
	all := traffic(rand.New(rand.NewPCG(1, 1)), hour, "pe1", 2000)
	simple.Add(all...)
	var values []string
	for _, f := range all {
		ethernet := 0x0800
		if f.Source.Is6() {
			ethernet = 0x86dd
		}
		values = append(values, fmt.Sprintf("(%d,%d,%d,%d,%d,%d,'::ffff:203.0.113.1','%s','%s','%s','%s','%s',%d,%d,%d)", f.Time.Unix(), rate, ethernet, f.Protocol, f.Bytes/rate, f.Samples,
			f.Exporter, f.Input, f.Output, netip.AddrFrom16(f.Source.As16()), netip.AddrFrom16(f.Destination.As16()), f.SourcePort, f.DestinationPort, f.TCPFlags))
	}
	e.do(t, "INSERT INTO flows VALUES "+strings.Join(values, ","))
	store := clickhouse.New(clickhouse.Config{URL: e.url})
	checkSums(t, store, simple, hour)
	checkSamples(t, store, simple, hour)
	checkInterfaces(t, store, all, hour)
	checkStream(t, store, hour, len(all), 0)
	e.do(t, fmt.Sprint("ALTER TABLE flows ADD COLUMN SrcAS UInt32 DEFAULT ", uint32(sourceAS)))
	checkStream(t, store, hour, len(all), sourceAS)
	checkSourceAS(t, store, hour.Add(time.Hour))
	// Repeat the queries with akvorado's table of hourly sums.
	e.do(t, `CREATE TABLE flows_1h0m0s ENGINE = SummingMergeTree((Bytes, Packets)) ORDER BY (TimeReceived, ExporterName, EType, Proto, InIfName, OutIfName, SamplingRate) AS
		SELECT toStartOfHour(f.TimeReceived) AS TimeReceived, ExporterName, EType, Proto, InIfName, OutIfName, SamplingRate, f.Bytes AS Bytes, f.Packets AS Packets FROM flows AS f`)
	checkSums(t, store, simple, hour)
}

// checkInterfaces checks that the samples name the input interface of each of the given flows.
func checkInterfaces(t *testing.T, store flow.Sampler, all []flow.Row, from time.Time) {
	t.Helper()
	everything := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	samples, err := store.Sample(t.Context(), flow.SampleQuery{From: from, To: from.Add(time.Hour), Targets: everything, Limit: flow.MaxSamples, WithInterfaces: true})
	mustSucceed(t, err)
	want, got := map[string]int{}, map[string]int{}
	for _, f := range all {
		want["203.0.113.1 "+f.Exporter+" "+f.Input]++
	}
	for _, in := range samples.Interfaces {
		for _, r := range samples.Records {
			if r.Exporter == in.Exporter && r.Input == in.Index {
				got[fmt.Sprintf("%s %s %s", in.Exporter, in.Router, in.Name)]++
			}
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("records by interface = %v, want %v", got, want)
	}
}

// TestClickHouseCountsTrafficOnce checks that traffic that is sampled twice is counted once, and
// that the result shows which part of an incomplete minute it covers.
func TestClickHouseCountsTrafficOnce(t *testing.T) {
	t.Parallel()
	e := startClickHouse(t)
	e.do(t, `ALTER TABLE flows ADD COLUMN InIfBoundary Enum8('undefined' = 0, 'external' = 1, 'internal' = 2),
		ADD COLUMN FlowDirection Enum8('undefined' = 0, 'ingress' = 1, 'egress' = 2)`)
	from := time.Now().Truncate(time.Minute)
	q := flow.SampleQuery{From: from, To: from.Add(time.Minute), Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}.AsSumQuery()
	for _, tt := range []struct {
		name    string
		streams []string // exporter, boundary, direction and source port of 20 packets each
		want    uint64
	}{
		{"ingress and egress", []string{"'e1', 'external', 'ingress', 1", "'e1', 'external', 'egress', 1"}, 20},
		{"egress only", []string{"'e1', 'external', 'egress', 1"}, 20},
		{"two edges", []string{"'e1', 'external', 'ingress', 1", "'e2', 'external', 'ingress', 1"}, 40},
		{"edge and core with random ports", []string{"'e1', 'external', 'ingress', number", `'o\'core', 'internal', 'ingress', 99 + number`}, 20},
		{"internal only", []string{"'core', 'internal', 'ingress', 1", "'pe', 'internal', 'ingress', 1"}, 20},
		{"unclassified in series", []string{"'e1', 'undefined', 'undefined', 1", "'pe', 'undefined', 'undefined', 1"}, 20},
		{"unclassified in parallel", []string{"'e1', 'external', 'undefined', 1", "'e2', 'undefined', 'undefined', 2"}, 40},
	} {
		e.do(t, "TRUNCATE TABLE flows")
		for _, s := range tt.streams {
			e.do(t, fmt.Sprintf(`INSERT INTO flows (TimeReceived, Packets, Bytes, EType, DstAddr, InIfName, ExporterName, InIfBoundary, FlowDirection, SrcPort)
				SELECT %d + 20 + number, 1, 100, 2048, '::ffff:192.0.2.1', 'ae1', %s FROM numbers(20)`, from.Unix(), s))
		}
		// The flows cover seconds 20 to 39 of the minute, so 20 s are missing and the data ends at
		// 40 s.
		got, err := clickhouse.New(clickhouse.Config{URL: e.url}).Sum(t.Context(), q)
		if err != nil || got.Rows[0].Packets != tt.want || got.Missing != 20*time.Second || got.Until.Sub(from) != 40*time.Second {
			t.Errorf("%s: got %+v, %v; want %d packets in 20 seconds", tt.name, got, err, tt.want)
		}
	}
}

// TestClickHouseGroupsByExporterAndInterfaces checks that flows whose interface names differ only
// in their order are not merged, also if the exporters have no names.
func TestClickHouseGroupsByExporterAndInterfaces(t *testing.T) {
	t.Parallel()
	e := startClickHouse(t)
	now := time.Now()
	e.do(t, fmt.Sprintf(`INSERT INTO flows (TimeReceived, Packets, Bytes, ExporterAddress, ExporterName, InIfName, OutIfName) VALUES
		(%[1]d, 1, 400, '::ffff:203.0.113.1', 'pe1', 'a', 'b'), (%[1]d, 1, 400, '::ffff:203.0.113.1', 'pe1', 'a', 'b'),
		(%[1]d, 1, 300, '::ffff:203.0.113.1', 'pe1', 'b', 'a'), (%[1]d, 1, 200, '::ffff:203.0.113.2', 'pe2', 'a', 'b')`, now.Unix()))
	// check expects three rows, with first and second as the names of the two exporters.
	check := func(first, second string) {
		t.Helper()
		answer, err := clickhouse.New(clickhouse.Config{URL: e.url}).Sum(t.Context(), flow.SumQuery{
			From: now.Add(-time.Minute), To: now.Add(time.Minute), By: []flow.Column{flow.Exporter, flow.Input, flow.Output},
		})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, r := range answer.Rows {
			got = append(got, fmt.Sprintf("%s %s %s %d", r.Exporter, r.Input, r.Output, r.Bytes))
		}
		if want := []string{first + " a b 800", first + " b a 300", second + " a b 200"}; !slices.Equal(got, want) {
			t.Errorf("Sum() rows (exporter, input, output, bytes) = %q, want %q", got, want)
		}
	}
	check("pe1", "pe2")
	e.do(t, "ALTER TABLE flows DROP COLUMN ExporterName")
	check("203.0.113.1", "203.0.113.2")
}

// TestClickHouseForwardingStatus checks that the forwarding status is read from a column of the
// type that akvorado uses. TestClickHouseMatchesInMemoryStore covers a table without that column.
func TestClickHouseForwardingStatus(t *testing.T) {
	t.Parallel()
	e := startClickHouse(t)
	e.do(t, "ALTER TABLE flows ADD COLUMN ForwardingStatus UInt32")
	hour := time.Now().Truncate(time.Hour)
	for status := range forwardingStatuses {
		e.do(t, fmt.Sprintf(`INSERT INTO flows (TimeReceived, Packets, Bytes, EType, DstAddr, SrcPort, ForwardingStatus)
			VALUES (%d, 1, 100, 2048, '::ffff:192.0.2.1', %[2]d, %[2]d)`, hour.Unix()+int64(status), status))
	}
	checkStatuses(t, clickhouse.New(clickhouse.Config{URL: e.url}), hour)
}

// TestClickHouseReportsExportGaps checks that a gap is listed for an exporter that has carried the
// targets' traffic, but not for another one, and that a table without new flows is overdue.
func TestClickHouseReportsExportGaps(t *testing.T) {
	t.Parallel()
	e := startClickHouse(t)
	start := time.Unix(1_800_000_000, 0)
	// Both exporters send one flow a second for 300 s, with a pause from second 100 to 140. Only
	// pe1 carries traffic to the queried target.
	for exporter, destination := range map[string]string{"pe1": "192.0.2.1", "pe2": "192.0.2.2"} {
		e.do(t, fmt.Sprintf(`INSERT INTO flows (TimeReceived, ExporterName, Packets, Bytes, EType, DstAddr)
			SELECT %d + number, '%s', 1, 100, 2048, '::ffff:%s' FROM numbers(300) WHERE number <= 100 OR number >= 140`, start.Unix(), exporter, destination))
	}
	want := []flow.Gap{{Exporter: "pe1", From: start.Add(100 * time.Second), To: start.Add(140 * time.Second)}}
	for now, overdue := range map[time.Duration]bool{305 * time.Second: false, 6 * time.Minute: true} {
		q := flow.SampleQuery{From: start, To: start.Add(now), Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}, Limit: 1, WithGaps: true}
		got, err := clickhouse.New(clickhouse.Config{URL: e.url}).Sample(t.Context(), q)
		mustSucceed(t, err)
		if !slices.Equal(got.Gaps, want) || got.Overdue != overdue {
			t.Errorf("after %s: Gaps = %v, Overdue = %t; want %v and %t", now, got.Gaps, got.Overdue, want, overdue)
		}
	}
}

// TestClickHouseQueriesStayWithinCPUBudget checks that each query over 10 million flows stays
// within a budget of processor time. The budget is a ratio to a query that reads the whole table,
// so that it does not depend on the speed of the machine.
func TestClickHouseQueriesStayWithinCPUBudget(t *testing.T) {
	e := startClickHouse(t)
	end := time.Now().UTC().Truncate(time.Hour)
	const minutes = 120
	// On a 2 GHz Xeon, the slowest query needs 0.4 to 0.5 of a full scan's time. The rest is a
	// margin for noise and for other processors.
	const maxRatio = 0.6
	// Noise only adds time, so the fastest of several rounds counts.
	const rounds = 3
	// The time is measured for the whole process, so a background merge would count toward a query.
	e.do(t, "SYSTEM STOP MERGES flows")
	// This cache would let a repeated query skip the data that did not match the first time.
	e.do(t, "SET use_query_condition_cache = 0")
	// There are 5,000 customers at 20 routers. Every tenth customer sends part of its traffic from
	// its link, which is in one of 22 blocks.
	e.do(t, fmt.Sprintf(`INSERT INTO flows
		WITH cityHash64(number) AS a, cityHash64(a) AS b, a %% 5000 AS customer, b %% 50 = 0 AS attack
		SELECT %d + intDiv(number * %d, 10000000), 1000, 2048, if(attack OR b %% 3 = 0, 17, 6), 60 + a %% 1400, 1,
			IPv4ToIPv6(toUInt32(3405803776 + customer %% 20)), concat('pe', toString(customer %% 20)), concat('xe-0/0/', toString(intDiv(customer, 20))), 'ae0',
			IPv4ToIPv6(toUInt32(if(customer %% 10 = 0 AND b %% 7 = 0, 3323068416 + 2 * customer + 1, 1681915904 + 256 * customer + b %% 256))),
			IPv4ToIPv6(toUInt32(if(attack, 3221226064, b %% 3000000000 + 16777216))), if(attack, 53, 1024 + a %% 60000), [443, 80, 53, 22, 25, 123, 8080, 3478][1 + b %% 8], 16
		FROM numbers(10000000)`, end.Add(-minutes*time.Minute).Unix(), minutes*60))
	store := clickhouse.New(clickhouse.Config{URL: e.url, Transport: e})
	scan := func() { e.do(t, "SELECT sum(cityHash64(*)) FROM flows") }
	var blocks []flowspec.Match
	for i := range 22 {
		blocks = append(blocks, flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{
			flowspec.Source(netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(4 * i), 0}), 22)),
		}})
	}
	parse := func(text string) []flowspec.Match {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		return []flowspec.Match{m}
	}
	for _, row := range []struct {
		name string
		q    flow.SumQuery
		rows int // the minimum number of rows
	}{
		{"who sends from links, by hour", flow.SumQuery{From: end.Add(-2 * time.Hour), To: end, Where: blocks, Step: time.Hour, By: []flow.Column{flow.Time, flow.Source, flow.Exporter, flow.Input}}, 1000},
		{"the same, by service", flow.SumQuery{From: end.Add(-2 * time.Hour), To: end, Where: blocks, By: []flow.Column{
			flow.Source, flow.Exporter, flow.Input, flow.Protocol, flow.SourceService, flow.DestinationService,
		}, Most: 100_000}, 4000},
		{"volume", flow.SumQuery{From: end.Add(-2 * time.Hour), To: end, By: []flow.Column{flow.Exporter, flow.Input}}, 5000},
		{"matches of a rule in ten minutes", flow.SumQuery{
			From: end.Add(-10 * time.Minute), To: end, Where: parse("dst 192.0.2.0/24 proto udp sport 53"), By: []flow.Column{flow.Exporter, flow.Input},
		}, 1000},
		{"ports of a customer", flow.SumQuery{From: end.Add(-2 * time.Hour), To: end, Where: parse("src 100.64.7.0/24"), By: []flow.Column{flow.Protocol, flow.DestinationPort}, Most: 20}, 8},
	} {
		query := func() {
			got, err := store.Sum(t.Context(), row.q)
			if err != nil {
				t.Fatalf("%s: Sum failed: %v", row.name, err)
			}
			if len(got.Rows) < row.rows {
				t.Fatalf("%s: got %d rows, want at least %d", row.name, len(got.Rows), row.rows)
			}
		}
		// The two queries alternate, so that a change in the machine's speed affects both.
		var scanTimes, queryTimes []time.Duration
		for range rounds {
			scanTimes = append(scanTimes, e.cpuTime(scan))
			queryTimes = append(queryTimes, e.cpuTime(query))
		}
		used := slices.Min(queryTimes)
		scanned := slices.Min(scanTimes)
		if used <= 0 || scanned <= 0 {
			t.Fatalf("%s: got %s of CPU time and %s for a full scan, want both to be measured", row.name, used, scanned)
		}
		ratio := used.Seconds() / scanned.Seconds()
		t.Logf("%s: %s of CPU time, %.2f times a full scan", row.name, used, ratio)
		if ratio > maxRatio {
			t.Errorf("%s: got %.2f times the CPU time of a full scan, want at most %.2f", row.name, ratio, maxRatio)
		}
	}
}

// cpuTime returns the processor time that the server uses for the queries that f sends.
func (e *clickHouseServer) cpuTime(f func()) time.Duration {
	before := e.used.Load()
	f()
	return time.Duration(e.used.Load()-before) * time.Microsecond
}

// checkStream checks that a replay gets every flow, in chronological order.
func checkStream(t *testing.T, store *clickhouse.Store, hour time.Time, want int, as uint32) {
	t.Helper()
	reader, err := store.NewReader(t.Context(), hour.Add(-24*time.Hour), hour.Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	var times []time.Time
	err = reader.Stream(t.Context(), reader.From, reader.To, func(at time.Time, f *decode.Flow) bool {
		times = append(times, at)
		return f.Rate == rate && f.SourceAS == as && f.Exporter == netip.MustParseAddr("203.0.113.1")
	})
	if err != nil || len(times) != want || !slices.IsSortedFunc(times, time.Time.Compare) {
		t.Errorf("Stream() passed %d flows, want %d in order; error: %v", len(times), want, err)
	}
}
