package enforcer

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// TestLoadService checks that the service by default listens on loopback and keeps its table after
// the process ends, and that LoadService rejects incomplete or unsafe configurations.
func TestLoadService(t *testing.T) {
	const complete = "neighbours: [192.0.2.1]\ninterfaces: [eth1]\n"
	load := func(text string) (Config, error) {
		file := filepath.Join(t.TempDir(), "enforce.yaml")
		if err := os.WriteFile(file, []byte("asn: 65010\nrouter_id: 192.0.2.11\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
		return LoadService(file)
	}
	c, err := load(complete)
	if err != nil || !c.Listen.Addr().IsLoopback() || !c.keepsTableAfterExit() {
		t.Errorf("LoadService() with defaults = %+v, %v; want a loopback listen address and a table that outlives the process", c, err)
	}
	for text, want := range map[string]string{
		"interfaces: [eth1]":                        "neighbours: is missing",
		"neighbours: [192.0.2.1]":                   "interfaces: is missing",
		"neighbours: [0.0.0.0]\ninterfaces: [eth1]": "is not the address of a node",
		"neighbours: [192.0.2.0/24]":                "neighbours",
		complete + "table: filter":                  "may belong to another program",
		complete + "table: tidegate/../x":           "may belong to another program",
		complete + "expire_after: 2s":               "out of range",
		complete + "expire_after: 61m":              "out of range",
		complete + "listen: 192.0.2.11:0":           "the port is 0",
	} {
		if _, err := load(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("LoadService(%q) error = %v, want one containing %q", text, err, want)
		}
	}
}

// TestEndOfRIBDropsRestoredRulesOfItsFamily checks that an End-of-RIB marker removes only those
// rules restored from the previous process that belong to its FlowSpec or unicast family.
func TestEndOfRIBDropsRestoredRulesOfItsFamily(t *testing.T) {
	saved := `[{"rule":"dst 203.0.113.9/32 => discard"},{"rule":"dst 2001:db8::1/128 => discard"},{"blackhole":"203.0.113.8/32"}]`
	routes, err := parseSavedRules([]byte(saved), time.Unix(1e9, 0))
	if err != nil {
		t.Fatal(err)
	}
	r := restoredRules{routes: routes}
	// The first marker, for IPv6 unicast, matches no rule. Each of the others removes one.
	for i, u := range []receiver.Update{{EndOfUnicast: flowspec.IPv6}, {EndOfRIB: flowspec.IPv4}, {EndOfRIB: flowspec.IPv6}, {EndOfUnicast: flowspec.IPv4}} {
		r.applyUpdate(u)
		if got := len(r.snapshot()); got != 3-i {
			t.Errorf("after %+v, %d rules are left, want %d", u, got, 3-i)
		}
	}
}

// FuzzParseSaved checks that no route parsed from a saved rules file expires later than the given
// upper bound.
func FuzzParseSaved(f *testing.F) {
	f.Add([]byte(`[{"rule":"dst 203.0.113.9/32 proto udp => rate 1Mbps"},{"blackhole":"2001:db8::1/128","until":"2999-01-01T00:00:00Z"}]`))
	f.Add([]byte(`[{"rule":"dst 203.`))
	latest := time.Unix(1e9, 0)
	f.Fuzz(func(t *testing.T, data []byte) {
		routes, _ := parseSavedRules(data, latest)
		for _, r := range routes {
			if r.until.After(latest) {
				t.Errorf("parseSavedRules returned %+v, want an expiry no later than %v", r, latest)
			}
		}
	})
}
