package node

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestReadFlows checks that each kind of flow store is parsed and can be opened, and that invalid
// flows sections yield an error that names the problem without repeating a password.
func TestReadFlows(t *testing.T) {
	t.Parallel()
	const top = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {ch: ch}\n"
	for _, row := range []struct {
		name, section string
		want          Flows
		wrong         string
	}{
		{
			"all of ClickHouse", `{clickhouse: {url: "http://127.0.0.1:8123", user: tidegate, password_secret: ch, database: d, table: t}}`,
			Flows{ClickHouse: ClickHouse{URL: "http://127.0.0.1:8123", User: "tidegate", PasswordSecret: "ch", Database: "d", Table: "t"}},
			"",
		},
		{"minimal ClickHouse", `{clickhouse: {url: "http://127.0.0.1:8123"}}`, Flows{ClickHouse: ClickHouse{URL: "http://127.0.0.1:8123"}}, ""},
		{
			"directories of nfcapd", `{nfdump: {directories: [/var/cache/nfdump/pe1, flows/pe2/], time_zone: UTC}}`,
			Flows{Nfdump: Nfdump{Directories: []string{"/var/cache/nfdump/pe1", "/etc/tidegate/flows/pe2"}, Zone: time.UTC}},
			"",
		},
		{"a collector", `{collector: {url: "https://192.0.2.20:7490"}}`, Flows{Collector: "https://192.0.2.20:7490"}, ""},
		{"a collector without an address", `{collector: {}}`, Flows{}, "flows.collector.url: is not a valid URL"},
		{"no directories", `{nfdump: {}}`, Flows{}, "flows.nfdump.directories: is missing"},
		{"two directories of one name", `{nfdump: {directories: [/a/pe1, /b/pe1]}}`, Flows{}, `has the same name as "/a/pe1"`},
		{"an unknown time zone", `{nfdump: {directories: [/a/pe1], time_zone: Paris}}`, Flows{}, `"Paris" is not a known time zone`},
		{"two stores", `{clickhouse: {url: "http://127.0.0.1:8123"}, nfdump: {directories: [/a/pe1]}}`, Flows{}, "flows: names 2 stores; write exactly one"},
		{"no store", `{}`, Flows{}, "flows: names 0 stores; write exactly one"},
		{"no address", `{clickhouse: {user: tidegate}}`, Flows{}, "flows.clickhouse.url: must be a URL without credentials"},
		{"a password in the address", `{clickhouse: {url: "http://tidegate:hunter2@127.0.0.1:8123"}}`, Flows{}, "flows.clickhouse.url: must be a URL without credentials"},
		{"a secret that is not listed", `{clickhouse: {url: "http://127.0.0.1:8123", password_secret: hunter2}}`, Flows{}, "is not the name of one of the secrets"},
		{"an unknown key", `{clickhouse: {url: "http://127.0.0.1:8123", password: hunter2}}`, Flows{}, "flows.clickhouse.password: "},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			c, err := ParseConfig("n1.yaml", "/etc/tidegate", []byte(top+"flows: "+row.section+"\n"))
			if row.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), row.wrong) || strings.Contains(err.Error(), "hunter2") {
					t.Errorf("ParseConfig() error = %v, want one containing %q and no password", err, row.wrong)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(row.want, c.Flows, cmp.Comparer(func(a, b *time.Location) bool { return a == b })); diff != "" {
				t.Errorf("Flows (-want +got):\n%s", diff)
			}
			if (&wiring{n: &Node{cfg: c}}).flowStore(nil) == nil {
				t.Error("flowStore() = nil, want a store")
			}
		})
	}
}

// TestCheckFlowsWarnsAboutUnusableStore checks that CheckFlows warns about each kind of flow store
// when it is unusable.
func TestCheckFlowsWarnsAboutUnusableStore(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	for want, flows := range map[string]Flows{
		"contains no nfcapd files": {Nfdump: Nfdump{Directories: []string{t.TempDir()}}},
		"the server returned 404":  {ClickHouse: ClickHouse{URL: server.URL}},
		"the collector at":         {Collector: server.URL},
	} {
		if got := CheckFlows(t.Context(), Config{Flows: flows}, time.Now()); len(got) != 1 || got[0].Grade != Caution || !strings.Contains(got[0].Text, want) {
			t.Errorf("CheckFlows() = %+v, want one caution containing %q", got, want)
		}
	}
}
