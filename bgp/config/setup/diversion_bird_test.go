package setup

import (
	"regexp"
	"strings"
	"testing"
)

// TestDiversionRoutesStayOutOfMainTable checks that BIRD imports only the listed prefixes, into a table
// of their own, and that no format treats them as blackholes.
func TestDiversionRoutesStayOutOfMainTable(t *testing.T) {
	c := oneUpstreamConfig(t)
	c.Upstreams[0].Diverts = prefixes("203.0.113.0/24")
	c.Upstreams[0].Services[0].Communities = nil
	for _, f := range Formats() {
		if text, _ := Print(f, c); f != BIRD && text != "" {
			t.Errorf("Print(%s) = %q, want no text for diversions", f, text)
		}
	}
	text, _ := Print(BIRD, c)
	for _, want := range []string{
		"import filter tidegate_edge1_upstream_in;\n    table tidegate_edge1_upstream_table4;",
		"if net = 203.0.113.0/24 && (65001, 9001) ~ bgp_community then accept;\n  reject;",
		"ipv4 { table tidegate_edge1_upstream_table4; import none; export filter tidegate_edge1_upstream_to_transit_a; next hop self; };",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("Print(bird) lacks %q:\n%s", want, text)
		}
	}
	if strings.Contains(text, "RTD_BLACKHOLE") {
		t.Errorf("Print(bird) contains RTD_BLACKHOLE, want no blackhole:\n%s", text)
	}
}

// TestDiversionSessionsDifferFromBlackholeSessions checks that the two kinds of session with a node
// have different neighbour ports. BIRD 2.0 would otherwise start only one of them.
func TestDiversionSessionsDifferFromBlackholeSessions(t *testing.T) {
	c := oneUpstreamConfig(t)
	blackholes, _ := Print(BIRD, c)
	c.Upstreams[0].Diverts = prefixes("203.0.113.0/24")
	diversions, _ := Print(BIRD, c)
	neighbours := regexp.MustCompile(`\{ neighbor .* as `).FindAllString(blackholes, -1)
	if len(neighbours) == 0 {
		t.Fatalf("Print(bird) has no session with a node, want at least one:\n%s", blackholes)
	}
	for _, neighbour := range neighbours {
		// The port for diversions is birdDiversionPort; blackhole sessions use the default, 179.
		if want := strings.Replace(neighbour, " as ", " port 1180 as ", 1); !strings.Contains(diversions, want) {
			t.Errorf("Print(bird) for diversions lacks %q:\n%s", want, diversions)
		}
	}
}
