package traffic

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// TestScheduleReturnsPacketsDue checks the number of packets that are due at given times for a
// steady flow and a pulsing flow. After a stall, the flow may catch up by at most maxSendLag.
func TestScheduleReturnsPacketsDue(t *testing.T) {
	type at struct {
		now  time.Duration
		want int
	}
	rows := []struct {
		name string
		flow Flow
		ats  []at
	}{
		// Each pair is a time and the number of packets that have become due since the previous
		// pair. At 1,000 packets per second, maxSendLag (200 ms) allows 200 packets.
		{"steady", Flow{PPS: 1000, Start: 100 * ms, Duration: 100 * ms}, []at{{0, 0}, {100 * ms, 0}, {110 * ms, 10}, {150 * ms, 40}, {200 * ms, 50}, {time.Hour, 0}}},
		{"pulsing", Flow{PPS: 1000, Duration: time.Hour, Pulse: &Pulse{On: 20 * ms, Off: 80 * ms}}, []at{{10 * ms, 10}, {50 * ms, 10}, {99 * ms, 0}, {110 * ms, 10}, {150 * ms, 10}}},
		{"catching up after a stall is bounded", Flow{PPS: 1000, Duration: time.Hour}, []at{{10 * ms, 10}, {10 * time.Second, 200}, {10*time.Second + 10*ms, 10}}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			s := schedule{flow: &r.flow}
			for _, a := range r.ats {
				got := s.packetsDue(a.now)
				if got != a.want {
					t.Errorf("after %s: %d packets are due, want %d", a.now, got, a.want)
				}
				s.sent += float64(got)
			}
		})
	}
}

// TestRateLimiterBoundsPacketsPerSecond checks that no more than MaxPacketsPerSecond packets are
// allowed in any second, even if more are requested.
func TestRateLimiterBoundsPacketsPerSecond(t *testing.T) {
	var g rateLimiter
	left := map[time.Duration]int{}
	for now := time.Duration(0); now < 5*time.Second; now += 3 * ms {
		n := min(g.remainingPackets(now), 700)
		g.consume(n)
		left[now] = n
		sum := 0
		for at, n := range left {
			if at > now-time.Second+Bucket {
				sum += n
			}
		}
		if sum > MaxPacketsPerSecond {
			t.Fatalf("%d packets in the second before %s, want at most %d", sum, now, MaxPacketsPerSecond)
		}
	}
	if got := g.remainingPackets(time.Hour); got != MaxPacketsPerSecond {
		t.Errorf("after a pause: remainingPackets() = %d, want %d", got, MaxPacketsPerSecond)
	}
}
