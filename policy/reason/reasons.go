package reason

// The reason codes of policy/decide and of the controller, which applies its decisions. For a
// refusal, the code is also the reason in the API's ErrorInfo. New codes may be added, but a code
// is never reused and its meaning never changes.
const (
	// Malformed means that a request has an invalid value or would make the inventory inconsistent.
	// The decision's violations name the fields.
	Malformed Code = "malformed"
	// UnknownRequest means that this version does not know the request's type.
	UnknownRequest Code = "unknown_request"
	// Internal means that a decision was inconsistent and was discarded, which indicates a bug.
	Internal Code = "internal"

	// Mitigated means that a policy started a new mitigation for the signal.
	Mitigated Code = "mitigated"
	// Merged means that the signal was added as a further cause of an active mitigation.
	Merged Code = "merged"
	// Repetition means that the signal was seen before and changes nothing.
	Repetition Code = "repetition"
	// AttackOver means that the end of an attack was recorded.
	AttackOver Code = "attack_over"
	// UnknownAttack means that the signal ends an attack that is unknown or caused no mitigation.
	UnknownAttack Code = "unknown_attack"
	// Stale means that the signal has a lower sequence number than an earlier one.
	Stale Code = "stale"
	// SeqConflict means that the signal reuses the sequence number of an earlier signal with
	// different content.
	SeqConflict Code = "seq_conflict"
	// Drill means that the signal is a drill, which is evaluated but never announced.
	Drill Code = "drill"
	// NoPolicy means that no policy matches the signal.
	NoPolicy Code = "no_policy"
	// StaysWithdrawn means that an operator withdrew the attack's mitigation, so the signal does
	// not restart it.
	StaysWithdrawn Code = "stays_withdrawn"
	// Excepted means that an operator has declared the reported traffic legitimate.
	Excepted Code = "excepted"

	// TargetNotOfficial means that the target lies outside the official prefixes of all customers.
	TargetNotOfficial Code = "target_not_official"
	// TargetProtected means that the target lies inside a link or a protected block.
	TargetProtected Code = "target_protected"
	// TargetUnassigned means that the target lies in the network's aggregates but belongs to no
	// customer, and that the conditions for rules on such addresses are not met.
	TargetUnassigned Code = "target_unassigned"
	// TargetBuiltIn means that the target is a multicast, link-local, loopback or unspecified
	// address.
	TargetBuiltIn Code = "target_built_in"
	// TargetEverything means that a target has the prefix length 0.
	TargetEverything Code = "target_everything"
	// TargetsSpanCustomers means that the targets belong to more than one customer.
	TargetsSpanCustomers Code = "targets_span_customers"
	// TooWide means that a target is wider than the safeguards permit.
	TooWide Code = "too_wide"
	// NothingLeft means that no address of the target remains after nested customers and protected
	// prefixes are excluded.
	NothingLeft Code = "nothing_left"
	// TooManyPieces means that excluding protected prefixes splits the target into more destination
	// prefixes than the safeguards permit.
	TooManyPieces Code = "too_many_pieces"

	// TooVague means that the signal has the vector "unknown" and names no protocol.
	TooVague Code = "too_vague"
	// NoSafeRule means that every filter against the attack would do more harm than no filter.
	NoSafeRule Code = "no_safe_rule"
	// LegitimateSurge means that flow data shows the reported attack to be legitimate traffic.
	LegitimateSurge Code = "legitimate_surge"
	// Doubtful means that the signal reports new traffic that may be legitimate.
	Doubtful Code = "doubtful"
	// Infrastructure means that an analysed attack targets the network's own protected prefixes.
	Infrastructure Code = "target_infrastructure"
	// UnknownException means that the request names an exception that does not exist.
	UnknownException Code = "unknown_exception"
	// NothingToRenew means that a renew-only signal has no mitigation to renew.
	NothingToRenew Code = "nothing_to_renew"
	// Contradiction means that the conditions of a signal or a match exclude each other, so that no
	// packet could match.
	Contradiction Code = "contradiction"
	// PolicyLimit means that the policy has reached its limit of active mitigations.
	PolicyLimit Code = "policy_limit"
	// PolicyObserves means that the policy that matches the signal is in observe mode.
	PolicyObserves Code = "policy_observes"
	// TooManyVariants means that the signal needs more matches per destination than
	// attack.MaxVariants or the policy permits.
	TooManyVariants Code = "too_many_variants"
	// SourceProtected means that a source prefix overlaps a protected prefix. Such a match is
	// refused because source addresses can be spoofed.
	SourceProtected Code = "source_protected"
	// RedirectTarget means that a redirect's next hop is protected or is itself under attack.
	RedirectTarget Code = "redirect_target"
	// UnsafeMatch means that common routers reset the BGP session when they receive the match (see
	// flowspec.CheckSafe).
	UnsafeMatch Code = "unsafe_match"
	// RateTooLow means that a rate limit leaves less than 1 byte/s or 1 packet/s for each rule that
	// shares it.
	RateTooLow Code = "rate_too_low"
	// ShieldsStronger means that the rule would take precedence over, and thereby shadow, a
	// stricter rule. For example, a rate limit would shadow a discard, and a DSCP mark would shadow
	// either.
	ShieldsStronger Code = "shields_stronger"

	// CustomerQuota means that the customer's quota of active mitigations or rules is exhausted.
	CustomerQuota Code = "customer_quota"
	// MitigationLimit means that the safeguards' global limit on active mitigations or their rules
	// is reached.
	MitigationLimit Code = "mitigation_limit"
	// RouterBudget means that the rules would exceed 80 % of a router's prefix limit.
	RouterBudget Code = "router_budget"
	// NoRouter means that no router could enforce the request.
	NoRouter Code = "no_router"
	// LifetimeTooLong means that the requested lifetime exceeds the safeguards' maximum.
	LifetimeTooLong Code = "lifetime_too_long"

	// Started means that a mitigation was started manually.
	Started Code = "started"
	// AlreadyActive means that an active mitigation already does exactly what was requested.
	AlreadyActive Code = "already_active"
	// Extended means that the remaining lifetime of a mitigation was changed.
	Extended Code = "extended"
	// Withdrawn means that an operator ended one or more mitigations.
	Withdrawn Code = "withdrawn"
	// Expired means that one or more mitigations reached the end of their lifetime.
	Expired Code = "expired"
	// Renewed means that one or more mitigations were reset to their full lifetime.
	Renewed Code = "renewed"
	// Lease means that a lease entry was recorded in the log.
	Lease Code = "lease"
	// NothingToDo means that the request required no change.
	NothingToDo Code = "nothing_to_do"
	// UnknownMitigation means that no mitigation has the given ID.
	UnknownMitigation Code = "unknown_mitigation"
	// MitigationOver means that the mitigation has ended and cannot be changed.
	MitigationOver Code = "mitigation_over"
	// UnknownCustomer means that no customer has the given ID.
	UnknownCustomer Code = "unknown_customer"

	// Applied means that an apply request changed documents.
	Applied Code = "applied"
	// Unchanged means that the documents of an apply request equal the stored ones.
	Unchanged Code = "unchanged"
	// RemovalsNeedNumber means that an apply request removes links or protected prefixes without
	// confirming their number.
	RemovalsNeedNumber Code = "removals_need_number"

	// RequestIDReused means that a write reuses the request ID of a different request. The
	// controller returns this code.
	RequestIDReused Code = "request_id_reused"
	// TooLarge means that a decision does not fit into one raft log entry. The controller returns
	// this code.
	TooLarge Code = "too_large"
	// Overload means that the controller had no capacity for the signal. The detector may send it
	// again.
	Overload Code = "overload"
	// RTBHTooWide means that a blackhole needs more routes than the safeguards permit.
	RTBHTooWide Code = "rtbh_too_wide"
	// ActionFamily means that the policy's action is not available for the address family of the
	// targets.
	ActionFamily Code = "action_family"
	// CannotQualify means that a router qualification cannot start or continue.
	CannotQualify Code = "cannot_qualify"
	// RouterProfile means that, according to its profile, a router would ignore or approximate the
	// rule.
	RouterProfile Code = "router_profile"
	// RouterEntries means that the rules would fill more than 80 % of a router's filter table.
	RouterEntries Code = "router_entries"

	// Escalated means that one or more mitigations moved to their next step because the attack
	// continued.
	Escalated Code = "escalated"
	// Narrowed means that a signal reduced the scope of a mitigation that covers several attacks.
	Narrowed Code = "narrowed"
	// Revived means that a signal arrived during a mitigation's hold-down time and reactivated the
	// mitigation.
	Revived Code = "revived"
	// LowConfidence means that the signal's confidence is below the minimum for a step or its
	// action.
	LowConfidence Code = "low_confidence"

	// AllAllowed means that all matched packets belong to the customer's allowed services. No rule
	// remains, and no wider match is tried.
	AllAllowed Code = "all_allowed"
	// ServiceLimited means that an escalation step is refused because it would remove a rate limit
	// from one of the customer's allowed services. The current step limits that service, but the
	// next step would exempt it.
	ServiceLimited Code = "service_limited"
	// Frozen means that the cluster has been frozen, or that a signal arrived while it is frozen.
	Frozen Code = "frozen"
	// Unfrozen means that a freeze has ended.
	Unfrozen Code = "unfrozen"
	// SourceQuarantined means that a detector has been quarantined, or that a signal came from a
	// quarantined detector.
	SourceQuarantined Code = "source_quarantined"
	// SourceReleased means that a detector's quarantine has ended.
	SourceReleased Code = "source_released"
	// CustomerOptedOut means that the customer has opted out of automatic mitigation or of all
	// mitigation. Signals are only observed, and in the second case operator requests are refused
	// too.
	CustomerOptedOut Code = "customer_opted_out"
	// OperatorShare means that the remainder of a budget is reserved for operators.
	OperatorShare Code = "operator_share"
	// SourceShare means that the detector has used up its share of a budget.
	SourceShare Code = "source_share"
	// StartRate means that the signal would exceed the per-minute limit for all policies, or the
	// hourly limit of one policy. The detector may send it again. For an escalation step, the code
	// means that the step is delayed.
	StartRate Code = "start_rate"

	// Quorum means that the policy acts only after more detectors have reported the same attack.
	Quorum Code = "quorum"
	// TooManyUnanswered means that the detector has reported too many attacks that led to no
	// mitigation.
	TooManyUnanswered Code = "too_many_unanswered"

	// LeaderLost means that the signal's verdict is unknown because the leader changed. The
	// detector may send it again. The controller returns this code.
	LeaderLost Code = "leader_lost"

	// AwaitsApproval means that the request was evaluated, but takes effect only after another
	// person approves it.
	AwaitsApproval Code = "awaits_approval"
	// Approved means that a pending request was approved and applied.
	Approved Code = "approved"
	// Rejected means that an approver rejected a pending request.
	Rejected Code = "rejected"
	// NotApproved means that an action was rejected or was not approved in time, and that approval
	// is not requested again.
	NotApproved Code = "not_approved"
	// SecondPerson means that the requester tried to approve their own request.
	SecondPerson Code = "second_person"
	// PendingLimit means that the maximum number of pending approvals is reached.
	PendingLimit Code = "pending_limit"
	// MitigationPending means that the mitigation cannot be changed while it awaits approval.
	MitigationPending Code = "mitigation_pending"
	// UnknownApproval means that no pending or remembered approval has the given ID.
	UnknownApproval Code = "unknown_approval"
	// ApprovalOver means that the request no longer awaits approval, because it was decided,
	// expired or has ended.
	ApprovalOver Code = "approval_over"
	// ApprovalChanged means that the request would now have a larger effect than when approval was
	// requested.
	ApprovalChanged Code = "approval_changed"
	// BreakGlass means that the request was applied without a required approval.
	BreakGlass Code = "break_glass"
	// NotReported means that an escalation step cannot be approved because its attack has not been
	// reported recently.
	NotReported Code = "not_reported"
	// BreakGlassRefused means that the request needs an approval that break-glass cannot bypass.
	BreakGlassRefused Code = "break_glass_refused"

	// NotYours means that a customer's request concerns a resource that it does not own, or is of a
	// type that customers may not make.
	NotYours Code = "not_yours"
	// SelfService means that the customer lacks the self-service permission for its request.
	SelfService Code = "self_service"
	// TokenMade means that a bearer token was registered.
	TokenMade Code = "token_made"
	// TokenRevoked means that a bearer token was revoked.
	TokenRevoked Code = "token_revoked"
	// TokenExists means that a new bearer token has the name or the hash of a stored one.
	TokenExists Code = "token_exists"
	// TokenLimit means that the maximum number of stored bearer tokens is reached.
	TokenLimit Code = "token_limit"
	// CertificateRevoked means that a certificate was added to the revocation list.
	CertificateRevoked Code = "certificate_revoked"
	// SignInsRevoked means that a user was signed out of the web UI on every node.
	SignInsRevoked Code = "sign_ins_revoked"
	// SignInLimit means that the maximum number of stored sign-in revocations is reached.
	SignInLimit Code = "sign_in_limit"
	// UnknownToken means that no bearer token has the given name.
	UnknownToken Code = "unknown_token"
	// Level means that the request needs a higher cluster level, because some members may not
	// understand it yet.
	Level Code = "level_not_finalized"
	// Finalized means that the cluster level was raised.
	Finalized Code = "finalized"
	// ModeSet means that an operator has set the detection mode.
	ModeSet Code = "mode_set"
	// MemberJoins means that a node was added to the cluster.
	MemberJoins Code = "member_joins"
	// MemberExists means that a new member has the address of an existing one.
	MemberExists Code = "member_exists"
	// MemberLimit means that the cluster has reached its maximum number of members.
	MemberLimit Code = "member_limit"
	// MemberRemoved means that a node was removed from the cluster.
	MemberRemoved Code = "member_removed"
	// UnknownMember means that no cluster member has the given name.
	UnknownMember Code = "unknown_member"
	// QuorumLost means that removing the member would leave the cluster without a raft quorum.
	QuorumLost Code = "quorum_lost"
	// LeaderMoves means that the leader is transferring leadership on request.
	LeaderMoves Code = "leader_moves"
	// NoSuccessor means that the leader found no suitable member to transfer leadership to.
	NoSuccessor Code = "no_successor"
	// RuleQuarantined means that a rule is withheld from a router because the router closed its BGP
	// session after receiving the rule.
	RuleQuarantined Code = "rule_quarantined"
	// CanaryAccepted means that the canary router accepted the mitigation's rules.
	CanaryAccepted Code = "canary_borne"
	// CanaryFailed means that the session with the canary router ended while it tested the
	// mitigation's rules.
	CanaryFailed Code = "canary_failed"
	// CanaryMoved means that the canary router gave no result, so another router tests the rules.
	CanaryMoved Code = "canary_moved"
	// RuleReleased means that a router receives its quarantined rules again.
	RuleReleased Code = "rule_released"
	// Mailed means that the delivery result of an email to a customer was recorded.
	Mailed Code = "mailed"
	// LinksReported means that a report on one day's link usage was recorded.
	LinksReported Code = "links_reported"
	// LinksPlanned means that an operator's plan for the links of a customer or of a block was
	// recorded.
	LinksPlanned Code = "links_planned"
	// LettersQueued means that one or more emails to customers about their links were queued.
	LettersQueued Code = "letters_queued"
	// UnknownBlock means that no protected block of links has the given name.
	UnknownBlock Code = "unknown_block"
	// MovesTo means that a policy's action would discard all traffic to an address to which a
	// customer is renumbering from its link addresses (see links.Plan).
	MovesTo Code = "moves_to"

	// UnknownUpstream means that the named upstream or upstream class does not exist.
	UnknownUpstream Code = "unknown_upstream"
	// ProviderAsked means that a request to a provider was queued, or its delivery recorded.
	ProviderAsked Code = "provider_asked"
	// CannotAskProvider means that there is no request for a provider, or no recipient.
	CannotAskProvider Code = "cannot_ask_provider"
	// UpstreamUnfit means that the upstream accepts no host routes, or that the named class does
	// not cover the attack.
	UpstreamUnfit Code = "upstream_unfit"
	// UpstreamRoutes means that the upstream's limit on blackhole routes is reached.
	UpstreamRoutes Code = "upstream_routes"
	// UnknownScrubber means that the named scrubber does not exist.
	UnknownScrubber Code = "unknown_scrubber"
	// ScrubberUnavailable means that the scrubber is down, disabled or of unknown health, or has no
	// target for the address family.
	ScrubberUnavailable Code = "scrubber_unavailable"
	// ScrubberFull means that the scrubber has no capacity left for the attack.
	ScrubberFull Code = "scrubber_full"
	// Scrubbers means that a change in a scrubber's health or load was recorded.
	Scrubbers Code = "scrubbers"
	// LastAddress means that a policy's action would blackhole the last reachable address of a
	// customer.
	LastAddress Code = "last_address"
	// PartlyEnforced means that a mitigation's action does not apply to all of its packets, because
	// it overlaps another mitigation.
	PartlyEnforced Code = "partly_enforced"
	// NoRelief means that an upstream step is skipped because earlier blackholes did not relieve
	// the transit circuit.
	NoRelief Code = "no_relief"
	// LinkNotFull means that an upstream step waits until the circuits to the provider are
	// saturated.
	LinkNotFull Code = "link_not_full"
	// Probe means that an upstream step is suspended temporarily, to test whether the circuits
	// become saturated again.
	Probe Code = "probe"
)

