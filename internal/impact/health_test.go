package impact_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestHealthRecognizesTunnels checks which new UDP traffic may be a tunnel.
func TestHealthRecognizesTunnels(t *testing.T) {
	const wireGuardPort, otherPort = 51820, 9987
	for name, tt := range map[string]struct {
		port    int
		senders uint64
		want    bool
	}{
		"several senders to a tunnel's port": {wireGuardPort, 8, true},
		"one sender to another port":         {otherPort, 1, true},
		"several senders to another port":    {otherPort, 8, false},
	} {
		usual := sim.Stream{PPS: 10e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 500, Sources: 500, Flows: 500}
		unusual := sim.Stream{
			PPS: 200e3, Protocol: 17, From: sim.Values{{40000}}, To: sim.Values{{tt.port}}, Size: sim.Values{{700}},
			Crowd: 7, Sources: tt.senders, Flows: tt.senders,
		}
		store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
			if now.Before(at(0)) {
				return []sim.Stream{usual}
			}
			return []sim.Stream{usual, unusual}
		}}
		v := victim().Victim
		v.Reported = at(0)
		h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
		if err != nil {
			t.Fatal(err)
		}
		if h.Tunnel != tt.want {
			t.Errorf("%s: Tunnel = %t, want %t", name, h.Tunnel, tt.want)
		}
	}
}
