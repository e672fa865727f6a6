package setup

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/wanted"
)

func communities(t testing.TB, texts ...string) []community.Community {
	t.Helper()
	var out []community.Community
	for _, text := range texts {
		c, err := community.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, c)
	}
	return out
}

func prefixes(texts ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// oneUpstreamConfig returns a session for blackhole routes that the router exports to one provider.
func oneUpstreamConfig(t testing.TB) Config {
	t.Helper()
	c := flowSpecConfig()
	c.Router = wanted.Router{
		Name: "edge1-upstream", Address: address("192.0.2.12"), ASN: ourASN, Carries: wanted.Upstream, IPv4: true, DiscardIPv4: address("192.0.2.66"),
	}
	c.Validates, c.MaxPrefix = false, 100
	c.Official = prefixes("203.0.113.0/24")
	c.Upstreams = []Upstream{{
		Name: "transit-a", ASN: 64510, Neighbours: []netip.Addr{address("198.51.100.1")},
		Services: []Service{{Name: "transit-a", Tag: communities(t, "65001:9001")[0], Communities: communities(t, "65535:666")}},
	}}
	return c
}

// twoUpstreamsConfig returns a dual-stack session with two providers. One of them offers classes of
// packets. The services use standard, large and extended communities.
func twoUpstreamsConfig(t testing.TB) Config {
	t.Helper()
	c := oneUpstreamConfig(t)
	c.Router.IPv6, c.Router.DiscardIPv6 = true, address("100::1")
	c.Official = prefixes("203.0.113.0/24", "2001:db8::/32")
	c.Protected = prefixes("203.0.113.0/30", "203.0.113.7/32", "2001:db8:0:ffff::/64")
	c.Upstreams = []Upstream{
		{
			Name: "transit-a", ASN: 64510, Neighbours: []netip.Addr{address("198.51.100.1")}, MaxRoutes: 20,
			Services: []Service{
				{Name: "transit-a", Tag: communities(t, "65001:9001")[0], Communities: communities(t, "64510:666", "64510:1:666", "rt:64510:666")},
				{Name: "transit-a/ntp", Tag: communities(t, "65001:9002")[0], Communities: communities(t, "64510:123"), Class: true},
				{Name: "transit-a/dns", Tag: communities(t, "65001:9003")[0], Communities: communities(t, "64510:53"), Class: true},
			},
		},
		{
			Name: "transit-b", ASN: 64520,
			Services: []Service{{Name: "transit-b", Tag: communities(t, "65001:1:9004")[0], Communities: communities(t, "64520:2:666")}},
		},
	}
	return c
}

// TestPrintUpstreams compares the configuration for routers that export blackhole routes to
// providers with a golden file for each format.
func TestPrintUpstreams(t *testing.T) {
	for _, f := range Formats() {
		t.Run(string(f), func(t *testing.T) {
			golden(t, f, "-upstream.golden", oneUpstreamConfig(t), twoUpstreamsConfig(t))
		})
	}
}

// withoutComments returns text without its comment lines.
func withoutComments(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if trimmed := strings.TrimSpace(line); !strings.HasPrefix(trimmed, "#") && !strings.HasPrefix(trimmed, "!") {
			out.WriteString(line)
		}
	}
	return out.String()
}

