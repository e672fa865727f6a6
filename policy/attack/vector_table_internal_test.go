package attack

import "testing"

// TestOnlyListedVectorsAreKnown checks that every listed vector is known and has a description, and
// that both Vector.Known and InfoOf reject other names.
func TestOnlyListedVectorsAreKnown(t *testing.T) {
	for _, info := range Vectors() {
		if !info.Name.Known() || info.Description == "" {
			t.Errorf("vector %q: Known() = %v, Description = %q; want true and a description", info.Name, info.Name.Known(), info.Description)
		}
	}
	for _, v := range []Vector{"", "udp", "UDP_FLOOD", "dns_amplification "} {
		if _, ok := InfoOf(v); ok || v.Known() {
			t.Errorf("vector %q: InfoOf ok = %t, Known() = %t; want both false", v, ok, v.Known())
		}
	}
}
