package inventory

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/reason"
)

// DocumentKind identifies the type of a document, such as Customer or Router.
type DocumentKind string

// The kinds of document.
const (
	KindCustomer       DocumentKind = "Customer"
	KindProtectedBlock DocumentKind = "ProtectedBlock"
	KindRouter         DocumentKind = "Router"
	KindPolicy         DocumentKind = "Policy"
	KindSafeguards     DocumentKind = "Safeguards"
	KindDetector       DocumentKind = "Detector"
	KindUpstream       DocumentKind = "Upstream"
	KindScrubber       DocumentKind = "Scrubber"
	KindProfile        DocumentKind = "Profile"
	KindNetwork        DocumentKind = "Network"
)

// KindProgress and ProgressName identify the document that carries the records of commands in an
// export. It is not stored, and is therefore no Document.
const (
	KindProgress = "Progress"
	ProgressName = "default"
)

// DocumentRef identifies a document by its kind and name.
type DocumentRef struct {
	Kind DocumentKind
	Name string
}

// String returns "KIND/NAME", or an empty string for the zero value.
func (r DocumentRef) String() string {
	if r == (DocumentRef{}) {
		return ""
	}
	return string(r.Kind) + "/" + r.Name
}

// Document is a unit of configuration that operators apply: a *Customer, *ProtectedBlock, *Router,
// *Policy, *Safeguards, *Detector, *Upstream, *Scrubber, *Profile or *Network. Documents are
// replicated to all nodes, and no node has local ones.
type Document interface {
	Ref() DocumentRef
	// Validate returns the violations in the document, without consulting other documents.
	Validate() []reason.Violation
}

// CustomerID is the stable identifier of a customer.
type CustomerID = ident.CustomerID

// Customer is the document for an organisation that the operator serves. It declares the prefixes
// in which mitigations may act, and the links that they must never affect.
type Customer struct {
	ID       CustomerID
	Name     string
	Official []netip.Prefix // prefixes that mitigations may act in
	// The field Within is the ID of the parent customer in which this one is nested, if any. This
	// customer's official prefixes then lie inside the parent's, and an address belongs to the
	// customer with the most specific prefix.
	Within CustomerID
	Links  []Link
	Tags   []string // labels that policies can select by
	// Contacts are the email addresses or telephone numbers of the technical contacts.
	Contacts []string
	// MaxMitigations is the customer's quota of active mitigations. If it is 0, only the
	// safeguards' limits apply.
	MaxMitigations int
	// Services describe the traffic that the customer continues to receive during a mitigation.
	// Nested customers do not inherit them.
	Services []attack.Service
	// MaxRules is the customer's quota of rules in active mitigations. If it is 0, only the
	// safeguards' limits apply.
	MaxRules int
	// Mitigation specifies who may start mitigations for the customer.
	Mitigation Consent
	// ManualVectors lists the vectors that are mitigated only manually. Signals for them are only
	// observed, as all signals are with ConsentManual.
	ManualVectors []attack.Vector
	// SelfService lists the customer's self-service permissions. If it is empty, the customer has
	// read-only access.
	SelfService []SelfService
	Mail        Mail `level:"3"` // email notification settings
	// Capacity is the bandwidth of the customer's access line, or 0 if it is not stated.
	Capacity flowspec.BytesPerSecond `level:"4"`
	// PacketCapacity is the packet rate at which the customer's equipment fails, or 0 if it is not
	// stated.
	PacketCapacity flowspec.PacketsPerSecond `level:"5"`
	Circuit        Circuit                   `level:"5"` // zero if the line is not shared
	Detection      Detection                 `level:"5"`
	// Ports are the router interfaces whose counters measure the load of the customer's line.
	Ports []Port `level:"6"`
	// Probe selects the addresses to which the customer's line is probed. It is ProbeOff for none,
	// or a single address. If it is empty, the addresses of the customer's links are probed.
	Probe string `level:"7"`
	// ConnectionCapacity is the number of new flows per second at which the customer's equipment
	// fails, or 0 if it is not stated.
	ConnectionCapacity int `level:"8"`
}

