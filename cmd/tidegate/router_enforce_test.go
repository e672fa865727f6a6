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

const (
	// linuxRouter is a Router document without its closing brace.
	linuxRouter = "{kind: Router, name: edge1, address: 192.0.2.11, asn: 65001, group: edge, profile: linux-edge, accept_untested: true, " +
		"validation: disabled-by-import-policy, max_prefix: 100"
	setUpLinuxRouter = "router setup edge1 --format enforce -f DIR/router.yaml --asn 65001 --node n1=192.0.2.1,n2=192.0.2.2 --out DIR/edge1 "
)

// TestRouterInServiceGetsOnlyPassword checks that a router gets a password before its document names
// one, that its config file stays, and that the document is changed last.
func TestRouterInServiceGetsOnlyPassword(t *testing.T) {
	const edited = "untracked: [203.0.113.0/24]\n"
	d := workDir{t, t.TempDir()}
	d.run(0, "init --dir DIR --name n1 --asn 65001 --address 127.98.1.1")
	d.write("router.yaml", linuxRouter+"}")
	d.write("edge1/enforce.yaml", edited)
	output := d.run(0, setUpLinuxRouter+"--config DIR/node.yaml --password-only")
	rest := output
	for _, step := range []string{"to the other nodes", "restart each node", "tar -c enforce.password)", "add password_file", "stop tidegate-enforce", "password_secret: edge1"} {
		var found bool
		if _, rest, found = strings.Cut(rest, step); !found {
			t.Fatalf("the step %q is missing or too early in: %s", step, output)
		}
	}
	files := d.files()
	if got := files["edge1/enforce.yaml"]; got != edited {
		t.Errorf("enforce.yaml = %q, want %q", got, edited)
	}
	if got, want := files["edge1/enforce.password"], files["secrets/edge1"]; got == "" || got != want {
		t.Errorf("the router has the password %q, want the node's %q", got, want)
	}
}

// TestRouterSetupServesDeployedSite checks that a router gets its certificate from the site's CA, and
// its password from the settings that all nodes share.
func TestRouterSetupServesDeployedSite(t *testing.T) {
	const (
		deploy = "init --deploy --dir DIR/site --name n1 --asn 65001 --address 192.0.2.1 --member n2=192.0.2.2"
		setUp  = setUpLinuxRouter + "--outside eth1 --config DIR/site/n1/node.yaml"
	)
	d := workDir{t, t.TempDir()}
	d.run(0, deploy)
	d.write("router.yaml", linuxRouter+", password_secret: edge1}")
	if got := d.run(1, setUp); !strings.Contains(got, "in your --settings file") {
		t.Errorf("without the secret, router setup says %q, want it to name the settings", got)
	}
	d.write("password", "the-password\n")
	d.write("settings.yaml", "secrets: {edge1: password}\n")
	d.run(0, deploy+" --settings DIR/settings.yaml")
	d.run(0, setUp)
	d.run(0, "check --config DIR/edge1/enforce.yaml")
	files := d.files()
	if got := files["edge1/enforce.password"]; got != "the-password\n" {
		t.Errorf("the router has the password %q, want that of the settings", got)
	}
	if got := files["edge1/enforce-tls/ca.pem"]; got == "" || got != files["site/n2/tls/ca.pem"] {
		t.Errorf("the router trusts the CA %q, want that of the nodes", got)
	}
}

// TestSpeakerIgnoresSectionsOfNode checks that a refused alerts section does not stop the speaker.
// The speaker gets as far as its data directory, which is a file, so that it does not run.
func TestSpeakerIgnoresSectionsOfNode(t *testing.T) {
	const file = "node: n1\ndata_dir: node.yaml\nalerts: {alertmanager: ['http://192.0.2.9/?token=x']}\n"
	d := workDir{t, t.TempDir()}
	d.write("node.yaml", file+"bgp: {asn: 65001, router_id: 192.0.2.1}\nspeaker: {socket: /tmp/unused}\n")
	if got := d.run(2, "check --offline --config DIR/node.yaml"); !strings.Contains(got, "in clear") {
		t.Errorf("check says %q, want it to refuse the alerts section", got)
	}
	if got := d.run(1, "speaker run --config DIR/node.yaml"); !strings.Contains(got, "cannot create data directory") {
		t.Errorf("the speaker says %q, want it to accept the file", got)
	}
	d.write("node.yaml", file)
	if got := d.run(2, "speaker run --config DIR/node.yaml"); !strings.Contains(got, "bgp: is missing") {
		t.Errorf("the speaker says %q, want it to miss its own section", got)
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
		{"no certificate to report with", "check", "enforce.yaml", router + "password_file: password\nreport: {servers: ['192.0.2.1:7400'], tls_dir: gone}", 2, "rule status reporting"},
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
