package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
)

// TestDefaultToLocalNode checks that a user who can read the local node's files connects to that
// node by default, with its admin certificate. A server or TLS directory that the user gives takes
// precedence.
func TestDefaultToLocalNode(t *testing.T) {
	const text = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\n"
	const cluster = text + "api: 0.0.0.0:7400\ntls: {ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}\n" + `cluster:
  name: lab
  raft: 192.0.2.1:7500
  members:
    - {id: n2, raft: "192.0.2.2:7500", api: "192.0.2.2:7400"}
    - {id: n1, raft: "192.0.2.1:7500", api: "192.0.2.1:7400"}
`
	type target struct {
		Servers []string
		TLSDir  string // relative to the node's directory, or as given
	}
	for _, tt := range []struct {
		name, file, admin string // admin is the directory of the admin key
		given, want       target
	}{
		{"made by init", cluster, "admin", target{}, target{[]string{"192.0.2.1:7400", "192.0.2.2:7400"}, "admin"}},
		{"a node with its own CA", text, "data/pki/admin", target{}, target{[]string{"127.0.0.1:7400"}, "data/pki/admin"}},
		{"a wildcard listen address", text + "api: 0.0.0.0:7444\n", "data/pki/admin", target{}, target{[]string{"127.0.0.1:7444"}, "data/pki/admin"}},
		{"another server", cluster, "admin", target{Servers: []string{"a:1"}}, target{[]string{"a:1"}, "admin"}},
		{"another certificate", cluster, "admin", target{TLSDir: "alice"}, target{[]string{"192.0.2.1:7400", "192.0.2.2:7400"}, "alice"}},
		{"another server and certificate", cluster, "admin", target{[]string{"a:1"}, "alice"}, target{[]string{"a:1"}, "alice"}},
		// Mistakes elsewhere in the file must not hide the node's addresses.
		{"an unknown key", cluster + "alrets: {}\n", "admin", target{}, target{[]string{"192.0.2.1:7400", "192.0.2.2:7400"}, "admin"}},
		{"a syntax error", "alerts: {mail: [\n" + cluster + "log:\n\tx\n", "admin", target{}, target{[]string{"192.0.2.1:7400", "192.0.2.2:7400"}, "admin"}},
		{"no certificate to read", cluster, "elsewhere", target{}, target{}},
		{"no file to read", "", "admin", target{}, target{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			key := auth.FilesIn(filepath.Join(dir, tt.admin)).Key
			if err := errors.Join(os.MkdirAll(filepath.Dir(key), 0o700), os.WriteFile(key, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			if tt.file != "" {
				if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(tt.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			a := &App{SystemNodeDir: dir, Servers: tt.given.Servers, TLSDir: tt.given.TLSDir}
			a.DefaultToLocalNode()
			got := target{a.Servers, a.TLSDir}
			if rel, err := filepath.Rel(dir, a.TLSDir); err == nil {
				got.TLSDir = rel
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("servers and TLS directory after defaultToLocalNode() (-want +got):\n%s", diff)
			}
		})
	}
}
