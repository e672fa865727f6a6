package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// speakerOutput is the JSON output of the speaker commands.
type speakerOutput struct {
	Speaker struct {
		Pid int
		Out *struct {
			By, Reason, Trouble string
		}
		Sessions []struct {
			Router, State     string
			Announced, Wanted int
		}
		Others []struct{ Node, Command string }
	}
	Already   bool
	Withdrawn []string
	Complete  bool
}

// speaker runs a "tidegate speaker" command for the speaker of m and returns its output.
func (c *cluster) speaker(m *member, args ...string) speakerOutput {
	c.t.Helper()
	text := (&cli{t: c.t, lab: c.lab}).mustRun(append(append([]string{"speaker"}, args...), "--config", m.file, "-o", "json")...)
	var out speakerOutput
	if err := json.Unmarshal([]byte(text), &out); err != nil {
		c.t.Fatalf("tidegate speaker %s: invalid JSON: %v in %q", strings.Join(args, " "), err, text)
	}
	return out
}

// liveSessions returns the IDs of the witness router's established sessions, by the peer's router
// ID.
func (c *cluster) liveSessions() map[netip.Addr]string {
	out := make(map[netip.Addr]string)
	for _, s := range c.witness.Sessions() {
		if s.Down.IsZero() {
			out[s.RouterID] = fmt.Sprint(s.ID)
		}
	}
	return out
}

// TestSpeakerWithdrawAllWorksWithoutQuorum checks the emergency command "speaker withdraw-all" on
// the last node of a cluster without a quorum. It must withdraw all rules but keep the sessions up.
// The node must stay drained (announce nothing) after a kill and restart, and after the other nodes
// return, until "speaker resume".
func TestSpeakerWithdrawAllWorksWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const rule = "dst 203.0.113.10/32 => discard"
	c.as("operator").startMitigation("--target", "203.0.113.10", "--discard")
	c.waitTables([]string{rule}, c.members...)

	last, others := c.members[0], c.members[1:]
	for _, m := range others {
		m.process.Kill()
	}
	c.waitTables([]string{rule}, last) // the killed nodes' sessions and paths are gone
	eventually(t, "cluster status reports the lost quorum", func(context.Context) error {
		r := c.asOn([]*member{last}, "viewer").run("cluster", "status")
		if r.Code != 5 || !strings.Contains(oneLine(r), "To remove them without a leader, run tidegate speaker withdraw-all") {
			return fmt.Errorf("exit code %d, output %q; want 5 and a hint at speaker withdraw-all", r.Code, oneLine(r))
		}
		return nil
	})
	if r := c.asOn([]*member{last}, "operator").run("mitigation", "withdraw-all", "--reason", "no leader", "--timeout", "2s"); r.Code == 0 {
		t.Error("mitigation withdraw-all without a quorum exited with 0, want a failure")
	}
	// The speaker's own command needs no quorum. It also prints the command for the other nodes.
	before := c.liveSessions()

	started := time.Now()
	got := c.speaker(last, "withdraw-all", "--reason", "it's wrong", "--wait")
	t.Logf("withdrawn and answered %v after the command was started", time.Since(started).Round(time.Millisecond))
	if !got.Complete || got.Already || len(got.Withdrawn) != 1 || got.Speaker.Out == nil || got.Speaker.Out.Trouble != "" {
		t.Errorf("speaker withdraw-all = %+v, want a complete, new drain without trouble that withdrew 1 route", got)
	}
	if len(got.Speaker.Sessions) != len(c.routers) {
		t.Errorf("speaker withdraw-all lists %d sessions, want %d", len(got.Speaker.Sessions), len(c.routers))
	}
	for _, s := range got.Speaker.Sessions {
		if s.Announced != 0 || s.Wanted != 1 || s.State != "established" {
			t.Errorf("after withdraw-all: session = %+v, want established with 0 announced and 1 wanted route", s)
		}
	}
	want := "tidegate speaker withdraw-all --config " + last.file + ` --reason 'it'\''s wrong'`
	if o := got.Speaker.Others; len(o) != 2 || o[0].Node != "n2" || o[1].Node != "n3" || o[0].Command != want {
		t.Errorf("other nodes: %+v, want n2 and n3 with %s", o, want)
	}
	c.waitTables(nil)
	for id, session := range before {
		if now := c.liveSessions()[id]; now != session {
			t.Errorf("session %s of %s is now %q, want it to have stayed up", session, id, now)
		}
	}

	// After a kill and a restart, the node is still drained, although it has no leader.
	last.process.Kill()
	c.start(last)
	eventually(t, "the restarted speaker is still drained", func(context.Context) error {
		r := (&cli{t: t, lab: c.lab}).run("speaker", "status", "--config", last.file)
		if r.Code != 0 || !strings.Contains(r.Stdout, "it's wrong") {
			return fmt.Errorf("exit code %d: %s%s", r.Code, r.Stdout, r.Stderr)
		}
		return nil
	})
	for _, m := range others {
		c.start(m)
	}
	// With the quorum back, only the other two nodes announce, until the drained node resumes.
	c.waitSessions(c.members...)
	c.waitTables([]string{rule}, others...)
	if text := c.as("viewer").mustRun("cluster", "status"); !strings.Contains(text, "n1 is OUT") {
		t.Errorf("cluster status printed\n%s\nwant it to contain \"n1 is OUT\"", text)
	}
	c.as("operator").startMitigation("--target", "203.0.113.11", "--discard")
	const later = "dst 203.0.113.11/32 => discard"
	c.waitTables([]string{rule, later}, others...)

	if ended := c.speaker(last, "resume"); ended.Speaker.Out != nil {
		t.Errorf("speaker resume = %+v, want the node no longer drained", ended)
	}
	c.waitTables([]string{rule, later}, c.members...)
	c.checkAnnouncedDestinations()
}

