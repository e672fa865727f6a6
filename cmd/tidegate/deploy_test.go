package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/node"
)

// The tests in this file start no node, so nothing is ever probed.

// workDir is a directory in which a test runs commands. In their arguments, DIR stands for its path.
type workDir struct {
	t    *testing.T
	path string
}

// run runs a command line and returns all its output, with the white space collapsed.
func (d workDir) run(wantCode int, line string) string {
	d.t.Helper()
	code, stdout, stderr := (&shell{t: d.t}).run("", "", strings.Fields(strings.ReplaceAll(line, "DIR", d.path))...)
	if code != wantCode {
		d.t.Fatalf("tidegate %s: exit code %d, want %d\n%s%s", line, code, wantCode, stdout, stderr)
	}
	return strings.Join(strings.Fields(stdout+stderr), " ")
}

func (d workDir) write(name, text string) {
	d.t.Helper()
	file := filepath.Join(d.path, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		d.t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		d.t.Fatal(err)
	}
}

// files returns the content of all files, by their relative path.
func (d workDir) files() map[string]string {
	d.t.Helper()
	out, root := map[string]string{}, os.DirFS(d.path)
	if err := fs.WalkDir(root, ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		data, err := fs.ReadFile(root, path)
		out[path] = string(data)
		return err
	}); err != nil {
		d.t.Fatal(err)
	}
	return out
}

func (d workDir) config(name string) node.Config {
	d.t.Helper()
	cfg, err := node.ReadConfig(filepath.Join(d.path, name))
	if err != nil {
		d.t.Fatal(err)
	}
	return cfg
}

const (
	localInit  = "init --dir DIR --name n1 --asn 65001 --address 127.98.2.1"
	deployInit = "init --deploy --dir DIR/site --name n1 --asn 65001 --address 192.0.2.1 --member 192.0.2.2,192.0.2.3 --exporter 198.51.100.7"
)

func TestInitTurnsProbesOnUnlessToldOtherwise(t *testing.T) {
	d := workDir{t, t.TempDir()}
	for _, step := range []struct {
		line string
		want bool
	}{
		{localInit, true},
		{"init --dir DIR --probes=false", false},
		{"init --dir DIR --member 127.98.2.2", false},
	} {
		d.run(0, step.line)
		if got := d.config("node.yaml").Probes.Enabled; got != step.want {
			t.Errorf("after %s: probes = %t, want %t", step.line, got, step.want)
		}
	}
	if d.config("n2/node.yaml").Probes.Enabled {
		t.Error("the member of a node without probes has them, want none")
	}
}

func TestRepeatedCommandsChangeNothing(t *testing.T) {
	for name, lines := range map[string][]string{
		"one node":       {localInit},
		"three nodes":    {localInit + " --member 127.98.2.2,n3=127.98.2.3 --exporter 127.0.0.9 --observe"},
		"more members":   {localInit, "init --dir DIR --member 127.98.2.2,127.98.2.3"},
		"a collector":    {localInit, "init --dir DIR --exporter 127.0.0.9"},
		"a deployment":   {deployInit},
		"a CA":           {"pki init --dir DIR/pki"},
		"a certificate":  {"pki init --dir DIR/pki", "pki issue member/n1 --host 192.0.2.1,localhost --dir DIR/pki --out DIR/n1"},
		"its expiry too": {"pki init --dir DIR/pki", "pki issue operator/alice --lifetime 1d --dir DIR/pki --out DIR/alice"},
	} {
		t.Run(name, func(t *testing.T) {
			d := workDir{t, t.TempDir()}
			for _, line := range lines {
				if out := d.run(0, line); strings.Contains(out, "Nothing changed") {
					t.Errorf("the first %s printed %q", line, out)
				}
			}
			before := d.files()
			for _, line := range lines {
				if out := d.run(0, line); !strings.HasPrefix(out, "Nothing changed.") {
					t.Errorf("the second %s printed %q, want \"Nothing changed.\"", line, out)
				}
			}
			if diff := cmp.Diff(before, d.files()); diff != "" {
				t.Errorf("files (-before +after):\n%s", diff)
			}
		})
	}
}

func TestPkiIssueRefusesToReplaceAnotherCertificate(t *testing.T) {
	d := workDir{t, t.TempDir()}
	d.run(0, "pki init --dir DIR/pki")
	d.run(0, "pki init --dir DIR/other")
	d.run(0, "pki issue member/n1 --host 192.0.2.1 --dir DIR/pki --out DIR/n1")
	for _, args := range []string{
		"member/n2 --host 192.0.2.1 --dir DIR/pki", "member/n1 --host 192.0.2.2 --dir DIR/pki",
		"member/n1 --host 192.0.2.1 --dir DIR/other", "member/n1 --host 192.0.2.1 --dir DIR/pki --lifetime 1d",
	} {
		d.run(2, "pki issue --out DIR/n1 "+args)
	}
}

