//go:build slow

package integration_test

import (
	"errors"
	"io"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// limitReceiveBuffer sets a small receive buffer, so that the kernel does not hide the slow line,
// and an MSS that fits into it. Both must be set before the handshake, or the kernel drops segments
// and the sender backs off.
func limitReceiveBuffer(_, _ string, c syscall.RawConn) error {
	var err error
	cerr := c.Control(func(fd uintptr) {
		err = errors.Join(syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 16<<10),
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460))
	})
	return errors.Join(cerr, err)
}

// startSlowProxy starts a TCP proxy that forwards to the given address and limits responses to
// perSecond bytes per second. It returns the proxy's address.
func startSlowProxy(t *testing.T, to string, perSecond int) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	const step = 50 * time.Millisecond
	serve := func(near net.Conn) {
		defer near.Close()
		far, err := (&net.Dialer{Control: limitReceiveBuffer}).Dial("tcp", to)
		if err != nil {
			return
		}
		defer far.Close()
		go func() {
			_, _ = io.Copy(far, near)
			_ = far.Close()
		}()
		for pace := time.NewTicker(step); ; <-pace.C {
			if _, err := io.CopyN(near, far, int64(perSecond)*int64(step)/int64(time.Second)); err != nil {
				pace.Stop()
				return
			}
		}
	}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			go serve(near)
		}
	}()
	return l.Addr().String()
}

// TestSlowListClientDoesNotBlockSignals fetches large lists and a backup through 10 Mbit/s proxies,
// with three server addresses. Each list must arrive complete, and signals must not wait more than
// 500 ms in the meantime.
func TestSlowListClientDoesNotBlockSignals(t *testing.T) {
	s := startSingle(t)
	detector := s.startManyAttacks(t, fullSize)
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "network.yaml", largeNetwork()))

	far := s.as("admin")
	far.servers = []string{startSlowProxy(t, s.api, 1e7/8), startSlowProxy(t, s.api, 1e7/8), startSlowProxy(t, s.api, 1e7/8)}
	for _, args := range [][]string{
		{"mitigation", "list", "-o", "json"},
		{"rules", "-o", "json"},
		{"document", "list", "-o", "json"},
		{"audit", "export", "--timeout", "3s"},
		{"audit", "list", "--limit", "10000", "-o", "json", "--timeout", "3s"},
	} {
		name := strings.Join(args, " ")
		began := time.Now()
		lists := make(chan routers.Result, 1)
		go func() {
			defer close(lists) // also when run fails the test
			lists <- far.run(args...)
		}()
		longest, n := time.Duration(0), 0
		var r routers.Result
		for listed := false; !listed; n++ {
			sent := time.Now()
			if err := detector.begin(t.Context(), 2000, 1); err != nil {
				// The signal repeats an attack that is already mitigated, so it must not fail.
				t.Fatal(err)
			}
			longest = max(longest, time.Since(sent))
			select {
			case r = <-lists:
				listed = true
			case <-time.After(50 * time.Millisecond):
			}
		}
		t.Logf("%s: %d octets after %s; the longest of %d signals took %s", name, len(r.Stdout), time.Since(began).Round(time.Millisecond), n, longest)
		if near := s.as("admin").mustRun(args...); r.Code != 0 || len(r.Stdout) < len(near)*9/10 {
			t.Errorf("%s over the slow line: exit code %d and %d bytes, want 0 and at least 90%% of the %d bytes of a direct connection: %s", name, r.Code, len(r.Stdout), len(near), r.Stderr)
		}
		if longest > 500*time.Millisecond {
			t.Errorf("during %s: the longest signal took %s, want at most 500ms", name, longest)
		}
	}
	began := time.Now()
	far.mustRun("cluster", "backup", filepath.Join(s.lab.Dir(), "backup"), "--timeout", "3s")
	t.Logf("backup: after %s", time.Since(began).Round(time.Millisecond))
}