// LinkState is the declared progress of moving a customer's traffic off its link addresses, so that
// the link only connects two routers.
type LinkState string

// The values of LinkState. A link is equally protected in every state.
const (
	LinkInUse    LinkState = "in-use"   // customer traffic uses the link address
	LinkMoving   LinkState = "moving"   // migrating to the official prefixes
	LinkClean    LinkState = "clean"    // used only by the two routers
	LinkUnstated LinkState = "unstated" // no state was declared
)

// Link is the point-to-point subnet that connects a customer to the network. It may lie inside an
// official prefix, but no rule ever acts on it.
type Link struct {
	Prefix    netip.Prefix
	PE        string // provider edge router
	Interface string // interface on the provider edge router
	// Block is the name of the ProtectedBlock that the link was allocated from, if any.
	Block string
	State LinkState
}

// BlockKind is the purpose of a protected block.
type BlockKind string

// The kinds of protected block.
const (
	BlockLinks          BlockKind = "link-block"
	BlockInfrastructure BlockKind = "infrastructure"
	// BlockCustomerEdge marks customer loopbacks that terminate BGP, IPsec or GRE.
	BlockCustomerEdge BlockKind = "customer-edge"
	BlockIXPLAN       BlockKind = "ixp-lan"
	BlockResolver     BlockKind = "resolver"
	BlockController   BlockKind = "controller"
	BlockDetector     BlockKind = "detector"
)

// ProtectedBlock is the document for a set of prefixes on which no rule ever acts.
type ProtectedBlock struct {
	Name     string
	Kind     BlockKind
	Prefixes []netip.Prefix
	Note     string
}

// IsInfrastructure reports whether the block holds the network's own addresses rather than those of
// customer equipment.
func (d *ProtectedBlock) IsInfrastructure() bool { return d.Kind != BlockCustomerEdge }

// Validation specifies how a router is configured so that FlowSpec validation (RFC 8955 section 6)
// does not reject the rules of a central controller.
type Validation string

// The values of Validation.
const (
	// ValidationIBGP9117 means that the router uses the relaxed validation for iBGP of RFC 9117.
	ValidationIBGP9117 Validation = "ibgp-9117"
	ValidationDisabled Validation = "disabled-by-import-policy" // import policy skips validation
)

// Router is the document for one BGP session with a neighbour that enforces FlowSpec rules or
// blackhole routes, or reflects them to routers that do. A router that receives both kinds needs
// two documents with different addresses.
type Router struct {
	Name    string
	Address netip.Addr
	Port    uint16 // TCP port; 0 means 179
	ASN     flowspec.ASN
	// Group is the router group that rules are addressed to. For a router that carries upstream
	// routes, it equals Name.
	Group      string
	Families   []flowspec.Family
	Validation Validation
	// Profile names the router model's capability profile, such as "frr" (see bgp/profile). It is
	// empty only for blackhole sessions and in old log entries, and then the router's capabilities
	// are unknown.
	Profile string
	// MaxPrefix is the prefix limit configured on the router. Tidegate uses at most 80 % of it.
	MaxPrefix      int
	RulesPerSecond int // announcement rate limit; 0 for none
	// PasswordSecret is the name of the TCP MD5 password (RFC 2385) in each node's configuration.
	// It is never the password itself.
	PasswordSecret string
	TTLSecurity    bool // GTSM (RFC 5082)
	Multihop       uint8
	Carries        wanted.Kind // route kind; 0 means FlowSpec
	// DiscardIPv4 and DiscardIPv6 are the next hops for which the router has a discard route (RFC
	// 5635 section 3.1). They apply to sessions that carry RTBH or upstream routes. Without one,
	// the router receives no blackhole routes of that family.
	DiscardIPv4, DiscardIPv6 netip.Addr
	// AcceptUntested permits a profile that has no recorded test run.
	AcceptUntested bool
	// MaxEntries is the router's capacity for filter entries (TCAM), of which at most 80 % is used.
	// If it is 0, the profile's value applies.
	MaxEntries int
	// HoldTime is the BGP hold time, in whole seconds. If it is 0, the speaker's default applies.
	HoldTime time.Duration `level:"3"`
	// Clients is the number of route reflector clients behind this router, or 0 if it is not a
	// route reflector. ClientProfile is the profile of the least capable client, and MaxEntries
	// then describes that client too.
	Clients       int    `level:"3"`
	ClientProfile string `level:"3"`
	// ExtraMatches lists the match components that the router supports although its profile lacks
	// them, by the names in profile.MatchNames.
	ExtraMatches []string `level:"5"`
	// Provider marks a provider's FlowSpec peer. It receives only the rules that are offloaded to
	// an Upstream that names it.
	Provider bool `level:"6"`
	// TestPrefixes are unused prefixes behind the router, at most one per address family, on which
	// a router qualification may test rules.
	TestPrefixes []netip.Prefix `level:"6"`
}

