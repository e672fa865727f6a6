package collectorhealth

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// portRig is a node with one customer, whose access switch sends counters and no flows.
type portRig struct {
	*Registry
	clock  *clock
	mbps   float64 // the stated capacity
	port   inventory.Port
	poller Poller
}

func newPortRig() *portRig {
	clock := newClock()
	return &portRig{Registry: New(clock.now), clock: clock, mbps: 1000, port: inventory.Port{SFlow: "192.0.2.9", Interface: "7"}}
}

// run lets the given time pass. Every ten seconds, a collector reports load as the port's counters,
// and sampledMbps as the rate in its flow samples.
func (r *portRig) run(t *testing.T, seconds int, load *pb.PortLoad, sampledMbps float64) {
	t.Helper()
	customer := &inventory.Customer{
		ID: "a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")},
		Capacity: flowspec.BytesPerSecond(r.mbps * 1e6 / 8), Ports: []inventory.Port{r.port},
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: r.clock.at}, []policy.Change{&policy.PutDocument{Document: customer}})
	if err != nil {
		t.Fatal(err)
	}
	for range seconds / 10 {
		r.clock.advance(10)
		c := healthyCollector("one")
		if r.port.SFlow != "" {
			c.Exporters = append(c.Exporters, &pb.Exporter{Address: r.port.SFlow, Protocol: "sFlow v5", LastDatagram: ago(50)})
		}
		c.Customers[0].Port = load
		c.Customers[0].SampledBitsPerSecond = new(sampledMbps * 1e6)
		mustReport(t, r.Registry, c)
		r.readPorts(t.Context(), s, r.poller)
	}
}

// portLoad returns the counters of a port with the given speed and load in Mbit/s, and the given
// share of discarded packets.
func portLoad(speedMbps, mbps, discards float64) *pb.PortLoad {
	return &pb.PortLoad{SpeedBitsPerSecond: speedMbps * 1e6, BitsPerSecond: mbps * 1e6, DiscardShare: &discards}
}

// TestPortCountersRaiseWarnings checks which port counters of a 1 Gbit/s customer cause a warning
// about missing counters, a wrong capacity or a wrong sampling rate. No warning may appear in the
// first 170 s, before a finding is confirmed.
func TestPortCountersRaiseWarnings(t *testing.T) {
	// The field sampled is the rate in the flow samples in Mbit/s, and kind is the expected
	// warning, if any.
	for _, row := range []struct {
		name    string
		load    *pb.PortLoad
		sampled float64
		kind    string
	}{
		{"a shaped line on a faster port", portLoad(10_000, 400, 0), 400, ""},
		{"no counters", nil, 400, PortCounters},
		{"stale counters", &pb.PortLoad{Age: durationpb.New(91 * time.Second)}, 400, PortCounters},
		{"a slower port", portLoad(100, 40, 0), 40, Capacity},
		{"one port is down", &pb.PortLoad{SpeedBitsPerSecond: 500e6, PortsDown: 1}, 400, ""},
		{"just above the capacity", portLoad(10_000, 1190, 0), 1190, ""},
		{"well above the capacity", portLoad(10_000, 1230, 0), 1230, Capacity},
		{"a flood fills the line", portLoad(10_000, 840, 0.8), 5000, ""},
		{"the line is full below its capacity", portLoad(10_000, 810, 0.021), 900, Capacity},
		{"22 discards a packet without any flood", portLoad(10_000, 400, 22.0/23), 400, ""},
		{"microbursts", portLoad(10_000, 400, 0.019), 400, ""},
		{"samples show somewhat more", portLoad(1000, 100, 0), 145, ""},
		{"samples show far more", portLoad(1000, 100, 0), 155, SamplingRate},
		{"samples show less", portLoad(1000, 100, 0), 32, ""},
		{"samples show far less", portLoad(1000, 100, 0), 28, SamplingRate},
		{"too little to compare", portLoad(1000, 48, 0), 0, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			r := newPortRig()
			r.run(t, 170, row.load, row.sampled)
			wantSummary(t, r.Registry, OK)
			r.run(t, 150, row.load, row.sampled)
			if row.kind == "" {
				wantSummary(t, r.Registry, OK)
			} else {
				wantSummary(t, r.Registry, Degraded, row.kind+" warning")
			}
			if got := r.PortLoad("a"); (got == nil) != (row.kind == PortCounters) {
				t.Errorf("PortLoad(\"a\") = %v, want nil: %t", got, row.kind == PortCounters)
			}
		})
	}
}

// TestWrongCapacityIsReportedUntilCorrected checks that a warning about a wrong capacity outlasts
// an hour of low traffic, and ends as soon as the configured capacity is corrected.
func TestWrongCapacityIsReportedUntilCorrected(t *testing.T) {
	r := newPortRig()
	r.run(t, 200, portLoad(10_000, 1900, 0), 1900)
	r.run(t, 3600, portLoad(10_000, 100, 0), 100)
	wantSummary(t, r.Registry, Degraded, "capacity warning")
	r.mbps = 2000
	r.run(t, 10, portLoad(10_000, 100, 0), 100)
	wantSummary(t, r.Registry, OK)
}

// fullPortPoller reports a saturated 1 Gbps port that discards a quarter of its packets, once that
// port has been polled.
type fullPortPoller struct{ asked []snmp.Port }

func (f *fullPortPoller) Poll(_ context.Context, ports []snmp.Port) { f.asked = ports }
func (f *fullPortPoller) Close()                                    {}

func (f *fullPortPoller) Load(p snmp.Port, now time.Time) (snmp.Load, string) {
	if len(f.asked) == 0 || f.asked[0] != p {
		return snmp.Load{}, "was not asked"
	}
	return snmp.Load{At: now, Rate: 125e6, Speed: 125e6, Packets: 75_000, Discards: 25_000, HasDiscards: true}, ""
}

// TestPolledPortLoadIsPassedToCollectors checks that a customer with an SNMP port causes a warning
// while the node has no SNMP poller. Once it has one, PolledPorts must return the port's load and
// discards.
func TestPolledPortLoadIsPassedToCollectors(t *testing.T) {
	r := newPortRig()
	r.port = inventory.Port{SNMP: "192.0.2.9", Interface: "7"}
	r.run(t, 200, nil, 0)
	wantSummary(t, r.Registry, Degraded, "port_counters warning")
	r.poller = &fullPortPoller{}
	r.run(t, 20, nil, 0)
	wantSummary(t, r.Registry, OK)
	if got := r.PolledPorts()["a"]; got.GetBitsPerSecond() != 1e9 || got.GetDiscardShare() != 0.25 {
		t.Errorf("PolledPorts()[\"a\"] = %v, want 1 Gbps and a discard share of 0.25", got)
	}
}
