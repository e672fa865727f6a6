package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestAuditLogCanBeListedExportedAndVerified checks that an apply appears in audit list and in the
// node's audit file. It also checks that audit verify accepts that file and an export, and rejects
// a modified file and the export of another cluster.
func TestAuditLogCanBeListedExportedAndVerified(t *testing.T) {
	s := newShell(t)
	dir := filepath.Join(filepath.Dir(filepath.Dir(s.pki.Admin)), "audit")
	// must runs a command as admin with the inventory on stdin, checks that its exit code is want,
	// and returns its output with collapsed white space.
	must := func(want int, args ...string) string {
		t.Helper()
		code, stdout, stderr := s.run(s.pki.Admin, inventory, args...)
		if code != want {
			t.Fatalf("tidegate %q: exit code %d, want %d\n%s%s", args, code, want, stdout, stderr)
		}
		return strings.Join(strings.Fields(stdout), " ")
	}
	must(0, "apply", "-f", "-", "--reason", "first inventory", "--request-id", "once")
	list := must(0, "audit", "list", "-o", "wide")
	for _, want := range []string{"admin/admin", "PutDocument*3 NoteDifferences PutResult", "Customer/uni-a Router/edge1 Policy/reflected", "first inventory", "Router/edge1 max_prefix: (none) -> 100"} {
		if !strings.Contains(list, want) {
			t.Errorf("audit list does not contain %q:\n%s", want, list)
		}
	}
	if got := must(0, "audit", "list", "--by", "detector"); !strings.Contains(got, "No records.") {
		t.Errorf("audit list --by detector = %q, want no records", got)
	}
	if got := must(0, "audit", "list", "--since", "1h", "-o", "json"); !strings.Contains(got, `"request_id": "once"`) {
		t.Errorf("audit list --since 1h = %q, want the record with request ID once", got)
	}
	must(0, "audit", "verify")
	// The node appends the record to its audit file within a second.
	name := filepath.Join(dir, "audit-000001.jsonl")
	deadline := time.Now().Add(20 * time.Second)
	var data []byte
	for !bytes.Contains(data, []byte("first inventory")) {
		if time.Now().After(deadline) {
			t.Fatalf("after 20s, the audit file does not contain the record of the apply:\n%s", data)
		}
		data, _ = os.ReadFile(name)
	}
	if got := must(0, "audit", "verify", dir); !strings.Contains(got, "no line was changed, removed, added or moved") || !strings.Contains(got, "matches the cluster's") {
		t.Errorf("audit verify of the node's files = %q, want them reported as unchanged and matching the cluster", got)
	}
	export := filepath.Join(t.TempDir(), "export.jsonl")
	must(0, "audit", "export", "-f", export)
	must(0, "audit", "verify", export)
	for ending, mark := range map[string]string{"\r\n": "", "\n": "\ufeff"} {
		// Windows tools may add CRLF or a byte order mark.
		saved := filepath.Join(t.TempDir(), "saved.jsonl")
		if err := os.WriteFile(saved, append([]byte(mark), bytes.ReplaceAll(data, []byte("\n"), []byte(ending))...), 0o600); err != nil {
			t.Fatal(err)
		}
		must(0, "audit", "verify", "--offline", saved)
	}
	// A changed record breaks its hash. Exit code 3 means that the verification failed.
	changed := filepath.Join(t.TempDir(), "changed.jsonl")
	if err := os.WriteFile(changed, bytes.Replace(data, []byte("first inventory"), []byte("other inventory"), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := must(3, "audit", "verify", "--offline", changed); !strings.Contains(got, "was changed: its hash does not match its content") {
		t.Errorf("audit verify of a modified file = %q, want a hash mismatch", got)
	}
	// The export of another cluster is consistent in itself, but does not match this cluster.
	other := newShell(t)
	foreign := filepath.Join(t.TempDir(), "foreign.jsonl")
	for _, args := range [][]string{{"apply", "-f", "-"}, {"audit", "export", "-f", foreign}} {
		if code, _, stderr := other.run(other.pki.Admin, inventory, args...); code != 0 {
			t.Fatalf("tidegate %q on the other cluster: exit code %d, want 0: %s", args, code, stderr)
		}
	}
	if got := must(3, "audit", "verify", foreign); !strings.Contains(got, "does NOT match the cluster's") {
		t.Errorf("audit verify of another cluster's export = %q, want a mismatch with this cluster", got)
	}
	// A missing file is a usage error (2), and a detector is denied access to the log (6).
	must(2, "audit", "verify", filepath.Join(dir, "nothing"))
	if code, _, _ := s.run(s.pki.Detector, "", "audit", "list"); code != 6 {
		t.Errorf("audit list as a detector: exit code %d, want 6", code)
	}
}