// Policy is the document that specifies the response to attack signals. A signal that matches its
// selectors and its condition is mitigated with its action, for its lifetime. An empty selector
// matches every signal.
type Policy struct {
	Name string
	// Priority sets the evaluation order. Higher priorities come first, and ties are ordered by
	// name.
	Priority  int
	Vectors   []attack.Vector
	Customers []CustomerID
	Sources   []string // names of detectors
	// Tags selects the customers that have at least one of these tags.
	Tags []string
	// MinRate, MinPackets and MinConfidence are the minimum values that a signal must report. Zero
	// disables the threshold.
	MinRate       flowspec.BytesPerSecond
	MinPackets    flowspec.PacketsPerSecond
	MinConfidence float64
	// The field When is an optional CEL condition over the variables of ConditionVariables. It is
	// evaluated after the selectors, and an evaluation error counts as false.
	When string
	Mode Mode
	// MatchOn lists the hints (fields of a signal, such as ports) that are used to narrow the
	// rules. If it is empty, all hints are used.
	MatchOn []Hint
	// MaxMatches limits the matches per destination. If it is 0, attack.MaxVariants applies, or
	// attack.MaxProposed with RequireProposal.
	MaxMatches int
	// MaxMitigations limits the policy's active mitigations. If it is 0, only the safeguards'
	// limits apply.
	MaxMitigations int
	// MaxPerHour limits the mitigations that the policy may start within an hour. If it is 0, only
	// the safeguards' limits apply.
	MaxPerHour int
	// Aggregate specifies when many targets are replaced by one covering prefix.
	Aggregate Aggregate
	// Quorum is the number of detectors that must report an attack before the policy acts. Zero
	// means one.
	Quorum int
	Action attack.Action // used if Ladder is empty
	// Ladder lists the escalation steps, from mildest to most severe. The mitigation escalates when
	// the attack outlasts the current step. If Ladder is empty, Action is the only step.
	Ladder []Step
	// Quiet is the hold-down time, for which a mitigation stays announced after its attack has
	// ended. If it is 0, the mitigation ends immediately.
	Quiet    time.Duration
	Relax    Relax
	Lifetime time.Duration // 0 means the safeguards' default
	Groups   []string      // router groups; empty means all
	// MaxCollateral is the percentage of the customer's legitimate traffic that the rules may match
	// without approval. Zero means no limit.
	MaxCollateral float64 `level:"3"`
	// The field Require restricts the policy to signals with evidence that their match spares
	// legitimate traffic. If it is empty, no evidence is needed.
	Require Requirement `level:"4"`
	// TrustHints is the confidence at or above which all hints are used, regardless of MatchOn.
	// Zero disables this.
	TrustHints float64 `level:"4"`
	// CapacityShare, if positive, makes the first step's rate limit depend on the customer's
	// capacity and baseline traffic. The value is the lowest permitted rate limit, in percent of
	// the capacity.
	CapacityShare float64 `level:"4"`
}

