package drill

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestExit: who was told to end and did so is no trouble, whatever ended him. Who complains all the same is heard.
func TestExit(t *testing.T) {
	told, tell := context.WithCancel(t.Context())
	tell()
	failed, killed := exec.CommandContext(t.Context(), "sh", "-c", "exit 1").Run(), exec.CommandContext(t.Context(), "sh", "-c", "kill -INT $$").Run()
	for name, row := range map[string]struct {
		ctx         context.Context
		err         error
		wrong, late bool
	}{
		"ended in order":            {told, nil, false, false},
		"the context's own word":    {told, context.Canceled, false, false},
		"ended by the signal":       {told, killed, false, false},
		"complains in the end":      {told, failed, true, true},
		"fails while it is needed":  {t.Context(), failed, true, false},
		"dies while it is needed":   {t.Context(), killed, true, false},
		"cannot be read any longer": {t.Context(), os.ErrClosed, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			err := exitError(row.ctx, row.err)
			if _, late := errors.AsType[shutdownError](err); (err != nil) != row.wrong || late != row.late {
				t.Errorf("got %v, last words %t", err, late)
			}
		})
	}
}

// TestLiveAfterTheEnd: on a slow machine a run takes longer than its scenario, and is watched until it ends.
func TestLiveAfterTheEnd(t *testing.T) {
	began := time.Now()
	c := &packetCounter{began: began, lasted: 8 * time.Second, series: []*Series{{Side: Attack, Sent: steady(0, 8, 1), Arrived: steady(0, 8, 1)}}}
	for after, want := range map[time.Duration]int{5 * time.Second: 100, 20 * time.Second: 0} {
		if got := c.progress(began.Add(after)).Sides[0]; got.Sent != want || got.Arrived != want {
			t.Errorf("after %s: %+v, want %d", after, got, want)
		}
	}
}
