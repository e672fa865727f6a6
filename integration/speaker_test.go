package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

// speaker runs a "tidegate speaker" command for the node's speaker and returns its output.
func (s *single) speaker(args ...string) speakerOutput {
	s.t.Helper()
	text := (&cli{t: s.t, lab: s.lab}).mustRun(append(append([]string{"speaker"}, args...), "--config", s.file, "-o", "json")...)
	var out speakerOutput
	if err := json.Unmarshal([]byte(text), &out); err != nil {
		s.t.Fatalf("tidegate speaker %s: invalid JSON: %v in %q", strings.Join(args, " "), err, text)
	}
	return out
}

// waitNewSpeaker waits until the speaker has a process ID other than pid, and returns it.
func (s *single) waitNewSpeaker(pid int) int {
	s.t.Helper()
	now := 0
	eventually(s.t, "a new speaker is running", func(context.Context) error {
		r := (&cli{t: s.t, lab: s.lab}).run("speaker", "status", "--config", s.file, "-o", "json")
		var out speakerOutput
		if r.Code != 0 {
			return errors.New(r.Stderr)
		}
		if err := json.Unmarshal([]byte(r.Stdout), &out); err != nil {
			return err
		}
		if now = out.Speaker.Pid; now == pid {
			return fmt.Errorf("the speaker's PID is still %d", pid)
		}
		return nil
	})
	return now
}

func kill(t *testing.T, pid int) {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatalf("cannot kill %d: %v", pid, err)
	}
}

// stopGracefully stops the node with SIGTERM and checks that it exits with 0.
func (s *single) stopGracefully() {
	s.t.Helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out waiting for the process to exit"))
	defer cancel()
	if code, err := s.process.Stop(ctx); err != nil || code != 0 {
		s.t.Fatalf("after SIGTERM: exit code %d, error %v; want 0 and no error", code, err)
	}
}

const oneRule, otherRule, thirdRule = "dst 203.0.113.10/32 => discard", "dst 203.0.113.11/32 => discard", "dst 203.0.113.12/32 => discard"

func (s *single) discard(address string) {
	s.t.Helper()
	s.as("operator").startMitigation("--target", address, "--discard")
}

// TestControllerRestartIsInvisibleToRouter checks that the router sees no UPDATE and no session
// reset when the node's controller process is killed and restarted. The speaker must accept
// commands in the meantime. A graceful shutdown, in contrast, must withdraw all rules and stop the
// speaker.
func TestControllerRestartIsInvisibleToRouter(t *testing.T) {
	t.Parallel()
	s := startSingle(t)
	s.discard("203.0.113.10")
	s.waitTable(oneRule)
	pid := s.speaker("status").Speaker.Pid
	if pid == s.process.PID() {
		t.Fatal("the speaker has the node's PID, want a separate process")
	}
	kept := filepath.Join(filepath.Dir(s.file), "n1", "speaker-set")
	before := len(s.witness.Updates())

	// The node is killed and restarted. The same speaker process keeps the rule announced.
	s.process.Kill()
	if got := s.speaker("status").Speaker; got.Pid != pid || len(got.Sessions) != 1 || got.Sessions[0].Announced != 1 {
		t.Errorf("with the node killed: speaker status = %+v, want PID %d and one session with 1 announced route", got, pid)
	}
	s.start("n1-again")
	if got := s.speaker("status").Speaker.Pid; got != pid {
		t.Errorf("after the node's restart: speaker PID = %d, want %d", got, pid)
	}
	s.discard("203.0.113.11")
	s.waitTable(oneRule, otherRule)
	var heard []flowspec.Rule
	for _, u := range s.witness.Updates()[before:] {
		if len(u.Withdrawn) > 0 {
			t.Errorf("the router received the withdrawals %v, want none", u.Withdrawn)
		}
		for _, r := range u.Announced {
			heard = append(heard, r.Rule)
		}
	}
	if len(heard) != 1 || heard[0].String() != otherRule {
		t.Errorf("since the kill, the router received %v, want only %s", heard, otherRule)
	}
	if all := s.witness.Sessions(); len(all) != 1 {
		t.Errorf("the router has had the sessions %+v, want exactly one", all)
	}

	// withdraw-all works without a node, and the speaker stays drained when the node returns.
	s.process.Kill()
	if got := s.speaker("withdraw-all", "--wait", "--reason", "no node"); !got.Complete || len(got.Withdrawn) != 2 {
		t.Errorf("withdraw-all without a node = %+v, want it complete with 2 withdrawn routes", got)
	}
	s.waitTable()
	p, err := s.lab.Start("n1-third", binary, "serve", "--config", s.file)
	if err != nil {
		t.Fatal(err)
	}
	s.process = p
	eventually(t, "cluster status shows n1 as drained", func(context.Context) error {
		r := s.as("operator").run("cluster", "status")
		if !strings.Contains(oneLine(r), "n1 is OUT") {
			return errors.New(oneLine(r))
		}
		return nil
	})
	s.waitTable()
	s.speaker("resume")
	s.waitTable(oneRule, otherRule)

	// A graceful shutdown withdraws all rules and deletes the speaker's saved set of routes, so
	// that the next speaker does not announce them.
	if _, err := os.Stat(kept); err != nil {
		t.Error(err)
	}
	s.stopGracefully()
	eventually(t, "the saved set is deleted", func(context.Context) error {
		if _, err := os.Stat(kept); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s still exists", kept)
		}
		return nil
	})
	s.waitTable()
	eventually(t, "the speaker has exited", func(context.Context) error {
		// The process may be a zombie that has not been reaped yet. Its command line is then empty.
		if line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil && len(line) > 0 {
			return fmt.Errorf("speaker %d is still running after its node's graceful shutdown", pid)
		}
		return nil
	})
}

