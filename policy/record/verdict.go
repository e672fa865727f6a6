package record

import (
	"math"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
)

// VerdictKind is the outcome of a signal or of a request for a mitigation.
type VerdictKind uint8

// The verdicts.
const (
	Mitigated VerdictKind = 1 // a mitigation was started or changed
	// Merged means that an existing mitigation covers the request. The signal reports a further
	// attack for that mitigation, or repeats an earlier signal.
	Merged VerdictKind = 2
	// Observed means that no action is needed, for example because no policy matches, the signal is
	// a drill, or it ends an unknown attack.
	Observed VerdictKind = 3
	Ended    VerdictKind = 4 // the end of the attack was recorded
	Refused  VerdictKind = 5
	// Retry means that the node is overloaded or there is no leader. The signal may be sent again
	// after RetryAfter.
	Retry VerdictKind = 6
	// AwaitsApproval means that the request was evaluated, but has no effect until it is approved.
	// As an exception, if a request to withdraw all mitigations also freezes the cluster, the
	// freeze applies at once.
	AwaitsApproval VerdictKind = 7
)

// Verdict is the decision on one signal or request.
type Verdict struct {
	Kind       VerdictKind
	Reason     reason.Reason
	Mitigation MitigationID  // zero if there is none
	RetryAfter time.Duration // set only for Retry
	Approval   ApprovalID    // the PendingRequest's ID; zero if none
	// Omitted holds the warnings about signatures for which no rule was created. It is empty if
	// each signature got a rule. The text of Reason also contains these warnings.
	Omitted string `level:"6"`
}

// MaxProposedLimit caps a proposed rate limit, in bits per second, so that a rule can encode it. It
// is higher than the capacity of any circuit.
const MaxProposedLimit = 1e14

// RoundLimit rounds a rate in bits per second down to three significant digits, with a minimum of 8
// kbit/s, and returns it in bytes per second.
func RoundLimit(bits float64) flowspec.BytesPerSecond {
	bits = max(math.Round(bits), 8000)
	unit := math.Pow10(int(math.Log10(bits)) - 2)
	return flowspec.BytesPerSecond(math.Floor(bits/unit) * unit / 8)
}
