package signature

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestGroupByVector checks that fragments, packet lengths and arbitrary ports do not count as
// further vectors, whereas other protocols and amplifiers do.
func TestGroupByVector(t *testing.T) {
	for _, tt := range []struct {
		texts []string
		want  int
	}{
		{[]string{"proto udp sport 53", "proto udp frag is-fragment"}, 1},
		{[]string{"proto udp len 600", "proto udp len 900", "proto udp sport 7000"}, 1},
		// The four vectors are NTP, CLDAP, other UDP, and GRE.
		{[]string{"proto udp sport 123|389", "proto udp len 900", "proto gre"}, 4},
	} {
		var matches []flowspec.Match
		for _, text := range tt.texts {
			m, err := flowspec.ParseMatch("ipv4 " + text)
			if err != nil {
				t.Fatal(err)
			}
			matches = append(matches, m)
		}
		if got := groupByVector(matches); len(got) != tt.want {
			t.Errorf("groupByVector(%q) = %v, want %d groups", tt.texts, got, tt.want)
		}
	}
}