// TestUpstreamConfigHasSafeguards checks that each format has the active lines that export
// blackhole routes safely, and lacks those that the operator must review before enabling them.
func TestUpstreamConfigHasSafeguards(t *testing.T) {
	without := twoUpstreamsConfig(t)
	without.Protected = nil
	again := oneUpstreamConfig(t)
	again.Again = true
	noIPv6 := without
	noIPv6.Official = prefixes("203.0.113.0/24")
	for _, tt := range []struct {
		name   string
		config Config
		// has and lacks list, by format, the strings that uncommented lines must and must not
		// contain. The strings are separated by "|", and the key "" applies to all formats.
		has, lacks map[Format]string
	}{
		{
			"NO_EXPORT is removed", oneUpstreamConfig(t),
			map[Format]string{
				Junos: "community delete tidegate-edge1-upstream-no-export", IOSXR: "delete community in (no-export)", EOS: "no-export delete", SROS: "community remove",
				FRR: "no-export delete", BIRD: "bgp_community.delete([(65535, 65281)])", GoBGP: `options = "remove"`,
			},
			nil,
		},
		{"the local preference is above others", oneUpstreamConfig(t), map[Format]string{"": "100000"}, nil},
		{
			"single addresses of official prefixes only", oneUpstreamConfig(t),
			map[Format]string{
				Junos: "203.0.113.0/24 prefix-length-range /32-/32", IOSXR: "203.0.113.0/24 eq 32", EOS: "permit 203.0.113.0/24 ge 32", SROS: "203.0.113.0/24 type range start-length 32",
				FRR: "permit 203.0.113.0/24 ge 32", BIRD: "203.0.113.0/24{32,32}", GoBGP: `masklength-range = "32..32"`,
			},
			map[Format]string{"": "2001:db8"},
		},
		{
			"protected space is left out", twoUpstreamsConfig(t),
			map[Format]string{
				Junos: "203.0.113.0/30 orlonger", IOSXR: "203.0.113.0/30 le 32", EOS: "deny 203.0.113.0/30 le 32", SROS: "203.0.113.0/30 type longer", FRR: "deny 203.0.113.0/30 le 32",
				BIRD: "203.0.113.0/30+", GoBGP: "203.0.113.0/30",
			},
			nil,
		},
		{"without protected space there is no list of it", without, nil, map[Format]string{"": "deny 203|protected"}},
		{
			"a family without official prefixes has no list, and no policy names one", noIPv6, nil,
			map[Format]string{Junos: "route-filter-list tidegate-edge1-upstream-inet6", EOS: "match ipv6 address", FRR: "match ipv6 address"},
		},
		{"the MED is 0", oneUpstreamConfig(t), map[Format]string{
			Junos: "metric 0", IOSXR: "set med 0", EOS: "set metric 0", SROS: "bgp-med set 0", FRR: "set metric 0", BIRD: "bgp_med = 0", GoBGP: `set-med = "0"`,
		}, nil},
		{
			"a customer's route with a tag does not reach the provider", oneUpstreamConfig(t),
			map[Format]string{
				Junos: "from local-preference 100000", IOSXR: "and local-preference eq 100000", EOS: "match local-preference 100000", SROS: "from local-preference value 100000",
				FRR: "match local-preference 100000", BIRD: "&& bgp_local_pref = 100000", GoBGP: `next-hop-in-list = ["192.0.2.66"]`,
			},
			nil,
		},
		{
			"class routes are not accepted until they are kept out of the forwarding table", twoUpstreamsConfig(t),
			map[Format]string{SROS: "route-table-install false"},
			map[Format]string{
				Junos: "forwarding-table", IOSXR: "table-policy", EOS: "install-map", FRR: "table-map", BIRD: "(65001, 9003) ~ bgp_community then accept",
			},
		},
		{
			"the session is shut down until all export policies are in place", oneUpstreamConfig(t),
			map[Format]string{
				Junos: "deactivate protocols bgp group tidegate-edge1-upstream\n", IOSXR: "\n  shutdown\n", EOS: "neighbor tidegate-edge1-upstream shutdown\n",
				SROS: "admin-state disable\n", FRR: "neighbor tidegate-edge1-upstream shutdown\n", BIRD: "disabled yes;\n",
			},
			nil,
		},
		{"a repeated setup leaves the session up", again, nil, map[Format]string{"": "shutdown|deactivate|admin-state disable|disabled yes"}},
		{"an RTBH session without upstreams starts enabled", rtbhConfig(), nil, map[Format]string{"": "shutdown|deactivate|admin-state disable|disabled yes"}},
		{"a provider whose address is not known", twoUpstreamsConfig(t), nil, map[Format]string{"": "invalid"}},
	} {
		for _, f := range Formats() {
			t.Run(tt.name+"/"+string(f), func(t *testing.T) {
				text, _ := Print(f, tt.config)
				for w := range strings.SplitSeq(tt.has[f]+"|"+tt.has[""], "|") {
					if !strings.Contains(withoutComments(text), w) {
						t.Errorf("active lines do not contain %q:\n%s", w, text)
					}
				}
				for w := range strings.SplitSeq(tt.lacks[f]+"|"+tt.lacks[""], "|") {
					if w != "" && strings.Contains(withoutComments(text), w) {
						t.Errorf("active lines contain %q, want it absent:\n%s", w, text)
					}
				}
			})
		}
	}
}

