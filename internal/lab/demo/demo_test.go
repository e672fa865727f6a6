package demo

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/node"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestScreenPrintsChecksWithinItsWidth checks that the screen prints headings, facts and check
// results wrapped to its width. A failed check must return an *expectationError and must not count
// as passed.
func TestScreenPrintsChecksWithinItsWidth(t *testing.T) {
	var b bytes.Buffer
	s := &screen{w: &b, width: 60, start: time.Now()}
	s.printHeading("A %s", "flood")
	s.printFact("something was measured")
	if err := s.check(true, "it held"); err != nil {
		t.Errorf("check(true) = %v, want nil", err)
	}
	err := s.check(false, "it did not hold, and that takes more than one line of the screen to say")
	if _, ok := errors.AsType[*expectationError](err); !ok {
		t.Errorf("check(false) = %v, want an *expectationError", err)
	}
	lines := strings.Split(b.String(), "\n")
	for i, want := range []string{"", "1. A flood", "something was measured", " ok    it held", " FAIL  it did not hold"} {
		if !strings.Contains(lines[i], want) {
			t.Errorf("line %d: %q does not contain %q", i, lines[i], want)
		}
	}
	for _, l := range lines {
		if len(l) > 60 {
			t.Errorf("line has %d columns, want at most 60: %q", len(l), l)
		}
	}
	if s.passedChecks != 1 {
		t.Errorf("passedChecks = %d, want 1", s.passedChecks)
	}
}

// TestDemoInventoryParsesWithRouterPort checks that the embedded inventory parses into the expected
// kinds of documents, and that its router has the port of the running test router.
func TestDemoInventoryParsesWithRouterPort(t *testing.T) {
	router, err := receiver.NewRouter(receiver.Config{ASN: routerASN})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	defer router.Run(ctx) //nolint:errcheck // it only closes the listener
	d := &demo{router: router}
	docs, err := d.inventoryDocuments()
	if err != nil {
		t.Fatal(err)
	}
	count := map[string]int{}
	for _, doc := range docs {
		var b bytes.Buffer
		if err := manifest.Write(&b, doc); err != nil {
			t.Fatal(err)
		}
		kind, _, _ := strings.Cut(strings.TrimPrefix(b.String(), "kind: "), "\n")
		count[kind]++
		if r := doc.GetRouter(); r != nil && r.GetPort() != uint32(router.Addr().Port()) {
			t.Errorf("router has port %d, want %d", r.GetPort(), router.Addr().Port())
		}
	}
	want := map[string]int{"Customer": 3, "ProtectedBlock": 2, "Policy": 3, "Router": 1}
	if diff := cmp.Diff(want, count); diff != "" {
		t.Errorf("number of documents by kind (-want +got):\n%s", diff)
	}
}

