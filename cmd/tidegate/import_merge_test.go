package main

import (
	"strings"
	"testing"
)

// TestImportsDoNotEraseData takes a customer with a declared service through each way of importing
// it: directly, without a server, and through a directory whose file is outdated.
func TestImportsDoNotEraseData(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	// run checks the exit code and a part of the output, and returns the standard output.
	run := func(wantCode int, want, stdin string, args ...string) string {
		t.Helper()
		code, stdout, stderr := s.run(s.pki.Admin, stdin, args...)
		if all := strings.Join(strings.Fields(stdout+stderr), " "); code != wantCode || !strings.Contains(all, want) {
			t.Fatalf("%v: exit code %d and output %s, want %d and %q", args, code, all, wantCode, want)
		}
		return stdout
	}
	const table = "ID;Prefix\nuni;203.0.113.0/24\n"
	s.env = map[string]string{"TIDEGATE_SERVER": ""}
	offline := run(0, "unmerged-import", table, "import", "table", "-")
	s.env = nil
	run(0, "1 document added", offline, "apply", "-f", "-")
	run(0, "wrote 1 file", table, "import", "table", "-", "--dir", dir)
	stored := run(0, "import-table", "", "document", "get", "Customer/uni", "-o", "yaml")
	if strings.Contains(stored, "unmerged-import") {
		t.Errorf("the stored customer has the tag unmerged-import:\n%s", stored)
	}
	run(0, "1 changed", stored+"services: [{protocol: udp, ports: [53]}]\n", "apply", "-f", "-")

	run(2, "would erase: services", offline, "plan", "-f", "-")
	run(2, "would erase: services", offline, "apply", "-f", "-")
	run(2, "its file lacks what the cluster has: services", table, "import", "table", "-", "--dir", dir)
	run(0, "1 changed", "ID;Contact;Capacity\nuni;noc@uni.example;1Gbps\n", "import", "table", "-", "--source", "sales", "--apply")

	const guessed = "ID;Prefix;WAN\nuni;203.0.113.7/24;198.51.100.4/30\n"
	run(2, "--column WAN=link", guessed, "import", "table", "-")
	run(2, "--accept host-bits", guessed, "import", "table", "-", "--column", "WAN=link", "--apply")
	run(2, "not a kind of guess", guessed, "import", "table", "-", "--column", "WAN=link", "--apply", "--accept", "all")
	run(0, "1 changed", guessed, "import", "table", "-", "--column", "WAN=link", "--apply", "--accept", "host-bits")
	for _, want := range []string{"services", "noc@uni.example", "1Gbps", "198.51.100.4/30"} {
		run(0, want, "", "document", "get", "Customer/uni", "-o", "yaml")
	}

	// The timer protects the links that it can read, and fails for the others.
	run(2, "add ProtectedBlock table-links", "ID;Link;WAN\nuni;198.51.100.8/30;198.51.100.12/30\n", "import", "table", "-", "--protect")
}
