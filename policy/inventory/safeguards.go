package inventory

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Defaults for the approval settings that the Safeguards document leaves unset.
const (
	defaultApprovalTimeout    = 15 * time.Minute
	defaultApprovalRemovals   = 100
	defaultBreakGlassLifetime = 15 * time.Minute
)

// Needed joins reasons into one Reason with the code AwaitsApproval. It returns the zero Reason if
// the list is empty.
func Needed(reasons []string) reason.Reason {
	if len(reasons) == 0 {
		return reason.Reason{}
	}
	return reason.Reason{Code: reason.AwaitsApproval, Text: strings.Join(reasons, "; ")}
}

// Defaults that apply while there is no Safeguards document, and that are filled into a document
// that omits them.
//
// A typical router is validated for 3,000 rules (docs/reference/configuration.md), so more starts
// than that within a minute are not a sensible response to an attack. Routers program about 250
// rules per second, or 15,000 per minute. On such a router, the reserves for operators and for
// other detectors still leave capacity for 1,000 attacks of two rules each.
const (
	defaultOperatorShare            = 10 // percent
	defaultSourceShare              = 50 // percent of the part available to policies
	defaultStartsPerMinute          = 3000
	defaultStartsPerMinutePerSource = 1500
	defaultRulesPerMinute           = 15_000
	defaultWrongTargets             = 200
	defaultSeqConflicts             = 100
	defaultTooFastMinutes           = 10
)

// DefaultQuarantine is the default duration of a detector's automatic quarantine.
const DefaultQuarantine = time.Hour

// Widths holds the minimum prefix length of a target for each address family. Zero means that the
// safeguards' general limit applies.
type Widths struct{ IPv4, IPv6 uint8 }

// WidestByAction holds the minimum prefix lengths of a target for each action. They apply in
// addition to the safeguards' general limit.
type WidestByAction struct {
	Discard  Widths
	Rate     Widths // byte and packet rate limits
	Redirect Widths // to a VRF or next hop, including copies
	RTBH     Widths
	Mark     Widths
}

// ConfidenceByAction holds, for each action, the minimum confidence that a signal must report
// before any policy may apply that action. Zero means no minimum.
type ConfidenceByAction struct{ Discard, Rate, Redirect, RTBH, Mark float64 }

// QuarantineThresholds specifies when the leader automatically quarantines a detector. The leader
// counts the detector's reports of the last ten minutes, and restarts the counts in each raft term.
// A zero threshold disables that trigger.
type QuarantineThresholds struct {
	// WrongTargets is the threshold for reported attacks on addresses that are neither official nor
	// protected. It applies only if such attacks are more than half of those that the detector
	// reported. An attack on a link or a protected block counts as a correct report.
	WrongTargets int
	// SeqConflicts is the threshold for signals that reuse the sequence number of a different
	// signal.
	SeqConflicts int
	// TooFastMinutes is the threshold for consecutive minutes in which the detector exceeded
	// MaxStartsPerMinutePerSource.
	TooFastMinutes int
	Duration       time.Duration // 0 means DefaultQuarantine
}

// Of returns the minimum target prefix lengths for the action a.
func (w *WidestByAction) Of(a attack.Action) Widths {
	switch a.Kind {
	case attack.Discard:
		return w.Discard
	case attack.RateLimit, attack.RateLimitPackets:
		return w.Rate
	case attack.Redirect, attack.RedirectIP:
		return w.Redirect
	case attack.RTBH:
		if a.Divert {
			return w.Redirect
		}
		return w.RTBH
	case attack.Mark:
		return w.Mark
	}
	return Widths{}
}

// Bits returns the minimum prefix length for the address family f.
func (w Widths) Bits(f flowspec.Family) int {
	if f == flowspec.IPv4 {
		return int(w.IPv4)
	}
	return int(w.IPv6)
}

// forAction returns the minimum confidence for the action a.
func (f *ConfidenceByAction) forAction(a attack.Action) float64 {
	switch a.Kind {
	case attack.Discard:
		return f.Discard
	case attack.RateLimit, attack.RateLimitPackets:
		return f.Rate
	case attack.Redirect, attack.RedirectIP:
		return f.Redirect
	case attack.RTBH:
		return f.RTBH
	case attack.Mark:
		return f.Mark
	}
	return 0
}

// defaultCanaryTime is the default for Safeguards.CanaryTime, the time for which the canary router
// must accept a rule.
const defaultCanaryTime = 30 * time.Second

var errUnknownKind = errors.New("unknown kind of document")

// StatedConfidence formats a signal's confidence for a message, as "states 0.7", or as "states
// none" for zero.
func StatedConfidence(c float64) string {
	if c == 0 {
		return "states none"
	}
	return fmt.Sprintf("states %v", c)
}

// usableRouterLimitPercent is the percentage of a router's prefix limit that tidegate uses. The
// margin matters because some routers close the session when the limit is exceeded, and thereby
// lose every mitigation at once.
const usableRouterLimitPercent = 80

// Defaults for the blackhole limits that the Safeguards document leaves unset.
//
// A blackhole completes the attack, because no traffic reaches the address any more. For a few
// addresses, that can be the lesser evil. A target of more than eight addresses (a /29) indicates
// carpet bombing, where blackholes would take the customer offline and FlowSpec rules are the right
// response. RFC 7999 section 3.1 describes single addresses as the usual case.
const (
	defaultShortestRTBHIPv4 = 32
	defaultShortestRTBHIPv6 = 128
	defaultMaxRTBHRoutes    = 8
)

// reserveDivisor sets the reserve for other detectors: one detector leaves at least
// 1/reserveDivisor of the policies' budget unused.
const reserveDivisor = 20

// AllButReserve returns how much of a budget with the given limit is available to policies, minus a
// reserve for other detectors. One detector may use this much of a global budget for mitigations
// that do little harm if the detector is wrong. It may use this much of a customer's own quota for
// any mitigation.
//
// The reserve is a twentieth of the part available to policies, or the second argument if that is
// larger. It shrinks if a single attack would otherwise not fit into an empty budget.
func (d *Safeguards) AllButReserve(limit, reserve int) int {
	left := limit - d.Kept(limit)
	reserve = max(1, reserve)
	return max(left-max(reserve, left/reserveDivisor), min(left, reserve))
}

// The minimum budget that an attack on one address consumes: one mitigation and two rules. One rule
// matches by port, and the other matches fragments, which carry no port.
const (
	MitigationsOfAttack = 1
	RulesOfAttack       = 2
)
