package reason

// The codes of reasons: those of Decide, and last those of the controller, which carries decisions out. Those of
// refusals are also the reason of the API's ErrorInfo. Codes are appended, never reused; what a code means never
// changes.
const (
	// Malformed is a request with a value that cannot be meant, or an inventory that contradicts itself; the
	// violations of the decision say what, field by field.
	Malformed Code = "malformed"
	// UnknownRequest is a request of a type that this version does not know.
	UnknownRequest Code = "unknown_request"
	// Internal is a decision that came out inconsistent and was thrown away: a fault of the program.
	Internal Code = "internal"

	// Mitigated is a signal that a policy answered with a new mitigation.
	Mitigated Code = "mitigated"
	// Merged is a signal that became a further cause of an active mitigation.
	Merged Code = "merged"
	// Repetition is a signal that was seen before and changes nothing.
	Repetition Code = "repetition"
	// AttackOver is the end of an attack, recorded.
	AttackOver Code = "attack_over"
	// UnknownAttack is the end of an attack that is not known, or that caused nothing.
	UnknownAttack Code = "unknown_attack"
	// Stale is a signal with a lower sequence number than one seen before.
	Stale Code = "stale"
	// SeqConflict is a signal with the sequence number of one seen before and another body.
	SeqConflict Code = "seq_conflict"
	// Drill is a drill signal: judged, never announced.
	Drill Code = "drill"
	// NoPolicy is a signal that no policy takes.
	NoPolicy Code = "no_policy"
	// StaysWithdrawn is a signal of an attack whose mitigation an operator withdrew.
	StaysWithdrawn Code = "stays_withdrawn"
	// Excepted is a signal about traffic that an operator declared legitimate.
	Excepted Code = "excepted"

	// TargetNotOfficial is a target outside of every customer's official space.
	TargetNotOfficial Code = "target_not_official"
	// TargetProtected is a target inside a link or a protected block.
	TargetProtected Code = "target_protected"
	// TargetBuiltIn is a target in multicast, link-local, loopback or unspecified space.
	TargetBuiltIn Code = "target_built_in"
	// TargetEverything is a target of prefix length 0.
	TargetEverything Code = "target_everything"
	// TargetsSpanCustomers is a list of targets of more than one customer.
	TargetsSpanCustomers Code = "targets_span_customers"
	// TooWide is a target wider than the safeguards permit.
	TooWide Code = "too_wide"
	// NothingLeft is a target of which nothing remains after nested customers and protected space.
	NothingLeft Code = "nothing_left"
	// TooManyPieces is a target with so many holes that it cannot be covered within the budget of destinations.
	TooManyPieces Code = "too_many_pieces"

	// TooVague is a signal of an unknown vector that names no protocol.
	TooVague Code = "too_vague"
	// NoSafeRule is an attack against which every filter would be worse than none.
	NoSafeRule Code = "no_safe_rule"
	// LegitimateSurge is a reported attack that flow data shows to be legitimate traffic.
	LegitimateSurge Code = "legitimate_surge"
	// Doubtful is new traffic that may be legitimate.
	Doubtful Code = "doubtful"
	// Infrastructure is an analysed attack on the network's own protected space.
	Infrastructure Code = "target_infrastructure"
	// UnknownException is a mitigation for which no exception holds.
	UnknownException Code = "unknown_exception"
	// NothingToRenew is a signal that may only renew, of an attack without a mitigation to renew.
	NothingToRenew Code = "nothing_to_renew"
	// Contradiction is a signal or a match whose parts exclude each other, so that no packet could match.
	Contradiction Code = "contradiction"
	// PolicyLimit is a policy that has as many active mitigations as it may have.
	PolicyLimit Code = "policy_limit"
	// PolicyObserves is a signal taken by a policy that only observes.
	PolicyObserves Code = "policy_observes"
	// TooManyVariants is a signal that needs more matches per destination than MaxVariants.
	TooManyVariants Code = "too_many_variants"
	// SourceProtected is a source prefix that overlaps protected space: sources are spoofed.
	SourceProtected Code = "source_protected"
	// RedirectTarget is a redirect to an address that is protected, or attacked itself.
	RedirectTarget Code = "redirect_target"
	// UnsafeMatch is a match that common routers do not survive (flowspec.CheckSafe).
	UnsafeMatch Code = "unsafe_match"
	// RateTooLow is a rate that leaves less than 1 byte/s, or 1 packet/s, for each of the rules that share it.
	RateTooLow Code = "rate_too_low"
	// ShieldsStronger is an action that would come before, and so shield packets from, one that holds back more: a rate
	// limit before a discard, a mark before either.
	ShieldsStronger Code = "shields_stronger"

	// CustomerQuota is a customer whose quota of active mitigations is used up.
	CustomerQuota Code = "customer_quota"
	// MitigationLimit is the safeguards' limit of active mitigations in all.
	MitigationLimit Code = "mitigation_limit"
	// RouterBudget is a router that cannot take that many rules within 80 % of its max-prefix.
	RouterBudget Code = "router_budget"
	// NoRouter is a request that no router could enforce.
	NoRouter Code = "no_router"
	// LifetimeTooLong is a lifetime above the safeguards' maximum.
	LifetimeTooLong Code = "lifetime_too_long"

	// Started is a mitigation started by hand.
	Started Code = "started"
	// AlreadyActive is a request that an active mitigation already carries out, to the letter.
	AlreadyActive Code = "already_active"
	// Extended is a mitigation whose remaining lifetime was set.
	Extended Code = "extended"
	// Withdrawn is one or more mitigations ended by an operator.
	Withdrawn Code = "withdrawn"
	// Expired is one or more mitigations whose lifetime is over.
	Expired Code = "expired"
	// Renewed is one or more mitigations back at their full lifetime.
	Renewed Code = "renewed"
	// Lease is a recorded lease.
	Lease Code = "lease"
	// NothingToDo is a request that found nothing to change.
	NothingToDo Code = "nothing_to_do"
	// UnknownMitigation is a number that no mitigation has.
	UnknownMitigation Code = "unknown_mitigation"
	// MitigationOver is a mitigation that is over and cannot be changed.
	MitigationOver Code = "mitigation_over"
	// UnknownCustomer is a name that no customer has.
	UnknownCustomer Code = "unknown_customer"

	// Applied is an apply that changed documents.
	Applied Code = "applied"
	// Unchanged is an apply that found everything as it already is.
	Unchanged Code = "unchanged"
	// RemovalsNeedNumber is an apply that removes links or protected space without stating how much.
	RemovalsNeedNumber Code = "removals_need_number"

	// RequestIDReused is a write under the request id of another request. Given by the controller.
	RequestIDReused Code = "request_id_reused"
	// TooLarge is a decision that does not fit into one entry of the log. Given by the controller.
	TooLarge Code = "too_large"
	// Overload is a signal for which there was no room: it may be sent again. Given by the controller.
	Overload Code = "overload"
	// RTBHTooWide is a blackhole of more routes than the safeguards permit.
	RTBHTooWide Code = "rtbh_too_wide"
	// ActionFamily is a policy's action that cannot be done to packets of the targets' family.
	ActionFamily Code = "action_family"
	// CannotQualify is a qualification of a router that cannot start or continue.
	CannotQualify Code = "cannot_qualify"
	// RouterProfile is a rule that a router would ignore or approximate, by its profile.
	RouterProfile Code = "router_profile"
	// RouterEntries is a router whose table cannot hold that many entries within 80 % of it.
	RouterEntries Code = "router_entries"

	// Escalated is one or more mitigations whose attack outlasts a step and that take the next.
	Escalated Code = "escalated"
	// Narrowed is a report that left a mitigation of several attacks with less to act on.
	Narrowed Code = "narrowed"
	// Revived is a signal within the quiet time of a mitigation, which is active again.
	Revived Code = "revived"
	// LowConfidence is a signal that is less sure than a step of the policy asks for.
	LowConfidence Code = "low_confidence"

	// AllAllowed is a signal or a request for packets that are all of allowed services of the customer: nothing is left,
	// and nothing wider is taken.
	AllAllowed Code = "all_allowed"
	// ServiceLimited is a step of a ladder that would take packets away, and would no longer limit those of an allowed service, which the
	// step before does.
	ServiceLimited Code = "service_limited"
	// Frozen is a signal while the cluster is frozen, and the freeze itself.
	Frozen Code = "frozen"
	// Unfrozen is the end of a freeze.
	Unfrozen Code = "unfrozen"
	// SourceQuarantined is a signal of a detector in quarantine, and the quarantine itself.
	SourceQuarantined Code = "source_quarantined"
	// SourceReleased is the end of a quarantine.
	SourceReleased Code = "source_released"
	// CustomerOptedOut is a customer for whom policies, or nobody at all, may mitigate: a signal is observed, an
	// operator's request refused.
	CustomerOptedOut Code = "customer_opted_out"
	// OperatorShare is a budget of which only the part is left that is kept for operators.
	OperatorShare Code = "operator_share"
	// SourceShare is a detector that fills as much of a budget as one may.
	SourceShare Code = "source_share"
	// StartRate is a signal that would have policies do too much within a minute, or one policy within an hour: it may
	// be sent again. Of a step it says that the step waits.
	StartRate Code = "start_rate"

	// Quorum is a signal that a policy answers only when more detectors report the same.
	Quorum Code = "quorum"
	// TooManyUnanswered is a signal of a detector that has reported too many attacks that nothing was done about.
	TooManyUnanswered Code = "too_many_unanswered"

	// LeaderLost is a signal whose verdict is not known, because the leader changed: it may be sent again. Given by
	// the controller.
	LeaderLost Code = "leader_lost"

	// AwaitsApproval is a request that is judged, and carried out only when a second person approves it.
	AwaitsApproval Code = "awaits_approval"
	// Approved is a request that a second person approved and that is carried out.
	Approved Code = "approved"
	// Rejected is a request that a second person rejected.
	Rejected Code = "rejected"
	// NotApproved is what a second person rejected, or nobody approved in time, and that is not asked for again.
	NotApproved Code = "not_approved"
	// SecondPerson is an approval by the one who asked.
	SecondPerson Code = "second_person"
	// PendingLimit is one thing more than may await approval.
	PendingLimit Code = "pending_limit"
	// MitigationPending is a mitigation that awaits approval and cannot be changed before.
	MitigationPending Code = "mitigation_pending"
	// UnknownApproval is a number under which nothing ever awaited approval, as far as it is remembered.
	UnknownApproval Code = "unknown_approval"
	// ApprovalOver is something that does not await approval any more: it was decided, it lapsed, or it is over.
	ApprovalOver Code = "approval_over"
	// ApprovalChanged is a request that would do more now than what was asked for.
	ApprovalChanged Code = "approval_changed"
	// BreakGlass is a request that was carried out without approval.
	BreakGlass Code = "break_glass"
	// NotReported is the approval of a step for an attack that was not reported lately.
	NotReported Code = "not_reported"
	// BreakGlassRefused is a request that needs approval, also with break-glass.
	BreakGlassRefused Code = "break_glass_refused"

	// NotYours is a customer's request about what is not its own, or that customers do not make.
	NotYours Code = "not_yours"
	// SelfService is a customer's request for what the operator does not let it do by itself.
	SelfService Code = "self_service"
	// TokenMade is a bearer token that was made known.
	TokenMade Code = "token_made"
	// TokenRevoked is a bearer token that is no longer valid.
	TokenRevoked Code = "token_revoked"
	// TokenExists is a new bearer token with the name, or the hash, of one that is remembered.
	TokenExists Code = "token_exists"
	// TokenLimit is one bearer token more than are remembered.
	TokenLimit Code = "token_limit"
	// CertificateRevoked is a certificate that was added to the revocation list.
	CertificateRevoked Code = "certificate_revoked"
	// SignInsRevoked is somebody who was signed out of the desk on every node.
	SignInsRevoked Code = "sign_ins_revoked"
	// SignInLimit is one revocation of sign-ins more than are remembered.
	SignInLimit Code = "sign_in_limit"
	// UnknownToken is a name that no bearer token has.
	UnknownToken Code = "unknown_token"
	// Level is something that not every member of the cluster may understand yet.
	Level Code = "level_not_finalized"
	// Finalized is a cluster that was raised to a level.
	Finalized Code = "finalized"
	// ModeSet is a detection mode that an operator has set.
	ModeSet Code = "mode_set"
	// MemberJoins is a node that belongs to the cluster from now on.
	MemberJoins Code = "member_joins"
	// MemberExists is a new member with the address of another one.
	MemberExists Code = "member_exists"
	// MemberLimit is one member more than there may be.
	MemberLimit Code = "member_limit"
	// MemberRemoved is a member that belongs to the cluster no more.
	MemberRemoved Code = "member_removed"
	// UnknownMember is a name that no member has.
	UnknownMember Code = "unknown_member"
	// QuorumLost is a removal after which nobody could decide.
	QuorumLost Code = "quorum_lost"
	// LeaderMoves is a leader that hands over on request.
	LeaderMoves Code = "leader_moves"
	// NoSuccessor is a leader that cannot hand over.
	NoSuccessor Code = "no_successor"
	// RuleQuarantined is a rule that is quarantined at a router, which ended its session after it.
	RuleQuarantined Code = "rule_quarantined"
	// CanaryBorne is a mitigation that its canary accepted.
	CanaryAccepted Code = "canary_borne"
	// CanaryFailed is a mitigation that its canary did not accept.
	CanaryFailed Code = "canary_failed"
	// CanaryMoved is a mitigation whose canary gave no result.
	CanaryMoved Code = "canary_moved"
	// RuleReleased is a router that receives its quarantined rules again.
	RuleReleased Code = "rule_released"
	// Mailed is what became of mail to a customer.
	Mailed Code = "mailed"
	// LinksReported is what flows said of links on a day.
	LinksReported Code = "links_reported"
	// LinksPlanned is what people recorded about the links of a customer or of a block.
	LinksPlanned Code = "links_planned"
	// LettersQueued is one or more letters to customers about their links.
	LettersQueued Code = "letters_queued"
	// UnknownBlock is a name that no protected block of links has.
	UnknownBlock Code = "unknown_block"
	// MovesTo is a policy's action that would discard everything to the address that a customer sends from since it left that of its link.
	MovesTo Code = "moves_to"

	// UnknownUpstream is the name of an upstream, or of a class of packets of one, that does not exist.
	UnknownUpstream Code = "unknown_upstream"
	// UpstreamUnfit is an upstream that takes no route for a single address, or a class of packets that does not cover the attack.
	UpstreamUnfit Code = "upstream_unfit"
	// UpstreamRoutes is an upstream that is asked for as many routes as it takes.
	UpstreamRoutes Code = "upstream_routes"
	// UnknownScrubber is the name of a scrubber that does not exist.
	UnknownScrubber Code = "unknown_scrubber"
	// ScrubberUnavailable is a scrubber that is down, disabled, of unknown health, or without a target for the address family.
	ScrubberUnavailable Code = "scrubber_unavailable"
	// ScrubberFull is a scrubber without capacity for the attack.
	ScrubberFull Code = "scrubber_full"
	// Scrubbers is a change of a scrubber's health or load.
	Scrubbers Code = "scrubbers"
	// LastAddress is a policy's action that would give up the last address of a customer.
	LastAddress Code = "last_address"
	// PartlyEnforced is a mitigation whose action does not reach all its packets because of an overlap.
	PartlyEnforced Code = "partly_enforced"
	// NoRelief is an upstream step that is not taken because earlier blackholes did not relieve the transit circuit.
	NoRelief Code = "no_relief"
	// LinkNotFull is a step that asks an upstream, and waits until the links to it are full.
	LinkNotFull Code = "link_not_full"
	// Probe is a step that asked an upstream, and is lifted to see whether the links fill again.
	Probe Code = "probe"
)

