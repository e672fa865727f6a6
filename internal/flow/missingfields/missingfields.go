// Package missingfields tracks which header fields a flow record lacks. A value of zero may be
// either a measurement or a missing field, and a rule that confuses the two matches no packet.
//
// The sources of flows in internal/flow mark the missing Fields in each record, using a Learner to
// infer them from an exporter's records. Rule derivation in internal/traffic/signature then creates
// no conditions on those fields.
package missingfields

import "strings"

// Fields is a set of header fields that were not measured. The zero value means that all fields
// were measured.
type Fields uint8

// The values of these constants are stored in the detector's baselines, so they must not change.
const (
	// Protocol stands for the IP protocol. It is unknown if the record names an IPv6 extension
	// header in place of the upper-layer protocol, or has no protocol field.
	Protocol Fields = 1 << iota
	// Ports covers both ports of TCP and UDP, and the type and code of ICMP.
	Ports
	// TCPFlags stands for the TCP flags. They are unknown if the exporter omits them, or always
	// reports 0.
	TCPFlags
	// Length stands for the packet length. It is unknown if bytes divided by packets is not the
	// length of any packet on the wire, as after reassembly.
	Length
)

// Has reports whether f contains any of the given fields.
func (f Fields) Has(fields Fields) bool { return f&fields != 0 }

// Names returns the human-readable names of the fields, for example "ports" and "TCP flags".
func (f Fields) Names() []string {
	var names []string
	for i, name := range []string{"protocol", "ports", "TCP flags", "packet length"} {
		if f.Has(1 << i) {
			names = append(names, name)
		}
	}
	return names
}

// String returns the names of the fields, separated by commas.
func (f Fields) String() string { return strings.Join(f.Names(), ", ") }
