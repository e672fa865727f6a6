package bgp_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

func withDrainFile(path string) func(*bgp.Config, *bgp.Deps) {
	return func(c *bgp.Config, _ *bgp.Deps) { c.OutFile = path }
}

// testDrainRequest returns an operator's request to withdraw all routes.
func testDrainRequest() wanted.Out {
	return wanted.Out{Since: time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC), By: "root", Reason: "wrong rule"}
}

// nothingAnnounced reports whether no session in st has routes that are sent or being withdrawn.
func nothingAnnounced(st wanted.Status) bool {
	for _, s := range st.Sessions {
		if s.Sent+s.Withdrawing > 0 {
			return false
		}
	}
	return true
}

// TestDrainWithdrawsAllUntilResume checks that StayOut withdraws all rules and blackholes,
// including rules that wait for a paced replacement. The sessions stay up, later Sets are not
// announced, and Resume announces the latest Set.
func TestDrainWithdrawsAllUntilResume(t *testing.T) {
	rules, holes := startRouter(t), startRouter(t, offersUnicast)
	b := startParallelSpeaker(t, withDrainFile(filepath.Join(t.TempDir(), "out.json")), withSupersededWait(time.Minute))
	w := baseSet(1,
		routerConfig("holes", holes, carriesRTBH),
		routerConfig("rules", rules, func(r *wanted.Router) { r.RulesPerSecond = 1 }))
	old := discard(t, "203.0.113.0/25")
	w.Routes = []*wanted.Route{old, blackhole(t, "198.51.100.7/32")}
	b.set(w)
	waitRoutes(t, rules, "a rule", has(old.Key))
	waitRoutes(t, holes, "a blackhole", has(w.Routes[1].Key))
	// The narrower rules that replace the old one are sent at one per second, so it would normally
	// stay for several seconds.
	w.Revision, w.Routes = 2, []*wanted.Route{w.Routes[1]}
	for _, p := range []string{"203.0.113.0/28", "203.0.113.16/28", "203.0.113.32/28", "203.0.113.48/28", "203.0.113.64/28", "203.0.113.80/28"} {
		w.Routes = append(w.Routes, discard(t, p))
	}
	b.set(w)
	waitStatus(t, b, "the old rule to be superseded", func() bool { return b.states("rules")[old.Key] == wanted.RouteSuperseded })

	// Drain the speaker. Both routers must lose all routes; has() matches only an empty table.
	asked := time.Now()
	got, already := b.StayOut(testDrainRequest())
	if diff := cmp.Diff(testDrainRequest(), got); diff != "" || already {
		t.Errorf("StayOut: already = %t, want false; request (-want +got):\n%s", already, diff)
	}
	if st := b.Status(); st.Out == nil || st.Out.Reason != "wrong rule" {
		t.Errorf("after StayOut: Status().Out = %+v, want reason %q", st.Out, "wrong rule")
	}
	waitRoutes(t, rules, "no rule", has())
	waitRoutes(t, holes, "no blackhole", has())
	if took := time.Since(asked); took > 30*time.Second {
		t.Errorf("drain took %s, want at most 30s: it must not wait a minute for replacements like other withdrawals", took)
	}
	waitStatus(t, b, "nothing is announced", func() bool { return nothingAnnounced(b.Status()) })
	for key, state := range b.states("rules") {
		if state != wanted.RouteOut {
			t.Errorf("while drained: route %s is %s, want %s", key, state, wanted.RouteOut)
		}
	}
	if s := b.session("rules"); s.Out != 6 || s.Wanted != 6 || s.State != wanted.SessionEstablished {
		t.Errorf("while drained: session = %+v, want established with Out = 6 and Wanted = 6", s)
	}

	// A second request does not replace the first.
	second := testDrainRequest()
	second.Reason = "once more"
	if got, already := b.StayOut(second); !already || got.Reason != "wrong rule" {
		t.Errorf("second StayOut = %+v, %t; want the first request, true", got, already)
	}
	// A Set that arrives during the drain is applied, but is announced only after Resume.
	announced, _ := rules.UpdateCounts()
	w.Revision, w.Routes = 3, []*wanted.Route{discard(t, "203.0.113.128/25"), blackhole(t, "198.51.100.8/32")}
	b.set(w)
	waitStatus(t, b, "the new Set to be applied", func() bool {
		return b.states("rules")[w.Routes[0].Key] == wanted.RouteOut && b.Status().Settled == 3
	})

	ended, was, err := b.Resume()
	if err != nil || !was || ended.Reason != "wrong rule" {
		t.Errorf("Resume() = %+v, %t, %v; want the first request, true, nil", ended, was, err)
	}
	waitRoutes(t, rules, "the newest rule", has(w.Routes[0].Key))
	waitRoutes(t, holes, "the newest blackhole", has(w.Routes[1].Key))
	if now, _ := rules.UpdateCounts(); now != announced+1 {
		t.Errorf("the router received %d announcements since the drain, want 1", now-announced)
	}
	for _, r := range []*receiver.Router{rules, holes} {
		if all := r.Sessions(); len(all) != 1 {
			t.Errorf("sessions of the router (RTBH: %t) = %+v, want exactly one", r == holes, all)
		}
	}
	if _, was, err := b.Resume(); was || err != nil {
		t.Errorf("second Resume: was drained = %t, error %v; want false, nil", was, err)
	}
}