// TestSpeakerWithdrawAllExplainsErrors checks that "speaker withdraw-all" explains a missing
// reason, a missing socket, a mistyped command and a node that is not running. A failed command
// must leave the rules in place.
func TestSpeakerWithdrawAllExplainsErrors(t *testing.T) {
	t.Parallel()
	s := startSingleWith(t, func(*single) string { return "speaker: {process: in-process}\n" })
	s.as("detector").signal("send", "--attack", "a", "--target", "203.0.113.10", "--vector", "dns_amplification")
	rules := []string{
		"dst 203.0.113.10/32 proto udp sport 53 => discard",
		"dst 203.0.113.10/32 proto udp frag any:is-fragment => discard",
	}
	s.waitTable(rules...)
	nobody := &cli{t: t, lab: s.lab}
	for _, c := range []struct {
		name string
		args []string
		code int
		says string
	}{
		{"no reason", []string{"withdraw-all", "--config", s.file}, 2, "--reason is missing"},
		{"missing socket", []string{"withdraw-all", "--reason", "x", "--socket", s.lab.Dir() + "/x.sock"}, 5, "there is no such socket"},
		{"mistyped command", []string{"withdrawall"}, 2, `did you mean "withdraw-all"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := nobody.run(append([]string{"speaker"}, c.args...)...)
			if r.Code != c.code || !strings.Contains(oneLine(r), c.says) {
				t.Errorf("exit code %d, want %d with %q: %s", r.Code, c.code, c.says, oneLine(r))
			}
		})
	}
	s.waitTable(rules...)

	// A node that was killed leaves its socket behind.
	s.process.Kill()
	r := nobody.run("speaker", "withdraw-all", "--reason", "x", "--config", s.file)
	if r.Code != 5 || !strings.Contains(oneLine(r), "the node is not running") {
		t.Errorf("with the node killed: exit code %d, output %q; want 5 and \"the node is not running\"", r.Code, oneLine(r))
	}
	s.start("n1-again")
	s.waitTable(rules...)
	r = nobody.run("speaker", "withdraw-all", "--reason", "x", "--config", s.file)
	if r.Code != 0 || !strings.Contains(oneLine(r), "n1 has withdrawn everything: 2 routes.") {
		t.Errorf("after the restart: exit code %d, output %q; want 0 and \"n1 has withdrawn everything: 2 routes.\"", r.Code, oneLine(r))
	}
	s.waitTable()
}
