package draft

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
)

// TestFindShadowing checks that a mark for one address inside the prefix of a discard sorts before
// the discard exactly if some packet matches both.
func TestFindShadowing(t *testing.T) {
	at := netip.MustParsePrefix("203.0.113.7/32")
	block := record.Cut{Pieces: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	for _, tt := range []struct {
		name, match, discard string
		want                 ruleOrder
	}{
		{"the same match", "ipv4 proto udp", "ipv4 proto udp", sortsBefore},
		{"other ports", "ipv4 sport 53", "ipv4 sport 80-90", noShadowing},
		{"other values of either port, which one packet can have", "ipv4 port 53", "ipv4 port 80", sortsBefore},
		{"either port and another protocol", "ipv4 port 53", "ipv4 proto icmp", noShadowing},
		{"flags that exclude each other", "ipv4 tcp-flags syn&!ack", "ipv4 tcp-flags ack", noShadowing},
		{"flags that a packet can have together", "ipv4 tcp-flags syn", "ipv4 tcp-flags ack", sortsBefore},
		{"ports and later fragments", "ipv4 sport 53", "ipv4 frag is-fragment", noShadowing},
		{"ports and any fragments", "ipv4 sport 53", "ipv4 frag any:is-fragment+first-fragment", sortsBefore},
		{"other sources", "src 198.51.100.0/24", "src 192.0.2.0/24", noShadowing},
		{"lengths that overlap", "ipv4 len 100-200", "ipv4 len >=200", sortsBefore},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, err := flowspec.ParseMatch(tt.match)
			if err != nil {
				t.Fatal(err)
			}
			d, err := flowspec.ParseMatch(tt.discard)
			if err != nil {
				t.Fatal(err)
			}
			acts := func(on record.Cut, match flowspec.Match, a attack.Action) ScopedAction {
				m := &record.Mitigation{Cut: on, Variants: []flowspec.Match{match}, Action: a}
				return ScopedActionOf(m)
			}
			_, got := findShadowing(acts(record.Cut{Pieces: []netip.Prefix{at}}, m, attack.Action{Kind: attack.Mark}), acts(block, d, attack.Action{Kind: attack.Discard}))
			if got != tt.want {
				t.Errorf("findShadowing(%q, %q) = %d, want %d", tt.match, tt.discard, got, tt.want)
			}
		})
	}
}
