package node

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestSharedDigestsDifferOnlyForSharedSettings compares two config files. In both, the secrets a and b
// have the same content, and c has another.
func TestSharedDigestsDifferOnlyForSharedSettings(t *testing.T) {
	const (
		head = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {a: a, b: b, c: c}\n"
		mail = "mail: {server: 'mx.example.net:587', from: noc@example.net, user: noc, "
		am   = "alerts: {alertmanager: ['https://am.example.net']"
	)
	for _, tt := range []struct {
		name, one, other string
		want             []string
	}{
		{"a renamed secret, and the machine's name", mail + "secret: a, ehlo: n1}", mail + "secret: b, ehlo: n2}", nil},
		{"another password", mail + "secret: a}", mail + "secret: c}", []string{"mail"}},
		{"no mail to customers", mail + "secret: a}", mail + "secret: a, staff_only: true}", []string{"mail"}},
		{"another token", am + ", token: a}", am + ", token: c}", []string{"alerts.token"}},
		{"defaults spelled out", am + "}", am + ", max_loss_percent: 10, mail_severity: info}\nhistory: {keep_days: 400}\nprobes: {enabled: false}", nil},
		{"a threshold", am + "}", am + ", max_loss_percent: 20}", []string{"alerts.max_loss_percent"}},
		{"source addresses", "probes: {enabled: true, source_address: 192.0.2.1}", "probes: {enabled: true}", nil},
		{"no probes", "probes: {enabled: true}", "", []string{"probes.enabled"}},
		{"another community", "snmp: {community_secret: a}", "snmp: {community_secret: c}", []string{"snmp"}},
		{"own collectors", "flows: {collector: {url: 'https://127.0.0.1:7490'}}", "flows: {collector: {url: 'https://127.0.0.2:7490'}}", nil},
		{"another kind of store", "flows: {collector: {url: 'https://127.0.0.1:7490'}}", "flows: {nfdump: {directories: [pe1]}}", []string{"flows"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			digests := func(text string) map[string]string {
				cfg, err := ParseConfig("node.yaml", "/etc/tidegate", []byte(head+text))
				if err != nil {
					t.Fatal(err)
				}
				return cfg.sharedDigests(map[string]string{"a": "same", "b": "same", "c": "other"})
			}
			one, other := digests(tt.one), digests(tt.other)
			all := maps.Clone(one)
			maps.Copy(all, other)
			maps.DeleteFunc(all, func(key, _ string) bool { return one[key] == other[key] })
			if diff := cmp.Diff(tt.want, slices.Sorted(maps.Keys(all))); diff != "" {
				t.Errorf("settings that differ (-want +got):\n%s", diff)
			}
		})
	}
}

func TestOnlyNodeWithPeersStartsWithoutAlertSecret(t *testing.T) {
	for _, tt := range []struct {
		name, token string
		join        bool
		want        error
	}{
		{"a node with peers", "missing", true, nil},
		{"a single node", "missing", false, ErrSecret},
		{"a secret for something else", "", true, ErrSecret},
	} {
		cfg := Config{Secrets: map[string]string{"missing": t.TempDir() + "/missing"}, Alerts: Alerts{Token: tt.token}, Cluster: Cluster{Join: tt.join}}
		if _, err := New(cfg, Deps{Logger: slog.New(slog.DiscardHandler)}); !errors.Is(err, tt.want) {
			t.Errorf("%s: New() = %v, want %v", tt.name, err, tt.want)
		}
	}
}
