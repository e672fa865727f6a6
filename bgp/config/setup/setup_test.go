package setup

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/wanted"
)

var update = flag.Bool("update", false, "write the golden files again")

const (
	ourASN = 65001
	secret = "gannet"
)

func address(text string) netip.Addr { return netip.MustParseAddr(text) }

// flowSpecConfig returns a FlowSpec session with two nodes in the router's AS.
func flowSpecConfig() Config {
	return Config{
		Router:    wanted.Router{Name: "edge1", Address: address("192.0.2.11"), ASN: ourASN, Carries: wanted.FlowSpec, IPv4: true, IPv6: true},
		Validates: true, MaxPrefix: 3000, NodeASN: ourASN,
		Nodes: []Node{{Name: "n1", Address: address("192.0.2.1")}, {Name: "n2", Address: address("192.0.2.2")}},
	}
}

// multihopConfig returns a multihop eBGP FlowSpec session with a custom port, hold time and
// password. One node's address is unknown.
func multihopConfig() Config {
	c := flowSpecConfig()
	c.Router.Name, c.Router.ASN, c.Router.Port, c.Router.Multihop, c.Router.HoldTime = "edge-2.fra", 65010, 1790, 4, 90*time.Second
	c.Router.Password, c.Secret, c.Validates = secret, "edge2-md5", false
	c.Nodes[1].Address = netip.Addr{}
	return c
}

// rtbhConfig returns an RTBH session with a directly connected neighbour.
func rtbhConfig() Config {
	c := flowSpecConfig()
	c.Router = wanted.Router{
		Name: "edge1-blackholes", Address: address("2001:db8::11"), ASN: 65010, Carries: wanted.RTBH, IPv4: true, IPv6: true,
		DiscardIPv4: address("192.0.2.1"), DiscardIPv6: address("100::1"), TTLSecurity: true,
	}
	c.Validates, c.MaxPrefix, c.Nodes = false, 100, []Node{{Name: "n1", Address: address("2001:db8::1")}}
	return c
}

// reflectorConfig returns a FlowSpec session with a route reflector that has two clients.
func reflectorConfig() Config {
	c := flowSpecConfig()
	c.Router.Name, c.Reflects, c.Clients = "rr1", 2, []netip.Addr{address("192.0.2.21"), address("192.0.2.22")}
	return c
}

// golden compares the output of Print for the given configurations with a golden file. The file's
// name is the format followed by the argument ending.
func golden(t *testing.T, f Format, ending string, configs ...Config) {
	t.Helper()
	var got strings.Builder
	for _, c := range configs {
		text, open := Print(f, c)
		for _, o := range open {
			if !strings.Contains(strings.Join(strings.Fields(text), " "), strings.Fields(o)[0]) {
				t.Errorf("output does not mention the manual step %q", o)
			}
		}
		got.WriteString(text + "\n")
	}
	file := filepath.Join("testdata", string(f)+ending)
	if *update {
		if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), got.String()); d != "" {
		t.Errorf("output differs from the golden file; run go test ./bgp/config/setup -run TestPrint -update to accept it (-want +got):\n%s", d)
	}
}

// TestPrint compares the output of Print with a golden file for each format.
func TestPrint(t *testing.T) {
	for _, f := range Formats() {
		t.Run(string(f), func(t *testing.T) {
			hops := multihopConfig()
			switch outside, inside := f.Lists(); {
			case outside:
				hops.Outside = []string{"ae10.100", "ae11"}
			case inside:
				hops.Inside = []string{"Bundle-Ether10"}
			}
			golden(t, f, ".golden", flowSpecConfig(), hops, rtbhConfig(), reflectorConfig())
		})
	}
}

