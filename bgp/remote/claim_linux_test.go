package remote

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestClaimAllowsOneSpeakerPerName checks that only one speaker on a machine can hold a name. Claim
// fails, naming the holder's process, if that speaker has a controller or belongs to another node.
// It shuts down an orphaned speaker of the same node.
func TestClaimAllowsOneSpeakerPerName(t *testing.T) {
	log, name := slog.New(slog.DiscardHandler), fmt.Sprintf("speaker of process %d", os.Getpid())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	feed := NewFeed(FeedDeps{Announcer: &fakeAnnouncer{}, Log: log, Shutdown: cancel})
	first, ended, err := Claim(ctx, "n1", name, log)
	if err != nil || ended != 0 {
		t.Fatalf("first Claim: error %v, ended PID %d; want nil, 0", err, ended)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if err := New(Config{Node: "n1"}, &fakeAnnouncer{}, feed, log).Serve(ctx, first); err != nil {
			t.Error(err)
		}
	})
	refused := func(when, node, want string) {
		t.Helper()
		_, _, err := Claim(t.Context(), node, name, log)
		if !errors.Is(err, ErrClaimed) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), fmt.Sprintf("process %d (", os.Getpid())) {
			t.Errorf("%s: Claim = %v, want ErrClaimed with %q and this process's ID", when, err, want)
		}
	}
	refused("while a controller feeds the first one", "n1", "its controller is running; stop that node first")
	// Make the first speaker an orphan: no controller has polled it for orphanedAfter.
	long := time.Now().Add(-orphanedAfter)
	feed.lastPolledAt.Store(&long)
	refused("another node", "n2", "is the speaker of n1 and has the same BGP address")
	second, ended, err := Claim(t.Context(), "n1", name, log)
	if err != nil || int(ended) != os.Getpid() {
		t.Fatalf("Claim from an orphaned speaker: error %v, ended PID %d; want nil, %d", err, ended, os.Getpid())
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
}

// TestClaimSucceedsIfAnotherUserHoldsName checks that another user of the machine cannot prevent a
// speaker from starting by binding its name. Claim logs a warning and succeeds.
//
//suite:root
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
