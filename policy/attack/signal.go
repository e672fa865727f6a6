// Package attack defines what detectors report and how the controller can respond.
//
// A Signal reports an attack of a certain Vector. It may include Signatures or a Proposal. A Shape
// combines a vector with a signal's hints, such as ports and lengths, and yields FlowSpec matches.
// An Action specifies what happens to the matched traffic, and a Service is traffic that a customer
// must keep receiving. Detectors and the API create signals, and package policy/decide turns them
// into mitigations.
package attack

import (
	"net/netip"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Vector is the type of an attack, such as "syn_flood". Vectors lists the known ones.
type Vector string

// SignalKind specifies whether a signal starts, updates or ends an attack.
type SignalKind uint8

// The kinds of signal.
const (
	SignalStart  SignalKind = 1
	SignalUpdate SignalKind = 2
	SignalEnd    SignalKind = 3
)

// Signal is a detector's report about an attack. It is identified by Source, AttackID and Seq. A
// higher Seq updates the attack, and a lower one is stale. A signal that repeats a Seq with other
// targets or another vector is rejected. A detector that does not number its signals sends Seq 0.
type Signal struct {
	Source           string // detector's name, from its certificate
	AttackID         string // the detector's own ID for the attack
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
	Confidence       float64 // 0–1, or 0 if not stated
	DetectedAt       time.Time
	// Drill marks a test signal, which is evaluated but never leads to an announcement.
	Drill bool
	// Estimate is the flow store's estimate of the impact of the rules for this signal, or nil if
	// the store was not queried. Detectors do not set it.
	Estimate *Estimate `level:"3"`
	// Signatures are alternative matches that replace the vector's match and the hints.
	Signatures []Signature `level:"4"`
	// BaselineBitsPerSecond and BaselinePacketsPerSecond are the normal traffic rates of the
	// targets, or 0 if not stated.
	BaselineBitsPerSecond    float64 `level:"4"`
	BaselinePacketsPerSecond float64 `level:"4"`
	// Inseparable means that no match separates the attack from legitimate traffic.
	Inseparable bool `level:"4"`
	// Surge means that flow data shows a legitimate surge rather than an attack. The controller
	// node sets it as a result of its own analysis, or if the signal's API message has list_only
	// set.
	Surge       bool   `level:"4"`
	Explanation string `level:"4"` // one line for the operator
	// Doubtful means that the traffic was not in the baseline, but may nevertheless be legitimate.
	Doubtful bool `level:"5"`
	// Proposal is the detector's best option for attack traffic that no match separates from
	// legitimate traffic. It is nil if no rule would help.
	Proposal *Proposal `level:"5"`
	// PartOf links the signals about one attack that needs several actions. It holds the AttackID
	// of the first of these signals.
	PartOf string `level:"5"`
	// RenewOnly means that the detector has no fresh samples. The signal renews a mitigation, and
	// never starts or changes one.
	RenewOnly bool `level:"5"`
	// Revision explains why the detector changes its rules. An end signal with a Revision withdraws
	// the rules without a hold-down time.
	Revision string `level:"6"`
	// ExceededExceptions holds the IDs of the exceptions (policy.Exception) whose limits on rate or
	// number of sources the traffic exceeds. Those exceptions do not apply to this signal.
	ExceededExceptions []string `level:"6"`
}

// BanPrefix begins the attack IDs that every version of `tidegate signal fastnetmon` sends.
const BanPrefix = "fastnetmon-"

// IsBan reports whether an attack ID belongs to a ban. Its detector may report nothing between its
// start and its end, so silence does not mean that the attack is over.
func IsBan(attackID string) bool { return strings.HasPrefix(attackID, BanPrefix) }

// BuiltInPrefix begins the attack IDs of the built-in detector, whatever its name is.
const BuiltInPrefix = "flows-"

// Estimate is an estimate of how much legitimate traffic a set of rules drops.
type Estimate struct {
	// Percent is an upper bound, as a percentage of the customer's legitimate traffic.
	Percent float64 `level:"3"`
	// Unknown explains why no estimate is available. It is empty if Percent is valid.
	Unknown string `level:"3"`
	// Matches holds the matches of the estimated rules, in order. If it is empty, the estimate
	// applies to any rules.
	Matches []flowspec.Match `level:"3"`
}
