package node

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// fsmHandler imitates the GoBGP type of the same name, whose recvMessageloop method reads BGP
// messages. Its methods panic with a nil dereference.
type fsmHandler struct{ nothing *int }

func (h *fsmHandler) recvMessageloop() { *h.nothing = 1 }

func (h *fsmHandler) sendMessageloop() { *h.nothing = 1 }

// TestMain crashes the process if TIDEGATE_TEST_CRASH is set, so that the tests get real crash
// reports.
func TestMain(m *testing.M) {
	crash := os.Getenv("TIDEGATE_TEST_CRASH")
	if crash == "" {
		os.Exit(m.Run())
	}
	if _, err := newCrashTracker(os.Getenv("TIDEGATE_TEST_CRASH_DIR"), slog.New(slog.DiscardHandler), time.Now); err != nil {
		panic(err)
	}
	go func() {
		if crash != "unlabelled" {
			pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels(bgp.LabelEngine, "3")))
		}
		h := &fsmHandler{}
		if crash == "sending" {
			h.sendMessageloop()
		}
		h.recvMessageloop()
	}()
	select {} // block until the goroutine crashes the process
}

// crashReport crashes a child process in the given way and returns the report that the Go runtime
// wrote.
func crashReport(t *testing.T, how string) []byte {
	t.Helper()
	dir := t.TempDir()
	c := exec.Command(os.Args[0])
	c.Env = append(os.Environ(), "TIDEGATE_TEST_CRASH="+how, "TIDEGATE_TEST_CRASH_DIR="+dir)
	var failed *exec.ExitError
	if err := c.Run(); !errors.As(err, &failed) {
		t.Fatalf("child process returned %v, want a crash with an exit error", err)
	}
	text, err := os.ReadFile(crashFile(dir))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestParseCrashNamesBGPEngineThatCrashedOnMessage parses real crash reports and checks that
// parseCrash names a BGP engine only if a labelled goroutine crashed while reading a message.
// Incomplete reports name none.
func TestParseCrashNamesBGPEngineThatCrashedOnMessage(t *testing.T) {
	for how, want := range map[string]string{"reading": "3", "sending": "", "unlabelled": ""} {
		t.Run(how, func(t *testing.T) {
			text := crashReport(t, how)
			what, engine := parseCrash(text)
			if !strings.HasPrefix(what, "panic: runtime error: invalid memory address") || engine != want {
				t.Errorf("parseCrash() = %q, engine %q; want a nil dereference panic, engine %q; report:\n%s", what, engine, want, text)
			}
		})
	}
	for _, text := range []string{"", "panic: x", "panic: x\n\ngoroutine 1 [running, labels:{\"tidegate-engine\": \"9\"}]:", "\ngoroutine "} {
		if _, engine := parseCrash([]byte(text)); engine != "" {
			t.Errorf("parseCrash(%q) engine = %q, want none", text, engine)
		}
	}
}

// TestCrashTrackerQuarantinesAfterSecondCrash checks that a router is quarantined when its messages
// crash the speaker twice within a day. Crashes while sending and crashes caused by other routers
// do not count.
func TestCrashTrackerQuarantinesAfterSecondCrash(t *testing.T) {
	dir := t.TempDir()
	reading, sending := crashReport(t, "reading"), crashReport(t, "sending")
	now := time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC)
	edge1, edge2 := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	var log bytes.Buffer
	// runProcess simulates one run of the speaker. Engine 3 connects to the given address, and the
	// run ends with the given crash report. It returns the routers that were quarantined at the
	// start, with the reasons.
	runProcess := func(talksTo netip.Addr, crash []byte) map[netip.Addr]string {
		t.Helper()
		w, err := newCrashTracker(dir, slog.New(slog.NewTextHandler(&log, nil)), func() time.Time { return now })
		if err != nil {
			t.Fatal(err)
		}
		out := map[netip.Addr]string{}
		for _, a := range []netip.Addr{edge1, edge2} {
			if why := w.quarantineReason(a); why != "" {
				out[a] = why
			}
		}
		w.recordConnection("3", wanted.Router{Name: "edge-" + talksTo.String(), Address: talksTo})
		w.close()
		if err := os.WriteFile(crashFile(dir), crash, 0o600); err != nil {
			t.Fatal(err)
		}
		return out
	}
	// Each call returns the quarantine that results from the crashes of the earlier calls.
	runProcess(edge1, reading)
	if q := runProcess(edge1, sending); len(q) > 0 {
		t.Errorf("after one crash: quarantined %v, want none", q)
	}
	if q := runProcess(edge2, reading); len(q) > 0 {
		t.Errorf("after one crash while reading and one while sending: quarantined %v, want none", q)
	}
	if q := runProcess(edge1, reading); len(q) > 0 {
		t.Errorf("after one crash by each router: quarantined %v, want none", q)
	}
	q := runProcess(edge2, nil)
	if why := q[edge1]; len(q) != 1 || !strings.Contains(why, "crashed the speaker 2 times") || !strings.Contains(why, "tidegate speaker unquarantine edge-192.0.2.1") {
		t.Errorf("after two crashes by edge1: quarantined %v, want only edge1, with the crash count and the unquarantine command", q)
	}
	if q := runProcess(edge2, nil); len(q) != 1 {
		t.Errorf("after a clean exit: quarantined %v, want one router", q)
	}
	if last, err := os.ReadFile(lastCrashFile(dir)); err != nil || !bytes.Equal(last, reading) {
		t.Errorf("last crash file: error %v, %d bytes; want the last report of %d bytes", err, len(last), len(reading))
	}
	now = now.Add(crashRetention + time.Second)
	if q := runProcess(edge2, nil); len(q) > 0 {
		t.Errorf("after the retention period: quarantined %v, want none", q)
	}
	if !strings.Contains(log.String(), "crashed while reading a router's message") {
		t.Errorf("log = %q, want it to contain \"crashed while reading a router's message\"", log.String())
	}
	if !t.Run("released", func(t *testing.T) { testRelease(t, t.TempDir(), reading) }) {
		return
	}
	// Damaged records must not prevent a start.
	for _, file := range []string{crashRecordsFile(dir), engineRecordsFile(dir)} {
		if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if q := runProcess(edge1, reading); len(q) > 0 {
		t.Errorf("with damaged files: quarantined %v, want none", q)
	}
}

// testRelease checks that releaseRouter ends a quarantine in this process and in later ones, and
// that two further crashes quarantine the router again.
func testRelease(t *testing.T, dir string, crash []byte) {
	edge := netip.MustParseAddr("192.0.2.1")
	open := func() *crashTracker {
		t.Helper()
		w, err := newCrashTracker(dir, slog.New(slog.DiscardHandler), time.Now)
		if err != nil {
			t.Fatal(err)
		}
		w.recordConnection("3", wanted.Router{Name: "edge1", Address: edge})
		return w
	}
	crashes := func(n int) *crashTracker {
		t.Helper()
		for range n {
			open().close()
			if err := os.WriteFile(crashFile(dir), crash, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return open()
	}
	w := crashes(2)
	if w.quarantineReason(edge) == "" {
		t.Fatal("after two crashes: the router is not quarantined, want it quarantined")
	}
	if known, was, err := w.releaseRouter("edge2"); known != "" || was || err != nil {
		t.Errorf("releaseRouter(edge2) = %q, %t, %v; want an empty description, false, nil", known, was, err)
	}
	if known, was, err := w.releaseRouter("edge1"); !strings.Contains(known, "crashed the speaker 2 times") || !was || err != nil {
		t.Errorf("releaseRouter(edge1) = %q, %t, %v; want a description of 2 crashes, true, nil", known, was, err)
	}
	if why := w.quarantineReason(edge); why != "" {
		t.Errorf("after the release: quarantineReason() = %q, want none", why)
	}
	w.close()
	w = crashes(1)
	if why := w.quarantineReason(edge); why != "" {
		t.Errorf("one crash after the release: quarantineReason() = %q, want none", why)
	}
	w.close()
	w = crashes(1)
	if w.quarantineReason(edge) == "" {
		t.Error("two crashes after the release: the router is not quarantined, want it quarantined")
	}
	if _, was, err := w.releaseRouter(edge.String()); !was || err != nil || w.quarantineReason(edge) != "" {
		t.Errorf("releaseRouter(address) = %t, %v, then quarantineReason() = %q; want true, nil and no reason", was, err, w.quarantineReason(edge))
	}
	w.close()
}