// Safeguards is the document that sets global limits on every decision. There is at most one, named
// "default". Without it, DefaultSafeguards applies.
type Safeguards struct {
	Name       string
	WidestIPv4 uint8 // minimum prefix length of a target
	WidestIPv6 uint8
	// MaxPieces limits the destination prefixes of one mitigation after protected prefixes are
	// excluded.
	MaxPieces       int
	MaxMitigations  int // limit on all active mitigations
	DefaultLifetime time.Duration
	MaxLifetime     time.Duration
	// MaxRemovedLinksPercent guards against accidental mass removal. A request to apply documents
	// must confirm the number of removals if it removes more than this percentage of all links, at
	// least half of one customer's links, or any address space of a protected block.
	MaxRemovedLinksPercent float64
	// ShortestRTBHIPv4 and ShortestRTBHIPv6 are the minimum prefix lengths of a blackhole route,
	// and zero means 32 and 128. MaxRTBHRoutes limits the blackhole routes of one mitigation, and
	// zero means 8.
	ShortestRTBHIPv4, ShortestRTBHIPv6 uint8
	MaxRTBHRoutes                      int
	// ApprovalTimeout is how long a request waits for approval. Zero means 15 minutes.
	ApprovalTimeout time.Duration
	// ApprovalAddresses is the blast radius (see decide.BlastRadius) above which a start or an
	// escalation step needs approval. Zero disables the check.
	ApprovalAddresses int
	// ApprovalWithdrawals is the number of active mitigations above which a bulk withdrawal needs
	// approval. Zero disables the check.
	ApprovalWithdrawals int
	// ApprovalRemovals is the number of confirmed removals above which a request to apply documents
	// needs approval. Zero means 100.
	ApprovalRemovals int
	// BreakGlassLifetime is the maximum lifetime of a mitigation for which a required approval was
	// bypassed. Zero means 15 minutes.
	BreakGlassLifetime time.Duration
	// CanaryTime is how long the canary router must accept an unusual manual match before the other
	// routers receive it. Zero means 30 seconds.
	CanaryTime time.Duration
	// CanaryRouter names the preferred canary. If it is empty or that router does not receive the
	// rule, the first eligible router by name is used.
	CanaryRouter string

	// The following fields were added later. Their zero values impose no limit, so older documents
	// keep their meaning.

	Widest        WidestByAction
	MinConfidence ConfidenceByAction
	MaxRules      int // limit on all active mitigations' rules
	// OperatorShare is the percentage of each budget that is reserved for operators, and that
	// policies cannot use. SourceShare is the percentage of the remainder that the mitigations
	// started by one detector may use.
	OperatorShare, SourceShare float64
	// MaxStartsPerMinute limits the starts and escalation steps of all policies within a minute.
	// MaxStartsPerMinutePerSource limits those caused by one detector, and MaxRulesPerMinute limits
	// the rules that they create.
	MaxStartsPerMinute, MaxStartsPerMinutePerSource, MaxRulesPerMinute int
	Quarantine                                                         QuarantineThresholds

	// MaxOperatorLifetime replaces MaxLifetime for the manual mitigations of operators, unless it
	// is zero.
	MaxOperatorLifetime time.Duration `level:"4"`
}

// SameDocument reports whether a and b have the same type and content. Nil and empty lists are
// equal, and Safeguards are compared with their defaults filled in.
func SameDocument(a, b Document) bool {
	if a == nil || reflect.TypeOf(a) != reflect.TypeOf(b) {
		return false
	}
	if x, ok := a.(*Safeguards); ok {
		y, _ := b.(*Safeguards)
		return x.Stated() == y.Stated()
	}
	return equalValues(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem())
}

// equalValues reports whether x and y are deeply equal, and treats nil and empty slices as equal.
func equalValues(x, y reflect.Value) bool {
	switch {
	case x.Kind() == reflect.Slice:
		return equalSliceValues(x, y)
	case x.Kind() != reflect.Struct || x.Comparable():
		return x.Equal(y)
	}
	for i := range x.NumField() {
		if !equalValues(x.Field(i), y.Field(i)) {
			return false
		}
	}
	return true
}

