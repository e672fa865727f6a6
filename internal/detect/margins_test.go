package detect

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

// The figures in this file are those of docs/how-detection-decides.md.

func TestHealthMargins(t *testing.T) {
	segments := func(n int) pool {
		return pool{slices.Repeat([]sample{{Protocol: 6, TCPFlags: 16, SrcPort: 443, DstPort: 50000, Weight: 1000, Count: 1, Length: 1500}}, n), 10}
	}
	for name, tt := range map[string]struct {
		before, now int
		seconds     float64
		want        signature.Health
	}{
		"82 % are left":           {50000, 41000, 9, signature.Healthy},
		"76 %":                    {50000, 38000, 9, signature.Impaired},
		"42 %":                    {1000, 420, 9, signature.Impaired},
		"38 %":                    {1000, 380, 9, signature.Collapsed},
		"half of a few samples":   {30, 15, 9, signature.Healthy},
		"too early to tell":       {1000, 1000, 8, signature.Pending},
		"too few samples, so far": {10, 1, 15, signature.Pending},
		"too few samples":         {10, 1, 16, signature.Unmeasured},
		"the service is flooded":  {1000, 3000, 16, signature.Unmeasured},
	} {
		usual := trendOf(segments(tt.before), segments(tt.now), func(*sample) bool { return true })
		if got := healthOf(usual, signature.Unmeasured, tt.seconds); got != tt.want {
			t.Errorf("%s: got %d, want %d", name, got, tt.want)
		}
	}
}

func TestPortMargins(t *testing.T) {
	for name, tt := range map[string]struct {
		reading       signature.Port
		sampled       float64
		health        signature.Health
		contradiction signature.Contradiction
	}{
		"microbursts":          {reading: signature.Port{Load: 1000, Discards: 0.019}},
		"congestion":           {reading: signature.Port{Load: 1000, Discards: 0.021}, health: signature.Impaired},
		"a shaper":             {signature.Port{Load: 500, Discards: 0.3}, 0, signature.Collapsed, signature.CapacityTooHigh},
		"a slower port":        {reading: signature.Port{Speed: 100}, contradiction: signature.CapacityTooHigh},
		"about the capacity":   {reading: signature.Port{Load: 1090}},
		"more":                 {signature.Port{Load: 1110}, 0, signature.Healthy, signature.CapacityTooLow},
		"flows show 1.4 times": {reading: signature.Port{Speed: 1000, Load: 500}, sampled: 700},
		"flows show 1.6 times": {signature.Port{Speed: 1000, Load: 500}, 800, signature.Healthy, signature.WrongSamplingRate},
		"silent discards":      {reading: signature.Port{Speed: 1000, Load: 1000}, sampled: 3000},
	} {
		var p port
		for range 2 {
			p.bits = tt.sampled
			p.seconds = 1
			p.read(portReading{Port: tt.reading})
		}
		if p.health(1000) != tt.health || p.contradiction(1000).kind != tt.contradiction {
			t.Errorf("%s: got %d and %+v", name, p.health(1000), p.contradiction(1000))
		}
	}
}

func TestPortRemembersItsShaperWhileTheExcessLasts(t *testing.T) {
	for name, tt := range map[string]struct {
		speed, load float64
		after       time.Duration
		paused      bool
		want        float64
	}{
		"a limit ends the congestion":    {1000, 190, 29 * time.Minute, false, 200},
		"long ago":                       {1000, 190, 31 * time.Minute, false, 1000},
		"a member of the bundle returns": {2000, 190, 0, false, 2000},
		"the port carries more":          {1000, 230, 0, false, 1000},
		"the excess is over":             {1000, 50, 0, true, 1000},
	} {
		var p port
		for range 2 {
			p.read(portReading{Port: signature.Port{Speed: 1000, Load: 200, Discards: 0.3}})
		}
		p.paused = tt.paused
		p.read(portReading{signature.Port{Speed: tt.speed, Load: tt.load}, p.at.Add(tt.after)})
		if got := p.capacity(0); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestNarrowerCapacity(t *testing.T) {
	for name, tt := range map[string]struct{ capacity, load, left, want float64 }{
		"the stated capacity explains it": {1000, 3000, 0.2, 0},
		"it does not":                     {10000, 3000, 0.4, 1200},
		"none is stated":                  {0, 6000, 0.2, 600},
		"never below the usual traffic":   {0, 3000, 0.01, 500},
		"9 % of the stated capacity":      {10000, 900, 0.2, 500},
		"7 % of it":                       {10000, 700, 0.2, 0},
		"a lecture has ended":             {0, 200, 0.2, 0},
	} {
		if got := narrowerCapacity(tt.capacity*1e6, tt.load*1e6, 400e6, tt.left) / 1e6; got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestAftermath(t *testing.T) {
	collapsed := trend{left: 0.1, fallen: true}
	for name, tt := range map[string]struct {
		aftermath
		harmful bool
	}{
		"one service has stalled":      {aftermath{service: collapsed}, true},
		"it has only slowed down":      {aftermath{service: trend{left: 0.5, fallen: true}}, false},
		"the router is not ready":      {aftermath{service: collapsed, others: collapsed}, false},
		"a loss beside unwanted flood": {aftermath{service: collapsed, unwanted: true}, false},
		"the router drops too much":    {aftermath{overreaches: true, unwanted: true}, true},
	} {
		if got := tt.fault(); (got != "") != tt.harmful {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestAllRoutersTogetherPassTheLimit(t *testing.T) {
	for _, offered := range [][]float64{{5000}, {2000, 2000}, {5000, 20, 30}, {6400, 400, 400, 400, 400}} {
		r := Report{RouterShare: routerShare(offered, 1000)}
		limit, routers := r.perRouter(1000)
		passed := 0.0
		for _, rate := range offered {
			passed += min(rate, limit/float64(routers))
		}
		if math.Abs(passed-1000) > 1 {
			t.Errorf("%v: %.0f pass, want 1000", offered, passed)
		}
	}
}