// TestUpstreamManualStepsKeepExistingPolicy checks the manual steps that Print returns for upstream
// sessions. Their advice must keep the neighbours' other routes and the operator's own policy
// entries intact, and must state the number of new route-map entries correctly.
func TestUpstreamManualStepsKeepExistingPolicy(t *testing.T) {
	const permit = `without a route-map needs a final entry that permits all other routes: "route-map NAME permit 65535"`
	for _, tt := range []struct {
		format      Format
		about, says string
	}{
		// The numbers count a provider's export rules (four for transit-a), plus one entry each for
		// standard and large tags.
		{EOS, "<EXPORT-TO-TRANSIT-A>", "up to 6 are overwritten"},
		{EOS, "<EXPORT-TO-TRANSIT-B>", "up to 3 are overwritten"},
		{EOS, "<EXPORT-TO-OTHERS>", "up to 2 are overwritten"},
		{EOS, "route-maps", permit},
		{EOS, "route-maps", "first give it its own copy"},
		{FRR, "<EXPORT-TO-TRANSIT-A>", "up to 2 are overwritten"},
		{FRR, "route-maps", permit},
		{FRR, "route-maps", "first give it its own copy"},
		{IOSXR, "route-policies", `ends with "pass"`},
		{IOSXR, "route-policies", "first give it its own copy"},
		{IOSXR, "classes", "each time you load this configuration"},
		{IOSXR, "session", `"no shutdown" in "neighbor-group tidegate-edge1-upstream", and commit`},
		{BIRD, "export filters", `ends with "accept;"`},
		{BIRD, "export filters", "first give it its own copy"},
		{BIRD, "classes", "each time you load this configuration, uncomment the line for packet classes in tidegate_edge1_upstream_in4 and in tidegate_edge1_upstream_in6"},
		{Junos, "export", "repeat the group's policies in it"},
		{SROS, "export policies", "MD-CLI appends new policies at the end. A neighbour's policy list overrides that of its group, so repeat the group's policies in it"},
		{SROS, "session", "`/configure router \"Base\" bgp group \"tidegate-edge1-upstream\" admin-state enable`, and commit"},
		{SROS, "send-communities", "must not be false"},
		{GoBGP, "tags", "remove 65001:9001 65001:1:9004 65001:9002 65001:9003"},
		{GoBGP, "prefix limits", "transit-a (198.51.100.1): 20, transit-b (AS 64520): as many as you may need"},
	} {
		t.Run(string(tt.format)+"/"+tt.about+" "+tt.says, func(t *testing.T) {
			text, open := Print(tt.format, twoUpstreamsConfig(t))
			i := slices.IndexFunc(open, func(o string) bool { return strings.HasPrefix(o, tt.about) })
			if i < 0 || !strings.Contains(open[i], tt.says) {
				t.Errorf("want a manual step %q that contains %q, got:\n%s", tt.about, tt.says, strings.Join(open, "\n"))
			}
			var last int
			for line := range strings.Lines(text) {
				if words := strings.Fields(line); len(words) == 4 && words[0] == "route-map" && words[1] == tt.about {
					last, _ = strconv.Atoi(words[3])
				}
			}
			if last > 0 && !strings.Contains(open[i], fmt.Sprintf("up to %d are overwritten", last)) {
				t.Errorf("want the manual step to report entries up to %d as overwritten, got %q", last, open[i])
			}
		})
	}
}

