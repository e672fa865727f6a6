package ports

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func at(second uint32) time.Time { return time.Unix(1e9+int64(second), 0) }

// sample returns the counters at the given second of a port that sends 800 Mbit/s and discards a
// fifth of its packets. The uptime, packet and discard counters wrap in the first second.
func sample(index, second uint32) decode.Counters {
	const start = math.MaxUint32 - 5
	return decode.Counters{
		Agent: netip.MustParseAddr("192.0.2.1"), Index: index, Name: map[uint32]string{1: "swp1"}[index], Speed: 1e9, Up: true,
		Sequence: 100 + second, Uptime: start + 1000*second, HasDiscards: true,
		Octets: 1e12 + 98e6*uint64(second), Packets: start + 100_000*second, Discards: start + 25_000*second,
	}
}

func inventory(interfaces ...string) *pb.ListTargetsResponse {
	target := &pb.DetectionTarget{Customer: "a"}
	for _, name := range interfaces {
		target.Ports = append(target.Ports, &pb.CustomerPort{Sflow: "192.0.2.1", Interface: name})
	}
	return &pb.ListTargetsResponse{Targets: []*pb.DetectionTarget{target}}
}

// newMeter returns a Meter for the customer "a" with the given interfaces, and the list to which it
// appends its readings.
func newMeter(interfaces ...string) (*Meter, *[]congestion.Reading) {
	var got []congestion.Reading
	m := New(func(_ string, _ time.Time, reading congestion.Reading) { got = append(got, reading) })
	m.SetInventory(inventory(interfaces...))
	return m, &got
}

// TestMeterYieldsReadingOnlyForUsableCounterPairs checks which pairs of counter samples yield a
// reading, and that the meter recovers after an unusable pair.
func TestMeterYieldsReadingOnlyForUsableCounterPairs(t *testing.T) {
	right := []congestion.Reading{{Speed: 1e9, Load: 800e6, Discards: 0.2, Counted: true}}
	unchanged := func(*decode.Counters) {}
	// The first sample is from second 0. The second is taken at second sent, altered by change, and
	// arrives at second received.
	for _, row := range []struct {
		name           string
		sent, received uint32
		change         func(*decode.Counters)
		want           []congestion.Reading
	}{
		{"counters wrap", 20, 20, unchanged, right},
		{"delayed on the way", 20, 26, unchanged, right},
		{"the uptime stands still", 5, 5, func(c *decode.Counters) { c.Uptime = sample(1, 0).Uptime }, right},
		{"too soon", 3, 3, unchanged, nil},
		{"just in time", 90, 90, unchanged, right},
		{"too late", 91, 91, unchanged, nil},
		{"a duplicate", 0, 8, unchanged, nil},
		{"another sub-agent", 20, 20, func(c *decode.Counters) { c.SubAgent = 1 }, nil},
		{"the agent restarted", 20, 20, func(c *decode.Counters) { c.Sequence = 1 }, nil},
		{"the name has another index", 20, 20, func(c *decode.Counters) { c.Index = 9 }, nil},
		{"octets fell", 20, 20, func(c *decode.Counters) { c.Octets = 5 }, nil},
		{"packets fell", 20, 20, func(c *decode.Counters) { c.Packets = 3e9 }, nil},
		{"discards fell", 20, 20, func(c *decode.Counters) { c.Discards = 3e9 }, nil},
		{"faster than the port", 20, 20, func(c *decode.Counters) { c.Octets += 1e10 }, nil},
		{"no discard counter", 20, 20, func(c *decode.Counters) { c.HasDiscards = false }, []congestion.Reading{{Speed: 1e9, Load: 800e6}}},
		{"down", 20, 20, func(c *decode.Counters) { c.Up = false }, []congestion.Reading{{Load: 800e6}}},
	} {
		m, got := newMeter("swp1")
		m.Add(at(0), sample(1, 0))
		m.SetInventory(inventory("swp1"))
		second := sample(1, row.sent)
		row.change(&second)
		m.Add(at(row.received), second)
		if !slices.Equal(*got, row.want) {
			t.Errorf("%s: readings = %v, want %v", row.name, *got, row.want)
		}
		// Two valid samples must yield a load again, whatever came before.
		m.Add(at(120), sample(1, 120))
		m.Add(at(140), sample(1, 140))
		if load, problem := m.Load("a", at(140)); load.GetBitsPerSecond() != 800e6 {
			t.Errorf("%s: Load after two more valid samples = %v, %q; want 800 Mbit/s", row.name, load, problem)
		}
	}
}

// TestMeterNeedsSamplesFromAllPorts checks that a customer with several ports gets a reading only
// when each port has a new measurement, and that a port listed by both name and index counts once.
func TestMeterNeedsSamplesFromAllPorts(t *testing.T) {
	// The name "swp1" and the index 1 are the same port.
	m, got := newMeter("swp1", "1", "2")
	wantProblem := func(second uint32, want string) {
		t.Helper()
		if load, problem := m.Load("a", at(second)); load != nil || !strings.Contains(problem, want) {
			t.Errorf("second %d: Load = %v, %q; want nil and a problem containing %q", second, load, problem, want)
		}
	}
	m.Add(at(0), sample(1, 0))
	m.Add(at(20), sample(1, 20))
	wantProblem(20, `192.0.2.1 has sent no counter samples for interface "2"`)
	// Port 2 yields two measurements, but port 1 has only one, so there is one reading.
	for _, second := range []uint32{25, 45, 65} {
		m.Add(at(second), sample(2, second))
	}
	if want := []congestion.Reading{{Speed: 2e9, Load: 1600e6, Discards: 0.2, Counted: true}}; !slices.Equal(*got, want) {
		t.Errorf("readings = %v, want %v", *got, want)
	}
	// The last sample of port 1 is now 91 s old.
	wantProblem(111, "has stopped")
}

// TestPolledReadingsDoNotOverlap checks that of the 40-second averages that are polled every 5
// seconds, only those whose intervals do not overlap reach the sink.
func TestPolledReadingsDoNotOverlap(t *testing.T) {
	m, got := newMeter()
	for second := uint32(0); second < 80; second += 5 {
		// The load is the second of the poll, which identifies the readings below.
		load := &pb.PortLoad{BitsPerSecond: float64(second), Interval: durationpb.New(40 * time.Second)}
		m.AddPolled(at(second), map[string]*pb.PortLoad{"a": load, "unknown": load})
	}
	if want := []congestion.Reading{{Load: 0}, {Load: 40}}; !slices.Equal(*got, want) {
		t.Errorf("readings = %v, want %v", *got, want)
	}
}
