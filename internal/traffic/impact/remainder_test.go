package impact_test

import (
	"math"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// TestLargeSenderDoesNotHideStarvedConnections checks the remaining share of the short connections
// beside a new transfer. A large sender of the baseline is left out of that share, so its current
// traffic must not count either.
func TestLargeSenderDoesNotHideStarvedConnections(t *testing.T) {
	const left = 0.25
	segments := func(pps float64, from, to sim.Values, sources uint64) sim.Stream {
		return sim.Stream{PPS: pps, Protocol: 6, From: from, To: to, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: sources, Sources: sources, Flows: sources}
	}
	// The baseline has one large sender to port 22 and 500 small ones from port 443. At second 0
	// both fall to a quarter, and a transfer to port 80 begins.
	usual := func(share float64) []sim.Stream {
		return []sim.Stream{segments(share*30e3, nil, sim.Values{{22}}, 1), segments(share*10e3, sim.Values{{443}}, nil, 500)}
	}
	store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
		if now.Before(at(0)) {
			return usual(1)
		}
		return append(usual(left), segments(85e3, nil, sim.Values{{80}}, 3))
	}}
	v := victim().Victim
	v.Reported = at(0)
	h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
	if err != nil {
		t.Fatal(err)
	}
	if math.Abs(h.Left.Share-left) > 0.1 {
		t.Errorf("Left = %+v, want a share of about %g", h.Left, left)
	}
}

// TestFinishedMediumDownloadsAreNoDrop checks a site whose baseline is one large transfer, two
// medium downloads and many small connections. If the downloads end beside a new transfer, the
// remaining share must still be that of the small connections.
func TestFinishedMediumDownloadsAreNoDrop(t *testing.T) {
	segments := func(pps float64, from, to sim.Values, sources uint64) sim.Stream {
		return sim.Stream{PPS: pps, Protocol: 6, From: from, To: to, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: sources, Sources: sources, Flows: sources}
	}
	large := segments(500e3, nil, sim.Values{{22}}, 1)
	small := segments(10e3, sim.Values{{443}}, nil, 500)
	store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
		if now.Before(at(0)) {
			return []sim.Stream{large, small, segments(24e3, sim.Values{{443}}, nil, 2)}
		}
		return []sim.Stream{large, small, segments(600e3, nil, sim.Values{{80}}, 3)}
	}}
	v := victim().Victim
	v.Reported = at(0)
	h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
	if err != nil {
		t.Fatal(err)
	}
	if h.Left.Share < 0.7 {
		t.Errorf("Left = %+v, want a share of about 1", h.Left)
	}
}

// TestSilentSenderBesideAFloodIsUnexplained checks that the share of a large sender that falls silent
// is reported if a flood may have stopped it.
func TestSilentSenderBesideAFloodIsUnexplained(t *testing.T) {
	large := sim.Stream{PPS: 30e3, Protocol: 6, To: sim.Values{{22}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 1, Sources: 1, Flows: 1}
	small := sim.Stream{PPS: 10e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 2, Sources: 500, Flows: 500}
	bots := sim.Stream{PPS: 450e3, Protocol: 17, To: sim.Values{{27015}}, Size: sim.Values{{470}}, Crowd: 3, Sources: 150, Flows: 150}
	datagrams := func(sources uint64) sim.Stream {
		return sim.Stream{PPS: 120e3, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{1328}}, Crowd: 3, Sources: sources, Flows: 4 * sources}
	}
	for name, tt := range map[string]struct {
		during []sim.Stream
		want   float64
	}{
		"silent":        {[]sim.Stream{small, bots}, 0.75},
		"still sending": {[]sim.Stream{large, small, bots}, 0},
		"no flood":      {[]sim.Stream{small}, 0},
		"40 servers":    {[]sim.Stream{small, datagrams(40)}, 0.75},
		"6 servers":     {[]sim.Stream{small, datagrams(6)}, 0.75},
		"a tunnel":      {[]sim.Stream{small, datagrams(1)}, 0},
	} {
		store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
			if now.Before(at(0)) {
				return []sim.Stream{large, small}
			}
			return tt.during
		}}
		v := victim().Victim
		v.Reported = at(0)
		h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
		if err != nil {
			t.Fatal(err)
		}
		if math.Abs(h.Left.Unexplained-tt.want) > 0.05 {
			t.Errorf("%s: Left = %+v, want an unexplained share of about %g", name, h.Left, tt.want)
		}
	}
}
