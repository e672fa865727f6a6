package detect

import (
	"net/netip"
	"slices"
	"testing"
)

// TestGapIsNoticedAmongManyExporters checks that the gap of one of 130 exporters is not hidden by
// the others, and that a zone remembers that exporter across a restart.
func TestGapIsNoticedAmongManyExporters(t *testing.T) {
	const count = 130
	for _, late := range []uint16{0, 64, 129} {
		l := &closedLoop{simulation: newSimulation(t, "learn: 20s")}
		l.usual = nil
		// The exporter with the number late is the only one with flows to host. It falls silent for
		// the last 10 s.
		for second := range 50 {
			for i := range uint16(count) {
				target := prefix("10.1.9.9/32")
				if i == late {
					target = host
				}
				if i != late || second < 40 {
					f := flowOf(new(downloads()).RandomPacket(l.random, target, 1))
					f.Exporter = netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})
					l.Add(l.clock, f)
				}
			}
			l.play(1, host)
		}
		z := l.zonesByPrefix[prefix("10.1.2.0/24")]
		if onTime := l.isOnTimeFor(late, shortWindow); onTime || !z.lacksExporter {
			t.Errorf("exporter %d after 10 s of silence: on time = %t, its zone lacks it = %t; want false, true", late, onTime, z.lacksExporter)
		}
		l.restart(t)
		if got := l.zonesByPrefix[z.prefix].exporters; !slices.Equal(got, exporterSet{late}) {
			t.Errorf("after a restart: the zone's exporters are %v, want only %d", got, late)
		}
	}
}