// TestQuotedCommandsAreNotWrapped checks that each command quoted in a manual step appears on one
// line of the output, so that it can be pasted.
func TestQuotedCommandsAreNotWrapped(t *testing.T) {
	commands := regexp.MustCompile("`[^`]+`|\"[^\"]+\"")
	for _, f := range Formats() {
		t.Run(string(f), func(t *testing.T) {
			text, open := Print(f, twoUpstreamsConfig(t))
			for _, c := range commands.FindAllString(strings.Join(open, "\n"), -1) {
				if !strings.Contains(text, c) {
					t.Errorf("command %s is not on a single line of the output:\n%s", c, text)
				}
			}
		})
	}
}

// TestBIRDWarnsAboutLongNames checks that Print warns about names longer than 64 characters. BIRD
// rejects them, which the operator would otherwise discover only on the router.
func TestBIRDWarnsAboutLongNames(t *testing.T) {
	c := oneUpstreamConfig(t)
	for _, tt := range []struct {
		name   string
		length int // length of the longest generated name
		noted  bool
	}{{"at BIRD's limit", 64, false}, {"one character longer", 65, true}} {
		t.Run(tt.name, func(t *testing.T) {
			c.Upstreams[0].Name = strings.Repeat("a", tt.length-len("tidegate_edge1_upstream_to_"))
			_, open := Print(BIRD, c)
			if noted := strings.Contains(strings.Join(open, "\n"), "names: BIRD allows at most 64 characters"); noted != tt.noted {
				t.Errorf("warning present = %t, want %t; manual steps: %q", noted, tt.noted, open)
			}
		})
	}
}

// TestJunosDeletesObjectsBeforeSettingThem checks that each policy-options object is deleted once,
// before its first set statement, so that a second load leaves nothing of the first.
func TestJunosDeletesObjectsBeforeSettingThem(t *testing.T) {
	text, _ := Print(Junos, twoUpstreamsConfig(t))
	deleted := make(map[string]bool)
	objects := 0
	for line := range strings.Lines(withoutComments(text)) {
		words := strings.Fields(line)
		if len(words) < 4 || words[1] != "policy-options" || words[3] == "tidegate-edge1-upstream-out" {
			// This policy never changes.
			continue
		}
		switch object := words[2] + " " + words[3]; {
		case words[0] == "set" && !deleted[object]:
			t.Errorf("the line %q sets %s before deleting it, want the delete first", line, object)
		case words[0] == "delete" && deleted[object]:
			t.Errorf("%s is deleted twice, want once", object)
		case words[0] == "delete":
			deleted[object] = true
			objects++
		}
	}
	if objects < 10 {
		t.Errorf("got %d deleted objects, want at least 10:\n%s", objects, text)
	}
}

