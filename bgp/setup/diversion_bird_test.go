package setup

import (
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
