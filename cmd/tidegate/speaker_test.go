package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestSpeakerCommandsDrainAndResumeNode drains a node with speaker withdraw-all, checks that the
// status commands show it, and resumes the node. It also checks the errors for invalid flags and
// unusable sockets.
func TestSpeakerCommandsDrainAndResumeNode(t *testing.T) {
	s := newShell(t)
	s.env = map[string]string{"SUDO_USER": "alice"}
	dir := t.TempDir()
	file := filepath.Join(dir, "n1.yaml")
	text := fmt.Sprintf("node: solo\ndata_dir: %s\nbgp: {asn: 65001, router_id: 192.0.2.1}\n", filepath.Dir(s.socket))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	staleSocket := filepath.Join(dir, "left.sock")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: staleSocket, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()

	viewer := s.pki.Operator
	rows := []struct {
		name   string
		args   string // split at |
		code   int
		stdout string
		stderr string
	}{
		// The rows run in order. Exit code 2 is a usage error, and 5 means unavailable.
		{"apply", "apply|-f|-", 0, "3 documents added", ""},
		{"a mitigation", "mitigation|start|--target|203.0.113.17|--discard|--reason|x", 0, "M1", ""},
		{"status", "speaker|status|--config|" + file, 0, "node solo state advertises the active rules; without contact with a leader, it stops in ", ""},
		{"status by the socket", "speaker|status|--socket|" + s.socket, 0, "edge1 127.0.0.1 flowspec", ""},
		{"both --socket and --config", "speaker|status|--socket|x|--config|y", 2, "", "--config and --socket are mutually exclusive"},
		{"no such file", "speaker|status|--config|" + file + "x", 2, "", "there is no such file"},
		{"no such socket", "speaker|withdraw-all|--reason|x|--socket|" + dir + "/no.sock", 5, "", "unavailable: there is no such socket"},
		{"a node that does not run", "speaker|withdraw-all|--reason|x|--socket|" + staleSocket, 5, "", "so the node is not running: it has no BGP session and announces nothing"},
		{"a file that is not a socket", "speaker|withdraw-all|--reason|x|--socket|" + file, 2, "", "not a speaker's socket"},
		{"a zero timeout", "speaker|status|--timeout|0s|--socket|" + s.socket, 2, "", "--timeout 0s must be positive"},
		{"withdraw-all without a reason", "speaker|withdraw-all|--config|" + file, 2, "", "--reason is missing"},
		{"a reason in two lines", "speaker|withdraw-all|--reason|a\nb|--config|" + file, 2, "", "malformed: reason: "},
		{"the failed commands changed nothing", "speaker|status|--config|" + file, 0, "state advertises the active rules", ""},
		{"resume a node that is not drained", "speaker|resume|--config|" + file, 0, "solo was not OUT (drained): nothing was changed.", ""},
		// From here until the row "resume", the node is drained, which the commands call OUT.
		{"withdraw-all", "speaker|withdraw-all|--reason|it's wrong|--wait|--config|" + file, 0, "solo announces nothing; there were no routes to withdraw. OUT by ", ""},
		{"withdraw-all again", "speaker|withdraw-all|--reason|again|--socket|" + s.socket, 0, "solo was already OUT (drained) before this request.", ""},
		{"status while drained", "speaker|status|--config|" + file, 0, "(alice by sudo)", ""},
		{"status as JSON has the reason", "speaker|status|-o|json|--config|" + file, 0, `"reason": "it's wrong"`, ""},
		{"cluster status", "cluster|status", 0, "solo is OUT and announces nothing, requested by ", ""},
		{"the state in cluster status", "cluster|status", 0, " OUT\n", ""},
		{"peers", "peers", 0, "To announce again, run on solo: tidegate speaker resume", ""},
		{"peers as JSON", "peers|-o|json", 0, `"out": true`, ""},
		{"rules", "rules", 0, "committed by solo (not announced: an operator has drained the node)", ""},
		{"resume", "speaker|resume|--config|" + file, 0, "solo advertises the active rules again. was out by ", ""},
		{"unquarantine a router that is not quarantined", "speaker|unquarantine|edge1|--config|" + file, 0, "edge1 is not quarantined on solo, has no quarantined rules there, and its messages caused no crash", ""},
		{"unquarantine without a router", "speaker|unquarantine|--config|" + file, 2, "", "ROUTER is missing"},
		{"status after resume", "speaker|status|--config|" + file, 0, "state advertises the active rules", ""},
		{"cluster status after resume", "cluster|status", 0, "serving", ""},
	}
	for _, r := range rows {
		dir, stdin := viewer, ""
		if strings.HasPrefix(r.args, "apply") {
			dir, stdin = s.pki.Admin, inventory
		}
		code, stdout, stderr := s.run(dir, stdin, strings.Split(r.args, "|")...)
		if code != r.code {
			t.Errorf("%s: exit code %d, want %d\n%s%s", r.name, code, r.code, stdout, stderr)
		}
		for _, c := range []struct{ got, want string }{{stdout, r.stdout}, {stderr, r.stderr}} {
			if !strings.Contains(c.got, c.want) && !strings.Contains(strings.Join(strings.Fields(c.got), " "), c.want) {
				t.Errorf("%s: output does not contain %q:\n%s", r.name, c.want, c.got)
			}
		}
	}
}