// TestKilledSpeakerRestartsAndAnnouncesAgain checks that a killed speaker process is restarted and
// announces all rules again, without a raft election. A speaker that starts without a node must
// announce the set of routes that it saved on disk.
func TestKilledSpeakerRestartsAndAnnouncesAgain(t *testing.T) {
	t.Parallel()
	s := startSingle(t)
	s.discard("203.0.113.10")
	s.waitTable(oneRule)
	pid := s.speaker("status").Speaker.Pid
	var term struct{ Term uint64 }
	s.as("operator").readJSON(&term, "cluster", "status")
	was := term.Term

	kill(t, pid)
	pid = s.waitNewSpeaker(pid)
	s.discard("203.0.113.11")
	s.waitTable(oneRule, otherRule)
	for _, gap := range s.witness.AbsentIntervals(parseRules(t, []string{oneRule})[0].Match.Key()) {
		t.Logf("a router without graceful restart was without the rule: %v", gap)
	}
	if s.as("operator").readJSON(&term, "cluster", "status"); term.Term != was {
		t.Errorf("after the speaker was killed: raft term = %d, want %d", term.Term, was)
	}
	// Kill the speaker again, together with the node. A new speaker must announce the saved set
	// before any node connects.
	s.process.Kill()
	kill(t, pid)
	s.waitTable()
	alone, err := s.lab.Start("speaker-alone", binary, "speaker", "run", "--config", s.file)
	if err != nil {
		t.Fatal(err)
	}
	s.waitTable(oneRule, otherRule)
	s.start("n1-again")
	s.discard("203.0.113.12")
	s.waitTable(oneRule, otherRule, thirdRule)
	if now := s.speaker("status").Speaker.Pid; now != alone.PID() {
		t.Errorf("after the node's restart: speaker PID = %d, want %d", now, alone.PID())
	}
}

// TestExternalSpeakerSurvivesNodeShutdown checks that a speaker that runs as a separate service
// keeps its rules when the node is stopped gracefully and restarted, and that a second speaker
// refuses to start.
func TestExternalSpeakerSurvivesNodeShutdown(t *testing.T) {
	t.Parallel()
	s := startSingleWith(t, func(s *single) string {
		file := writeFile(t, s.lab, "n1.yaml", s.config("n1")+"speaker: {process: external}\n")
		if _, err := s.lab.Start("speaker", binary, "speaker", "run", "--config", file); err != nil {
			t.Fatal(err)
		}
		return "speaker: {process: external}\n"
	})
	s.discard("203.0.113.10")
	s.waitTable(oneRule)
	before := len(s.witness.Updates())
	s.stopGracefully()
	s.start("n1-again")
	s.discard("203.0.113.11")
	s.waitTable(oneRule, otherRule)
	if n := len(s.witness.Updates()) - before; n != 1 {
		t.Errorf("the router received %d UPDATEs since the node was stopped, want 1 for the new rule", n)
	}
	if r := (&cli{t: t, lab: s.lab}).run("speaker", "run", "--config", s.file); r.Code != 1 || !strings.Contains(oneLine(r), "another process is listening") {
		t.Errorf("starting a second speaker: exit code %d, output %q; want 1 and \"another process is listening\"", r.Code, oneLine(r))
	}
}

// TestGracefulRestart checks that BIRD, which supports graceful restart, keeps a speaker's path
// while that speaker is killed and restarted. Afterwards, announcements and withdrawals must reach
// all routers as before.
func TestGracefulRestart(t *testing.T) {
	t.Parallel()
	c := startInteropCluster(t, "supervised")
	c.as("operator").startMitigation("--target", "203.0.113.10", "--discard")
	c.waitTables([]string{oneRule}, c.members...)
	first := c.members[0]
	var bird routers.Router
	for _, r := range c.routers {
		if r.Name() == "bird" {
			bird = r
		}
	}
	rule := parseRules(t, []string{oneRule})[0]
	// From here on, BIRD must have the first node's path at every poll.
	ctx, cancel := context.WithCancel(t.Context())
	looks := make(chan int, 1)
	go func() {
		n := 0
		for ctx.Err() == nil {
			seen, err := bird.Table(ctx)
			if err != nil {
				break
			}
			n++
			found := false
			for _, p := range seen {
				found = found || p.From == first.address && p.Rule.String() == bird.Shown(rule).String()
			}
			if !found {
				t.Errorf("BIRD has no path from %s, want it kept during the restart: %v", first.id, seen)
				break
			}
		}
		looks <- n
	}()
	pid := c.speaker(first, "status").Speaker.Pid
	kill(t, pid)
	eventually(t, "a new speaker is running", func(context.Context) error {
		r := (&cli{t: t, lab: c.lab}).run("speaker", "status", "--config", first.file, "-o", "json")
		if r.Code != 0 || strings.Contains(r.Stdout, fmt.Sprintf(`"pid": %d,`, pid)) {
			return errors.New(r.Stdout + r.Stderr)
		}
		return nil
	})
	c.waitSessions(c.members...)
	c.waitTables([]string{oneRule}, c.members...)
	cancel()
	if n := <-looks; n < 3 {
		t.Errorf("BIRD was polled %d times, want at least 3", n)
	}
	id := c.as("operator").startMitigation("--target", "203.0.113.11", "--discard")
	c.waitTables([]string{oneRule, otherRule}, c.members...)
	c.as("operator").mustRun("mitigation", "withdraw", id, "--reason", "over")
	c.waitTables([]string{oneRule}, c.members...)
	c.checkAnnouncedDestinations()
}
