//go:build root

package remote

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestClaimSucceedsIfAnotherUserHoldsName checks that another user of the machine cannot prevent a
// speaker from starting by binding its name. Claim logs a warning and succeeds.
func TestClaimSucceedsIfAnotherUserHoldsName(t *testing.T) {
	if os.Geteuid() != 0 {
		if os.Getenv("CI") == "true" {
			t.Fatal("this test switches to another user, so it must run as root")
		}
		t.Skip("switching to another user requires root")
	}
	const stranger = 65534
	for _, tt := range []struct {
		name   string
		listen bool
		want   string
	}{
		{"listening", true, fmt.Sprintf("uid=%d", stranger)},
		{"silent", false, "an unresponsive process"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			name := fmt.Sprintf("%s of process %d", t.Name(), os.Getpid())
			taken := make(chan int)
			go func() {
				// Credentials are per thread. The thread is never unlocked, so it exits with the
				// goroutine.
				runtime.LockOSThread()
				defer close(taken)
				if _, _, e := unix.RawSyscall(unix.SYS_SETRESUID, ^uintptr(0), stranger, ^uintptr(0)); e != 0 {
					t.Error(e)
					return
				}
				fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
				if err == nil {
					err = unix.Bind(fd, &unix.SockaddrUnix{Name: lockSocketAddress(name).Name})
				}
				if err == nil && tt.listen {
					err = unix.Listen(fd, 1)
				}
				if err != nil {
					t.Error(err)
					return
				}
				taken <- fd
			}()
			fd, ok := <-taken
			if !ok {
				t.FailNow()
			}
			defer unix.Close(fd)
			var said strings.Builder
			l, ended, err := Claim(t.Context(), "n1", name, slog.New(slog.NewTextHandler(&said, nil)))
			if err != nil || ended != 0 {
				t.Fatalf("Claim: error %v, ended PID %d; want nil, 0", err, ended)
			}
			if err := l.Close(); err != nil {
				t.Error(err)
			}
			if !strings.Contains(said.String(), tt.want) {
				t.Errorf("log = %q, want it to contain %q", said.String(), tt.want)
			}
		})
	}
}