// Info describes a reason code for the output of `tidegate help reason-codes`.
type Info struct {
	Code    Code
	Refusal bool // true if the code marks a refusal
	Meaning string
}

// All returns a description of every reason code, in a fixed order.
func All() []Info {
	return []Info{
		{Malformed, true, "a value is malformed, or the inventory is inconsistent; the violations name the field and the fix"},
		{UnknownRequest, true, "this version does not support this type of request"},
		{Internal, true, "an inconsistent decision was discarded; this is a bug in tidegate"},
		{Mitigated, false, "a policy started a mitigation"},
		{Merged, false, "the attack was added to an active mitigation"},
		{Repetition, false, "repeated signal; nothing changes"},
		{AttackOver, false, "end of the attack recorded"},
		{UnknownAttack, false, "end of an attack that is unknown or was not mitigated"},
		{Stale, false, "sequence number lower than one seen before"},
		{SeqConflict, true, "sequence number seen before, with different content"},
		{Drill, false, "drill: evaluated, but never announced"},
		{NoPolicy, false, "no policy matches the signal"},
		{StaysWithdrawn, false, "an operator withdrew the mitigation of this attack"},
		{Excepted, false, "an operator declared this traffic legitimate"},
		{TargetNotOfficial, true, "target outside the official prefixes of all customers"},
		{TargetProtected, true, "target inside a link or protected block"},
		{TargetUnassigned, true, "target in unassigned space, where this rule is not permitted"},
		{TargetBuiltIn, true, "target is multicast, link-local, loopback or unspecified"},
		{TargetEverything, true, "target of prefix length 0"},
		{TargetsSpanCustomers, true, "targets of more than one customer"},
		{TooWide, true, "target wider than the safeguards permit"},
		{NothingLeft, true, "the target contains only nested customers and protected space"},
		{TooManyPieces, true, "excluding protected space splits the target into too many prefixes (max_pieces)"},
		{TooVague, true, "unknown vector without a protocol"},
		{NoSafeRule, false, "the attack looks like legitimate traffic: an operator must choose"},
		{LegitimateSurge, false, "flow data shows a legitimate surge, not an attack"},
		{Doubtful, false, "new traffic that may be legitimate: listed, no rule"},
		{Infrastructure, true, "attack on the network's own protected space: reported, no rule"},
		{UnknownException, true, "no exception has this ID"},
		{NothingToRenew, false, "a renew_only signal without a mitigation to renew"},
		{Contradiction, true, "parts of the signal or match exclude each other"},
		{PolicyLimit, true, "the policy has reached its limit of active mitigations"},
		{PolicyObserves, false, "the policy only observes"},
		{TooManyVariants, true, "too many matches per destination"},
		{RedirectTarget, true, "redirect to a protected address, or back to the target"},
		{SourceProtected, true, "source prefix overlaps protected space"},
		{UnsafeMatch, true, "this match makes common routers reset the BGP session"},
		{RateTooLow, true, "less than 1 byte/s or 1 packet/s for each rule that shares the rate"},
		{ShieldsStronger, true, "the rule would match first and weaken a stronger active mitigation"},
		{CustomerQuota, true, "quota of the customer used up"},
		{MitigationLimit, true, "limit of active mitigations or of their rules reached"},
		{RouterBudget, true, "too many rules for a router"},
		{NoRouter, true, "no router could enforce the rules"},
		{LifetimeTooLong, true, "lifetime above the maximum"},
		{Started, false, "mitigation started manually"},
		{AlreadyActive, false, "an active mitigation already does exactly this"},
		{Extended, false, "remaining lifetime set"},
		{Withdrawn, false, "ended by an operator"},
		{Expired, false, "the lifetime has expired"},
		{Renewed, false, "the mitigation was renewed to its full lifetime"},
		{Lease, false, "the leader's lease was recorded"},
		{NothingToDo, false, "nothing to change"},
		{UnknownMitigation, true, "no mitigation has this number"},
		{MitigationOver, true, "the mitigation has ended"},
		{UnknownCustomer, true, "no customer has this name"},
		{Applied, false, "documents changed"},
		{Unchanged, false, "everything is already up to date"},
		{RemovalsNeedNumber, true, "links or protected space would be removed: confirm the number of removals"},
		{RequestIDReused, true, "request id used for another request"},
		{TooLarge, true, "decision too large for one log entry"},
		{Overload, false, "the controller is overloaded: send the signal again"},
		{RTBHTooWide, true, "more blackhole routes than the safeguards permit"},
		{ActionFamily, true, "the policy's action does not exist for the targets' address family"},
		{Escalated, false, "the attack outlasted an escalation step: the mitigation moved to the next step"},
		{Narrowed, false, "less than half of the mitigated addresses are still attacked: the mitigation now covers only those"},
		{Revived, false, "attack resumed within the hold-down time: mitigation active again"},
		{LowConfidence, false, "confidence below the minimum for the policy's step"},
		{CannotQualify, true, "the qualification of a router cannot start or continue"},
		{RouterProfile, true, "according to its profile, a router would ignore or approximate the rule"},
		{RouterEntries, true, "too many table entries for a router"},
		{AllAllowed, true, "the rules would match only allowed services of the customer"},
		{ServiceLimited, true, "the next step would end the rate limit of an allowed service"},
		{Frozen, false, "cluster frozen: no mitigation starts automatically"},
		{Unfrozen, false, "the freeze has ended"},
		{SourceQuarantined, false, "detector quarantined: its signals start no new mitigations"},
		{SourceReleased, false, "detector released from quarantine"},
		{CustomerOptedOut, true, "the customer opted out: signals are observed; with mitigation: none requests are refused"},
		{OperatorShare, true, "the rest of the budget is reserved for operators"},
		{SourceShare, true, "the detector has used up its share of the budget"},
		{StartRate, false, "rate limit for automatic starts reached: send the signal again"},
		{Quorum, false, "the policy waits for more detectors to report the same attack"},
		{TooManyUnanswered, true, "too many attacks of this detector led to no mitigation"},
		{AwaitsApproval, false, "nothing is done until a second person approves it"},
		{Approved, false, "approved by a second person"},
		{Rejected, false, "rejected by a second person"},
		{NotApproved, false, "rejected, or not approved in time: approval is not requested again"},
		{SecondPerson, true, "requesters cannot approve their own request"},
		{PendingLimit, true, "too many requests already await approval"},
		{MitigationPending, true, "the mitigation is still awaiting approval"},
		{UnknownApproval, true, "no approval request has this number"},
		{ApprovalOver, true, "no longer awaits approval: decided, lapsed or ended"},
		{ApprovalChanged, true, "the request would now do more than was originally requested"},
		{BreakGlass, false, "approval was bypassed with --break-glass"},
		{NotReported, true, "cannot escalate: the attack has not been reported recently"},
		{BreakGlassRefused, true, "needs approval, even with --break-glass"},
		{NotYours, true, "the resource is not the customer's, or customers cannot make this request"},
		{SelfService, true, "the customer lacks the self-service permission for this request"},
		{TokenMade, false, "token valid from now on"},
		{TokenRevoked, false, "token no longer valid"},
		{TokenExists, true, "a stored token already has this name or hash"},
		{TokenLimit, true, "too many tokens are stored"},
		{CertificateRevoked, false, "the certificate is revoked on every node"},
		{SignInsRevoked, false, "signed out of the web UI on every node"},
		{SignInLimit, true, "too many sign-ins were revoked recently"},
		{UnknownToken, true, "no token has this name"},
		{Level, true, "needs a higher cluster level: upgrade all nodes, then run tidegate cluster finalize"},
		{Finalized, false, "cluster level raised to the one that all nodes support"},
		{ModeSet, false, "detection mode set to mitigate or observe"},
		{MemberJoins, false, "node is a member, and votes once it has caught up"},
		{MemberExists, true, "another member has one of the addresses"},
		{MemberLimit, true, "the cluster has the maximum number of members"},
		{MemberRemoved, false, "node no longer a member; it withdraws its routes"},
		{UnknownMember, true, "no member has this name"},
		{QuorumLost, true, "too few of the remaining members respond to form a quorum"},
		{LeaderMoves, false, "leadership is being transferred to another member"},
		{NoSuccessor, true, "no suitable member can become leader now"},
		{RuleQuarantined, false, "a router reset its BGP session after the rule, and no longer receives it"},
		{CanaryAccepted, false, "the canary accepted the rule: all routers get it"},
		{CanaryFailed, false, "the session with the canary ended during the trial: rule withdrawn"},
		{CanaryMoved, false, "no result from the canary: the next router tries the rule"},
		{RuleReleased, false, "the router gets its quarantined rules again"},
		{Mailed, false, "delivery status of an email to a customer recorded"},
		{LinksReported, false, "one day's traffic from link addresses recorded"},
		{LinksPlanned, false, "plan or filter recorded for the links of a customer or a block"},
		{LettersQueued, false, "emails to customers about their links are queued"},
		{UnknownBlock, true, "no protected block of links has this name"},
		{MovesTo, true, "the customer is moving from its link addresses to this address: policies do not discard all traffic to it"},
		{UnknownUpstream, true, "no upstream or upstream class has this name"},
		{ProviderAsked, false, "request to a provider queued, or its delivery recorded"},
		{CannotAskProvider, true, "there is nothing to send to the provider, or its Upstream document names no recipient"},
		{UpstreamUnfit, true, "the upstream accepts no host routes, or its class does not cover the attack"},
		{UpstreamRoutes, true, "the upstream accepts no more routes (max_routes)"},
		{UnknownScrubber, true, "no scrubber has this name"},
		{ScrubberUnavailable, true, "the scrubber is down, disabled, of unknown health, or has no target for the address family"},
		{ScrubberFull, true, "the scrubber has no capacity left"},
		{Scrubbers, false, "the health or load of a scrubber changed"},
		{LastAddress, true, "policies do not blackhole the last address of a customer"},
		{PartlyEnforced, false, "an overlap with another mitigation cannot be resolved exactly"},
		{NoRelief, false, "blackholes did not relieve the transit circuit: policies add no more"},
		{LinkNotFull, false, "the upstream blackhole step waits until the circuit to the provider is full"},
		{Probe, false, "filtering at the provider is lifted for a few minutes, to test whether the circuit fills again"},
		{LeaderLost, false, "leader changed while the signal was evaluated: send it again"},
	}
}
