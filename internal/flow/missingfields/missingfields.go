// Package missingfields names the fields that a flow record lacks. Every source of flows sets them, and rule derivation makes no condition
// of such a field: a value of zero may be a measurement or a gap, and a rule that takes one for the other matches no packet.
package missingfields

import "strings"

// Fields is a set of header fields that were not measured. The zero value says that all were.
type Fields uint8

// The fields. Their values are stored in the detector's baselines.
const (
	// Protocol is unknown if the record names an IPv6 extension header in place of the upper-layer protocol.
	Protocol Fields = 1 << iota
	// Ports stands for both ports of TCP and UDP, and for the type and code of ICMP.
	Ports
	// TCPFlags is unknown if the exporter omits the flags, or always reports 0.
	TCPFlags
	// Length is unknown if bytes divided by packets is not the length of any packet, as after reassembly.
	Length
)

// Has reports whether any of the given fields is unknown.
func (f Fields) Has(fields Fields) bool { return f&fields != 0 }

// Names returns the fields in words, for example "ports" and "TCP flags".
func (f Fields) Names() []string {
	var names []string
	for i, name := range []string{"protocol", "ports", "TCP flags", "packet length"} {
		if f.Has(1 << i) {
			names = append(names, name)
		}
	}
	return names
}

// String returns the names, separated by commas.
func (f Fields) String() string { return strings.Join(f.Names(), ", ") }