// TestDrainSurvivesRestart checks that a new speaker with the same drain file establishes its
// sessions but announces nothing until Resume.
func TestDrainSurvivesRestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "out.json")
	before := newSpeaker(t, withDrainFile(file))
	if _, already := before.StayOut(testDrainRequest()); already {
		t.Error("first StayOut: already = true, want false")
	}
	r := startRouter(t, func(c *receiver.Config) { c.KeepUpdates = true })
	b := startParallelSpeaker(t, withDrainFile(file))
	got, out := b.Out()
	if diff := cmp.Diff(testDrainRequest(), got); diff != "" || !out {
		t.Errorf("Out() after restart: drained = %t, want true; request (-want +got):\n%s", out, diff)
	}
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = []*wanted.Route{discard(t, "203.0.113.0/25")}
	b.set(w)
	waitStatus(t, b, "a session without rules", func() bool {
		s := b.session("r1")
		return s.State == wanted.SessionEstablished && s.Settled == 1 && s.Out == 1
	})
	if announced, _ := r.UpdateCounts(); announced > 0 {
		t.Errorf("the router received %d announcements while the speaker was drained, want 0", announced)
	}
	if _, _, err := b.Resume(); err != nil {
		t.Fatal(err)
	}
	waitRoutes(t, r, "the rule", has(w.Routes[0].Key))
	if _, err := os.Stat(file); !os.IsNotExist(err) {
		t.Errorf("Stat(drain file) after Resume = %v, want a not-exist error", err)
	}
}

