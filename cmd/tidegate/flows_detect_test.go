package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
)

// TestInitSetsUpDetectionAndBadFlagsAreRejected checks that init --exporter writes a collector's
// settings and a detector certificate, and that init and flows reject invalid detection flags with
// exit code 2.
func TestInitSetsUpDetectionAndBadFlagsAreRejected(t *testing.T) {
	dir := t.TempDir()
	if code, _, stderr := runInit(t, "--dir", dir, "--name", "n1", "--asn", "65001", "--address", "127.98.1.1", "--member", "127.98.1.2", "--exporter", "127.0.0.0/24"); code != 0 {
		t.Fatalf("init: exit code %d, want 0: %s", code, stderr)
	}
	// The first node's files are in dir, and those of the second member are in dir/n2.
	for file, want := range map[string]string{
		"node.yaml":    `flows: {collector: {url: "https://127.98.1.1:7490"}}`,
		"flows.env":    "--from 127.0.0.0/24 --answer 127.98.1.1:7490",
		"n2/flows.env": "--server 127.98.1.2:7400,127.98.1.1:7400",
	} {
		if text, err := os.ReadFile(filepath.Join(dir, file)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("ReadFile(%s) = %q, %v; want it to contain %q", file, text, err, want)
		}
	}
	if id, _, err := auth.FilesIn(filepath.Join(dir, "n2", "detector")).Identity(); err != nil || id.Role != auth.Detector {
		t.Errorf("identity of n2's collector = %v, %v; want the role detector", id, err)
	}
	// Each command line must fail with a usage error that contains the given text.
	for line, want := range map[string]string{
		"init --dir DIR --exporter 127.0.1.0/24":                      "exists with different options",
		"init --dir DIR --exporter ::/0":                              "forged flows",
		"flows --shard 1/2":                                           "need --detect",
		"flows --detect --shard 0/2":                                  "from 1 to N",
		"flows --kafka-user me":                                       "need --kafka",
		"flows --kafka 127.0.0.1":                                     "host:port",
		"flows --kafka 127.0.0.1:1 --kafka-user me":                   "password file",
		"flows --kafka 127.0.0.1:1 --kafka-ca DIR/node.yaml":          "no PEM certificate",
		"flows --kafka 127.0.0.1:1 --detect":                          "needs --from",
		"flows --kafka 127.0.0.1:1":                                   "needs --from",
		"flows --listen :0":                                           "needs --from",
		"flows --observe":                                             "need --detect",
		"flows --detect --listen :0":                                  "needs --from",
		"flows --detect --listen :0 --from 0.0.0.0/0":                 "forged flows",
		"flows --detect --detect-config DIR/node.yaml":                "node.yaml:",
		"flows --detect --detect-config /dev/zero":                    "larger than 2 MiB",
		"flows --detect":                                              "needs --server",
		"flows --detect --server 127.98.1.1:7400 --tls-dir DIR/admin": "cannot report attacks",
	} {
		code, _, stderr := (&shell{t: t}).run("", "", strings.Fields(strings.ReplaceAll(line, "DIR", dir))...)
		if code != 2 || !strings.Contains(strings.Join(strings.Fields(stderr), " "), want) {
			t.Errorf("%s: exit code %d, %q; want 2 and %q", line, code, stderr, want)
		}
	}
}

// TestCollectorAddedLaterServesTLS checks that when "tidegate init" adds a flow collector to an
// existing node, it makes the collector the node's flow store, which answers queries over TLS.
func TestCollectorAddedLaterServesTLS(t *testing.T) {
	dir := t.TempDir()
	runInit(t, "--dir", dir, "--name", "n1", "--asn", "65001", "--address", "127.98.1.1")
	_, stdout, stderr := runInit(t, "--dir", dir, "--exporter", "127.0.0.0/24")
	options, _ := os.ReadFile(filepath.Join(dir, "flows.env"))
	config, _ := os.ReadFile(filepath.Join(dir, "node.yaml"))
	if !strings.Contains(string(config), `flows: {collector: {url: "https://127.98.1.1:7490"}}`) || !strings.Contains(string(options), "--answer-tls") {
		t.Errorf("init --exporter: want https://127.98.1.1:7490 in node.yaml and --answer-tls in flows.env\nstdout: %s\nstderr: %s\nflows.env: %s", stdout, stderr, options)
	}
}
