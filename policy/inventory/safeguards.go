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

// What holds for approvals if the safeguards do not say otherwise.
const (
	defaultApprovalTimeout    = 15 * time.Minute
	defaultApprovalRemovals   = 100
	defaultBreakGlassLifetime = 15 * time.Minute
)

// Needed makes one reason of all that ask for approval; zero for none.
func Needed(why []string) reason.Reason {
	if len(why) == 0 {
		return reason.Reason{}
	}
	return reason.Reason{Code: reason.AwaitsApproval, Text: strings.Join(why, "; ")}
}

// What holds while there is no Safeguards document, and what a document that leaves them out is given.
//
// A router that was validated for 3,000 rules is the common one (docs/reference/configuration.md): policies that start more than that
// within a minute are no answer to an attack, and routers program about 250 rules a second, which is 15,000 a minute. What is kept
// for operators there, and for other detectors, leaves room for 1,000 attacks of two rules each.
const (
	defaultOperatorShare            = 10 // percent
	defaultSourceShare              = 50 // percent of what is left to policies
	defaultStartsPerMinute          = 3000
	defaultStartsPerMinutePerSource = 1500
	defaultRulesPerMinute           = 15_000
	defaultWrongTargets             = 200
	defaultSeqConflicts             = 100
	defaultTooFastMinutes           = 10
)

// DefaultQuarantine is how long a detector is in quarantine that got there by itself.
const DefaultQuarantine = time.Hour

// Widths are the shortest permitted prefix lengths of a target, by family; 0: that of every action.
type Widths struct{ IPv4, IPv6 uint8 }

// WidestByAction bounds targets by what is done to them, besides the bound for every action.
type WidestByAction struct {
	Discard  Widths
	Rate     Widths // of bytes or packets
	Redirect Widths // into a VRF or to an address, copies included
	RTBH     Widths
	Mark     Widths
}

// ConfidenceByAction is what a signal must state at least before a policy does something to its target, whatever the
// policy asks for itself; 0: nothing.
type ConfidenceByAction struct{ Discard, Rate, Redirect, RTBH, Mark float64 }

// QuarantineThresholds say when the leader puts a detector into quarantine by itself. It counts anew in each term, and
// looks at what a detector reported in the last ten minutes. 0 of each: never for that reason.
type QuarantineThresholds struct {
	// WrongTargets are attacks on addresses outside official and protected space, if they are more than half of the attacks
	// that the detector reported. An attack on a link or a protected block is a correct report.
	WrongTargets   int
	SeqConflicts   int           // signals with the sequence number of another one
	TooFastMinutes int           // minutes in a row in which it went beyond MaxStartsPerMinutePerSource
	Duration       time.Duration // 0: DefaultQuarantine
}

// Of returns the bound for an action.
func (w *WidestByAction) Of(a attack.Action) Widths {
	switch a.Kind {
	case attack.Discard:
		return w.Discard
	case attack.RateLimit, attack.RateLimitPackets:
		return w.Rate
	case attack.Redirect, attack.RedirectIP:
		return w.Redirect
	case attack.RTBH:
		return w.RTBH
	case attack.Mark:
		return w.Mark
	}
	return Widths{}
}

// Bits returns the width for a family.
func (w Widths) Bits(f flowspec.Family) int {
	if f == flowspec.IPv4 {
		return int(w.IPv4)
	}
	return int(w.IPv6)
}

// of returns the floor for an action.
func (f *ConfidenceByAction) of(a attack.Action) float64 {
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

// defaultCanaryTime is how long the first router must accept a rule if the safeguards do not say otherwise.
const defaultCanaryTime = 30 * time.Second

var errUnknownKind = errors.New("unknown kind of document")

// StatedConfidence says what a signal states: "states 0.7", "states none".
func StatedConfidence(c float64) string {
	if c == 0 {
		return "states none"
	}
	return fmt.Sprintf("states %v", c)
}

// routerShare is the part of a router's own limit that is used: beyond it some close the session and so lose
// every mitigation at once.
const routerShare = 80 // percent

// What holds for blackhole routes if the safeguards do not say otherwise.
//
// A blackhole completes the attack for the address: nothing reaches it any more. For a few addresses that can be the
// lesser evil; a target of more than eight, a /29, is carpet bombing, where blackholes take the customer off the net and
// rules are the answer. RFC 7999 section 3.1 has single addresses as the usual case.
const (
	defaultShortestRTBHIPv4 = 32
	defaultShortestRTBHIPv6 = 128
	defaultMaxRTBHRoutes    = 8
)

// restForOthers is the part of what is left to policies that one detector never fills: one in so many.
const restForOthers = 20

// AllButReserve is the part of a budget that what one detector started may fill with answers that do little harm where it is wrong, and the
// part of a customer's own quota that it may fill with anything: all that is left to policies but a reserve for other detectors. The
// reserve is a twentieth, at least what is asked for, and never so much that a single attack finds no room in an empty budget.
func (d *Safeguards) AllButReserve(limit, reserve int) int {
	left := limit - d.Kept(limit)
	reserve = max(1, reserve)
	return max(left-max(reserve, left/restForOthers), min(left, reserve))
}

// What an attack on one address takes of a budget at least: a mitigation, and two rules, by port and for the fragments, which have none.
const (
	MitigationsOfAttack = 1
	RulesOfAttack       = 2
)
