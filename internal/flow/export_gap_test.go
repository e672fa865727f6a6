package flow

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestNormalPausesAreNotExportGaps checks that, once an exporter's timing has been learned, hardly
// any of its pauses count as gaps, whether it sends in batches or at random times.
func TestNormalPausesAreNotExportGaps(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	batchesEvery := func(interval time.Duration) func(int) time.Duration {
		return func(datagram int) time.Duration {
			if datagram%20 == 0 {
				return interval
			}
			return time.Millisecond
		}
	}
	for name, pauseBefore := range map[string]func(datagram int) time.Duration{
		"batches every 10 seconds": batchesEvery(10 * time.Second),
		"batches every minute":     batchesEvery(time.Minute),
		"random times":             func(int) time.Duration { return time.Duration(random.ExpFloat64() * float64(2*time.Second)) },
	} {
		const learning, datagrams = 100, 2000
		var timing ExportTiming
		at := time.Unix(0, 0)
		gaps := 0
		for i := range datagrams {
			at = at.Add(pauseBefore(i))
			timing.RecordArrival(at)
			// A pause counts as a gap if this datagram has become the end of the latest gap.
			if i > learning && timing.gapEnd.Equal(at) {
				gaps++
			}
		}
		if gaps > datagrams/500 {
			t.Errorf("%s: %d of %d pauses count as gaps, want at most %d", name, gaps, datagrams, datagrams/500)
		}
	}
}

// TestExportLogFindsGaps checks which pauses of an exporter count as gaps in ten minutes of stored
// flows, and when the store is overdue.
func TestExportLogFindsGaps(t *testing.T) {
	const end = 600
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	// except returns a schedule that sends in every second but those between from and to.
	except := func(from, to int) func(int) bool {
		return func(second int) bool { return second <= from || second >= to }
	}
	for _, row := range []struct {
		name      string
		sends     func(second int) bool
		toTargets bool
		want      []Gap
		overdue   bool
	}{
		{"steady", except(0, 0), true, nil, false},
		{"batches every minute", func(second int) bool { return second%60 == 1 }, true, nil, false},
		{"the last flows are not stored yet", except(end-8, end), true, nil, false},
		{"resumed", except(500, 540), true, []Gap{{"r", at(500), at(540)}}, false},
		{"stopped", except(560, end), true, []Gap{{"r", at(560), at(end)}}, true},
		{"resumed without traffic to the targets", except(500, 540), false, nil, false},
	} {
		log := ExportLog{}
		for second := range end {
			if row.sends(second) {
				log.Add("r", at(second), row.toTargets)
			}
		}
		got := &Samples{To: at(end)}
		log.SetGaps(got, at(end))
		if diff := cmp.Diff(row.want, got.Gaps); diff != "" || got.Overdue != row.overdue {
			t.Errorf("%s: Overdue = %t, want %t; gaps (-want +got):\n%s", row.name, got.Overdue, row.overdue, diff)
		}
	}
}
