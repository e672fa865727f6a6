//go:build unix

package collector

import (
	"syscall"
	"testing"
	"time"
)

// processorTime returns the CPU time that this process has used. Unlike wall time, it is meaningful
// on a busy machine.
func processorTime(t testing.TB) time.Duration {
	t.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
