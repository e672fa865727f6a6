package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// runInit runs tidegate init with args, without a terminal and without a server. It collapses the
// white space in stderr, because the line breaks depend on the length of temporary paths.
func runInit(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	code, stdout, stderr = (&shell{t: t}).run("", "", append([]string{"init", "--probes=false"}, args...)...)
	return code, stdout, strings.Join(strings.Fields(stderr), " ")
}

// TestInitRejectsMissingAndInvalidFlags checks that "tidegate init" does not prompt without a
// terminal. It must reject each missing or invalid flag with a message that explains the fix, and
// write no files.
func TestInitRejectsMissingAndInvalidFlags(t *testing.T) {
	const address = "127.98.0.1" // no other test listens there
	l, err := net.Listen("tcp", "127.98.0.2:7400")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	full := []string{"--name", "n1", "--asn", "65001", "--address", address}
	// The last value of a repeated flag wins.
	with := func(args ...string) []string { return append(full[:len(full):len(full)], args...) }
	for _, tt := range []struct {
		name string
		args []string
		says string
	}{
		{"no flags", nil, "missing: --name, --asn, --address. Cannot prompt without a terminal; pass the flags, for example: tidegate init --name n1 --asn 65001 --address "},
		{"no --asn", []string{"--name", "n1", "--address", address}, "missing: --asn."},
		{"an AS number out of range", with("--asn", "4294967296"), "--asn: "},
		{"AS 0", with("--asn", "0"), "AS 0 is reserved; use your own AS number (1"},
		{"a reserved AS", with("--asn", "23456"), "AS 23456 is reserved"},
		{"a node named node.yaml", with("--member", "node.yaml=127.98.0.3"), "the name node.yaml is in use"},
		{"an address of another machine", with("--address", "192.0.2.77"), "192.0.2.77 is not an address of this machine, which has 127.0.0.1"},
		{"an invalid name", with("--name", "n 1"), "--name: invalid character ' '"},
		{"a name in use", with("--member", "n1=127.98.0.3"), "the name n1 is in use: choose another name, as in n9=127.98.0.3"},
		{"a port in use", with("--address", "127.98.0.2"), "127.98.0.2:7400 is in use: is this node already running? Stop the process that listens there, or choose another --port"},
		{"a directory below a file", with("--dir", "/dev/null/x"), `cannot write to "/dev/null/x"`},
		{"a base port that is too high", with("--port", "65500"), "--port 65500 is out of range"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			code, _, stderr := runInit(t, append([]string{"--dir", filepath.Join(dir, "new")}, tt.args...)...)
			if code != 2 || !strings.Contains(stderr, tt.says) {
				t.Errorf("exit code %d, want 2 and %q:\n%s", code, tt.says, stderr)
			}
			if left, err := filepath.Glob(filepath.Join(dir, "new", "*")); err != nil || len(left) > 0 {
				t.Errorf("files after a failed init: %v, %v; want none", left, err)
			}
		})
	}

	t.Run("twice", func(t *testing.T) {
		dir := t.TempDir()
		if code, _, stderr := runInit(t, with("--dir", dir)...); code != 0 {
			t.Fatalf("first init: exit code %d, want 0: %s", code, stderr)
		}
		before, err := os.ReadFile(filepath.Join(dir, "node.yaml"))
		if err != nil {
			t.Fatal(err)
		}
		if code, _, stderr := runInit(t, with("--dir", dir, "--address", "127.98.0.9")...); code != 2 || !strings.Contains(stderr, "node n1 exists") || !strings.Contains(stderr, "--member ADDRESS") {
			t.Errorf("init with another address: exit code %d, stderr %q; want 2 and an error that node n1 exists and suggests --member", code, stderr)
		}
		if code, _, stderr := runInit(t, with("--dir", dir, "--asn", "65002")...); code != 2 || !strings.Contains(stderr, `"65002" differs from the value in`) {
			t.Errorf("init with another AS: exit code %d, stderr %q; want 2 and an error about 65002", code, stderr)
		}
		if code, _, stderr := runInit(t, "--dir", dir, "--member", "127.98.0.3", "--port", "8000"); code != 2 || !strings.Contains(stderr, "omit --cluster and --port") {
			t.Errorf("init with another port: exit code %d, stderr %q; want 2 and advice to leave out --port", code, stderr)
		}
		if after, err := os.ReadFile(filepath.Join(dir, "node.yaml")); err != nil || string(after) != string(before) {
			t.Errorf("node.yaml after the rejected runs = %q, %v; want %q", after, err, before)
		}
	})
}
