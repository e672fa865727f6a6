package impact_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/impact"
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

// TestOrdinaryTrafficIncludesNewSources checks a download that another server takes over during a
// flood. It counts as ordinary traffic, but not as continuing, and the flood counts as neither.
func TestOrdinaryTrafficIncludesNewSources(t *testing.T) {
	first := sim.Stream{PPS: 20e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 9, Sources: 1, Flows: 1}
	second := first
	second.Crowd = 10
	flood := sim.Stream{PPS: 200e3, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}}
	store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
		if now.Before(at(0)) {
			return []sim.Stream{first}
		}
		return []sim.Stream{second, flood}
	}}
	v := victim().Victim
	v.Reported = at(0)
	h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
	if err != nil {
		t.Fatal(err)
	}
	if share := h.Ordinary.Bits / h.Usual.Bits; share < 0.8 || share > 1.2 || h.Continuing.Bits > 0 {
		t.Errorf("Ordinary = %+v and Continuing = %+v, want about %+v and nothing", h.Ordinary, h.Continuing, h.Usual)
	}
}

// TestHealthReportsSilentDownloads checks that large downloads count as unexplained only if they fell
// silent after the baseline's end.
func TestHealthReportsSilentDownloads(t *testing.T) {
	browsing := sim.Stream{PPS: 2e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 500, Sources: 500, Flows: 500}
	downloads := sim.Stream{PPS: 20e3, Protocol: 6, To: sim.Values{{5201}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 9, Sources: 2, Flows: 2}
	flood := sim.Stream{PPS: 90e3, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 7, Sources: 25, Flows: 25}
	for downloadsEnd, want := range map[int]bool{-240: false, 0: true, 600: false} {
		store := &sim.Store{Since: at(-900), Streams: func(now time.Time) []sim.Stream {
			streams := []sim.Stream{browsing}
			if now.Before(at(downloadsEnd)) {
				streams = append(streams, downloads)
			}
			if !now.Before(at(0)) {
				streams = append(streams, flood)
			}
			return streams
		}}
		v := victim().Victim
		v.Reported = at(0)
		h, err := impact.NewSession(store).Health(t.Context(), &v, impact.Rules{}, at(60))
		if err != nil {
			t.Fatal(err)
		}
		if got := h.LongConnections.Unexplained; (got > 0.5) != want {
			t.Errorf("downloads end at %d s: Unexplained = %.2f, want above 0.5 = %t", downloadsEnd, got, want)
		}
	}
}