func TestNewMembersGetSharedSettingsAndSecrets(t *testing.T) {
	d, elsewhere := workDir{t, t.TempDir()}, workDir{t, t.TempDir()}
	d.run(0, localInit+" --exporter 127.0.0.9 --probes=false")
	d.write("smtp", "first")
	d.write("texts/en/start.tmpl", "text")
	elsewhere.write("community", "second")
	text := strings.Replace(d.files()["node.yaml"], `7490"}}`, `7490"}, refine: false}`, 1)
	d.write("node.yaml", text+`  timing: lan
secrets: {smtp: &file smtp, edge: *file, snmp: `+elsewhere.path+`/community}
mail: {server: "mx.example.net:587", from: noc@example.net, user: noc, secret: smtp, ehlo: n1.example.net, templates: texts}
alerts:
  mail: [soc@example.net] # the team
snmp: {community_secret: snmp}
`)
	d.run(0, "init --dir DIR --member 127.98.2.2")
	first, added := d.config("node.yaml"), d.config("n2/node.yaml")
	if !cmp.Equal(first.Alerts, added.Alerts) || first.SNMP != added.SNMP || first.Cluster.Timing != added.Cluster.Timing {
		t.Errorf("n2 has other alerts, snmp or timing than n1:\n%s", d.files()["n2/node.yaml"])
	}
	if added.Mail.Server != first.Mail.Server || added.Mail.EHLO != "" || added.Flows.Collector != "https://127.98.2.2:7490" || !added.Flows.NoRefinement {
		t.Errorf("want n2 to have n1's mail server and refine, but its own ehlo and collector:\n%s", d.files()["n2/node.yaml"])
	}
	for file, want := range map[string]string{
		added.Secrets["smtp"]: "first", added.Secrets["edge"]: "first", added.Secrets["snmp"]: "second", added.Mail.Templates + "/en/start.tmpl": "text",
	} {
		got, err := os.ReadFile(file)
		info, _ := os.Stat(file)
		if err != nil || string(got) != want || info.Mode().Perm() != 0o600 || !strings.HasPrefix(file, filepath.Join(d.path, "n2")) {
			t.Errorf("%s = %q, %v; want %q with mode 0600 in n2's directory", file, got, err, want)
		}
	}
}

// TestMemberFilesCanBeWrittenAgain checks that a founding member gets the same config file again.
func TestMemberFilesCanBeWrittenAgain(t *testing.T) {
	d := workDir{t, t.TempDir()}
	d.run(0, localInit+" --probes=false --member 127.98.2.2,127.98.2.3")
	d.write("data/raft.db", "")
	before := d.files()
	if err := os.RemoveAll(filepath.Join(d.path, "n3")); err != nil {
		t.Fatal(err)
	}
	d.run(0, "init --dir DIR --member 127.98.2.3")
	for _, name := range []string{"node.yaml", "n3/node.yaml"} {
		if diff := cmp.Diff(before[name], d.files()[name]); diff != "" {
			t.Errorf("%s (-before +after):\n%s", name, diff)
		}
	}
}

func TestDeploymentFollowsSettingsAndKeepsEdits(t *testing.T) {
	d, line := workDir{t, t.TempDir()}, deployInit+" --settings DIR/settings.yaml"
	d.write("token", "old")
	d.write("settings.yaml", "{secrets: {am: token}, alerts: {alertmanager: ['https://am.example.net'], token: am}, cluster: {timing: lan}}")
	d.run(0, line)
	d.run(0, "check --offline --config DIR/site/n2/node.yaml")
	template := func(name, address string) string {
		text, _, _ := strings.Cut(d.files()["site/"+name+"/node.yaml"], "members:")
		return strings.NewReplacer(name, "NAME", address, "ADDRESS").Replace(text)
	}
	if diff := cmp.Diff(template("n1", "192.0.2.1"), template("n3", "192.0.2.3")); diff != "" || d.config("site/n1/node.yaml").DataDir != "/var/lib/tidegate" {
		t.Errorf("want files for the package that differ only in name and address (-n1 +n3):\n%s", diff)
	}
	edited := d.files()["site/n2/node.yaml"] + "log: {level: debug}\n"
	d.write("site/n2/node.yaml", edited)
	d.write("token", "new")
	if out := d.run(0, line); !strings.Contains(out, "n1/token n2/token n3/token") || d.files()["site/n3/token"] != "new" {
		t.Errorf("after a change of the secret: init printed %q, want the three copies updated", out)
	}
	for settings, want := range map[string]string{
		"history: {keep_days: 30}": "was edited",
		"alerts: {mail: [x]}":      "is not a mail address",
		"node: n9":                 "init writes node itself",
		"secrets: {a: missing}":    "secrets.a",
	} {
		d.write("settings.yaml", settings)
		before := d.files()
		if out := d.run(2, line); !strings.Contains(out, want) || !cmp.Equal(before, d.files()) {
			t.Errorf("with the settings %q: init printed %q, want %q and no change", settings, out, want)
		}
	}
	if got := d.files()["site/n2/node.yaml"]; got != edited {
		t.Errorf("the edited file = %q, want %q", got, edited)
	}
}

func TestPlanOfflineValidatesWholeInventory(t *testing.T) {
	d := workDir{t, t.TempDir()}
	d.write("a.yaml", "kind: Customer\nid: a\nofficial: [203.0.113.0/24]\n")
	if out := d.run(0, "plan --offline -f DIR"); !strings.Contains(out, "Valid: 1 document.") {
		t.Errorf("plan --offline printed %q, want one valid document", out)
	}
	for text, want := range map[string]string{
		"kind: Customer\nid: b\nofficial: [203.0.113.0/25]\n":                              "b.yaml:3",
		"kind: Progress\nname: default\nlink_plans: [{customer: b, deadline: 2030-01-01}]": `there is no customer "b"`,
		"kind: Progress\nname: default\nlive_customers: [a]\nobserved_customers: [a]":      "appears twice",
	} {
		d.write("b.yaml", text)
		if out := d.run(2, "plan --offline -f DIR"); !strings.Contains(out, want) {
			t.Errorf("plan --offline with %q printed %q, want %q", text, out, want)
		}
	}
}
