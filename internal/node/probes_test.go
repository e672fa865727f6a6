package node

import (
	"net/netip"
	"testing"
)

// TestProbeSourceAddressesAreRead checks that the probes section takes a source address for each
// address family, and rejects a value that is not an address.
func TestProbeSourceAddressesAreRead(t *testing.T) {
	const start = "node: solo\ndata_dir: data\nbgp: {asn: 65001, local_address: 192.0.2.7}\nprobes: {enabled: true, "
	got, err := ParseConfig("n.yaml", "/etc/x", []byte(start+"source_address: 192.0.2.8, source_address_ipv6: '2001:db8::8'}"))
	want := Probes{Enabled: true, SourceAddress: netip.MustParseAddr("192.0.2.8"), SourceIPv6: netip.MustParseAddr("2001:db8::8")}
	if err != nil || got.Probes != want {
		t.Errorf("ParseConfig() = %+v, %v; want %+v, nil", got.Probes, err, want)
	}
	if _, err := ParseConfig("n.yaml", "/etc/x", []byte(start+"source_address: eth0}")); err == nil {
		t.Error("ParseConfig() with source_address: eth0 returned no error, want one")
	}
}
