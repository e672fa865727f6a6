package congestion_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// probeStats returns the statistics of the pattern echoes, repeated the given number of times. Each
// character is one probe: '.' is a prompt reply, 'd' a delayed one, 'x' a lost probe, 'c' a lost
// control probe, and 'b' means that both are lost.
func probeStats(echoes string, times int) congestion.ProbeStats {
	p := congestion.Probes{SteadyLoss: 0.03}
	for _, c := range strings.Repeat(echoes, times) {
		p.Echoes = append(p.Echoes, congestion.Echo{Lost: c == 'x' || c == 'b', Late: c == 'd', ControlLost: c == 'c' || c == 'b'})
	}
	return p.RecentStats(time.Minute)
}

// portWithReadings returns a Port that has received all readings but the last in calm intervals,
// and then the last one twice during a surge.
func portWithReadings(readings ...congestion.Reading) (p congestion.Port) {
	for i, r := range append(readings, readings[len(readings)-1]) {
		r.Counted = true
		interval := congestion.Calm
		if i >= len(readings)-1 {
			interval = congestion.Surging
		}
		p.Add(r, interval)
	}
	return p
}

// TestAssessDerivesCongestionStateFromEvidence checks the state and the source that Assess derives
// from each combination of evidence. The baseline load is 400 Mbit/s, and the current load is 900
// Mbit/s unless a row sets it.
func TestAssessDerivesCongestionStateFromEvidence(t *testing.T) {
	type w = congestion.Evidence
	// No probe of clean is lost, and 40 % of those of lossy are.
	clean := probeStats(".", 40)
	lossy := probeStats("..x.x", 8)
	steady := congestion.Reading{Load: 4e8, Discards: 0.03}
	// Stated is the capacity in the inventory, Usual is the condition of the baseline traffic, and
	// Carried is a load that the line has carried without harm. Discards is the share of packets
	// that the port discards.
	for name, tt := range map[string]struct {
		witnesses w
		state     congestion.State
		source    congestion.Source
	}{
		"no evidence":                                    {w{}, congestion.Unknown, ""},
		"load below the stated capacity":                 {w{Stated: 1e10}, congestion.Unknown, ""},
		"load above the stated capacity":                 {w{Stated: 5e8}, congestion.Congested, congestion.ByInventory},
		"healthy baseline overrules the stated capacity": {w{Stated: 5e8, Usual: congestion.Well}, congestion.Clear, congestion.ByUsualTraffic},
		"clean probes":                                   {w{Probes: clean}, congestion.Clear, congestion.ByProbes},
		"too few probes":                                 {w{Probes: probeStats(".", 7)}, congestion.Unknown, ""},
		"a link's steady loss":                           {w{Probes: probeStats("...................x", 2)}, congestion.Clear, congestion.ByProbes},
		"bursts":                                         {w{Probes: probeStats("dd...", 8)}, congestion.Clear, congestion.ByProbes},
		"loss alone":                                     {w{Probes: lossy}, congestion.Unknown, ""},
		"loss and delay":                                 {w{Probes: probeStats("ddddx", 8)}, congestion.Congested, congestion.ByProbes},
		"loss and a fall":                                {w{Probes: lossy, Usual: congestion.Fallen}, congestion.Congested, congestion.ByProbes},
		"loss and load":                                  {w{Probes: lossy, Stated: 5e8}, congestion.Congested, congestion.ByProbes},
		"delay alone":                                    {w{Probes: probeStats("d", 40)}, congestion.Unknown, ""},
		"delay under a surge":                            {w{Probes: probeStats("d", 4), Load: 2e9}, congestion.Congested, congestion.ByProbes},
		"no reply":                                       {w{Probes: probeStats("x", 40)}, congestion.Down, congestion.ByProbes},
		"no reply from a working line":                   {w{Probes: probeStats("x", 40), Usual: congestion.Well}, congestion.Clear, congestion.ByUsualTraffic},
		"the node has lost its network":                  {w{Probes: probeStats("b", 40)}, congestion.Unknown, ""},
		"a lossy path to our router":                     {w{Probes: probeStats(".xc.b", 8), Stated: 5e8}, congestion.Congested, congestion.ByInventory},
		"our router polices its replies":                 {w{Probes: probeStats(".c", 20)}, congestion.Unknown, ""},
		"no reply while traffic arrives as usual":        {w{Probes: probeStats("x", 40), TrafficContinues: true}, congestion.Unknown, ""},
		"clean probes beside a fall":                     {w{Probes: clean, Usual: congestion.Fallen}, congestion.Unknown, ""},
		"clean probes beside a collapse":                 {w{Probes: clean, Usual: congestion.Collapsed}, congestion.Congested, congestion.ByUsualTraffic},
		"clean probes beside discards":                   {w{Probes: clean, Port: portWithReadings(congestion.Reading{Discards: 0.1})}, congestion.Congested, congestion.ByCounters},
		"a collapse below a carried load":                {w{Usual: congestion.Collapsed, Carried: 2e9}, congestion.Unknown, ""},
		"measured congestion below a carried load":       {w{Probes: probeStats("ddddx", 8), Carried: 2e9}, congestion.Congested, congestion.ByProbes},
		"a port without discards":                        {w{Port: portWithReadings(congestion.Reading{Load: 9e8})}, congestion.Clear, congestion.ByCounters},
		"a shaper that counts no discards":               {w{Port: portWithReadings(congestion.Reading{Speed: 1e10, Load: 3e8})}, congestion.Unknown, ""},
		"discards from before the event":                 {w{Port: portWithReadings(steady, steady, steady)}, congestion.Unknown, ""},
		"discards that have grown":                       {w{Port: portWithReadings(steady, steady, congestion.Reading{Discards: 0.2})}, congestion.Congested, congestion.ByCounters},
		"22 discards a packet beside healthy traffic":    {w{Port: portWithReadings(congestion.Reading{Load: 9e8, Discards: 22.0 / 23}), Usual: congestion.Well}, congestion.Clear, congestion.ByUsualTraffic},
		"22 discards a packet beside a collapse":         {w{Port: portWithReadings(congestion.Reading{Load: 9e8, Discards: 22.0 / 23}), Usual: congestion.Collapsed}, congestion.Congested, congestion.ByCounters},
		"22 discards a packet under a matching load":     {w{Port: portWithReadings(congestion.Reading{Load: 9e8, Discards: 22.0 / 23}), Usual: congestion.Well, Load: 2e10}, congestion.Congested, congestion.ByCounters},
		"a port at its speed":                            {w{Port: portWithReadings(congestion.Reading{Speed: 5e8, Load: 5e8})}, congestion.Congested, congestion.ByCounters},
		"a speed that a load has disproved":              {w{Port: portWithReadings(congestion.Reading{Speed: 1e8, Load: 3e8}, congestion.Reading{Speed: 1e8, Load: 1e8})}, congestion.Unknown, ""},
		"a backup carries the traffic":                   {w{Port: portWithReadings(congestion.Reading{Down: true}), Usual: congestion.Well}, congestion.Clear, congestion.ByUsualTraffic},
		"the backup is flooded":                          {w{Port: portWithReadings(congestion.Reading{Down: true}), Usual: congestion.Collapsed}, congestion.Congested, congestion.ByUsualTraffic},
		"the customer blocks ICMP":                       {w{Probes: probeStats("x", 40), Port: portWithReadings(congestion.Reading{Load: 9e8})}, congestion.Unknown, ""},
		"clean probes beside a surge and a fall":         {w{Probes: clean, Usual: congestion.Fallen, Load: 2e9}, congestion.Congested, congestion.ByUsualTraffic},
		"a port that is down":                            {w{Port: portWithReadings(congestion.Reading{Down: true})}, congestion.Down, congestion.ByCounters},
	} {
		tt.witnesses.UsualLoad = 4e8
		tt.witnesses.Load = max(tt.witnesses.Load, 9e8)
		if got := congestion.Assess(tt.witnesses); got.State != tt.state || got.Source != tt.source {
			t.Errorf("%s: Assess() = %s by %q, want %s by %q", name, got.State, got.Source, tt.state, tt.source)
		}
	}
}

