package decode_test

import (
	"encoding/hex"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const counterDatagram = "00000005 00000001 c0000201 00000003 00000001 00002710 00000001" + // agent, sub-agent 3, up 10 s, one sample
	"00000002 00000080 00000009 00000207 00000002" + // counters_sample 9 of ifIndex 519, two records
	"00000001 00000058 00000207 00000006 00000002540be400 00000001 00000003" + // if_counters: Ethernet, 10 Gbit/s, full duplex, up
	"0000000000000011 00000012 00000013 00000014 00000015 00000016 00000017" + // inbound
	"0000010000000000 00000400 00000020 00000001 00000055 00000066 00000000" + // octets, three kinds of packets, discards, errors
	"000003ed 0000000c 00000005 7377703132000000" // port_name swp12

// counterBytes returns counterDatagram in binary, with the first occurrence of old replaced.
func counterBytes(t testing.TB, old, replacement string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(strings.Replace(counterDatagram, old, replacement, 1), " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func decodeCounters(b []byte) (got []decode.Counters, err error) {
	cfg := decode.Config{Memory: 64 << 10, Counters: func(_ time.Time, c decode.Counters) { got = append(got, c) }}
	_, err = decode.New(cfg, slog.New(slog.DiscardHandler), func(*decode.Flow) {}).Decode(router, noon, b)
	return got, err
}

// TestDecodeSFlowInterfaceCounters checks the counters that are decoded from variations of one
// sFlow counter sample. Each row replaces some hex digits of counterDatagram.
func TestDecodeSFlowInterfaceCounters(t *testing.T) {
	for _, row := range []struct {
		name, old, replacement string
		change                 func(*decode.Counters) // nil if no counters are delivered
		fails                  bool
	}{
		{"compact", "", "", func(*decode.Counters) {}, false},
		{"expanded", "00000002 00000080 00000009", "00000004 00000084 00000009 00000000", func(*decode.Counters) {}, false},
		{"down", "e400 00000001 00000003", "e400 00000001 00000001", func(c *decode.Counters) { c.Up = false }, false},
		{"an interface of type other, such as a SAP, has no speed", "00000006", "00000001", func(c *decode.Counters) { c.Speed = 0 }, false},
		{"a name longer than its record", "00000005 7377", "00000009 7377", func(c *decode.Counters) { c.Name = "" }, false},
		{"no discard counter", "00000055", "ffffffff", func(c *decode.Counters) {
			c.Discards = 1<<32 - 1
			c.HasDiscards = false
		}, false},
		{"no octet counter", "0000010000000000", "ffffffffffffffff", nil, false},
		{"a vendor's record", "00000001 00000058", "00009001 00000058", nil, false},
		{"records are missing", "00000207 00000002", "00000207 ffffffff", nil, true},
	} {
		var want []decode.Counters
		if row.change != nil {
			want = append(want, decode.Counters{
				Agent: netip.MustParseAddr("192.0.2.1"), SubAgent: 3, Sequence: 9, Uptime: 10_000, Index: 519, Name: "swp12",
				Speed: 10e9, Up: true, Octets: 1 << 40, Packets: 0x421, Discards: 0x55, HasDiscards: true,
			})
			row.change(&want[0])
		}
		got, err := decodeCounters(counterBytes(t, row.old, row.replacement))
		if !slices.Equal(got, want) || (err != nil) != row.fails {
			t.Errorf("%s: decoded counters = %+v, %v; want %+v and error = %t", row.name, got, err, want, row.fails)
		}
	}
}

// FuzzCounterSamples checks that an arbitrary datagram yields no more counter samples than fit into
// it, and no interface name longer than 64 bytes.
func FuzzCounterSamples(f *testing.F) {
	f.Add(counterBytes(f, "", ""))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, _ := decodeCounters(b)
		longName := slices.ContainsFunc(got, func(c decode.Counters) bool { return len(c.Name) > 64 })
		if longName || 88*len(got) > len(b) {
			t.Errorf("%d bytes decode to %+v, want at most one sample per 88 bytes and names of at most 64 bytes", len(b), got)
		}
	})
}
