package controller

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestAppendEntriesIsLimitedBySize checks that the transport truncates an AppendEntries request to
// maxAppendSize, but always sends the first entry.
func TestAppendEntriesIsLimitedBySize(t *testing.T) {
	// sizes are the sizes of the entries in bytes, and want is the number of entries sent.
	for _, row := range []struct {
		name  string
		sizes []int
		want  int
	}{
		{"none", nil, 0},
		{"small ones", []int{100, 200, 300}, 3},
		{"a large one comes first", []int{8 << 20, 1}, 1},
		{"a large one comes later", []int{1, 1, 8 << 20, 1}, 2},
		{"together too large", []int{maxAppendSize / 2, maxAppendSize / 2, 1}, 2},
	} {
		var entries []*raft.Log
		for _, n := range row.sizes {
			entries = append(entries, &raft.Log{Data: make([]byte, n)})
		}
		_, inner := raft.NewInmemTransport("leader")
		line := &acceptingTransport{Transport: inner}
		w := newTrackingTransport(line, func() wanted.Instant { return 0 }, nil, nil)
		req := &raft.AppendEntriesRequest{Entries: entries}
		if err := errors.Join(w.AppendEntries("n2", "raft-n2", req, &raft.AppendEntriesResponse{}), w.Close()); err != nil {
			t.Fatal(err)
		}
		if sent := len(line.last.Entries); sent != row.want || len(req.Entries) != sent {
			t.Errorf("%s: sent %d entries and left %d in raft's request, want %d for both", row.name, sent, len(req.Entries), row.want)
		}
	}
}

// TestIdleTimeoutConnAllowsSlowWrites checks that a write may take longer than the timeout as long
// as it makes progress.
func TestIdleTimeoutConnAllowsSlowWrites(t *testing.T) {
	for _, row := range []struct {
		name  string
		pause time.Duration // after each 64 KiB read
		want  error
	}{
		{"slow", 8 * time.Second, nil},
		{"stalled", 11 * time.Second, os.ErrDeadlineExceeded},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					for piece := make([]byte, 64<<10); ; time.Sleep(row.pause) {
						if _, err := io.ReadFull(far, piece); err != nil {
							return
						}
					}
				}()
				_, err := (&idleTimeoutConn{Conn: near, timeout: 10 * time.Second}).Write(make([]byte, 256<<10))
				if !errors.Is(err, row.want) {
					t.Errorf("Write = %v, want %v", err, row.want)
				}
				_ = near.Close() // a pipe in memory
				<-ended
			})
		})
	}
}

// TestIdleTimeoutConnKeepsLaterDeadline checks that a write does not shorten a later deadline that
// raft has set, such as the one for the response to a snapshot.
func TestIdleTimeoutConnKeepsLaterDeadline(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = io.ReadFull(far, make([]byte, 5)) // the content does not matter
			time.Sleep(50 * time.Second)
			_, _ = far.Write([]byte("done")) // a failure shows up in the read below
		}()
		c := &idleTimeoutConn{Conn: near, timeout: 10 * time.Second}
		if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("state")); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 4)); err != nil {
			t.Errorf("reading a response after 50s with a 60s deadline = %v, want nil", err)
		}
		<-ended
	})
}

// acceptingTransport is a transport whose follower accepts every AppendEntries request.
type acceptingTransport struct {
	Transport
	last *raft.AppendEntriesRequest
}

func (a *acceptingTransport) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	a.last, resp.Success = req, true
	return nil
}