// TestCapacityComesFromMostReliableSource checks that each more reliable source of the capacity
// overrides the previous ones: port speed, inventory, an earlier measurement, and a saturated port.
func TestCapacityComesFromMostReliableSource(t *testing.T) {
	var w congestion.Evidence
	// want checks the capacity, and its source, that Assess derives from the evidence so far.
	want := func(bits float64, source congestion.Source) {
		t.Helper()
		if got := congestion.Assess(w).Capacity; got != (congestion.Capacity{Bits: bits, Source: source}) {
			t.Errorf("Capacity = %v, want %v by %q", got, bits, source)
		}
	}
	want(0, "")
	w.Port = portWithReadings(congestion.Reading{Speed: 1000})
	want(1000, congestion.ByPortSpeed)
	w.Stated = 500
	want(500, congestion.ByInventory)
	w.Measured = congestion.Capacity{Bits: 300, Source: congestion.ByProbes}
	want(300, congestion.ByProbes)
	w.Port = portWithReadings(congestion.Reading{Speed: 1000, Load: 200, Discards: 0.3})
	want(200, congestion.ByCounters)
}

// TestPortKeepsSaturatedRateDuringSurge checks that the saturated load is kept when a rate limit
// ends the congestion, and is cleared when the port's speed changes, it carries more, or the surge
// ends.
func TestPortKeepsSaturatedRateDuringSurge(t *testing.T) {
	for name, tt := range map[string]struct {
		speed, load float64
		interval    congestion.Interval
		want        float64
	}{
		"a limit ends the congestion":    {1000, 190, congestion.Surging, 200},
		"a member of the bundle returns": {2000, 190, congestion.Surging, 0},
		"the port carries more":          {1000, 230, congestion.Surging, 0},
		"the surge has ended":            {1000, 50, congestion.Mixed, 0},
	} {
		// The port has a speed of 1000 but discards packets at a load of 200, so it is saturated at
		// 200. The row describes the next reading.
		p := portWithReadings(congestion.Reading{Speed: 1000, Load: 200, Discards: 0.3})
		p.Add(congestion.Reading{Speed: tt.speed, Load: tt.load}, tt.interval)
		if p.Saturated != tt.want {
			t.Errorf("%s: Saturated = %v, want %v", name, p.Saturated, tt.want)
		}
	}
}

