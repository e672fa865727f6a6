package bgp

import (
	"testing"
	"testing/synctest"
	"time"
)

// A turn whose work has waited for a processor stays taken for a while; one that has waited for its router does not.
func TestTurnRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for rest, want := range map[bool]time.Duration{true: longestRest, false: 0} {
			one := make(turns, 1)
			end := one.take(2*batchSize, true)
			time.Sleep(time.Minute) // which takes no processor time
			end(rest)
			end(!rest) // the first one counts
			ended := time.Now()
			one.take(2*batchSize, true)
			if got := time.Since(ended); got != want {
				t.Errorf("rest %t: the next turn came after %s, want %s", rest, got, want)
			}
		}
	})
}
