package clickhouse

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const streamedLine = "::ffff:192.0.2.1\t::ffff:198.51.100.1\t::ffff:203.0.113.7\t1797854400\t6\t0\t443\t5000\t2\t3000\t1000\t0\t128\t7\t1\t64500\n"

// TestStreamFailsOnTruncatedResponse checks that Stream delivers the flow of a complete line, and
// returns an error if a partial line or a server exception follows.
func TestStreamFailsOnTruncatedResponse(t *testing.T) {
	want := decode.Flow{
		Exporter: netip.MustParseAddr("192.0.2.1"), Source: netip.MustParseAddr("198.51.100.1"), Destination: netip.MustParseAddr("203.0.113.7"),
		Protocol: 6, SourcePort: 443, DestinationPort: 5000, Packets: 2, Bytes: 3000, Rate: 1000, Input: 7, Egress: true, Dropped: true,
		Unknown: missingfields.TCPFlags, SourceAS: 64500,
	}
	for _, tail := range []string{"", streamedLine[:40], "Code: 241. DB::Exception: Memory limit exceeded\n"} {
		reader := &Reader{store: newTestStore(t, &fakeServer{answer: respondWith(streamedLine + tail)})}
		count := 0
		err := reader.Stream(t.Context(), hourQuery.From, hourQuery.To, func(at time.Time, f *decode.Flow) bool {
			count++
			if *f != want || !at.Equal(noon) {
				t.Errorf("response ending in %q: Stream() yielded %+v at %s, want %+v at %s", tail, *f, at, want, noon)
			}
			return true
		})
		if count != 1 || (err == nil) != (tail == "") {
			t.Errorf("response ending in %q: got %d flows and error %v, want 1 flow and error = %t", tail, count, err, tail != "")
		}
	}
}

// TestParseLineKeepsMappedSourceInIPv6Flow checks that an IPv4-mapped source address is not
// converted to IPv4 if the flow's destination is IPv6.
func TestParseLineKeepsMappedSourceInIPv6Flow(t *testing.T) {
	var f decode.Flow
	_, err := new(Reader).parseLine(strings.Replace(strings.TrimSpace(streamedLine), "::ffff:203.0.113.7", "2001:db8::7", 1), &f)
	if want := netip.MustParseAddr("::ffff:198.51.100.1"); err != nil || f.Source != want {
		t.Errorf("parseLine: Source = %s, error %v; want %s, nil", f.Source, err, want)
	}
}

// FuzzStream checks that every flow that is read from an arbitrary response has a valid source and
// destination address.
func FuzzStream(f *testing.F) {
	f.Add(streamedLine)
	f.Fuzz(func(t *testing.T, answer string) {
		_ = new(Reader).readLines(strings.NewReader(answer), func(_ time.Time, f *decode.Flow) bool {
			if !f.Source.IsValid() || !f.Destination.IsValid() {
				t.Errorf("got flow %+v, want a valid source and destination", f)
			}
			return true
		})
	})
}
