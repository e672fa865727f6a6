package nfdump

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// minute returns the time n minutes after noon.
func minute(n int) time.Time { return time.Date(2024, 12, 21, 12, n, 0, 0, time.UTC) }

// victimQuery returns a query for the traffic to the victim between two minutes after noon.
func victimQuery(from, to int) flow.SampleQuery {
	return flow.SampleQuery{From: minute(from), To: minute(to), Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}, Limit: 10}
}

func pack(values ...any) (b []byte) {
	for _, v := range values {
		var err error
		if b, err = binary.Append(b, binary.NativeEndian, v); err != nil {
			panic(err)
		}
	}
	return b
}

func element(kind uint16, values ...any) []byte {
	body := pack(values...)
	return pack(kind, uint16(4+len(body)), body)
}

// testFlow describes a record of 10 sampled SYNs of 100 bytes to the victim, from exporter 2 at
// 1:1000.
type testFlow struct {
	port             uint16
	input            uint32
	egress, unscaled bool
	received         time.Time
}

// encodeFile returns an nfcapd file with the given flows. A compression of 0 means none.
func encodeFile(compression uint8, flows ...testFlow) []byte {
	var b []byte
	for _, f := range flows {
		flags := uint8(2)
		if f.unscaled {
			flags = 0
		}
		b = append(b, element(flowRecord, []uint16{3, 0, 2}, flags, uint8(10),
			element(genericExtension, []int64{0, 0, f.received.UnixMilli(), 1e4, 1e6}, f.port, uint16(443), []byte{6, 2, 0, 46 << 2}),
			element(ipv4Extension, []uint32{0xc6336401, 0xc0000201}), element(miscExtension, f.input, [6]byte{}, f.egress, [5]byte{}))...)
	}
	b = append(b, element(samplerRecord, uint16(2), [10]byte{}, []uint32{1, 999})...)
	if compression == zstdCompressed {
		b = zstd.EncodeTo(nil, b)
	}
	return pack([]uint16{magic, layoutVersion}, [12]byte{}, compression, [19]byte{}, []uint32{1, uint32(len(flows) + 1), uint32(len(b))}, []uint16{dataBlock, 0}, b)
}

// newTestStore writes the files to a temporary directory and returns a Store for them. The first
// element of each name is the router's directory.
func newTestStore(t testing.TB, files map[string][]byte) *Store {
	t.Helper()
	top, cfg := t.TempDir(), Config{Zone: time.UTC}
	for name, content := range files {
		path := filepath.Join(top, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600), os.Chtimes(path, minute(60), minute(60))); err != nil {
			t.Fatal(err)
		}
		if dir := filepath.Join(top, strings.Split(name, "/")[0]); !slices.Contains(cfg.Directories, dir) {
			cfg.Directories = append(cfg.Directories, dir)
		}
	}
	return New(cfg)
}

