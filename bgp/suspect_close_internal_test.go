package bgp

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestPeriodicDisconnectsAreNotBlamedOnRules covers a router that closes its sessions at a fixed
// interval, regardless of the rules. The sessions keep breaking while the suspected rule is
// withheld, so the rule must be cleared of suspicion without a trial.
func TestPeriodicDisconnectsAreNotBlamedOnRules(t *testing.T) {
	for _, period := range []time.Duration{time.Second, 7 * time.Second, time.Minute} {
		var s suspectRules
		// The router closes every session without a NOTIFICATION. Only the last of these closes may
		// make rules suspect.
		for i := 1; i <= closesToSuspect; i++ {
			if suspicious := s.recordSessionEnd(true, period, defaultProvenAfter); suspicious != (i == closesToSuspect) {
				t.Fatalf("closes every %s: recordSessionEnd for close %d = %t, want %t", period, i, suspicious, !suspicious)
			}
		}
		s.recordRejection([]flowspec.Key{"new"}, suspectReason{silent: true}, time.Time{})
		// A control is a session in which the suspects are withheld. These sessions break too.
		for range maxFailedControls {
			s.recordSessionEnd(true, period, defaultProvenAfter)
		}
		if !s.releaseUnrelatedSuspects() || s.hasSuspects() {
			t.Errorf("closes every %s: the rule is still a suspect after maxFailedControls failed controls, want it released", period)
		}
	}
}

// TestSuspectRuleRetryWaitsForStableSession checks how long a session must stay up before
// suspect rules are resent on trial. That control period must be twice the longest recent flapping
// session and at least provenAfter, and a failed trial must not extend it.
func TestSuspectRuleRetryWaitsForStableSession(t *testing.T) {
	for name, tt := range map[string]struct {
		// The durations of four sessions that the router closed, oldest first. Sessions longer than
		// longestFlap do not count as flapping.
		seconds []int
		want    time.Duration
	}{
		"a short session first":      {[]int{2, 7, 7, 7}, 14 * time.Second},
		"a short session last":       {[]int{7, 7, 7, 2}, 14 * time.Second},
		"a bad rule after a restart": {[]int{20, 500, 1, 1}, defaultProvenAfter},
	} {
		var s suspectRules
		for _, n := range tt.seconds {
			s.recordSessionEnd(true, time.Duration(n)*time.Second, defaultProvenAfter)
		}
		s.recordRejection([]flowspec.Key{"new"}, suspectReason{silent: true}, time.Time{})
		s.startNextTrial()
		s.recordSessionEnd(true, tt.want+time.Second, defaultProvenAfter) // a failed trial
		if got := s.closes.uptimeRequiredBeforeRetry(defaultProvenAfter); got != tt.want {
			t.Errorf("%s: uptimeRequiredBeforeRetry() = %s, want %s", name, got, tt.want)
		}
	}
}
