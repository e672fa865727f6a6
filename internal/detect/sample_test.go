package detect

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// TestSourceHasTheFamilyOfTheDestination checks that an IPv4-mapped source stays an IPv6 address in
// a flow to an IPv6 destination.
func TestSourceHasTheFamilyOfTheDestination(t *testing.T) {
	for source, destination := range map[string]string{"198.51.100.1": "203.0.113.9", "::ffff:198.51.100.1": "2001:db8::9"} {
		f := decode.Flow{Source: netip.MustParseAddr(source), Destination: netip.MustParseAddr(destination), Packets: 1}
		if s := newSample(&f); s.source() != f.Source {
			t.Errorf("flow to %s: source() = %s, want %s", destination, s.source(), source)
		}
	}
}

// TestOutboundSamplesAreNotInbound checks that an exporter's status counts flows from a customer in
// ForCustomers, but not in Inbound.
func TestOutboundSamplesAreNotInbound(t *testing.T) {
	w := newSimulation(t, "{}")
	w.export = func(f *decode.Flow) {
		f.Source = host.Addr()
		f.Destination = netip.MustParseAddr("20.0.0.1")
	}
	w.play(3, host, espTunnels(2000))
	if e := w.Status().Exporters[0]; e.ForCustomers == 0 || e.Inbound != 0 {
		t.Errorf("after outbound flows only: exporter = %+v, want ForCustomers > 0 and Inbound = 0", e)
	}
	w.export = func(*decode.Flow) {}
	w.play(3, host, espTunnels(2000))
	if e := w.Status().Exporters[0]; e.Inbound == 0 {
		t.Errorf("after inbound flows: exporter = %+v, want Inbound > 0", e)
	}
}

func newSample(f *decode.Flow) (s sample) {
	s.setFromFlow(f)
	return s
}

func TestHasRealisticPSHShare(t *testing.T) {
	// segments returns 1,000 samples, of which the given number have the PSH flag.
	segments := func(pushed int) []*sample {
		plain := &sample{Protocol: 6, TCPFlags: 16, Count: 1, Weight: 1000}
		withPSH := &sample{Protocol: 6, TCPFlags: 24, Count: 1, Weight: 1000}
		return slices.Concat(slices.Repeat([]*sample{plain}, 1000-pushed), slices.Repeat([]*sample{withPSH}, pushed))
	}
	for pushed, want := range map[int]bool{0: false, 1: false, 20: true} {
		if got := hasRealisticPSHShare(segments(pushed)); got != want {
			t.Errorf("hasRealisticPSHShare(%d of 1,000 segments with PSH) = %t, want %t", pushed, got, want)
		}
	}
}
