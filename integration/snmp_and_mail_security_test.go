package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// TestSNMPv3WorksWithEveryHashAndCipher checks that the SNMP client can list the interfaces of
// Debian's snmpd with every supported hash and cipher. The error about an absent interface proves
// that the agent responded. With SHA-1, the two variants of AES-256 differ, so the wrong one must
// yield an error that names the cipher.
func TestSNMPv3WorksWithEveryHashAndCipher(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("snmpd"); err != nil {
		routers.Missing(t, "the Debian package snmpd")
	}
	const password, answered = "a-long-password", "has no interface absent0"
	l := newLab(t, routers.NewLocal)
	port := snmp.Port{Agent: netip.MustParseAddrPort(ownLoopback(31) + ":1161"), Interface: "absent0"}
	conf := []string{"agentAddress udp:" + port.Agent.String()}
	// want maps each client configuration to a part of the expected error. The first entry uses the
	// cipher aes256 for a user that the agent knows with aes256c.
	want := map[snmp.Config]string{{User: "sha1aes256c", Hash: "sha1", Cipher: "aes256"}: "cipher"}
	for hash := range snmp.AuthProtocols() {
		for cipher := range snmp.PrivacyProtocols() {
			user := hash + cipher
			conf = append(conf, fmt.Sprintf("createUser %s %s %s %s %[3]s\nrouser %[1]s priv\n", user, strings.ToUpper(hash), password, strings.ToUpper(cipher)))
			want[snmp.Config{User: user, Hash: hash, Cipher: cipher}] = answered
		}
	}
	file := writeFile(t, l, "agent.conf", strings.Join(conf, "\n"))
	if _, err := l.Start("snmpd", "env", "SNMP_PERSISTENT_DIR="+l.Dir(), "snmpd", "-f", "-Lo", "-I", "-smux", "-C", "-c", file); err != nil {
		t.Fatal(err)
	}
	for config, text := range want {
		config.Password = password
		config.Privacy = password
		eventually(t, "the poll has the expected result for user "+config.User+" with cipher "+config.Cipher, func(ctx context.Context) error {
			m := snmp.New(config)
			m.Poll(ctx, []snmp.Port{port})
			m.Close()
			if _, why := m.Load(port, time.Now()); !strings.Contains(why, text) {
				return fmt.Errorf("Load reports %q, want it to contain %q", why, text)
			}
			return nil
		})
	}
}

const relayNode = `node: n1
data_dir: n1
api: 127.0.0.1:7400
bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}
alerts: {mail: "SOC <soc@example.net>, noc@example.net"}
mail: {server: "192.0.2.25:25", from: "Sécurité <tidegate@example.net>", %s}
`

// TestMailIsSentOnlyWithMatchingTLSSettings checks that a test alert reaches a mail relay on a
// non-loopback address if the TLS settings fit. Otherwise no email may be sent, and the error must
// name the missing setting.
func TestMailIsSentOnlyWithMatchingTLSSettings(t *testing.T) {
	t.Parallel()
	routers.Require(t)
	const trusted = "ca: relay/ca.pem, server_name: relay.example.net"
	startTLS := []string{"--tlscert", "relay/cert.pem", "--tlskey", "relay/key.pem"}
	// In each row, settings goes into the node's mail section, and server holds the relay's flags.
	// The field problem is the setting that the error must name, or empty if the email must arrive.
	for _, row := range []struct {
		name, settings, problem string
		server                  []string
	}{
		{"no TLS", "tls: none", "", nil},
		{"no TLS and no setting", "", "mail.tls", nil},
		{"a private CA", trusted, "", startTLS},
		{"an unknown CA", "server_name: relay.example.net", "mail.ca", startTLS},
		{"another name", "ca: relay/ca.pem", "mail.server_name", startTLS},
		{"implicit TLS", "tls: implicit, " + trusted, "", []string{"--smtpscert", "relay/cert.pem", "--smtpskey", "relay/key.pem"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := newCluster(t)
			if out, err := exec.CommandContext(t.Context(), "ip", "-n", c.lab.Namespace().Name(), "address", "add", "192.0.2.25/32", "dev", "lo").CombinedOutput(); err != nil {
				t.Fatalf("cannot add the relay's address: %v: %s", err, out)
			}
			c.mustRun("pki", "init", "--dir", "authority", "--cluster", "lab")
			c.mustRun("pki", "issue", "member/relay", "--dir", "authority", "--host", "relay.example.net", "--out", "relay")
			box := startMailServer(t, c.lab, "192.0.2.25:25", row.server...)
			c.start(&member{id: "n1", file: c.write("n1.yaml", fmt.Sprintf(relayNode, row.settings))})
			admin := &cli{t: t, lab: c.lab, servers: []string{"127.0.0.1:7400"}, tlsDir: filepath.Join(c.lab.Dir(), "n1", "pki", "admin")}
			eventually(t, "the test alert has the expected result", func(context.Context) error {
				r := admin.run("cluster", "test-alert")
				if (r.Code == 0) != (row.problem == "") || !strings.Contains(r.Stdout+r.Stderr, row.problem) {
					return errors.New(r.Stdout + r.Stderr)
				}
				return nil
			})
			if row.problem != "" {
				if files, _ := os.ReadDir(box); len(files) > 0 {
					t.Errorf("the relay received %d emails over an untrusted connection, want 0", len(files))
				}
				return
			}
			reached := map[string]bool{}
			for _, l := range readMail(t, box) {
				reached[l.to] = strings.HasSuffix(l.id, "@example.net>")
			}
			if !reached["soc@example.net"] || !reached["noc@example.net"] {
				t.Errorf("recipients with a Message-ID in example.net = %v, want true for soc@example.net and noc@example.net", reached)
			}
		})
	}
}
