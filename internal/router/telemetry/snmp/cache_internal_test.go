package snmp

import (
	"context"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestOutboundLoadIsCorrectIfRouterCachesCounters checks the load of a port whose router caches its
// counters. After three refreshes, every poll must return the correct load, unless the counters are
// 90 seconds old or older; then the reason must mention the cache.
func TestOutboundLoadIsCorrectIfRouterCachesCounters(t *testing.T) {
	for _, seconds := range []time.Duration{30, 46, 50, 60, 120, 300} {
		refresh := seconds * time.Second
		faketime.Test(t, func(t *testing.T) {
			r := &fakeAgent{begin: time.Now(), refresh: refresh}
			m := NewOutbound(Config{})
			m.open = func(context.Context, netip.AddrPort) (session, error) { return r, nil }
			defer m.Close()
			port := Port{Interface: "ae20"}
			const interval = 2 * time.Second
			for after := time.Duration(0); after < 8*refresh; after += interval {
				m.Poll(t.Context(), []Port{port})
				time.Sleep(interval)
				l, why := m.Load(port, time.Now())
				// Nothing is checked during the first three refreshes. The true rate is 1e8
				// bytes/s.
				switch expired := after%refresh >= maxRateWindow; {
				case after < 3*refresh:
				case expired && !strings.Contains(why, "caches the counters"), !expired && math.Abs(float64(l.Rate)/1e8-1) > 0.05:
					t.Fatalf("counters cached for %s, after %s (expired: %t): Load() = %s, %q; want 800 Mbps within 5%%, or a reason that mentions the cache if expired", refresh, after, expired, l.Rate, why)
				}
			}
		})
	}
}
