// Package attack is what detectors report and what can be done about it: signals, the kinds of attack (vectors) with what
// they match, actions, and the services that go on during an attack.
package attack

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Vector is the kind of an attack; the known ones are listed by Vectors.
type Vector string

// SignalKind says where in the attack a signal stands.
type SignalKind uint8

// The kinds of signal.
const (
	SignalStart  SignalKind = 1
	SignalUpdate SignalKind = 2
	SignalEnd    SignalKind = 3
)

// Signal is what a detector reports. (Source, AttackID, Seq) identifies it: a higher Seq updates, a lower one is stale, and
// the same Seq with another target or vector is refused. A detector that does not count sends 0.
type Signal struct {
	Source           string // detector's name, from its certificate
	AttackID         string // the detector's own name of the attack
	Seq              uint64
	Kind             SignalKind
	Targets          []netip.Prefix
	Vector           Vector
	Protocols        []uint8
	SourcePorts      []flowspec.Range // 0–65535
	DestinationPorts []flowspec.Range
	PacketLengths    []flowspec.Range // octets, 0–65535
	SourcePrefixes   []netip.Prefix
	BitsPerSecond    float64
	PacketsPerSecond float64
	Confidence       float64 // 0–1; 0: not stated
	DetectedAt       time.Time
	Drill            bool // a drill: judged, never announced
	// Estimate is what the flow store said of the rules that answer the signal; nil: it was not asked. It is no part of what a detector says.
	Estimate *Estimate `level:"3"`
	// Signatures are alternative matches that replace the vector's match and the hints.
	Signatures []Signature `level:"4"`
	// BaselineBitsPerSecond and BaselinePacketsPerSecond are the targets' usual traffic; 0: not stated.
	BaselineBitsPerSecond    float64 `level:"4"`
	BaselinePacketsPerSecond float64 `level:"4"`
	// Inseparable means that no match separates the attack from legitimate traffic.
	Inseparable bool `level:"4"`
	// Surge means that flow data shows a legitimate surge. The node sets it by its own analysis, or for list_only.
	Surge       bool   `level:"4"`
	Explanation string `level:"4"` // one line for the operator
	// Doubtful means that the traffic is new and may be legitimate.
	Doubtful bool `level:"5"`
	// Proposal is the best option for inseparable traffic; nil: nothing helps.
	Proposal *Proposal `level:"5"`
	// PartOf is the AttackID of the first signal about the same attack, if that needs several actions.
	PartOf string `level:"5"`
	// RenewOnly means that the detector has no fresh samples. The signal renews a mitigation, and never starts or changes one.
	RenewOnly bool `level:"5"`
	// Revision says why the detector changes its rules. An end that has one withdraws them without a hold-down time.
	Revision string `level:"6"`
	// ExceededExceptions are the IDs of exceptions whose bounds or sources the traffic exceeds. They do not apply to this signal.
	ExceededExceptions []string `level:"6"`
}

// Estimate is how much wanted traffic rules take.
type Estimate struct {
	Percent float64          `level:"3"` // of the customer's wanted traffic, at most
	Unknown string           `level:"3"` // why that is not known; empty: it is
	Matches []flowspec.Match `level:"3"` // of the rules, in their order; empty: it holds for any
}