// TestLabWritesValidConfigsAndCleansUp checks that the node configurations that the demo writes
// pass node.Check. Closing the lab must remove all its files, except for the logs and
// configurations if the caller asks to keep them.
func TestLabWritesValidConfigsAndCleansUp(t *testing.T) {
	l, err := newLab(t.TempDir(), "/nope", func(*process) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range l.members {
		cfg, err := node.ReadConfig(m.file)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range node.Check(cfg, time.Now()) {
			if f.Grade != node.Good {
				t.Errorf("%s: node.Check returned grade %s for %s, want Good: %s", m.ID, f.Grade, f.What, f.Text)
			}
		}
	}
	if err := l.startProcess(&l.members[0].process); err == nil {
		t.Error("starting a nonexistent program succeeded, want an error")
	}
	if err := l.close(true); err != nil {
		t.Fatal(err)
	}
	left, err := os.ReadDir(l.dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range left {
		if ext := filepath.Ext(e.Name()); ext != ".log" && ext != ".yaml" {
			t.Errorf("close(true) left %s, want only .log and .yaml files", e.Name())
		}
	}
	if err := l.close(false); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(l.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after close(false): Stat(lab directory) = %v, want ErrNotExist", err)
	}
}

// TestRunFailsAndKeepsLogsWhenNodeExits checks that the demo fails when a node exits unexpectedly,
// keeps the logs and prints their location.
func TestRunFailsAndKeepsLogsWhenNodeExits(t *testing.T) {
	if _, err := os.Stat("/bin/false"); err != nil {
		t.Fatal("this test needs /bin/false")
	}
	var out bytes.Buffer
	dir := t.TempDir()
	err := Run(t.Context(), Config{Out: &out, Width: 100, Executable: "/bin/false", TempDir: dir})
	if err == nil || !strings.Contains(err.Error(), "exited unexpectedly") {
		t.Fatalf("Run() = %v, want an error containing \"exited unexpectedly\"", err)
	}
	if !strings.Contains(out.String(), "The demo failed.") || !strings.Contains(out.String(), dir) {
		t.Errorf("output:\n%s\nwant \"The demo failed.\" and the directory of the logs", out.String())
	}
	logs, err := filepath.Glob(filepath.Join(dir, "tidegate-demo-*", "*.log"))
	if err != nil || len(logs) == 0 {
		t.Errorf("found no log files (error %v), want at least one", err)
	}
}

// demoWithRules returns a demo whose router has received the rules from one peer, the keys of the
// rules, and a function that stops the peer.
func demoWithRules(t *testing.T, rules ...string) (*demo, []flowspec.Key, func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	edge, err := receiver.NewRouter(receiver.Config{ASN: routerASN, KeepUpdates: true})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 2)
	go func() { ended <- edge.Run(ctx) }()
	peer, err := receiver.NewRouter(receiver.Config{ASN: nodeASN, RouterID: netip.MustParseAddr("10.0.0.1")})
	if err != nil {
		t.Fatal(err)
	}
	peerCtx, stopPeer := context.WithCancel(ctx)
	go func() { ended <- peer.Run(peerCtx) }()
	t.Cleanup(func() {
		cancel()
		stopPeer()
		for range 2 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
	if err := peer.Dial(ctx, edge.Addr()); err != nil {
		t.Fatal(err)
	}
	if _, err := edge.WaitSession(ctx, netip.MustParseAddr("10.0.0.1")); err != nil {
		t.Fatal(err)
	}
	var keys []flowspec.Key
	for _, text := range rules {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		if err := peer.Announce(receiver.Route{Rule: r}); err != nil {
			t.Fatal(err)
		}
		keys = append(keys, r.Match.Key())
	}
	d := &demo{router: edge, lab: &lab{members: []*member{{ID: "n1", RouterID: "10.0.0.1"}}}, screen: &screen{w: &bytes.Buffer{}, start: time.Now(), width: 100}}
	if err := d.waitAdvertised(ctx, keys, 1); err != nil {
		t.Fatal(err)
	}
	return d, keys, stopPeer
}

// TestRouterChecksDetectWrongRulesAndGaps checks that the demo's checks of the router detect a
// different action, a missing NO_EXPORT community and a period without the rule.
func TestRouterChecksDetectWrongRulesAndGaps(t *testing.T) {
	const text = "dst 203.0.113.0/30 proto udp sport 123 => discard"
	began := time.Now()
	d, keys, stopPeer := demoWithRules(t, text)
	m := &pb.Mitigation{Id: "M1", Rules: []string{text}}
	if err := d.compareRules(m, keys); err != nil {
		t.Errorf("compareRules(identical rules) = %v, want nil", err)
	}
	m.Rules[0] = "dst 203.0.113.0/30 proto udp sport 123 => rate 10Mbps"
	if err := d.compareRules(m, keys); err == nil {
		t.Error("compareRules(rule with another action) = nil, want an error")
	}
	if d.allHaveNoExport(keys) {
		t.Error("allHaveNoExport() = true for a path without NO_EXPORT, want false")
	}
	packet := flowspec.Packet{Src: netip.MustParseAddr("192.0.2.250"), Protocol: 17, HasPorts: true, SrcPort: 123, DstPort: 40000, Length: 468}
	// The rule's /30 covers half of this /29.
	if acted, spared := d.countMatchedAddresses(netip.MustParsePrefix("203.0.113.0/29"), packet); acted != 4 || len(spared) != 4 {
		t.Errorf("countMatchedAddresses() = %d matched, unmatched %v; want 4 of each", acted, spared)
	}
	if n, sum := d.ruleGaps(keys, began); n != 0 || sum != 0 {
		t.Errorf("before the peer stopped: ruleGaps() = %d, %s; want 0, 0s", n, sum)
	}
	if low := d.minAdvertisingSessions(keys[0], time.Now()); low != 1 {
		t.Errorf("before the peer stopped: minAdvertisingSessions() = %d, want 1", low)
	}
	from := time.Now()
	stopPeer() // ends the only session, which removes the rule
	if err := d.waitWithdrawn(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	if n, sum := d.ruleGaps(keys, from); n != 1 || sum <= 0 {
		t.Errorf("after the peer stopped: ruleGaps() = %d, %s; want 1 and a positive duration", n, sum)
	}
	if low := d.minAdvertisingSessions(keys[0], from); low != 0 {
		t.Errorf("after the peer stopped: minAdvertisingSessions() = %d, want 0", low)
	}
	if err := d.checkNoGaps(keys, nil, from); err == nil {
		t.Error("after the peer stopped: checkNoGaps() = nil, want an error")
	}
}

// TestRunCleansUpWhenOutputIsClosed checks that, when its output pipe is closed, the demo returns
// EPIPE instead of a node failure and leaves no files behind.
func TestRunCleansUpWhenOutputIsClosed(t *testing.T) {
	dir := t.TempDir()
	err := Run(t.Context(), Config{Out: closedPipe{}, Executable: "/bin/false", TempDir: dir})
	if !errors.Is(err, syscall.EPIPE) {
		t.Errorf("Run() = %v, want EPIPE", err)
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 0 {
		t.Errorf("ReadDir(temporary directory) = %v, %v; want it empty", left, err)
	}
}

type closedPipe struct{}

func (closedPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }
