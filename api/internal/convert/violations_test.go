package convert

import (
	"testing"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// TestParseErrorsBecomeReadableViolations checks the problem text of the violation that results
// from an invalid route target, rate or address. These texts are derived from the parse errors of
// other packages.
func TestParseErrorsBecomeReadableViolations(t *testing.T) {
	target := func(v *Violations, s string) { v.parseRouteTarget("f", s) }
	rate := func(v *Violations, s string) { v.parseRate("f", s, spelling.Anything) }
	address := func(v *Violations, s string) { v.ParseAddress("f", s) }
	tests := []struct {
		read        func(*Violations, string)
		input, want string
	}{
		{target, "666", `"666" is not a valid route target`},
		{target, "vrf 1:2", `"vrf 1:2" is not a valid route target`},
		{target, " 65001:x", `" 65001:x" is not a valid route target: not a 32-bit number`},
		{rate, "4bps", "0.5 bytes/s is below 1 byte/s, which a router may round to 0 and so discard everything"},
		{address, "foo", `"foo" is not an IP address`},
	}
	for _, tt := range tests {
		var v Violations
		tt.read(&v, tt.input)
		if len(v.List) != 1 || v.List[0].Problem != tt.want {
			t.Errorf("violations of %q = %v, want one with problem %q", tt.input, v.List, tt.want)
		}
	}
}