// equalSliceValues reports whether the slices x and y have equal elements. It avoids reflection for
// the slice types that may be long. Reflection is 200 times slower than ==, and attack signals have
// to wait while an apply request compares all documents.
func equalSliceValues(x, y reflect.Value) bool {
	if x.Len() != y.Len() || x.Len() == 0 {
		return x.Len() == y.Len()
	}
	switch list := x.Interface().(type) {
	case []Link:
		return equalTypedSlices(list, y)
	case []netip.Prefix:
		return equalTypedSlices(list, y)
	case []CustomerID:
		return equalTypedSlices(list, y)
	case []string:
		return equalTypedSlices(list, y)
	}
	for i := range x.Len() {
		if !equalValues(x.Index(i), y.Index(i)) {
			return false
		}
	}
	return true
}

func equalTypedSlices[T comparable](x []T, y reflect.Value) bool {
	other, ok := y.Interface().([]T)
	return ok && slices.Equal(x, other)
}

// ApproveTimeout returns how long a request waits for approval before it expires.
func (d *Safeguards) ApproveTimeout() time.Duration {
	return cmp.Or(d.ApprovalTimeout, defaultApprovalTimeout)
}

// UnapprovedLifetime returns the maximum lifetime of a mitigation for which a required approval was
// bypassed (break-glass).
func (d *Safeguards) UnapprovedLifetime() time.Duration {
	return cmp.Or(d.BreakGlassLifetime, defaultBreakGlassLifetime)
}

// UnapprovedRemovals returns how many links, protected prefixes and router groups an apply request
// may remove without approval, provided that it confirms their number.
func (d *Safeguards) UnapprovedRemovals() int {
	return cmp.Or(d.ApprovalRemovals, defaultApprovalRemovals)
}

// FloorFor returns a LowConfidence reason if confidence is below the safeguards' minimum for the
// action a. Otherwise it returns the zero Reason.
func (d *Safeguards) FloorFor(a attack.Action, confidence float64) reason.Reason {
	floor := d.MinConfidence.forAction(a)
	if confidence >= floor {
		return reason.Reason{}
	}
	return reason.LowConfidence.Textf("the safeguards ask for a confidence of %v (min_confidence) before a policy may %s, the signal %s",
		floor, a.Words().To, StatedConfidence(confidence))
}

// QuarantineFor returns the duration of a detector's automatic quarantine.
func (d *Safeguards) QuarantineFor() time.Duration {
	if d.Quarantine.Duration == 0 {
		return DefaultQuarantine
	}
	return d.Quarantine.Duration
}

// Kept returns how much of a budget with the given limit is reserved for operators. That is
// OperatorShare percent, rounded down.
func (d *Safeguards) Kept(limit int) int { return int(float64(limit) * d.OperatorShare / 100) }

// ForSource returns how much of a budget with the given limit the mitigations of one detector may
// use. That is SourceShare percent of the part available to policies, and at least 1. It returns
// false if there is no per-detector limit.
func (d *Safeguards) ForSource(limit int) (int, bool) {
	if d.SourceShare == 0 || limit == 0 {
		return 0, false
	}
	return max(1, int(float64(limit-d.Kept(limit))*d.SourceShare/100)), true
}

// MostOfSource returns the maximum number of active mitigations that one detector may have started.
// It returns false if there is no such limit.
func (d *Safeguards) MostOfSource() (int, bool) { return d.ForSource(d.MaxMitigations) }

// CanaryFor returns how long the canary router must accept a rule before the other routers receive
// it.
func (d *Safeguards) CanaryFor() time.Duration {
	if d.CanaryTime == 0 {
		return defaultCanaryTime
	}
	return d.CanaryTime
}

// SetsApprovalThreshold reports whether d states one of the approval thresholds, which shows that
// the operator has a second person who can approve requests.
func (d *Safeguards) SetsApprovalThreshold() bool {
	return d.ApprovalAddresses != 0 || d.ApprovalWithdrawals != 0 || d.ApprovalRemovals != 0
}