// TestStrongerEvidenceBlamesMoreTrafficKinds checks which kinds of traffic are held responsible for
// harm. Stronger evidence blames more kinds, beginning with the most hostile.
func TestStrongerEvidenceBlamesMoreTrafficKinds(t *testing.T) {
	all := []congestion.Traffic{congestion.Spoofed, congestion.Unresponsive, congestion.Bots, congestion.Crowd, congestion.Tunnel, congestion.Stream, congestion.Transfer}
	queue := probeStats("dddddddddx", 4)
	for name, tt := range map[string]struct {
		congestion.Evidence
		blamed int // number of leading elements of all that are blamed
	}{
		"a clear line":                    {congestion.Evidence{Probes: probeStats(".", 40), Load: 2e9}, 0},
		"a busy router":                   {congestion.Evidence{Probes: probeStats(".x", 20), Load: 2e9}, 1},
		"a full outbound direction":       {congestion.Evidence{Probes: queue, Load: 8e8, Usual: congestion.Well}, 2},
		"a burst":                         {congestion.Evidence{Probes: queue, Load: 2e9, Brief: true}, 3},
		"a lasting queue":                 {congestion.Evidence{Probes: queue, Load: 2e9}, 4},
		"most probes are lost":            {congestion.Evidence{Probes: probeStats("dxxx", 10), Load: 2e9}, 6},
		"60% of the probes are lost":      {congestion.Evidence{Probes: probeStats("ddxxx", 8), Load: 2e9}, 5},
		"a busy router on a healthy line": {congestion.Evidence{Probes: probeStats(".x", 20), Load: 2e9, Usual: congestion.Well}, 0},
		"60% are lost beside a collapse":  {congestion.Evidence{Probes: probeStats("ddxxx", 8), Load: 2e9, Usual: congestion.Collapsed}, 5},
	} {
		tt.UsualLoad = 4e8
		account := congestion.Assess(tt.Evidence)
		got := slices.DeleteFunc(slices.Clone(all), func(kind congestion.Traffic) bool { return !account.Blames(kind) })
		if !slices.Equal(got, all[:tt.blamed]) {
			t.Errorf("%s: Blames is true for %v, want %v", name, got, all[:tt.blamed])
		}
	}
}

func TestLoadImpliesStallsOnlyWithoutBetterEvidence(t *testing.T) {
	for name, tt := range map[string]struct {
		line           congestion.Assessment
		load, capacity float64
		want           bool
	}{
		"a clear overload":    {load: 1.3e9, capacity: 1e9, want: true},
		"a slight overload":   {load: 1.1e9, capacity: 1e9},
		"an unknown capacity": {load: 1.3e9},
		"clean probes":        {line: congestion.Assessment{Probes: congestion.ProbeStats{Clean: true}}, load: 1.3e9, capacity: 1e9},
		"port counters":       {line: congestion.Assessment{Source: congestion.ByCounters}, load: 1.3e9, capacity: 1e9},
	} {
		if got := tt.line.LoadMayStallConnections(tt.load, tt.capacity); got != tt.want {
			t.Errorf("%s: LoadMayStallConnections(%g, %g) = %t, want %t", name, tt.load, tt.capacity, got, tt.want)
		}
	}
}
