package line_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/line"
)

// signs evaluates echoes that are written as: . prompt, d delayed, x lost, c only the control lost, b both lost.
func signs(echoes string, times int) line.Signs {
	p := line.Probes{SteadyLoss: 0.03}
	for _, c := range strings.Repeat(echoes, times) {
		p.Echoes = append(p.Echoes, line.Echo{Lost: c == 'x' || c == 'b', Late: c == 'd', ControlLost: c == 'c' || c == 'b'})
	}
	return p.Last(time.Minute)
}

// port takes calm readings, and then the last one twice during an event.
func port(readings ...line.Reading) (p line.Port) {
	for i, r := range append(readings, readings[len(readings)-1]) {
		r.Counted = true
		interval := line.Calm
		if i >= len(readings)-1 {
			interval = line.Surging
		}
		p.Add(r, interval)
	}
	return p
}

// The usual load is 400 Mbit/s, and the present one 900 unless a row states it.
func TestJudge(t *testing.T) {
	type w = line.Witnesses
	clean := signs(".", 40)
	lossy := signs("..x.x", 8)
	steady := line.Reading{Load: 4e8, Discards: 0.03}
	for name, tt := range map[string]struct {
		witnesses w
		state     line.State
		source    line.Source
	}{
		"no witness":                             {w{}, line.Unknown, ""},
		"a stated capacity proves no room":       {w{Stated: 1e10}, line.Unknown, ""},
		"a load above it":                        {w{Stated: 5e8}, line.Congested, line.ByInventory},
		"the usual traffic outranks it":          {w{Stated: 5e8, Usual: line.Well}, line.Clear, line.ByUsualTraffic},
		"clean probes":                           {w{Probes: clean}, line.Clear, line.ByProbes},
		"too few of them":                        {w{Probes: signs(".", 7)}, line.Unknown, ""},
		"a link's steady loss":                   {w{Probes: signs("...................x", 2)}, line.Clear, line.ByProbes},
		"bursts":                                 {w{Probes: signs("dd...", 8)}, line.Clear, line.ByProbes},
		"loss alone":                             {w{Probes: lossy}, line.Unknown, ""},
		"loss and delay":                         {w{Probes: signs("ddddx", 8)}, line.Congested, line.ByProbes},
		"loss and a fall":                        {w{Probes: lossy, Usual: line.Fallen}, line.Congested, line.ByProbes},
		"loss and load":                          {w{Probes: lossy, Stated: 5e8}, line.Congested, line.ByProbes},
		"delay alone":                            {w{Probes: signs("d", 40)}, line.Unknown, ""},
		"delay under a surge":                    {w{Probes: signs("d", 4), Load: 2e9}, line.Congested, line.ByProbes},
		"no reply":                               {w{Probes: signs("x", 40)}, line.Down, line.ByProbes},
		"no reply from a working line":           {w{Probes: signs("x", 40), Usual: line.Well}, line.Clear, line.ByUsualTraffic},
		"the node has lost its network":          {w{Probes: signs("b", 40)}, line.Unknown, ""},
		"a lossy path to our router":             {w{Probes: signs(".xc.b", 8), Stated: 5e8}, line.Congested, line.ByInventory},
		"our router polices its replies":         {w{Probes: signs(".c", 20)}, line.Clear, line.ByProbes},
		"clean probes beside a fall":             {w{Probes: clean, Usual: line.Fallen}, line.Unknown, ""},
		"clean probes beside a collapse":         {w{Probes: clean, Usual: line.Collapsed}, line.Congested, line.ByUsualTraffic},
		"clean probes beside discards":           {w{Probes: clean, Port: port(line.Reading{Discards: 0.1})}, line.Congested, line.ByCounters},
		"a collapse below a carried load":        {w{Usual: line.Collapsed, Carried: 2e9}, line.Unknown, ""},
		"measured congestion below it":           {w{Probes: signs("ddddx", 8), Carried: 2e9}, line.Congested, line.ByProbes},
		"a port that sends all":                  {w{Port: port(line.Reading{Load: 9e8})}, line.Clear, line.ByCounters},
		"a shaper that counts no discards":       {w{Port: port(line.Reading{Speed: 1e10, Load: 3e8})}, line.Unknown, ""},
		"discards from before the event":         {w{Port: port(steady, steady, steady)}, line.Unknown, ""},
		"discards that have grown":               {w{Port: port(steady, steady, line.Reading{Discards: 0.2})}, line.Congested, line.ByCounters},
		"a port at its speed":                    {w{Port: port(line.Reading{Speed: 5e8, Load: 5e8})}, line.Congested, line.ByCounters},
		"a speed that a load has disproved":      {w{Port: port(line.Reading{Speed: 1e8, Load: 3e8}, line.Reading{Speed: 1e8, Load: 1e8})}, line.Unknown, ""},
		"a backup carries the traffic":           {w{Port: port(line.Reading{Down: true}), Usual: line.Well}, line.Clear, line.ByUsualTraffic},
		"the backup is flooded":                  {w{Port: port(line.Reading{Down: true}), Usual: line.Collapsed}, line.Congested, line.ByUsualTraffic},
		"the customer blocks ICMP":               {w{Probes: signs("x", 40), Port: port(line.Reading{Load: 9e8})}, line.Unknown, ""},
		"clean probes beside a surge and a fall": {w{Probes: clean, Usual: line.Fallen, Load: 2e9}, line.Congested, line.ByUsualTraffic},
		"a port that is down":                    {w{Port: port(line.Reading{Down: true})}, line.Down, line.ByCounters},
	} {
		tt.witnesses.UsualLoad = 4e8
		tt.witnesses.Load = max(tt.witnesses.Load, 9e8)
		if got := line.Judge(tt.witnesses); got.State != tt.state || got.Source != tt.source {
			t.Errorf("%s: %s by %q, want %s by %q", name, got.State, got.Source, tt.state, tt.source)
		}
	}
}