// Info describes a code: `tidegate help reason-codes` prints it.
type Info struct {
	Code    Code
	Refusal bool // the verdict is Refused
	Meaning string
}

// All returns every code that Decide and the controller give, in a fixed order.
func All() []Info {
	return []Info{
		{Malformed, true, "a value is malformed, or the inventory contradicts itself; the violations name the field and the fix"},
		{UnknownRequest, true, "this version does not know the type of the request"},
		{Internal, true, "inconsistent decision, discarded: a fault of the program"},
		{Mitigated, false, "a policy started a mitigation"},
		{Merged, false, "further cause of an active mitigation"},
		{Repetition, false, "seen before, changes nothing"},
		{AttackOver, false, "end of the attack recorded"},
		{UnknownAttack, false, "end of an attack that is unknown or caused nothing"},
		{Stale, false, "sequence number lower than one seen before"},
		{SeqConflict, true, "sequence number seen before, with another body"},
		{Drill, false, "drill: judged, never announced"},
		{NoPolicy, false, "no policy takes the signal"},
		{StaysWithdrawn, false, "an operator withdrew the mitigation of this attack"},
		{Excepted, false, "an operator declared this traffic legitimate"},
		{TargetNotOfficial, true, "no target is in official prefixes of a customer"},
		{TargetProtected, true, "target inside a link or protected block"},
		{TargetBuiltIn, true, "target is multicast, link-local, loopback or unspecified"},
		{TargetEverything, true, "target of prefix length 0"},
		{TargetsSpanCustomers, true, "targets of more than one customer"},
		{TooWide, true, "target wider than the safeguards permit"},
		{NothingLeft, true, "only nested customers and protected space in the target"},
		{TooManyPieces, true, "too many holes in the target (max_pieces)"},
		{TooVague, true, "unknown vector without a protocol"},
		{NoSafeRule, false, "the attack looks like legitimate traffic: an operator must choose"},
		{LegitimateSurge, false, "flow data shows a legitimate surge, not an attack"},
		{Doubtful, false, "new traffic that may be legitimate: listed, no rule"},
		{Infrastructure, true, "attack on the network's own protected space: reported, no rule"},
		{UnknownException, true, "no exception holds for that mitigation"},
		{NothingToRenew, false, "a renew_only signal without a mitigation to renew"},
		{Contradiction, true, "parts of the signal or match exclude each other"},
		{PolicyLimit, true, "the policy has as many active mitigations as it may"},
		{PolicyObserves, false, "the policy only observes"},
		{TooManyVariants, true, "too many matches per destination"},
		{RedirectTarget, true, "redirect to a protected address, or back to the target"},
		{SourceProtected, true, "source prefix overlaps protected space"},
		{UnsafeMatch, true, "common routers reset the session over this match"},
		{RateTooLow, true, "less than 1 byte/s or 1 packet/s for each rule that shares the rate"},
		{ShieldsStronger, true, "it would shield packets from a stronger active mitigation"},
		{CustomerQuota, true, "quota of the customer used up"},
		{MitigationLimit, true, "limit of active mitigations or of their rules reached"},
		{RouterBudget, true, "too many rules for a router"},
		{NoRouter, true, "no router could enforce it"},
		{LifetimeTooLong, true, "lifetime above the maximum"},
		{Started, false, "mitigation started manually"},
		{AlreadyActive, false, "an active mitigation already does exactly this"},
		{Extended, false, "remaining lifetime set"},
		{Withdrawn, false, "ended by an operator"},
		{Expired, false, "lifetime over"},
		{Renewed, false, "back at the full lifetime"},
		{Lease, false, "lease recorded"},
		{NothingToDo, false, "nothing to change"},
		{UnknownMitigation, true, "no mitigation has this number"},
		{MitigationOver, true, "the mitigation is over"},
		{UnknownCustomer, true, "no customer has this name"},
		{Applied, false, "documents changed"},
		{Unchanged, false, "everything already is as stated"},
		{RemovalsNeedNumber, true, "links or protected space would be removed: state the number"},
		{RequestIDReused, true, "request id used for another request"},
		{TooLarge, true, "decision too large for one log entry"},
		{Overload, false, "no room for the signal: send it again"},
		{RTBHTooWide, true, "more blackhole routes than the safeguards permit"},
		{ActionFamily, true, "the policy's action does not exist for the targets' address family"},
		{Escalated, false, "the attack outlasted a step of the policy: next step taken"},
		{Narrowed, false, "the attacks report less than half of what the mitigation acted on: it acts on that only"},
		{Revived, false, "attack back within the hold-down time: mitigation active again"},
		{LowConfidence, false, "confidence below what the step of the policy asks for"},
		{CannotQualify, true, "the qualification of a router cannot start or continue"},
		{RouterProfile, true, "by its profile, a router would ignore or approximate the rule"},
		{RouterEntries, true, "too many table entries for a router"},
		{AllAllowed, true, "only allowed services of the customer would be hit"},
		{ServiceLimited, true, "the next step would end the rate limit of an allowed service"},
		{Frozen, false, "cluster frozen: nothing starts by itself"},
		{Unfrozen, false, "freeze over"},
		{SourceQuarantined, false, "detector quarantined: its signals start nothing new"},
		{SourceReleased, false, "detector released from quarantine"},
		{CustomerOptedOut, true, "the customer opted out: signals are observed; with mitigation: none requests are refused"},
		{OperatorShare, true, "the rest of the budget is kept for operators"},
		{SourceShare, true, "the detector fills as much of the budget as one may"},
		{StartRate, false, "policies start too much at once: send it again"},
		{Quorum, false, "the policy waits for more detectors to report the same"},
		{TooManyUnanswered, true, "too many attacks of this detector led to nothing"},
		{AwaitsApproval, false, "nothing is done until a second person approves it"},
		{Approved, false, "approved by a second person"},
		{Rejected, false, "rejected by a second person"},
		{NotApproved, false, "rejected, or not approved in time: not asked for again"},
		{SecondPerson, true, "nobody approves their own request"},
		{PendingLimit, true, "too much awaits approval already"},
		{MitigationPending, true, "the mitigation awaits approval first"},
		{UnknownApproval, true, "nothing awaits approval under this number"},
		{ApprovalOver, true, "no longer awaits approval: decided, lapsed or over"},
		{ApprovalChanged, true, "the request would now do more than was asked for"},
		{BreakGlass, false, "done without approval"},
		{NotReported, true, "the attack that the step is for was not reported lately"},
		{BreakGlassRefused, true, "needs approval, even with --break-glass"},
		{NotYours, true, "not the customer's own, or not a request that customers make"},
		{SelfService, true, "the operator does not let the customer do this"},
		{TokenMade, false, "token valid from now on"},
		{TokenRevoked, false, "token no longer valid"},
		{TokenExists, true, "name or hash of a token that is remembered"},
		{TokenLimit, true, "too many tokens are remembered"},
		{CertificateRevoked, false, "the certificate is revoked on every node"},
		{SignInsRevoked, false, "signed out of the web UI on every node"},
		{SignInLimit, true, "too many revocations of sign-ins are remembered"},
		{UnknownToken, true, "no token has this name"},
		{Level, true, "not every node may understand it: upgrade all, then tidegate cluster finalize"},
		{Finalized, false, "cluster raised to the level that its nodes know"},
		{ModeSet, false, "customers taken live, or back to observe mode"},
		{MemberJoins, false, "node is a member, and votes once it has caught up"},
		{MemberExists, true, "another member has one of the addresses"},
		{MemberLimit, true, "the cluster has as many members as it may"},
		{MemberRemoved, false, "node no longer a member; it withdraws what it announces"},
		{UnknownMember, true, "no member has this name"},
		{QuorumLost, true, "too few of the remaining members answer to decide anything"},
		{LeaderMoves, false, "the leader hands over to another member"},
		{NoSuccessor, true, "no suitable member can lead now"},
		{RuleQuarantined, false, "a router ended its session after the rule, and does not get it any more"},
		{CanaryAccepted, false, "the canary accepted the rule: all routers get it"},
		{CanaryFailed, false, "the session with the canary ended during the trial: rule withdrawn"},
		{CanaryMoved, false, "no result from the canary: the next router tries the rule"},
		{RuleReleased, false, "the router gets its quarantined rules again"},
		{Mailed, false, "what became of mail to a customer recorded"},
		{LinksReported, false, "recorded which links sent on a day"},
		{LinksPlanned, false, "recorded about the links of a customer or a block"},
		{LettersQueued, false, "letters about links wait to be sent"},
		{UnknownBlock, true, "no protected block of links has this name"},
		{MovesTo, true, "customers moved from their links to this address: no policy discards everything to it"},
		{UnknownUpstream, true, "no upstream, or none of its classes, has this name"},
		{UpstreamUnfit, true, "the upstream takes no single addresses, or its class does not cover the attack"},
		{UpstreamRoutes, true, "the upstream takes no more routes (max_routes)"},
		{UnknownScrubber, true, "no scrubber has this name"},
		{ScrubberUnavailable, true, "the scrubber is down, disabled, of unknown health, or has no target for the address family"},
		{ScrubberFull, true, "the scrubber has no capacity left"},
		{Scrubbers, false, "the health or load of a scrubber changed"},
		{LastAddress, true, "no policy blackholes the last address of a customer"},
		{PartlyEnforced, false, "an overlap with another mitigation cannot be resolved exactly"},
		{NoRelief, false, "blackholes did not relieve the transit circuit: policies add no more"},
		{LinkNotFull, false, "the step asks a provider: it waits until the circuit to it is full"},
		{Probe, false, "the provider passes everything on for some minutes, to see whether the circuit fills again"},
		{LeaderLost, false, "leader changed while the signal was judged: send it again"},
	}
}