// TestDamagedDrainFileKeepsSpeakerDrained checks that a drain file that cannot be parsed still
// drains the speaker, that the problem is reported, and that StayOut and Resume still work.
func TestDamagedDrainFileKeepsSpeakerDrained(t *testing.T) {
	dir := t.TempDir()
	rows := []struct {
		name, content, want string
	}{
		{"empty", "", "damaged"},
		{"truncated", `{"version":1,"since":"2026-11-24T03:00:00Z","by":"ro`, "damaged"},
		{"of a later version", `{"version":2,"since":"2026-11-24T03:00:00Z","by":"root","reason":"x"}`, "version 2"},
		{"of nobody", `{"version":1,"since":"2026-11-24T03:00:00Z","by":"","reason":"x"}`, "the user or the time of the request is missing"},
		{"with more behind it", `{"version":1,"since":"2026-11-24T03:00:00Z","by":"root","reason":"x"}{}`, "unexpected data after the request"},
		{"a key nobody knows", `{"version":1,"until":"2026-11-24T03:00:00Z"}`, "until"},
		{"zeros", strings.Repeat("\x00", 4096), "damaged"},
	}
	for _, c := range rows {
		t.Run(c.name, func(t *testing.T) {
			file := filepath.Join(dir, strings.ReplaceAll(c.name, " ", "-"))
			if err := os.WriteFile(file, []byte(c.content), 0o600); err != nil {
				t.Fatal(err)
			}
			b := newSpeaker(t, withDrainFile(file))
			got, out := b.Out()
			if !out || !strings.Contains(got.Trouble, c.want) || got.By != "" {
				t.Errorf("Out(): drained = %t, request %+v; want true, an empty By and Trouble containing %q", out, got, c.want)
			}
			// A new request replaces the unreadable one.
			if got, already := b.StayOut(testDrainRequest()); !already || got.Trouble != "" || got.By != "root" {
				t.Errorf("StayOut = %+v, %t; want the request by root without Trouble, true", got, already)
			}
			if got, _ := newSpeaker(t, withDrainFile(file)).Out(); got.By != "root" || got.Trouble != "" {
				t.Errorf("Out() after restart = %+v, want the request by root without Trouble", got)
			}
			if _, _, err := b.Resume(); err != nil {
				t.Error(err)
			}
			if _, out := newSpeaker(t, withDrainFile(file)).Out(); out {
				t.Error("Out() after Resume and restart: drained = true, want false")
			}
		})
	}
}

// TestSpeakerStaysDrainedDespiteDrainFileErrors checks that StayOut drains the speaker even if the
// file cannot be written, and reports that the request will be lost at a restart. If the file
// cannot be removed, Resume fails and the speaker stays drained.
func TestSpeakerStaysDrainedDespiteDrainFileErrors(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "gone")
	b := newSpeaker(t, withDrainFile(filepath.Join(dir, "out.json")))
	got, already := b.StayOut(testDrainRequest())
	if already || !strings.Contains(got.Trouble, "lost at a restart") {
		t.Errorf("StayOut without the directory = %+v, %t; want Trouble containing %q, false", got, already, "lost at a restart")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	late := testDrainRequest()
	late.Reason = "later"
	if got, already := b.StayOut(late); !already || got.Trouble != "" || got.Reason != "wrong rule" {
		t.Errorf("StayOut after creating the directory = %+v, %t; want the first request without Trouble, true", got, already)
	}
	// Replace the file with a non-empty directory, so that removing it fails.
	file := filepath.Join(dir, "out.json")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(file, "x"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, was, err := b.Resume(); !was || err == nil || !strings.Contains(err.Error(), "all routes stay withdrawn") {
		t.Errorf("Resume: was drained = %t, error %v; want true and an error containing %q", was, err, "all routes stay withdrawn")
	}
	if _, out := b.Out(); !out {
		t.Error("Out() after a failed Resume: drained = false, want true because the file still exists")
	}
}

// TestDrainLogsReminderEveryMinute checks that a drain is logged at once, and then every minute
// until Resume.
func TestDrainLogsReminderEveryMinute(t *testing.T) {
	b := newSpeaker(t)
	var said int
	remind := bgp.Reminder(b.Speaker, func(string) { said++ })
	// The speaker is not drained yet, so this call must log nothing.
	remind(1)
	b.StayOut(testDrainRequest())
	for _, c := range []struct {
		at   time.Duration
		want int
	}{{time.Second, 1}, {30 * time.Second, 1}, {60 * time.Second, 1}, {61 * time.Second, 2}, {121 * time.Second, 3}} {
		remind(wanted.Instant(c.at))
		if said != c.want {
			t.Errorf("%d reminders after %s, want %d", said, c.at, c.want)
		}
	}
	if _, _, err := b.Resume(); err != nil {
		t.Fatal(err)
	}
	remind(wanted.Instant(time.Hour))
	if said != 3 {
		t.Errorf("%d reminders after Resume, want still 3", said)
	}
}

// TestDrainedSpeakerAnnouncesNothing drains the speaker repeatedly, while the session is
// being established and while rules are being replaced. Once the router's table is empty, it must
// receive no announcement until Resume.
func TestDrainedSpeakerAnnouncesNothing(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	for i := uint64(1); i <= 20; i++ {
		// Each revision has the rules that cover 203.0.113.0/24 except for another address.
		hole := netip.AddrFrom4([4]byte{203, 0, 113, byte(i * 11)})
		set, _ := setWithHole(i, hole, w.Routers...)
		b.set(set)
		if i > 3 { // the first iterations do not wait for a session
			waitRoutes(t, r, "some of it", func(t receiver.Table) bool { return t.Len() > 0 })
		}
		b.StayOut(testDrainRequest())
		waitRoutes(t, r, "nothing", has())
		waitStatus(t, b, "quiet", func() bool { return nothingAnnounced(b.Status()) })
		before, _ := r.UpdateCounts()
		set.Revision = i // the same Set again, as for a lease renewal
		b.set(set)
		waitStatus(t, b, "taken", func() bool { return b.Status().Settled == i })
		if after, _ := r.UpdateCounts(); after != before {
			t.Fatalf("revision %d: the router received %d announcements while the speaker was drained, want 0", i, after-before)
		}
		if _, _, err := b.Resume(); err != nil {
			t.Fatal(err)
		}
	}
	set, _ := setWithHole(30, netip.MustParseAddr("203.0.113.1"), w.Routers...)
	b.set(set)
	waitRoutes(t, r, "all of it", has(keysOf(set.Routes...)...))
}

// TestDrainWithdrawsTenThousandRules checks that a drain empties a table of 10,000 rules, and logs
// how long that takes.
func TestDrainWithdrawsTenThousandRules(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r, func(r *wanted.Router) { r.RulesPerSecond = 100_000 }))
	w.Routes = hosts(10_000)
	b.set(w)
	waitRoutes(t, r, "all", func(t receiver.Table) bool { return t.Len() == 10_000 })
	asked := time.Now()
	b.StayOut(testDrainRequest())
	waitRoutes(t, r, "none", has())
	t.Logf("10,000 rules withdrawn in %s", time.Since(asked).Round(time.Millisecond))
}

