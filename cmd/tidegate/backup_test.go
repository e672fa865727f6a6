package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/controller"
)

// TestBackupAndRestoreThroughStandardStreams pipes a backup into several restores. One that is refused
// must leave the data in place, and a damaged log must not prevent one.
func TestBackupAndRestoreThroughStandardStreams(t *testing.T) {
	s := newShell(t)
	code, backup, summary := s.run(s.pki.Admin, "", "cluster", "backup", "-")
	b, err := controller.ReadBackup(strings.NewReader(backup))
	if code != 0 || err != nil || !strings.Contains(summary, "SHA-256") {
		t.Fatalf("cluster backup - = exit code %d, a backup with the error %v, and stderr %q; want 0, none and the summary", code, err, summary)
	}
	dir := t.TempDir()
	const single = "node: solo\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\n"
	const foreign = single + "tls: {ca: ca.pem, cert: cert.pem, key: key.pem}\n" +
		`cluster: {name: trial, raft: "192.0.2.1:7500", members: [{id: solo, raft: "192.0.2.1:7500", api: "192.0.2.1:7400"}]}`
	for _, step := range []struct {
		name, config    string
		replace, damage bool
		says            string
	}{
		{name: "an empty node", config: single, says: "solo is restored"},
		{name: "without --replace", config: single, says: "add --replace"},
		{name: "another cluster", config: foreign, replace: true, says: "backup of another cluster"},
		{name: "a damaged log", config: single, replace: true, damage: true, says: "the old data is damaged"},
	} {
		files := map[string]string{"node.yaml": step.config}
		if step.damage {
			files["data/raft.db"] = strings.Repeat("damaged ", 4096)
		}
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		args := []string{"cluster", "restore", "-", "--config", filepath.Join(dir, "node.yaml"), "--confirm", "solo"}
		if step.replace {
			args = append(args, "--replace")
		}
		_, stdout, stderr := s.run("", backup, args...)
		if !strings.Contains(stdout+stderr, step.says) {
			t.Errorf("%s: the restore printed %q and %q, want %q", step.name, stdout, stderr, step.says)
		}
		aside, _ := filepath.Glob(filepath.Join(dir, "data", "before-restore-*"))
		data, err := controller.ReadOldData(filepath.Join(dir, "data"))
		if err != nil || data.State == nil || data.State.Index() <= b.Index || (len(aside) == 1) != step.damage {
			t.Errorf("%s: the node has the data %+v (%v), and %q was moved aside; want the restored state in place", step.name, data, err, aside)
		}
	}
}
