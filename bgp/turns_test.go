package bgp

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/faketime"
)

// A turn stays taken for a while if the process has waited for processors, and not because it was long.
func TestTurnRests(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for waits, want := range map[time.Duration]time.Duration{0: 0, time.Millisecond: turnRest * time.Millisecond, time.Second: longestRest} {
			one, waited := &turns{free: 1}, time.Hour
			end := one.try(&neighbour{}, func() time.Duration { return waited })
			time.Sleep(time.Minute) // of the fake clock: a long turn
			waited += waits
			end()
			end()
			ended := time.Now()
			next := &neighbour{woken: make(chan struct{}, 1)}
			if !one.claim(next) {
				<-next.woken
			}
			if got := time.Since(ended); got != want {
				t.Errorf("after %s of waiting the next turn came after %s, want %s", waits, got, want)
			}
		}
	})
}
