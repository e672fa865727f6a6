package node

import (
	"strings"
	"testing"
)

// TestConfigRefusesSecretsInClear checks that a section that would send a secret to another machine
// without TLS is refused, unless it allows that for this host.
func TestConfigRefusesSecretsInClear(t *testing.T) {
	t.Parallel()
	const head = "node: n1\ndata_dir: d\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {s: s}\n"
	for _, row := range []struct {
		name, text string
		refused    bool
	}{
		{"a token", `alerts: {alertmanager: ["http://am.example.net"], token: s}`, true},
		{"a password", `alerts: {alertmanager: ["http://am.example.net"], user: u, secret: s}`, true},
		{"no secret", `alerts: {alertmanager: ["http://am.example.net"]}`, false},
		{"an allowed host", `alerts: {alertmanager: ["http://AM.example.net:9093"], token: s, allow_plaintext: [am.example.net]}`, false},
		{"another host is allowed", `alerts: {alertmanager: ["http://a", "http://b"], token: s, allow_plaintext: [a]}`, true},
		{"a signed webhook", `alerts: {webhooks: [{url: "http://192.0.2.9/alerts", secret: s}]}`, false},
		{"a webhook with a query", `alerts: {webhooks: [{url: "http://192.0.2.9/?key=hunter2", secret: s}]}`, true},
		{"ClickHouse", `flows: {clickhouse: {url: "http://192.0.2.9:8123", password_secret: s}}`, true},
		{"ClickHouse with a query", `flows: {clickhouse: {url: "http://192.0.2.9:8123/?password=hunter2"}}`, true},
		{"ClickHouse with TLS", `flows: {clickhouse: {url: "https://192.0.2.9:8443", password_secret: s}}`, false},
		{"ClickHouse is allowed", `flows: {clickhouse: {url: "http://[2001:db8::9]", password_secret: s, allow_plaintext: ["2001:db8::9"]}}`, false},
	} {
		_, err := ParseConfig("n.yaml", "/etc/x", []byte(head+row.text))
		if err == nil && !row.refused {
			continue
		}
		if err == nil || !row.refused || !strings.Contains(err.Error(), "allow_plaintext: [") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: ParseConfig(%s) = %v, want refused = %t, with the remedy and no secret", row.name, row.text, err, row.refused)
		}
	}
}
