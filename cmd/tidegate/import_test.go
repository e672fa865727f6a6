package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestImportCommands runs a sequence of imports from tables and router backups against one node,
// and checks which changes an import applies itself. It also checks the warnings of "tidegate plan"
// and "tidegate customer show" about unprotected subnets and RPKI-invalid prefixes.
func TestImportCommands(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	file := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	// The backup has three subnets, of which the inventory protects only one (see routerText).
	routers := file("pe1.cfg", routerText)
	// The only ROA for the customer's prefix names a foreign AS.
	vrps := file("vrps.json", `{"roas": [{"asn": 64999, "prefix": "203.0.113.0/24", "maxLength": 24, "ta": "ripe"}]}`)
	documents := filepath.Dir(file("documents/new.yaml", inventory))
	renamed := filepath.Dir(file("renamed/all.yaml", "{kind: Customer, id: new, official: [198.19.0.0/24], tags: [import-table]}"))
	// The first backup is cut off after its host name, and the second is empty.
	cut, empty := file("pe2.cfg", "! Command: show running-config\nhostname pe2\n"), file("pe3.cfg", "")
	withReadme := filepath.Dir(file("backups/README", "Saved every night.\nset up by the NOC\n"))
	file("backups/notes.md", "# Routers\n")
	file("backups/pe1.cfg", routerText)
	table := "id;prefix;link\nnew;198.18.0.0/24;198.51.101.4/30\n"
	for _, r := range []struct {
		name, stdin    string
		args           []string
		code           int
		stdout, stderr string
	}{
		// The rows run in order. Exit code 2 is a usage error, and 3 is a refusal.
		{"subnets that would not be protected", inventory, []string{"plan", "-f", "-", "--routers", routers}, 0, "3 documents added", "2 subnets of the routers would not be protected: - pe1 et1"},
		{"plan warns about an RPKI-invalid prefix", inventory, []string{"plan", "-f", "-", "--vrps", vrps}, 0, "3 documents added", "203.0.113.0/24 is invalid in the RPKI"},
		{"apply", inventory, []string{"apply", "-f", "-"}, 0, "3 documents added", ""},
		{"customer show warns about an RPKI-invalid prefix", "", []string{"customer", "show", "uni-a", "--vrps", vrps}, 0, "uni-a", "203.0.113.0/24 is invalid in the RPKI"},
		{"an RPKI-invalid prefix can still be mitigated", "", []string{"mitigation", "start", "--target", "203.0.113.17", "--discard", "--reason", "flood"}, 0, "M1", ""},
		{"any source", "", []string{"mitigation", "start", "--target", "203.0.113.19", "--match", "src 0.0.0.0/0 proto udp", "--discard", "--reason", "flood"}, 0, "dst 203.0.113.19/32 proto udp", ""},
		{"an empty token file", "", []string{"import", "netbox", "http://127.0.0.1:1", "--token-file", file("token", "\n")}, 2, "", "is empty"},
		{"a reason in Latin-1", "", []string{"mitigation", "start", "--target", "203.0.113.18", "--discard", "--reason", "Gr\xf6\xdfe"}, 0, "Größe", ""},
		{"a file name in Latin-1", "", []string{"apply", "-f", file("Z\xfcrich.yaml", "{kind: Detector, name: d9}")}, 0, "1 document added", ""},
		{"--protect adds only a protected block", table, []string{"import", "table", "-", "--protect"}, 0, "add ProtectedBlock table-links", "1 document waits for review: Customer/new"},
		{"--protect again changes nothing", table, []string{"import", "table", "-", "--protect"}, 0, "", "all links are protected already"},
		{"the protected block is listed", "", []string{"document", "list"}, 0, "ProtectedBlock table-links", ""},
		{"--protect with --dir", table, []string{"import", "table", "-", "--protect", "--dir", documents}, 2, "", "omit --dir"},
		{"a file with other documents", table, []string{"import", "table", "-", "--dir", documents}, 2, "", "new.yaml contains documents other than Customer/new"},
		{"a document in another file", "id;prefix\nnew;198.18.0.0/24\n", []string{"import", "table", "-", "--dir", renamed}, 2, "", "all.yaml and would be defined twice"},
		{"--protect from routers", routerText, []string{"import", "routers", "-", "--protect"}, 0, "add ProtectedBlock routers-links", ""},
		{"plan finds all subnets protected", inventory, []string{"plan", "-f", "-", "--routers", routers}, 0, "", "all 3 subnets of the routers would be protected"},
		{"a truncated backup", "", []string{"import", "routers", "--check", routers, cut}, 2, "", "pe2.cfg: the backup is truncated"},
		{"an empty backup", "", []string{"import", "routers", "--protect", routers, empty}, 2, "", "pe3.cfg: no interfaces"},
		{"a README among the backups", "", []string{"import", "routers", "--check", withReadme}, 0, "All subnets are protected", "README is skipped"},
		{"a backup of a failed login", "", []string{"import", "routers", "--check", routers, file("pe4.txt", "Permission denied\n")}, 2, "", "pe4.txt: no interfaces"},
		{"a /30 is classified as a link", "id;prefix\nsmall;198.18.9.0/30\n", []string{"import", "table", "-"}, 0, "prefix: 198.18.9.0/30", "column titled Official"},
		{"a /30 kept official", "id;official\nsmall;198.18.9.0/30\n", []string{"import", "table", "-"}, 0, "official:", "1 official prefix and 0 links"},
		{"apply the /30", "{kind: Customer, id: small, official: [198.18.9.0/30], tags: [import-table]}", []string{"apply", "-f", "-"}, 0, "1 document added", ""},
		{"an official /30 becomes a link", "id;prefix\nsmall;198.18.9.0/30\n", []string{"import", "table", "-"}, 0, "", "small: 198.18.9.0/30 is currently an official prefix"},
		{"--ignore skips a bad backup", "", []string{"import", "routers", "--check", "--ignore", "pe3.cfg", routers, empty}, 0, "All subnets are protected", "1 problem ignored"},
		{"other files are still read", "", []string{"import", "routers", cut, cut + ".missing", routers}, 2, "prefix: 198.51.100.4/30", "2 problems"},
		{"a plan with a truncated backup", inventory, []string{"plan", "-f", "-", "--routers", routers + "," + cut}, 2, "", "a link may be unprotected"},
		{"--apply", "id;prefix\nquick;198.18.20.0/24\n", []string{"import", "table", "-", "--source", "quick", "--apply"}, 0, "add Customer quick", ""},
		{"the applied customer is in the cluster", "", []string{"customer", "lookup", "198.18.20.1"}, 0, "customer quick", ""},
		{"--apply with an invalid table", "id;prefix\nwrong;198.18.21.0/33\n", []string{"import", "table", "-", "--apply"}, 2, "", "must be corrected first"},
		{"--apply with --dir", table, []string{"import", "table", "-", "--apply", "--dir", documents}, 2, "", "omit --dir"},
		{"--protect is refused for an official prefix", "id;link\nnew;203.0.113.0/24\n", []string{"import", "table", "-", "--protect"}, 3, "", "contains an official prefix"},
	} {
		t.Run(r.name, func(t *testing.T) {
			code, stdout, stderr := s.run(s.pki.Admin, r.stdin, r.args...)
			flat := func(s string) string { return strings.Join(strings.Fields(s), " ") }
			if code != 0 && strings.Contains(stdout+stderr, "are protected") {
				t.Errorf("the command failed, but its output claims that subnets are protected: %s%s", stdout, stderr)
			}
			if code != r.code || !strings.Contains(flat(stdout), r.stdout) || !strings.Contains(flat(stderr), r.stderr) {
				t.Errorf("exit code %d, want %d\nstdout: %s\nwant:   %s\nstderr: %s\nwant:   %s", code, r.code, stdout, r.stdout, stderr, r.stderr)
			}
		})
	}
}
