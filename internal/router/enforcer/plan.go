package enforcer

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TableSpec is what the table in the kernel has to hold: chains of lines, and the counters and limits that lines share. It is a
// value without any handle of the kernel, so that it can be compared with another one, printed and evaluated without root.
//
// A packet goes from the base chain, by the map of its family, to the chain of its destination, and from there to that of
// the next wider destination, in the order of RFC 8955 section 5.1. However many rules there are, it meets those only
// whose destination it has, and of many for one destination those only whose port, protocol or other value it has.
type TableSpec struct {
	Chains []Chain // the first is Base
	// Limits are those that lines name; counters need no more than their name.
	Limits []Limit
	Rules  []Planned // one for each rule, in the order in which they are applied
}

// Base is the name of the chain in which every packet begins.
const Base = "prerouting"

// victimsChain leads from every destination whose rules can drop a fragment to bypassChain, which the Table adds (see fragments_linux.go).
const (
	victimsChain = "victims"
	bypassChain  = "bypass_reassembly"
)

// Planned is what became of one rule.
type Planned struct {
	Rule flowspec.Rule
	Key  flowspec.Key
	RTBH bool
	// Refused says in a sentence why the rule is not in the table; empty if it is.
	Refused string
	// Inexact says why the rule is in the table and does not act exactly as announced; empty if it does.
	Inexact string
	// Falsified says that receive offload is the cause of either.
	Falsified bool
	// Matched and Discarded are the names of the rule's counters. They hang on the Key, so that they outlive every other
	// change. Discarded is empty if the rule lets all packets through, or none, and then Matched counts those too.
	Matched, Discarded string
	// NextHop is where its packets are redirected; invalid: nowhere.
	NextHop netip.Addr
}

// Chain is a list of lines, tried in order.
type Chain struct {
	Name  string
	Lines []NftRule
}

// NftRule does its steps, in order, to a packet that passes all tests.
type NftRule struct {
	Tests []Condition
	Steps []Statement
	// Map leads to a chain by destination, in place of steps. With Back the packet comes back when its evaluation ends there.
	Map  []Way
	Back bool
	// Cases lead to a chain by the value of the field that By looks at, in place of steps. A packet without such a value, and
	// one whose evaluation does not end there, goes on with the next line.
	By    *Condition
	Cases []Case
	// Comment is for people who list the table.
	Comment string
}

// Way leads packets to the addresses from First to Last into a chain.
type Way struct {
	First, Last netip.Addr
	Chain       string
}

// Case leads packets with one of the values into a chain.
type Case struct {
	Values flowspec.Range
	Chain  string
}

// Field is where in a packet a value stands.
type Field uint8

// The fields that a Test can look at.
const (
	Network       Field = iota // octets from the start of the IP header
	Transport                  // octets from the start of the transport header; only behind a test for the first fragment
	Protocol                   // the protocol after all IPv6 extension headers
	IPVersion                  // 4 or 6
	FragmentBox                // octets of the IPv6 fragment header; a packet without one fails the test
	NoFragment                 // passes if there is no IPv6 fragment header
	FirstFragment              // passes if the transport header is there: the IPv6 packet is no later fragment
	PacketMark                 // the kernel's mark of the packet
)

// Condition compares a value with what is wanted.
type Condition struct {
	Field          Field
	Offset, Length uint8  // octets, of those fields that have them
	Mask           []byte // the bits that count, Length octets; nil: all
	// Equal is the one value that passes, Length octets. If it is nil, In are the values: ranges that neither overlap nor
	// touch, ascending.
	Equal []byte
	In    []flowspec.Range
	Not   bool // passes if the values are others
}

// Verb is what a Step does.
type Verb uint8

// The steps of a line.
const (
	Count     Verb = iota // count in the counter Name
	Exceeds               // go on only if the packet is over the limit Name
	Log                   // have the packet sampled
	SetDSCP               // write Value into the header of an IPv4 packet
	SetDSCP6              // the same of IPv6
	Remember              // set the bits of Value in the packet's mark
	Forget                // clear the bits of Value in it
	Drop                  // discard the packet
	Accept                // end the evaluation of the table
	GoTo                  // go on with the chain Name
	ReturnTop             // go back to the base chain, behind the Map that led away
)

// Statement is one thing that a Line does.
type Statement struct {
	Do    Verb
	Name  string
	Value uint32
}

// Limit is a policer: what is more than Rate a second exceeds it.
type Limit struct {
	Name    string
	Packets bool // Rate counts packets, else octets of the IP packets
	Rate    uint64
	Burst   uint32
}

// objectName names a counter or a limit after what it belongs to.
func objectName(kind string, parts ...string) string {
	h := sha256.New()
	for _, p := range parts {
		h.Write([]byte(p))
		h.Write([]byte{0})
	}
	return kind + hex.EncodeToString(h.Sum(nil)[:12])
}
