package remote

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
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
