package policy

import (
	"time"

	"github.com/tidegate/tidegate/policy/reason"
)

// VerdictKind is the outcome of a signal or of a request for a mitigation.
type VerdictKind uint8

// The verdicts.
const (
	Mitigated VerdictKind = 1 // a mitigation was started or changed
	Merged    VerdictKind = 2 // an existing mitigation covers it; the signal is one more cause, or a repetition
	Observed  VerdictKind = 3 // noted, nothing to do: no policy takes it, a drill, an end of an unknown attack
	Ended     VerdictKind = 4 // the attack's end was noted
	Refused   VerdictKind = 5
	Retry     VerdictKind = 6 // overload, or no leader: the same signal may be sent again after RetryAfter
	// AwaitsApproval: it is judged, and nothing of it is done before a second person approves it.
	AwaitsApproval VerdictKind = 7
)

// Verdict is the answer to one signal.
type Verdict struct {
	Kind       VerdictKind
	Reason     reason.Reason
	Mitigation MitigationID  // zero: none
	RetryAfter time.Duration // Retry only
	Approval   ApprovalID    // of an order that awaits a second person; zero: none
	// Omitted is the warnings about signatures that got no rule; empty if all got one. The reason's text has them too.
	Omitted string `level:"6"`
}