// TestRouteMapEntriesKeepTheirMatchTypes checks that a route-map entry has the same types of match
// clauses in every configuration. FRR and EOS merge a reloaded entry into the existing one, so a
// clause of another type would be added to the old clause.
func TestRouteMapEntriesKeepTheirMatchTypes(t *testing.T) {
	all := twoUpstreamsConfig(t)
	large, onlyIPv6 := all, all
	large.Upstreams = all.Upstreams[1:]
	onlyIPv6.Router.IPv4 = false
	classes := all
	classes.Upstreams = []Upstream{{Name: "transit-a", Services: all.Upstreams[0].Services[1:]}}
	for _, f := range []Format{FRR, EOS} {
		t.Run(string(f), func(t *testing.T) {
			conditions := make(map[string]string) // match types by entry, without the list names
			for _, c := range []Config{oneUpstreamConfig(t), all, large, onlyIPv6, classes} {
				text, _ := Print(f, c)
				for _, entry := range strings.Split(text, "route-map ")[1:] {
					head, body, _ := strings.Cut(entry, "\n")
					if !strings.Contains(head, "-in permit ") && !strings.Contains(head, "-table ") && !strings.Contains(head, "<EXPORT-TO-OTHERS>") {
						continue
					}
					kinds := ""
					for line := range strings.Lines(body) {
						// The entries for classes are commented out.
						if words := strings.Fields(strings.TrimPrefix(line, "! ")); len(words) > 2 && words[0] == "match" {
							kinds += words[1] + " "
						}
					}
					if before, ok := conditions[head]; ok && before != kinds {
						t.Errorf("%s matches on %q in one configuration and on %q in another, want the same types", head, before, kinds)
					}
					conditions[head] = kinds
				}
			}
			// Four entries are for all packets, two for classes (whose tags have a single form
			// here), four for the table map, and two for other neighbours.
			if len(conditions) != 12 {
				t.Errorf("got %d route-map entries, want 12: %v", len(conditions), conditions)
			}
		})
	}
}

// TestExportRules checks that a provider gets one export rule for blackholing all packets and one
// for each combination of packet classes, each with exactly the provider's communities for it. It
// also checks that the rules of a class and of a similarly named provider have different names.
func TestExportRules(t *testing.T) {
	c := twoUpstreamsConfig(t)
	var got []string
	for _, x := range (provider{c.Upstreams[0]}).Rules() {
		got = append(got, fmt.Sprintf("%s: %s => %s", x.ID(), x.Tags, x.Communities))
	}
	want := []string{
		"65001-9001: 65001:9001 => 64510:666 64510:1:666 rt:64510:666",
		"65001-9002-65001-9003: 65001:9002 65001:9003 => 64510:123 64510:53",
		"65001-9002: 65001:9002 => 64510:123",
		"65001-9003: 65001:9003 => 64510:53",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("export rules, as name: tags => communities (-want +got):\n%s", d)
	}
	class := provider{Upstream{Name: "transit", Services: []Service{{Name: "transit/b", Tag: communities(t, "65001:1")[0], Class: true}}}}.Rules()
	whole := provider{Upstream{Name: "transit-b", Services: []Service{{Name: "transit-b", Tag: communities(t, "65001:2")[0]}}}}.Rules()
	if class[0].ID() == whole[0].ID() {
		t.Errorf("the rules for class transit/b and upstream transit-b are both named %s, want distinct names", class[0].ID())
	}
}

// TestEachClassCombinationHasItsOwnExportRule checks that each of the 31 combinations of five
// classes has its own export rule, and that the community names stay within the SR OS limit of 64
// characters.
func TestEachClassCombinationHasItsOwnExportRule(t *testing.T) {
	c := twoUpstreamsConfig(t)
	u := &c.Upstreams[0]
	// The provider transit-a has two classes. Add three more with different tags.
	for i := range 3 {
		s := u.Services[1]
		s.Tag.Local[0] += uint32(10 + i)
		u.Services = append(u.Services, s)
	}
	seen := map[string]bool{}
	for _, x := range (provider{*u}).Rules() {
		seen[x.Tags.String()] = true
	}
	if len(seen) != 1+31 {
		t.Errorf("got %d export rules, want 32 (1 for all packets and 31 for classes)", len(seen))
	}
	text, _ := Print(SROS, c)
	for _, name := range regexp.MustCompile(`community "([^"]+)"`).FindAllStringSubmatch(text, -1) {
		if len(name[1]) > 64 {
			t.Errorf("community name %s has %d characters, want at most 64", name[1], len(name[1]))
		}
	}
}
