package enforcer_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// TestLoadAppliesDefaultsAndRejectsInvalidConfig checks that Load applies the defaults, resolves
// paths relative to the configuration file, and explains what is wrong with an invalid file.
func TestLoadAppliesDefaultsAndRejectsInvalidConfig(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "edge1.yaml.sock")
	tests := []struct {
		name, text string
		want       enforcer.Config
		err        string // substring of the expected error
	}{
		{name: "minimal", text: "asn: 65010\nrouter_id: 10.250.0.11\n", want: enforcer.Config{
			Listen: netip.MustParseAddrPort("0.0.0.0:179"), ASN: 65010, RouterID: netip.MustParseAddr("10.250.0.11"),
			HoldTime: enforcer.Duration(9 * time.Second), Table: "tidegate", Socket: socket,
		}},
		{
			name: "all keys", text: `
listen: 10.250.0.11:1790
asn: 65010
router_id: 10.250.0.11
hold_time: 30s
password_file: secrets/md5
interfaces: [upstream]
table: edge
socket: run/edge.sock
report: {servers: ["10.250.0.1:7400"], tls_dir: /etc/tls, further: [blackholes]}
`, want: enforcer.Config{
				Listen: netip.MustParseAddrPort("10.250.0.11:1790"), ASN: 65010, RouterID: netip.MustParseAddr("10.250.0.11"),
				HoldTime: enforcer.Duration(30 * time.Second), PasswordFile: filepath.Join(dir, "secrets/md5"), Interfaces: []string{"upstream"}, Table: "edge", Socket: filepath.Join(dir, "run/edge.sock"),
				Report: enforcer.ReportingConfig{Servers: []string{"10.250.0.1:7400"}, TLSDir: "/etc/tls", Further: []string{filepath.Join(dir, "blackholes")}},
			},
		},
		{name: "unknown key", text: "asn: 65010\nrouter_id: 10.250.0.11\ninterface: eth0\n", err: "interface"},
		{name: "no AS", text: "router_id: 10.250.0.11\n", err: "asn: is missing"},
		{name: "no router id", text: "asn: 65010\n", err: "router_id: "},
		{name: "no certificate", text: "asn: 65010\nrouter_id: 10.250.0.11\nreport: {servers: [n1:7400]}\n", err: "tidegate pki issue router/NAME"},
		{name: "interface", text: "asn: 65010\nrouter_id: 10.250.0.11\ninterfaces: [a-name-that-is-too-long]\n", err: "interfaces: "},
		{name: "hold time", text: "asn: 65010\nrouter_id: 10.250.0.11\nhold_time: 1s\n", err: "hold_time: 1s"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(dir, "edge1.yaml")
			if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
				t.Fatal(err)
			}
			got, err := enforcer.Load(file)
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) {
					t.Fatalf("Load() error = %v, want one containing %q", err, tt.err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{})); diff != "" {
				t.Errorf("configuration (-want +got):\n%s", diff)
			}
		})
	}
}
