package decide_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestSequenceNumbersRejectLateAndConflictingSignals checks that sequence numbers reject late and
// conflicting signals, but that a detector that restarts its counter or sends no numbers still gets
// its attacks mitigated and ended.
func TestSequenceNumbersRejectLateAndConflictingSignals(t *testing.T) {
	host, other := pfxs("198.51.100.7/32"), pfxs("198.51.100.9/32")
	rate := func(bps float64) func(*attack.Signal) { return func(s *attack.Signal) { s.BitsPerSecond = bps } }
	// The signal row.then is sent row.after later than those in row.first. The number passed to
	// signal and end is the sequence number, and 0 means none.
	for _, row := range []struct {
		name  string
		first []*decide.SignalRequest
		after time.Duration
		then  *decide.SignalRequest
		kind  record.VerdictKind
		code  reason.Code
	}{
		{"another rate under the same number", reqs(signal("a", 5, dns, host, rate(1e9))), 0, signal("a", 5, dns, host, rate(2e9)), record.Merged, reason.Repetition},
		{"another target under the same number", reqs(signal("a", 5, dns, host)), 0, signal("a", 5, dns, other), record.Refused, reason.SeqConflict},
		{"a late update", reqs(signal("a", 5, dns, host)), 10 * time.Second, signal("a", 4, dns, other), record.Observed, reason.Stale},
		{"a detector that counts from 1 again, on another target", reqs(signal("a", 5, dns, host)), time.Minute, signal("a", 1, dns, other), record.Mitigated, reason.Mitigated},
		{"an update that its end overtook", reqs(signal("a", 5, dns, host), end("a", 7)), 10 * time.Second, signal("a", 6, dns, host), record.Observed, reason.Stale},
		{"a new attack after the end, counted from 1 again", reqs(signal("a", 5, dns, host), end("a", 7)), time.Minute, signal("a", 1, dns, host), record.Mitigated, reason.Mitigated},
		{"a new attack with the number of the end", reqs(signal("a", 1, dns, host), end("a", 2)), time.Minute, signal("a", 2, dns, host), record.Mitigated, reason.Mitigated},
		{"a late end", reqs(signal("a", 5, dns, host)), time.Hour / 3, end("a", 4), record.Observed, reason.Stale},
		{"the end after counting again", reqs(signal("a", 5, dns, host)), time.Minute, signal("a", 1, dns, host), record.Merged, reason.Repetition},
		{"no numbers: an update", reqs(signal("a", 0, dns, host)), 0, signal("a", 0, dns, other), record.Mitigated, reason.Mitigated},
		{"no numbers: an end", reqs(signal("a", 0, dns, host)), 0, end("a", 0), record.Ended, reason.AttackOver},
		{"no numbers: again after the end", reqs(signal("a", 7, dns, host), end("a", 9)), 0, signal("a", 0, dns, host), record.Mitigated, reason.Mitigated},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			for _, r := range row.first {
				w.decide(r)
			}
			w.now = w.now.Add(row.after)
			w.must(row.kind, row.code, row.then)
			if row.kind == record.Mitigated || row.kind == record.Merged {
				// An end with a later number, or again without one, must be accepted.
				w.must(record.Ended, reason.AttackOver, end("a", 2*row.then.Signal.Seq))
			}
		})
	}
}

func reqs(rs ...*decide.SignalRequest) []*decide.SignalRequest { return rs }
