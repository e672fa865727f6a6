package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFlowsReplayRejectsInvalidArguments checks that "tidegate flows replay" rejects invalid
// arguments without printing a password or overwriting an existing baselines file.
func TestFlowsReplayRejectsInvalidArguments(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"inventory.yaml": massInventory, "router.yaml": massRouter, "baselines": "kept"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const inventory = " --inventory DIR/inventory.yaml"
	for _, row := range []struct {
		args string
		code int
		// A substring of stderr. Exit code 2 is a usage error, and 1 is any other failure.
		word string
	}{
		{inventory, 2, "--clickhouse"},
		{"DIR", 2, "--inventory"},
		{"DIR --inventory DIR/router.yaml", 2, "customers"},
		{"DIR/missing" + inventory, 2, "missing"},
		{"DIR --since soon" + inventory, 2, "--since"},
		{"DIR --since 1h --until 2h" + inventory, 2, "--until"},
		{"DIR --save-baselines DIR/baselines" + inventory, 2, "exists"},
		{"--clickhouse http://127.0.0.1:8123" + inventory, 2, "--since"},
		{"--clickhouse user:hunter2 --since 1h" + inventory, 2, "--clickhouse"},
		{"--kafka 127.0.0.1:1" + inventory, 2, "--since"},
		{"--kafka user:hunter2@127.0.0.1:1 --since 1h" + inventory, 2, "host:port"},
		{"DIR/baselines" + inventory, 1, "baselines"},
	} {
		args := strings.Fields("flows replay " + strings.ReplaceAll(row.args, "DIR", dir))
		code, stdout, stderr := (&shell{t: t}).run("", "", args...)
		if code != row.code || stdout != "" || !strings.Contains(stderr, row.word) || strings.Contains(stderr, "hunter2") {
			t.Errorf("flows replay %s: exit code %d, stdout %q, stderr %q; want %d, no stdout, and %q but no password on stderr", row.args, code, stdout, stderr, row.code, row.word)
		}
	}
	if text, err := os.ReadFile(filepath.Join(dir, "baselines")); err != nil || string(text) != "kept" {
		t.Errorf("existing baselines file = %q, %v; want it unchanged", text, err)
	}
}