// FuzzDrainFile checks that a drain file with any content drains the speaker, and that a request
// that was parsed can be saved again.
func FuzzDrainFile(f *testing.F) {
	f.Add([]byte(`{"version":1,"since":"2026-11-24T03:00:00Z","by":"root (alice by sudo)","reason":"wrong rule"}`))
	f.Add([]byte(`{"version":1}`))
	f.Add([]byte(``))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, data []byte) {
		file := filepath.Join(dir, "out.json")
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := bgp.New(bgp.Config{ASN: flowspec.ASN(ourASN), RouterID: netip.MustParseAddr("192.0.2.101"), OutFile: file}, bgp.Deps{Elapsed: func() wanted.Instant { return 1 }})
		if err != nil {
			t.Fatal(err)
		}
		o, out := s.Out()
		if !out || (o.Trouble == "") != (o.By != "") {
			t.Fatalf("Out() for file %q: drained = %t, request %+v; want true and exactly one of Trouble and By", data, out, o)
		}
		if o.Trouble != "" {
			return
		}
		// Another speaker must accept and save the parsed request unchanged.
		again, err := bgp.New(bgp.Config{ASN: flowspec.ASN(ourASN), RouterID: netip.MustParseAddr("192.0.2.101"), OutFile: file + "2"}, bgp.Deps{Elapsed: func() wanted.Instant { return 1 }})
		if err != nil {
			t.Fatal(err)
		}
		kept, _ := again.StayOut(o)
		if kept.Trouble != "" || kept.By != o.By || kept.Reason != o.Reason || !kept.Since.Equal(o.Since) {
			t.Fatalf("StayOut(%+v) = %+v, want the same request without Trouble", o, kept)
		}
		if err := os.Remove(file + "2"); err != nil {
			t.Fatal(err)
		}
	})
}