// TestRiskyLinesAreCommentedOut checks that a line is commented out or omitted if it would affect
// more than tidegate's sessions, or let rules act on customer interfaces. The safe counterparts
// must be active.
func TestRiskyLinesAreCommentedOut(t *testing.T) {
	small := flowSpecConfig()
	small.MaxPrefix = 100
	port := flowSpecConfig()
	port.Router.Port = 1790
	inside := flowSpecConfig()
	inside.Inside = []string{"Bundle-Ether10"}
	unnamed := reflectorConfig()
	unnamed.Clients = nil
	for _, tt := range []struct {
		name   string
		format Format
		config Config
		line   string
		// Whether the line must appear outside comments.
		live bool
	}{
		{"all interfaces without exceptions", IOSXR, flowSpecConfig(), "local-install interface-all", false},
		{"all interfaces but one", IOSXR, inside, "local-install interface-all", true},
		{"all interfaces without exceptions", Junos, flowSpecConfig(), "interface-group", false},
		{"an empty group on a reflector", Junos, reflectorConfig(), "interface-group", false},
		{"actions for clients", EOS, reflectorConfig(), "-clients send-community standard extended", true},
		{"a profile that needs a reload", IOSXR, inside, "hw-module", false},
		{"all interfaces but one", Junos, inside, "interface-group 134 exclude", true},
		{"the routing model", EOS, flowSpecConfig(), "service routing protocols model", false},
		{"the port of all sessions", EOS, port, "listen-port", false},
		{"the filter of an interface", SROS, flowSpecConfig(), "ingress filter", false},
		{"the filter type of all rules", SROS, flowSpecConfig(), "filter-cam-type", false},
		{"filter size below the default", SROS, small, "filter-max-size", false},
		{"clients that have sessions", IOSXR, unnamed, "use neighbor-group tidegate-rr1-clients", false},
		{"clients that are named", IOSXR, reflectorConfig(), "use neighbor-group tidegate-rr1-clients", true},
		{"the cluster id of all sessions", IOSXR, reflectorConfig(), "bgp cluster-id", false},
		{"filter size above the default", SROS, flowSpecConfig(), "filter-max-size 3000", true},
	} {
		t.Run(string(tt.format)+"/"+tt.name, func(t *testing.T) {
			text, _ := Print(tt.format, tt.config)
			if got := strings.Contains(withoutComments(text), tt.line); got != tt.live {
				t.Errorf("%q is active = %t, want %t in:\n%s", tt.line, got, tt.live, text)
			}
		})
	}
}

// TestPrintAppliesRouterOptions checks that each option of a Config produces the expected text in
// every format, and no text that belongs to other options. An unknown format must produce no
// output.
func TestPrintAppliesRouterOptions(t *testing.T) {
	with := func(c Config, change func(*Config)) Config {
		change(&c)
		return c
	}
	// The maps named has and lacks list the required and the forbidden strings by format, separated
	// by "|". The key "" applies to all formats.
	for _, tt := range []struct {
		name       string
		config     Config
		has, lacks map[Format]string
	}{
		{"a secret is named, never printed", multihopConfig(), map[Format]string{"": "<PASSWORD>|edge2-md5"}, map[Format]string{"": secret}},
		{"a node without an address", multihopConfig(), map[Format]string{"": "<ADDRESS-OF-N2>"}, map[Format]string{"": "invalid"}},
		{
			"rules of IPv6 only", with(flowSpecConfig(), func(c *Config) { c.Router.IPv4 = false }),
			map[Format]string{
				Junos: "family inet6 flow", IOSXR: "address-family ipv6 flowspec", EOS: "flow-spec ipv6", SROS: "flow-ipv6 true", FRR: "ipv6 flowspec",
				BIRD: "flow6 {", GoBGP: "ipv6-flowspec",
			},
			map[Format]string{
				Junos: "inet flow", IOSXR: "ipv4 flowspec", EOS: "flow-spec ipv4", SROS: "flow-ipv4", FRR: "ipv4 flowspec", BIRD: "flow4", GoBGP: "ipv4-flowspec",
			},
		},
		{
			"a controller of another AS is not validated", with(flowSpecConfig(), func(c *Config) { c.NodeASN = 65002 }),
			map[Format]string{Junos: "no-validate|disabled-by-import-policy", IOSXR: "validation disable|disabled-by-import-policy"},
			nil,
		},
		{"RFC 9117 within the AS", flowSpecConfig(), map[Format]string{Junos: "RFC 9117", IOSXR: "RFC 9117"}, map[Format]string{Junos: "no-validate tidegate", IOSXR: "validation disable"}},
		{
			"clients of a reflector", reflectorConfig(),
			map[Format]string{
				Junos: "cluster 192.0.2.11", IOSXR: "route-reflector-client", EOS: "route-reflector-client", SROS: "cluster cluster-id", FRR: "route-reflector-client",
				BIRD: "rr client", GoBGP: "route-reflector-client = true", "": "192.0.2.22",
			},
			map[Format]string{"": "OUTSIDE-INTERFACE|INSIDE-INTERFACE"},
		},
		{
			"blackholes through a reflector", with(rtbhConfig(), func(c *Config) { c.Reflects = 20 }),
			map[Format]string{"": "clients: they receive blackhole routes over their existing unicast"},
			map[Format]string{"": "ADDRESS-OF-CLIENT"},
		},
		{
			"a session for blackholes has no rules", rtbhConfig(),
			map[Format]string{Junos: "100::1/128 discard", IOSXR: "100::1/128 Null0", EOS: "100::1/128 Null0", SROS: "100::1/128", FRR: "100::1/128 blackhole", BIRD: "RTD_BLACKHOLE", GoBGP: "ipv6-unicast"},
			map[Format]string{"": "flowspec|flow-spec|flow4"},
		},
	} {
		for _, f := range Formats() {
			t.Run(tt.name+"/"+string(f), func(t *testing.T) {
				text, _ := Print(f, tt.config)
				for _, words := range []string{tt.has[f], tt.has[""]} {
					for w := range strings.SplitSeq(words, "|") {
						if !strings.Contains(text, w) {
							t.Errorf("output does not contain %q:\n%s", w, text)
						}
					}
				}
				lacks := slices.DeleteFunc(strings.Split(tt.lacks[f]+"|"+tt.lacks[""], "|"), func(w string) bool { return w == "" })
				for _, w := range lacks {
					if strings.Contains(text, w) {
						t.Errorf("output contains %q, want it absent:\n%s", w, text)
					}
				}
			})
		}
	}
	if text, open := Print("ios", flowSpecConfig()); text != "" || open != nil {
		t.Errorf("Print with an unknown format = %q, %q; want an empty string and nil", text, open)
	}
}

