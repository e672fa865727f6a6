package enforcer

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TableSpec describes the desired contents of the nftables table: chains of rules, and the counters
// and limits that the rules share. It holds no kernel handles, so it can be compared, printed and
// evaluated without root privileges.
//
// The base chain looks up a packet's destination in a map and sends the packet to the chain of that
// destination. From there it continues with the chain of the next enclosing prefix, in the order of
// RFC 8955 section 5.1. A packet thus traverses just the rules for its destination, however many
// rules there are. If a destination has many rules, further lookups select them by port, protocol
// or another field.
type TableSpec struct {
	Chains []Chain // the first is BaseChain
	// Limits lists the policers to which the rules refer. Counters need no such list, because a
	// name fully defines them.
	Limits []Limit
	// Rules has one entry per FlowSpec rule or RTBH route, in the order of evaluation.
	Rules []CompiledRule
}

// BaseChain is the name of the chain in which the evaluation of every packet begins.
const BaseChain = "prerouting"

// victimsChain names the chain that matches fragments to destinations whose rules can drop
// fragments. It sends them to the chain named by bypassChain, which keeps them out of reassembly.
// That second chain is not part of the TableSpec; Table adds it (see fragments_linux.go).
const (
	victimsChain = "victims"
	bypassChain  = "bypass_reassembly"
)

// CompiledRule describes the result of compiling one FlowSpec rule or RTBH route.
type CompiledRule struct {
	Rule flowspec.Rule
	Key  flowspec.Key
	RTBH bool
	// Refused explains why the rule is not in the table. It is empty if the rule is in the table.
	Refused string
	// Inexact explains why the installed rule does not act exactly as announced. It is empty if the
	// rule is exact.
	Inexact string
	// AffectedByGRO is true if receive offload makes the rule refused or inexact.
	AffectedByGRO bool
	// The fields Matched and Discarded hold the names of the rule's nftables counters. The names
	// are derived from the rule's key, so the counters survive other changes to the table.
	// Discarded is empty unless the rule has a rate limit, because a discard rule drops all packets
	// that it matches.
	Matched, Discarded string
	// NextHop is the address to which the rule redirects packets. It is the zero Addr if the rule
	// does not redirect.
	NextHop netip.Addr
}

// Chain is an nftables chain, whose rules are evaluated in order.
type Chain struct {
	Name  string
	Lines []NftRule
}

// NftRule is an nftables rule. It applies the statements in the field Steps, in order, to packets
// that satisfy all conditions in the field Tests.
type NftRule struct {
	Tests []Condition
	Steps []Statement
	// Map, if set, is used instead of the field Steps, and sends the packet to a chain selected by
	// its destination. If the field Back is true, the packet returns from that chain to the next
	// rule (jump instead of goto).
	Map  []DestinationRange
	Back bool
	// Cases, if set, is used instead of the field Steps. It sends the packet to a chain selected by
	// the value of the packet field that NftRule.By describes. The packet continues with the next
	// rule if no case matches, or if the chain does not end its evaluation.
	By    *Condition
	Cases []Case
	// Comment is shown to operators who list the table with nft.
	Comment string
}

// DestinationRange maps the destination addresses from First to Last, inclusive, to a chain.
type DestinationRange struct {
	First, Last netip.Addr
	Chain       string
}

// Case maps a range of field values to a chain.
type Case struct {
	Values flowspec.Range
	Chain  string
}

// Field identifies the part of a packet that a Condition reads.
type Field uint8

// These are the fields that a Condition can read. Transport is valid only after a condition that
// excludes non-initial fragments. A FragmentHeader condition fails for packets without that header.
const (
	Network        Field = iota // octets of the IP header
	Transport                   // octets of the transport header
	Protocol                    // protocol after IPv6 extension headers
	IPVersion                   // 4 or 6
	FragmentHeader              // octets of the IPv6 fragment header
	NoFragment                  // true without an IPv6 fragment header
	FirstFragment               // true if IPv6 transport header is present
	PacketMark                  // the kernel's packet mark
)

// Condition is one comparison of an nftables rule. It compares a packet field with one or more
// values.
type Condition struct {
	Field          Field
	Offset, Length uint8  // in octets; unused by some fields
	Mask           []byte // Length octets; nil compares all bits
	// Equal is the single matching value, with as many octets as the field Length specifies. If it
	// is nil, the field In lists the matching values as ascending ranges that neither overlap nor
	// touch.
	Equal []byte
	In    []flowspec.Range
	Not   bool // negates the comparison
}

// Verb identifies the operation of a Statement.
type Verb uint8

// These are the operations of a Statement. Their comments refer to the statement's Name and Value.
const (
	Count        Verb = iota // increments the counter Name
	OverLimit                // ends the rule unless limit Name is exceeded
	Log                      // samples the packet to NFLOG
	SetDSCP                  // sets the IPv4 DSCP to Value
	SetDSCP6                 // sets the IPv6 DSCP to Value
	SetMark                  // sets the Value bits in the packet mark
	ClearMark                // clears the Value bits in the packet mark
	Drop                     // discards the packet
	Accept                   // ends the evaluation of the table
	GoTo                     // continues in the chain Name
	ReturnToBase             // resumes the base chain after its Map rule
)

// Statement is one action of an NftRule.
type Statement struct {
	Do    Verb
	Name  string
	Value uint32
}

// Limit is a named policer. Traffic above Rate per second exceeds the limit.
type Limit struct {
	Name    string
	Packets bool // Rate counts packets, not IP bytes
	Rate    uint64
	Burst   uint32
}

// objectName returns a stable name for a counter, limit or chain. The name consists of the prefix
// kind and a hash of the remaining arguments.
func objectName(kind string, parts ...string) string {
	h := sha256.New()
	for _, p := range parts {
		h.Write([]byte(p))
		h.Write([]byte{0})
	}
	return kind + hex.EncodeToString(h.Sum(nil)[:12])
}
