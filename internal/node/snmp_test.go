package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestReadSNMP checks that SNMPv2c and SNMPv3 sections are parsed, and that incomplete or
// contradictory ones yield an error that names the problem without repeating a secret.
func TestReadSNMP(t *testing.T) {
	t.Parallel()
	const top = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {a: a, b: b}\n"
	for _, row := range []struct {
		name, section string
		want          SNMP
		wrong         string
	}{
		{"SNMPv2c", `{community_secret: a}`, SNMP{CommunitySecret: "a"}, ""},
		{"SNMPv3", `{user: tidegate, password_secret: a}`, SNMP{User: "tidegate", PasswordSecret: "a", PrivacySecret: "a"}, ""},
		{"all of SNMPv3", `{user: tidegate, password_secret: a, privacy_secret: b, hash: sha1, cipher: AES-256-C}`, SNMP{User: "tidegate", PasswordSecret: "a", PrivacySecret: "b", Hash: "sha1", Cipher: "aes256c"}, ""},
		{"an unknown cipher", `{user: u, password_secret: a, cipher: des}`, SNMP{}, "not one of aes128, aes192, aes192c"},
		{"nothing", `{}`, SNMP{}, "snmp: has neither user nor community_secret; write {user: tidegate"},
		{"both", `{community_secret: a, user: tidegate, password_secret: a}`, SNMP{}, "configure only one version"},
		{"no password", `{user: tidegate}`, SNMP{}, "and password_secret must be set together"},
		{"no user", `{privacy_secret: a}`, SNMP{}, "and password_secret must be set together"},
		{"another hash", `{user: tidegate, password_secret: a, hash: md5}`, SNMP{}, `"md5" is not one of sha1, sha224, sha256`},
		{"a community in place of its name", `{community_secret: hunter2}`, SNMP{}, "is not the name of one of the secrets"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			c, err := ParseConfig("n1.yaml", "/etc/tidegate", []byte(top+"snmp: "+row.section+"\n"))
			if row.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), row.wrong) || strings.Contains(err.Error(), "hunter2") {
					t.Errorf("ParseConfig() error = %v, want one containing %q and no secret", err, row.wrong)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(row.want, c.SNMP); diff != "" {
				t.Errorf("SNMP (-want +got):\n%s", diff)
			}
		})
	}
}

// TestCheckSNMPWarnsAboutShortPassword checks that an SNMPv3 password of fewer than eight
// characters, which routers reject, causes a caution.
func TestCheckSNMPWarnsAboutShortPassword(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "a")
	for password, want := range map[string]Grade{"seven77": Caution, "eight888": Good} {
		if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c := &checker{cfg: Config{Secrets: map[string]string{"a": file}, SNMP: SNMP{User: "tidegate", PasswordSecret: "a", PrivacySecret: "a"}}}
		c.checkSNMP()
		if len(c.findings) != 1 || c.findings[0].Grade != want || c.findings[0].What != "snmp" {
			t.Errorf("password %q: findings = %+v, want one snmp finding with grade %v", password, c.findings, want)
		}
	}
}