// statementsAfterLoading applies the set and delete commands printed for each config in turn, and
// returns the remaining statements in sorted order.
func statementsAfterLoading(f Format, configs ...Config) (statements []string) {
	for _, c := range configs {
		text, _ := Print(f, c)
		for line := range strings.SplitSeq(withoutComments(text), "\n") {
			if path, ok := strings.CutPrefix(line, "delete "); ok {
				statements = slices.DeleteFunc(statements, func(s string) bool { return strings.HasPrefix(s+" ", path+" ") })
			} else {
				statements = append(statements, strings.TrimPrefix(line, "set "))
			}
		}
	}
	slices.Sort(statements)
	return slices.Compact(statements)
}

// TestSecondConfigFullyReplacesFirst checks for Junos and SR OS that loading one configuration over
// another leaves the same statements as loading it alone.
func TestSecondConfigFullyReplacesFirst(t *testing.T) {
	inside, fewer, outside := flowSpecConfig(), flowSpecConfig(), flowSpecConfig()
	inside.Inside, fewer.Inside, outside.Outside = []string{"ae20", "ae1"}, []string{"ae20"}, []string{"ae1"}
	outside.Secret, outside.NodeASN, outside.Router.Multihop, outside.Router.HoldTime = "md5", 65002, 4, time.Minute
	all := []Config{inside, fewer, outside}
	for _, f := range []Format{Junos, SROS} {
		for i, first := range all {
			for j, second := range all {
				if diff := cmp.Diff(statementsAfterLoading(f, second), statementsAfterLoading(f, first, second)); diff != "" {
					t.Errorf("%s: statements after loading config %d alone, and over config %d (-alone +over):\n%s", f, j, i, diff)
				}
			}
		}
	}
}

// TestConfigObeysJunosASNSyntaxAndSROSNameLimit checks that a four-octet AS number in a Junos
// extended community gets the suffix L, and that SR OS object names stay distinct and within 64
// characters for a long router name.
func TestConfigObeysJunosASNSyntaxAndSROSNameLimit(t *testing.T) {
	for given, want := range map[string]string{"65550:666": "65550L:666", "65535:666": "65535:666", "192.0.2.1:666": "192.0.2.1:666"} {
		if got := junosExtended(given); got != want {
			t.Errorf("junosExtended(%q) = %s, want %s", given, got, want)
		}
	}
	names := func(router string) []string {
		c := rtbhConfig()
		c.Router.Name = router
		text, _ := Print(SROS, c)
		return slices.Compact(slices.Sorted(slices.Values(objectNamePattern.FindAllString(text, -1))))
	}
	long := names(strings.Repeat("r", 63))
	if len(long) != len(names("r")) || slices.ContainsFunc(long, func(name string) bool { return len(name) > 64 }) {
		t.Errorf("object names = %q, want %d distinct names of at most 64 characters", long, len(names("r")))
	}
}
