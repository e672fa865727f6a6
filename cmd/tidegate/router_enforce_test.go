package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/node"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// TestRouterSetupGivesLinuxRouterPasswordAndCertificate checks that each router gets a password of
// its own, which the node shares and a second run keeps, and that it can report to the node.
func TestRouterSetupGivesLinuxRouterPasswordAndCertificate(t *testing.T) {
	dir := t.TempDir()
	if code, _, stderr := runInit(t, "--dir", dir, "--name", "n1", "--asn", "65001", "--address", "127.98.1.1"); code != 0 {
		t.Fatalf("init: exit code %d, want 0: %s", code, stderr)
	}
	read := func(file string) string {
		t.Helper()
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	nodeFile := filepath.Join(dir, "node.yaml")
	before := read(nodeFile)
	setUp := func(name string) (password string) {
		t.Helper()
		document := "{kind: Router, name: " + name + ", address: 192.0.2.11, asn: 65001, group: edge, profile: linux-edge, accept_untested: true, " +
			"validation: disabled-by-import-policy, max_prefix: 100, password_secret: " + name + "}"
		out := filepath.Join(dir, name)
		code, stdout, stderr := (&shell{t: t}).run("", document, "router", "setup", name, "--format", "enforce", "--outside", "eth1",
			"-f", "-", "--asn", "65001", "--node", "n1=192.0.2.1", "--out", out, "--config", nodeFile)
		if code != 0 {
			t.Fatalf("router setup: exit code %d, want 0: %s", code, stderr)
		}
		router, err := enforcer.LoadService(filepath.Join(out, "enforce.yaml"))
		if err != nil {
			t.Fatal(err)
		}
		if id, _, err := auth.FilesIn(router.Report.TLSDir).Identity(); err != nil || id.String() != "router/"+name {
			t.Errorf("the router reports as %v, %v; want router/%s", id, err, name)
		}
		if diff := cmp.Diff([]string{"192.0.2.1:7400"}, router.Report.Servers); diff != "" {
			t.Errorf("report.servers (-want +got):\n%s", diff)
		}
		cfg, err := node.ReadConfig(nodeFile)
		if err != nil {
			t.Fatal(err)
		}
		password = strings.TrimSpace(read(router.PasswordFile))
		if len(password) < 20 || password+"\n" != read(cfg.Secrets[name]) || strings.Contains(stdout+stderr, password) {
			t.Errorf("the router has the password %q, want a long one that the node shares and that is not printed", password)
		}
		return password
	}
	first, other, again := setUp("edge1"), setUp("edge2"), setUp("edge1")
	if first != again || first == other {
		t.Errorf("passwords of edge1, edge2 and edge1 again = %q, %q, %q; want only the first and the last to be equal", first, other, again)
	}
	if after := read(nodeFile); !strings.HasPrefix(after, before) {
		t.Errorf("the node's config file is now\n%s\nwant it to begin with\n%s", after, before)
	}
}

// TestCheckNamesWhatServicesRefuse checks the files of the enforcer and the collector on a machine
// without a node.
func TestCheckNamesWhatServicesRefuse(t *testing.T) {
	const router = "listen: 192.0.2.11:179\nasn: 65010\nrouter_id: 192.0.2.11\nneighbours: [192.0.2.1]\ninterfaces: [no-such-port]\n"
	const kafka = `OPTIONS="--from 192.0.2.0/24 --kafka-sasl plain --kafka-user me --kafka-password-file password --kafka `
	for _, row := range []struct {
		name, command, file, text string
		code                      int
		want                      string
	}{
		{"no BGP password", "check", "enforce.yaml", router, 2, "password_file: is missing"},
		{"the enforcer refuses it too", "router enforce", "enforce.yaml", router, 2, "password_file: is missing"},
		{"a BGP password", "check", "enforce.yaml", router + "password_file: password", 0, "ok enforcer"},
		{"no BGP password by choice", "check", "enforce.yaml", router + "allow_no_password: true", 0, "ok enforcer"},
		{"flows from anywhere", "check", "flows.env", `OPTIONS="--listen 192.0.2.1:2055"`, 2, "needs --from"},
		{"flows from routers", "check", "flows.env", `OPTIONS="--detect --server n1:7400 --listen 192.0.2.1:2055 --from '192.0.2.0/24'"`, 0, "ok collector"},
		{"an ambiguous rate", "check", "flows.env", `OPTIONS="--detect --detect-config=detect.yaml"`, 2, "write 1Mbps or 1000Mbps"},
		{"Kafka's password in clear", "check", "flows.env", kafka + `192.0.2.9:9092"`, 2, "in clear"},
		{"Kafka on loopback", "check", "flows.env", kafka + `127.0.0.1:9092"`, 0, "caution collector"},
		{"Kafka is allowed", "check", "flows.env", kafka + `192.0.2.9:9092 --allow-plaintext"`, 0, "ok collector"},
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{row.file: row.text, "password": "hunter2", "detect.yaml": "min_rate: 1.000Mbps"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		code, stdout, stderr := (&shell{t: t}).run("", "", append(strings.Fields(row.command), "--config", filepath.Join(dir, row.file))...)
		if text := strings.Join(strings.Fields(stdout+stderr), " "); code != row.code || !strings.Contains(text, row.want) {
			t.Errorf("%s: exit code %d and %q, want %d and %q", row.name, code, text, row.code, row.want)
		}
	}
}
