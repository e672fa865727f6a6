// Package tidegatev1 holds the messages and services of tidegate's public API. All of it is generated
// from the .proto files, except for [Clients] and the values of string fields.
package tidegatev1

// These are the values of Mitigation.phase.
const (
	PhasePending = "pending" // The start awaits approval, and nothing is announced.
	PhaseActive  = "active"
	PhaseEnding  = "ending" // The attack is over, and the rules are still announced.
	PhaseOver    = "over"
)

// These are the values of Assessment.action.
const (
	NextApprove         = "approve"
	NextStartRule       = "start_rule"
	NextSuggestRule     = "suggest_rule"
	NextReviewRule      = "review_rule"
	NextCheckRouters    = "check_routers"
	NextCheckLine       = "check_line"
	NextFilterOnRouters = "filter_on_routers"
	NextCallProvider    = "call_provider"
	NextCheckCircuit    = "check_circuit"
)

// ApprovalPending is the value of Approval.status until the request is decided.
const ApprovalPending = "pending"

// SessionEstablished is the value of Peer.state for a BGP session that carries routes.
const SessionEstablished = "established"

// UndisclosedScrubber is the value of Action.scrubber in responses to customers.
const UndisclosedScrubber = "(undisclosed)"