// TestSumTotalsNfcapdFiles checks the result of Sum for various sets of nfcapd files, including
// traffic that is sampled twice, periods that cover files only in part, gaps, and each directory
// layout.
func TestSumTotalsNfcapdFiles(t *testing.T) {
	t.Parallel()
	// The files pe and edge are from two routers and begin at minute 0. The file next follows pe at
	// minute 5.
	const pe, edge, next = "pe/nfcapd.202412211200", "edge/nfcapd.202412211200", "pe/nfcapd.202412211205"
	type files = map[string][]byte
	in, out := testFlow{input: 1}, testFlow{input: 1, egress: true}
	one := encodeFile(0, in)
	// samples returns the row for n sampled packets. The file one has a single record with 10.
	samples := func(n uint64) []flow.Row {
		return []flow.Row{{Packets: 1000 * n, Bytes: 100_000 * n, Samples: n, Rate: 1000}}
	}
	// The fields from and to give the queried period in minutes after noon.
	for _, tt := range []struct {
		name     string
		files    files
		from, to int
		want     flow.SumResult
	}{
		{"packets, not records", files{pe: one}, 0, 5, flow.SumResult{Rows: samples(10)}},
		{"zstd", files{pe: encodeFile(zstdCompressed, in)}, 0, 5, flow.SumResult{Rows: samples(10)}},
		{"before the sampling rate is known", files{pe: encodeFile(0, testFlow{unscaled: true})}, 0, 5, flow.SumResult{Rows: []flow.Row{{Packets: 1e4, Bytes: 1e6, Samples: 1e4}}}},
		{"ingress and egress", files{pe: encodeFile(0, out, in)}, 0, 5, flow.SumResult{Rows: samples(10), Duplicates: []string{"pe"}}},
		{"egress only", files{pe: encodeFile(0, out, testFlow{input: 2})}, 0, 5, flow.SumResult{Rows: samples(20)}},
		{"routers in series", files{pe: one, edge: one}, 0, 5, flow.SumResult{Rows: samples(10), Duplicates: []string{"pe"}}},
		{"routers in parallel", files{pe: one, edge: encodeFile(0, testFlow{port: 9})}, 0, 5, flow.SumResult{Rows: samples(20)}},
		{"by time of receipt", files{pe: encodeFile(0, testFlow{received: minute(1)}, testFlow{received: minute(4)})}, 4, 5, flow.SumResult{Rows: samples(10)}},
		{"parts of files", files{pe: one, next: one}, 3, 6, flow.SumResult{Rows: samples(6), Spread: 5 * time.Minute}},
		{"first file after a pause", files{"pe/nfcapd.202412211100": one, pe: one}, 0, 6, flow.SumResult{Rows: samples(1), Spread: time.Hour}},
		{"nfcapd started late", files{pe: one, next: one}, -5, 10, flow.SumResult{Rows: samples(20), Missing: 5 * time.Minute}},
		{"nfcapd started within a file", files{pe: encodeFile(0, testFlow{received: minute(3)})}, 0, 5, flow.SumResult{Rows: samples(10), Missing: 3 * time.Minute}},
		{"a router lags", files{pe: one, next: one, edge: encodeFile(0)}, 0, 10, flow.SumResult{Rows: samples(10), Until: minute(5)}},
		{"a damaged file of another time", files{pe: one, next: one[:50]}, 0, 5, flow.SumResult{Rows: samples(10)}},
		{"names with seconds", files{"pe/x/nfcapd.20241221120000": one, "pe/x/nfcapd.20241221120030": one, "pe/nfcapd.current.1": nil}, 0, 1, flow.SumResult{Rows: samples(20)}},
		{"subdirectories", files{
			pe: one, "pe/2024/12/21/12/nfcapd.202412211201": one, "pe/2024/51/6/nfcapd.202412211202": one,
			"pe/2024/356/nfcapd.202412211203": one, "pe/2024-12-21/nfcapd.202412211204": one,
		}, 0, 5, flow.SumResult{Rows: samples(50)}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got, err := newTestStore(t, tt.files).Sum(t.Context(), victimQuery(tt.from, tt.to).AsSumQuery())
			if diff := cmp.Diff(&tt.want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); err != nil || diff != "" {
				t.Errorf("Sum (error: %v) (-want +got):\n%s", err, diff)
			}
		})
	}
}

// TestSumAppliesWhereFilter checks that Sum counts a flow only if it meets the query's FlowSpec
// match, and reports a fragment condition as unknown.
func TestSumAppliesWhereFilter(t *testing.T) {
	t.Parallel()
	s := newTestStore(t, map[string][]byte{"pe/nfcapd.202412211200": encodeFile(0, testFlow{})})
	for text, want := range map[string]int{ // number of minutes with matching traffic
		"ipv4 dscp 46": 5, "ipv4 dscp 0": 0, "ipv4 tcp-flags syn&!ack": 5, "ipv4 tcp-flags ack": 0, "ipv4 frag is-fragment": 0, "src 0.0.0.0/0": 5, "dst ::/0": 0,
	} {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		a, err := s.Sum(t.Context(), flow.SumQuery{From: minute(0), To: minute(5), Where: []flowspec.Match{m}, By: []flow.Column{flow.Time}, Step: time.Minute})
		if err != nil || len(a.Rows) != want || (len(a.Unknown) > 0) != strings.Contains(text, "frag") {
			t.Errorf("Sum(%s) = %+v, %v; want %d rows, and unknown fields only for frag", text, a, err, want)
		}
	}
}