func TestCapacityByItsBestSource(t *testing.T) {
	var w line.Witnesses
	want := func(bits float64, source line.Source) {
		t.Helper()
		if got := line.Judge(w).Capacity; got != (line.Capacity{Bits: bits, Source: source}) {
			t.Errorf("got %v, want %v by %q", got, bits, source)
		}
	}
	want(0, "")
	w.Port = port(line.Reading{Speed: 1000})
	want(1000, line.ByPortSpeed)
	w.Stated = 500
	want(500, line.ByInventory)
	w.Measured = line.Capacity{Bits: 300, Source: line.ByProbes}
	want(300, line.ByProbes)
	w.Port = port(line.Reading{Speed: 1000, Load: 200, Discards: 0.3})
	want(200, line.ByCounters)
}

func TestPortRemembersItsShaperWhileTheExcessLasts(t *testing.T) {
	for name, tt := range map[string]struct {
		speed, load float64
		interval    line.Interval
		want        float64
	}{
		"a limit ends the congestion":    {1000, 190, line.Surging, 200},
		"a member of the bundle returns": {2000, 190, line.Surging, 0},
		"the port carries more":          {1000, 230, line.Surging, 0},
		"the excess is over":             {1000, 50, line.Mixed, 0},
	} {
		p := port(line.Reading{Speed: 1000, Load: 200, Discards: 0.3})
		p.Add(line.Reading{Speed: tt.speed, Load: tt.load}, tt.interval)
		if p.Saturated != tt.want {
			t.Errorf("%s: got %v, want %v", name, p.Saturated, tt.want)
		}
	}
}

func TestBlames(t *testing.T) {
	all := []line.Traffic{line.Spoofed, line.Unresponsive, line.Bots, line.Crowd, line.Tunnel, line.Stream, line.Transfer}
	queue := signs("dddddddddx", 4)
	for name, tt := range map[string]struct {
		line.Witnesses
		blamed int // so many of all
	}{
		"a clear line":                    {line.Witnesses{Probes: signs(".", 40), Load: 2e9}, 0},
		"a busy router":                   {line.Witnesses{Probes: signs(".x", 20), Load: 2e9}, 1},
		"a full outbound direction":       {line.Witnesses{Probes: queue, Load: 8e8, Usual: line.Well}, 2},
		"a burst":                         {line.Witnesses{Probes: queue, Load: 2e9, Brief: true}, 3},
		"a lasting queue":                 {line.Witnesses{Probes: queue, Load: 2e9}, 4},
		"most probes are lost":            {line.Witnesses{Probes: signs("dxxx", 10), Load: 2e9}, 6},
		"half of them are":                {line.Witnesses{Probes: signs("ddxxx", 8), Load: 2e9}, 5},
		"a busy router on a healthy line": {line.Witnesses{Probes: signs(".x", 20), Load: 2e9, Usual: line.Well}, 0},
	} {
		tt.UsualLoad = 4e8
		account := line.Judge(tt.Witnesses)
		got := slices.DeleteFunc(slices.Clone(all), func(kind line.Traffic) bool { return !account.Blames(kind) })
		if !slices.Equal(got, all[:tt.blamed]) {
			t.Errorf("%s: blames %v", name, got)
		}
	}
}

func TestSearchFindsAnyCapacity(t *testing.T) {
	const capacity = 1000.0
	for _, usual := range []float64{1, 50, 400, 800} {
		for _, flood := range []float64{1100, 2000, 9000, 100_000} {
			s := line.Search{Bits: line.Between(usual, flood)}
			for steps := 0; !s.Found && steps < 14; steps++ {
				if s.Bits > capacity {
					s.Lower(line.Between(usual, s.Bits))
				} else {
					s.Raise(s.Bits, flood)
				}
			}
			if !s.Found || s.Bits > capacity || s.Bits*line.Step < capacity {
				t.Errorf("usual %v, flood %v: %+v", usual, flood, s)
			}
		}
	}
}