// LoosenedBy compares d with the new safeguards next, and returns a description of each approval
// limit that they raise or disable. It returns nil if d sets none of the approval thresholds.
func (d *Safeguards) LoosenedBy(next *Safeguards) []string {
	var loosened []string
	for _, b := range [...]struct {
		field    string
		was, now int
	}{
		{"approval_addresses", d.ApprovalAddresses, next.ApprovalAddresses},
		{"approval_withdrawals", d.ApprovalWithdrawals, next.ApprovalWithdrawals},
	} {
		switch {
		case b.was == 0:
		case b.now == 0:
			loosened = append(loosened, fmt.Sprintf("%s is disabled (was %d)", b.field, b.was))
		case b.now > b.was:
			loosened = append(loosened, fmt.Sprintf("%s rises to %d (was %d)", b.field, b.now, b.was))
		}
	}
	if !d.SetsApprovalThreshold() {
		return loosened
	}
	if was, now := d.UnapprovedRemovals(), next.UnapprovedRemovals(); now > was {
		loosened = append(loosened, fmt.Sprintf("approval_removals rises to %d (was %d)", now, was))
	}
	if was, now := d.UnapprovedLifetime(), next.UnapprovedLifetime(); now > was {
		loosened = append(loosened, fmt.Sprintf("break_glass_lifetime rises to %s (was %s)", reason.Span(now), reason.Span(was)))
	}
	return loosened
}

// Bulk returns the reason why withdrawing n active mitigations needs approval, or the zero Reason
// if it does not.
func (d *Safeguards) Bulk(n int) reason.Reason {
	if d.ApprovalWithdrawals == 0 || n <= d.ApprovalWithdrawals {
		return reason.Reason{}
	}
	return Needed([]string{fmt.Sprintf("%s would end, above the limit of %d (approval_withdrawals)",
		format.Plural(n, "active mitigation"), d.ApprovalWithdrawals)})
}

// Sweeping returns the reason why an apply request with the given number of removals needs
// approval, or the zero Reason if it does not.
func (d *Safeguards) Sweeping(removals int) reason.Reason {
	if removals <= d.UnapprovedRemovals() {
		return reason.Reason{}
	}
	return Needed([]string{fmt.Sprintf("%s of links, protected space and router groups, above the limit of %d (approval_removals)",
		format.Plural(removals, "removal"), d.UnapprovedRemovals())})
}

// ShortestRTBH returns the minimum prefix length of a blackhole route of family f.
func (d *Safeguards) ShortestRTBH(f flowspec.Family) uint8 {
	switch {
	case f == flowspec.IPv4 && d.ShortestRTBHIPv4 != 0:
		return d.ShortestRTBHIPv4
	case f == flowspec.IPv4:
		return defaultShortestRTBHIPv4
	case d.ShortestRTBHIPv6 != 0:
		return d.ShortestRTBHIPv6
	}
	return defaultShortestRTBHIPv6
}

// RTBHRoutes returns the maximum number of blackhole routes in one mitigation.
func (d *Safeguards) RTBHRoutes() int {
	if d.MaxRTBHRoutes == 0 {
		return defaultMaxRTBHRoutes
	}
	return d.MaxRTBHRoutes
}

// Stated returns a copy of d in which the unset blackhole, approval and canary limits are replaced
// by their defaults.
func (d *Safeguards) Stated() Safeguards {
	out := *d
	out.ShortestRTBHIPv4 = d.ShortestRTBH(flowspec.IPv4)
	out.ShortestRTBHIPv6 = d.ShortestRTBH(flowspec.IPv6)
	out.MaxRTBHRoutes = d.RTBHRoutes()
	out.ApprovalTimeout = d.ApproveTimeout()
	out.ApprovalRemovals = d.UnapprovedRemovals()
	out.BreakGlassLifetime = d.UnapprovedLifetime()
	out.CanaryTime = d.CanaryFor()
	return out
}