// TestSumAndCheckReportErrors checks Sum's errors for an empty or truncated file, a cancelled
// context, a wrong time zone and a missing directory. It also checks that Check tolerates a missing
// nfdump program, but not one that fails or does not confirm the flow count.
func TestSumAndCheckReportErrors(t *testing.T) {
	t.Parallel()
	// The three files have no flows, and the second is truncated.
	s := newTestStore(t, map[string][]byte{"pe/nfcapd.202412211200": encodeFile(0), "pe/nfcapd.202412211205": encodeFile(0)[:60], "pe/nfcapd.202412211210": encodeFile(0)})
	// expect checks that Sum fails for the five minutes from the given one, with an error that
	// contains want.
	expect := func(ctx context.Context, from int, want string) {
		t.Helper()
		if _, err := s.Sum(ctx, victimQuery(from, from+5).AsSumQuery()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Sum from minute %d: error = %v, want one containing %q", from, err, want)
		}
	}
	expect(t.Context(), 0, "nfcapd wrote no flows")
	expect(t.Context(), 5, `1205": it is truncated`)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	expect(ctx, 0, "canceled")
	for program, ok := range map[string]bool{"nfdump-that-nobody-has": true, "false": false, "true": false} {
		s.cfg.Program = program
		if err := s.Check(t.Context(), minute(15)); (err == nil) != ok {
			t.Errorf("Check with program %q = %v, want success = %t", program, err, ok)
		}
	}
	s.cfg.Zone = time.FixedZone("west", -5*3600)
	expect(t.Context(), 0, "time_zone")
	s.cfg.Directories[0] += "x"
	expect(t.Context(), 0, "cannot read the flows in")
}

// FuzzDecode checks that decoding never panics, and that a valid file fails to decode without its
// last byte.
func FuzzDecode(f *testing.F) {
	for compression := range uint8(zstdCompressed + 1) {
		f.Add(encodeFile(compression, testFlow{}))
	}
	d := newDecoder()
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		if _, err := d.decode(r, func(*record) {}); err != nil {
			return
		}
		if _, err := d.decode(bytes.NewReader(b[:len(b)-r.Len()-1]), func(*record) {}); err == nil {
			t.Error("decode of a file without its last byte succeeded, want an error")
		}
	})
}

// BenchmarkSum reads a million flows from ten minutes of 20 routers. None of them matches the
// queried address.
func BenchmarkSum(b *testing.B) {
	files, content := map[string][]byte{}, encodeFile(0, make([]testFlow, 25_000)...)
	for i := range 40 {
		files[fmt.Sprintf("pe%d/nfcapd.2024122112%02d", i/2, i%2*5)] = content
	}
	s, q := newTestStore(b, files), victimQuery(0, 10)
	q.Targets[0] = netip.MustParsePrefix("192.0.2.2/32")
	for b.Loop() {
		if _, err := s.Sum(b.Context(), q.AsSumQuery()); err != nil {
			b.Fatal(err)
		}
	}
}

// TestSampleReportsExportGaps checks that a router's pause is listed as a gap, and that the store is
// overdue only once nfcapd has missed a rotation.
func TestSampleReportsExportGaps(t *testing.T) {
	files := map[string][]byte{}
	pauseFrom := minute(3)
	pauseTo := pauseFrom.Add(40 * time.Second)
	for _, start := range []int{0, 5} {
		var flows []testFlow
		for at := minute(start); at.Before(minute(start + 5)); at = at.Add(time.Second) {
			if !at.After(pauseFrom) || !at.Before(pauseTo) {
				flows = append(flows, testFlow{received: at})
			}
		}
		files["pe1/nfcapd."+minute(start).Format("200601021504")] = encodeFile(0, flows...)
	}
	store := newTestStore(t, files)
	// The files end at minute 10, so the next one is due at minute 15.
	for now, overdue := range map[int]bool{15: false, 16: true} {
		q := victimQuery(0, now)
		q.WithGaps = true
		got, err := store.Sample(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Gaps) != 1 || !got.Gaps[0].From.Equal(pauseFrom) || !got.Gaps[0].To.Equal(pauseTo) || got.Overdue != overdue {
			t.Errorf("at minute %d: Gaps = %v, Overdue = %t; want one gap from %s to %s, and %t", now, got.Gaps, got.Overdue, pauseFrom, pauseTo, overdue)
		}
	}
}
