package api

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// partCounter counts the parts of a backup.
type partCounter int

func (p *partCounter) Write(b []byte) (int, error) {
	*p++
	return len(b), nil
}

// TestSlowSaveDoesNotSilenceBackup checks that the node sends a part every second while the
// history is being saved, and that the backup waits for the save.
func TestSlowSaveDoesNotSilenceBackup(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const saving = time.Minute + time.Millisecond
		began := time.Now()
		var parts partCounter
		err := sendEmptyPartsDuring(&parts, func() { time.Sleep(saving) })
		if took := time.Since(began); err != nil || took != saving || parts != 60 {
			t.Errorf("got %d parts in %v with error %v, want 60 parts in %v", parts, took, err, saving)
		}
	})
}
