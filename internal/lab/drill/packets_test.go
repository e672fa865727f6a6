package drill

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestExitErrorIgnoresRequestedStop checks how exitError classifies the end of a process. After a
// request to stop, only a failure status is an error, and it is a shutdownError. Before that
// request, any failure is an ordinary error.
func TestExitErrorIgnoresRequestedStop(t *testing.T) {
	stopped, stop := context.WithCancel(t.Context())
	stop()
	failed, killed := exec.CommandContext(t.Context(), "sh", "-c", "exit 1").Run(), exec.CommandContext(t.Context(), "sh", "-c", "kill -INT $$").Run()
	// The field wrong says that an error is expected, and late that it is a shutdownError.
	for name, row := range map[string]struct {
		ctx         context.Context
		err         error
		wrong, late bool
	}{
		"exits cleanly after the stop":  {stopped, nil, false, false},
		"context error after the stop":  {stopped, context.Canceled, false, false},
		"killed by the stop signal":     {stopped, killed, false, false},
		"failure status after the stop": {stopped, failed, true, true},
		"fails while it is needed":      {t.Context(), failed, true, false},
		"dies while it is needed":       {t.Context(), killed, true, false},
		"read error while it is needed": {t.Context(), os.ErrClosed, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			err := exitError(row.ctx, row.err)
			if _, late := errors.AsType[shutdownError](err); (err != nil) != row.wrong || late != row.late {
				t.Errorf("exitError() = %v (shutdownError: %t), want error = %t, shutdownError = %t", err, late, row.wrong, row.late)
			}
		})
	}
}

// TestProgressIsZeroAfterScenarioEnds checks that progress can be queried after the scenario's
// duration, which happens when a run on a slow machine takes longer than planned.
func TestProgressIsZeroAfterScenarioEnds(t *testing.T) {
	began := time.Now()
	c := &packetCounter{began: began, lasted: 8 * time.Second, series: []*Series{{Side: Attack, Sent: constantBuckets(0, 8, 1), Arrived: constantBuckets(0, 8, 1)}}}
	// Each bucket of 10 ms holds one packet, which makes 100 packets per second until 8 s.
	for after, want := range map[time.Duration]int{5 * time.Second: 100, 20 * time.Second: 0} {
		if got := c.progress(began.Add(after)).Sides[0]; got.Sent != want || got.Arrived != want {
			t.Errorf("progress after %s = %+v, want Sent and Arrived of %d", after, got, want)
		}
	}
}
