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
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/ident"
	"github.com/tidegate/tidegate/policy/reason"
)

// DocumentKind names a kind of document.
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
)

// DocumentRef names one document.
type DocumentRef struct {
	Kind DocumentKind
	Name string
}

// String is "KIND/NAME", and nothing for the zero value.
func (r DocumentRef) String() string {
	if r == (DocumentRef{}) {
		return ""
	}
	return string(r.Kind) + "/" + r.Name
}

// Document is one of *Customer, *ProtectedBlock, *Router, *Policy, *Safeguards, *Detector, *Upstream, *Scrubber and *Profile. Documents are replicated; a node
// keeps none of its own.
type Document interface {
	Ref() DocumentRef
	// Validate reports what is wrong with the document by itself, without looking at other documents.
	Validate() []reason.Violation
}

// CustomerID is the stable name of a customer.
type CustomerID = ident.CustomerID

// Customer is an organisation that the operator serves, and the space that may be scrubbed for it.
type Customer struct {
	ID       CustomerID
	Name     string
	Official []netip.Prefix // space that mitigations may act in
	// Within declares nesting: this customer's official prefixes may lie inside those of that customer, and then
	// belong to this one (the most specific customer).
	Within         CustomerID
	Links          []Link
	Tags           []string // words of the operator, for policies to ask for
	Contacts       []string // technical contacts: mail addresses or telephone numbers
	MaxMitigations int      // quota of active mitigations; 0: only the safeguards' limits
	// Services are what no mitigation keeps from the customer. They are those of this customer alone: a customer inside its
	// space has its own.
	Services      []attack.Service
	MaxRules      int             // quota of the rules of active mitigations; 0: only the safeguards' limits
	Mitigation    Consent         // who may mitigate for the customer
	ManualVectors []attack.Vector // signals of these are observed only, as all are with ConsentManual
	SelfService   []SelfService   // what the customer may do by itself; empty: it looks only
	Mail          Mail            `level:"3"` // how it is told of attacks
	// Capacity is the bandwidth of its access circuits; 0: not stated.
	Capacity flowspec.BytesPerSecond `level:"4"`
	// PacketCapacity is the packet rate at which its equipment fails; 0: not stated.
	PacketCapacity flowspec.PacketsPerSecond `level:"5"`
	Circuit        Circuit                   `level:"5"` // zero: it shares none
	Detection      Detection                 `level:"5"`
	Ports          []Port                    `level:"6"` // whose counters measure its line
	// Probe is ProbeOff, or the address that is probed instead of its links; empty: its links are probed.
	Probe string `level:"7"`
}

// LinkState says how far a link is on its way from carrying customer traffic to joining two routers only.
type LinkState string

// The transition states of a link. All of them are protected alike.
const (
	LinkInUse    LinkState = "in-use"   // the customer uses the link address as source of its traffic
	LinkMoving   LinkState = "moving"   // the customer is changing over to its official space
	LinkClean    LinkState = "clean"    // only the two routers use the addresses
	LinkUnstated LinkState = "unstated" // nobody has said
)

// Link is the point-to-point subnet that attaches a customer. It may lie inside official space; it is never acted on.
type Link struct {
	Prefix    netip.Prefix
	PE        string // provider edge router
	Interface string // on the PE
	Block     string // the ProtectedBlock that the link was taken from, if any
	State     LinkState
}

// BlockKind says what a protected block is for.
type BlockKind string

// The kinds of protected block.
const (
	BlockLinks          BlockKind = "link-block"
	BlockInfrastructure BlockKind = "infrastructure"
	BlockCustomerEdge   BlockKind = "customer-edge" // loopbacks that terminate BGP, IPsec, GRE
	BlockIXPLAN         BlockKind = "ixp-lan"
	BlockResolver       BlockKind = "resolver"
	BlockController     BlockKind = "controller"
	BlockDetector       BlockKind = "detector"
)

// ProtectedBlock is space in which no rule ever acts.
type ProtectedBlock struct {
	Name     string
	Kind     BlockKind
	Prefixes []netip.Prefix
	Note     string
}

// IsInfrastructure reports whether the block is the network's own space, and not that of customers' equipment.
func (d *ProtectedBlock) IsInfrastructure() bool { return d.Kind != BlockCustomerEdge }

// Validation says how a router is kept from dropping a central controller's rules (RFC 8955 section 6).
type Validation string

// The ways of validation a router may declare.
const (
	ValidationIBGP9117 Validation = "ibgp-9117"                 // RFC 9117
	ValidationDisabled Validation = "disabled-by-import-policy" // the router's import policy skips validation
)

// Router is one BGP session with a neighbour that enforces rules or blackhole routes, or reflects them to those that do. A router that has both has two
// documents, with two addresses.
type Router struct {
	Name           string
	Address        netip.Addr
	Port           uint16 // 0: 179
	ASN            flowspec.ASN
	Group          string // rules name the groups that hear them; of a router that carries upstream: its name
	Families       []flowspec.Family
	Validation     Validation
	Profile        string // e.g. "frr", see bgp/profile; empty only for blackholes, and in old logs: nothing is known of the router
	MaxPrefix      int    // the router's own limit; tidegate uses at most 80 % of it
	RulesPerSecond int    // pacing; 0: unpaced
	PasswordSecret string // name of a secret in each node's file, never the secret itself (RFC 2385)
	TTLSecurity    bool   // RFC 5082
	Multihop       uint8
	Carries        wanted.Kind // 0: FlowSpec rules
	// DiscardIPv4 and DiscardIPv6, of a router that carries RTBH or Upstream, are the next hops that it has a discard route for
	// (RFC 5635 section 3.1). Without one it hears no blackhole of that family.
	DiscardIPv4, DiscardIPv6 netip.Addr
	// AcceptUntested says that the profile may be one without a recorded run.
	AcceptUntested bool
	MaxEntries     int           // room for filter entries (TCAM), of which at most 80 % is used; 0: what the profile says
	HoldTime       time.Duration `level:"3"` // of the BGP session, in whole seconds; 0: the speaker's own
	// Clients is how many routers hear through this one, which is a route reflector; 0: it is none. ClientProfile is that of the
	// weakest of them, and MaxEntries is about that one too.
	Clients       int    `level:"3"`
	ClientProfile string `level:"3"`
	// ExtraMatches are what it can match although its profile says otherwise, by the names of profile.MatchNames.
	ExtraMatches []string `level:"5"`
	// Provider marks a provider's FlowSpec peer. It gets only rules that are offloaded to an Upstream that names it.
	Provider bool `level:"6"`
	// TestPrefixes are unused addresses behind the router, one prefix for each family, on which it may be qualified.
	TestPrefixes []netip.Prefix `level:"6"`
}

// Policy answers signals: those that its selectors and its condition take get its action for its lifetime. An empty
// selector takes all.
type Policy struct {
	Name      string
	Priority  int // higher is asked first; then by name
	Vectors   []attack.Vector
	Customers []CustomerID
	Sources   []string // names of detectors
	Tags      []string // the customer has one of these
	// MinRate, MinPackets and MinConfidence are what the signal must say at least; 0: nothing.
	MinRate       flowspec.BytesPerSecond
	MinPackets    flowspec.PacketsPerSecond
	MinConfidence float64
	// When is a condition in CEL on what ConditionVariables lists; empty: none. It is asked after the selectors, and what
	// has no answer is taken for no.
	When string
	Mode Mode
	// MatchOn names what of the signal narrows the matches; empty: all of it.
	MatchOn        []Hint
	MaxMatches     int // matches for each destination; 0: MaxVariants
	MaxMitigations int // active mitigations of the policy; 0: only the safeguards' limits
	MaxPerHour     int // mitigations that the policy may start within an hour; 0: only the safeguards' limits
	// Aggregate says when many targets are answered by a prefix.
	Aggregate Aggregate
	Quorum    int           // detectors that must report an attack before anything is done; 0 and 1: one
	Action    attack.Action // without a ladder
	// Ladder are the steps, the mildest first: the next one is taken when the attack outlasts one. Empty: Action alone.
	Ladder []Step
	// Quiet is how long a mitigation stays announced after its attack is over; 0: it ends at once.
	Quiet    time.Duration
	Relax    Relax
	Lifetime time.Duration // 0: the safeguards' default
	Groups   []string      // router groups; empty: all
	// MaxCollateral is how much of the customer's wanted traffic the rules may take without a second person, in percent; 0: any.
	MaxCollateral float64 `level:"3"`
	// Require selects only signals whose match spares legitimate traffic; empty: any signal.
	Require Requirement `level:"4"`
	// TrustHints is the confidence from which all hints are used, whatever MatchOn says; 0: never.
	TrustHints float64 `level:"4"`
	// CapacityShare makes the first rate limit follow capacity and baseline. It is the lowest limit, in percent of the capacity.
	CapacityShare float64 `level:"4"`
}

// Safeguards bound what any decision may do. There is at most one, named "default"; without it DefaultSafeguards hold.
type Safeguards struct {
	Name            string
	WidestIPv4      uint8 // shortest permitted prefix length of a target
	WidestIPv6      uint8
	MaxPieces       int // destinations of one mitigation after carving
	MaxMitigations  int // active mitigations in all
	DefaultLifetime time.Duration
	MaxLifetime     time.Duration
	// MaxRemovedLinksPercent is the brake: an apply that removes more of the links than this, or half of the links of
	// one customer or more, or any protected space of a block, must state the number.
	MaxRemovedLinksPercent float64
	// ShortestRTBHIPv4 and ShortestRTBHIPv6 are the least lengths of a blackhole route; 0: 32 and 128. MaxRTBHRoutes is how
	// many of them one mitigation may have; 0: 8.
	ShortestRTBHIPv4, ShortestRTBHIPv6 uint8
	MaxRTBHRoutes                      int
	// ApprovalTimeout is how long something waits for a second person; 0: 15 minutes. A start or a step whose BlastRadius is above
	// ApprovalAddresses awaits one, 0: none does; so does a withdrawal of more than ApprovalWithdrawals active mitigations, 0: none
	// does; and an apply that must state a number of removals above ApprovalRemovals, 0: 100.
	ApprovalTimeout     time.Duration
	ApprovalAddresses   int
	ApprovalWithdrawals int
	ApprovalRemovals    int
	// BreakGlassLifetime is how long a mitigation lives at most for which nobody waited for a second person; 0: 15 minutes.
	BreakGlassLifetime time.Duration
	// CanaryTime is how long one router must accept an unusual match by hand before the others hear it; 0: 30 seconds.
	// CanaryRouter is the one that is the first; empty, or if it does not hear the rule: the first by name.
	CanaryTime   time.Duration
	CanaryRouter string

	// What follows was added later: zero is what held before, no bound.

	Widest        WidestByAction
	MinConfidence ConfidenceByAction
	MaxRules      int // rules of all active mitigations together
	// OperatorShare is the part of each budget, in percent, that is kept for operators: policies start nothing beyond the
	// rest. SourceShare is the part of that rest that what one detector started may fill.
	OperatorShare, SourceShare float64
	// MaxStartsPerMinute bounds what policies start, and the steps that they take, within a minute in all, and
	// MaxStartsPerMinutePerSource by the signals of one detector. MaxRulesPerMinute bounds the rules of these.
	MaxStartsPerMinute, MaxStartsPerMinutePerSource, MaxRulesPerMinute int
	Quarantine                                                         QuarantineThresholds

	// MaxOperatorLifetime takes the place of MaxLifetime for manual mitigations of operators; 0: it does not.
	MaxOperatorLifetime time.Duration `level:"4"`
}

// SameDocument reports whether two documents say the same. An absent list and an empty one are the same.
func SameDocument(a, b Document) bool {
	if a == nil || reflect.TypeOf(a) != reflect.TypeOf(b) {
		return false
	}
	if x, ok := a.(*Safeguards); ok {
		y, _ := b.(*Safeguards)
		return x.Stated() == y.Stated()
	}
	return same(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem())
}

// same is SameDocument for the values of a field.
func same(x, y reflect.Value) bool {
	switch {
	case x.Kind() == reflect.Slice:
		return sameLists(x, y)
	case x.Kind() != reflect.Struct || x.Comparable():
		return x.Equal(y)
	}
	for i := range x.NumField() {
		if !same(x.Field(i), y.Field(i)) {
			return false
		}
	}
	return true
}

// sameLists is same for lists. An apply compares all documents while signals wait, and reflection takes 200 times as long as ==: lists
// that may be long are compared as what they are.
func sameLists(x, y reflect.Value) bool {
	if x.Len() != y.Len() || x.Len() == 0 {
		return x.Len() == y.Len()
	}
	switch list := x.Interface().(type) {
	case []Link:
		return sameList(list, y)
	case []netip.Prefix:
		return sameList(list, y)
	case []CustomerID:
		return sameList(list, y)
	case []string:
		return sameList(list, y)
	}
	for i := range x.Len() {
		if !same(x.Index(i), y.Index(i)) {
			return false
		}
	}
	return true
}

func sameList[T comparable](x []T, y reflect.Value) bool {
	other, ok := y.Interface().([]T)
	return ok && slices.Equal(x, other)
}

// ApproveTimeout is how long something waits for a second person before it lapses.
func (d *Safeguards) ApproveTimeout() time.Duration {
	return cmp.Or(d.ApprovalTimeout, defaultApprovalTimeout)
}

// UnapprovedLifetime is how long a mitigation lives at most for which nobody waited for a second person.
func (d *Safeguards) UnapprovedLifetime() time.Duration {
	return cmp.Or(d.BreakGlassLifetime, defaultBreakGlassLifetime)
}

// UnapprovedRemovals is how many links and prefixes of blocks an apply may remove without a second person, once it has
// stated the number that the brake asks for.
func (d *Safeguards) UnapprovedRemovals() int {
	return cmp.Or(d.ApprovalRemovals, defaultApprovalRemovals)
}

// FloorFor says why a confidence is below what the safeguards ask for before a is done.
func (d *Safeguards) FloorFor(a attack.Action, confidence float64) reason.Reason {
	floor := d.MinConfidence.of(a)
	if confidence >= floor {
		return reason.Reason{}
	}
	return reason.LowConfidence.Textf("the safeguards ask for a confidence of %v (min_confidence) before a policy may %s, the signal %s",
		floor, a.Words().To, StatedConfidence(confidence))
}

// QuarantineFor is how long a detector stays in quarantine that got there by itself.
func (d *Safeguards) QuarantineFor() time.Duration {
	if d.Quarantine.Duration == 0 {
		return DefaultQuarantine
	}
	return d.Quarantine.Duration
}

// Kept is the part of a budget that is kept for operators, rounded down.
func (d *Safeguards) Kept(limit int) int { return int(float64(limit) * d.OperatorShare / 100) }

// ForSource is the part of a budget that what one detector started may fill: a share of what is left to policies, at
// least 1. False: there is no such bound.
func (d *Safeguards) ForSource(limit int) (int, bool) {
	if d.SourceShare == 0 || limit == 0 {
		return 0, false
	}
	return max(1, int(float64(limit-d.Kept(limit))*d.SourceShare/100)), true
}

// MostOfSource returns how many active mitigations what one detector reported may have; false: there is no such bound.
func (d *Safeguards) MostOfSource() (int, bool) { return d.ForSource(d.MaxMitigations) }

// CanaryFor is how long the first router must accept a rule.
func (d *Safeguards) CanaryFor() time.Duration {
	if d.CanaryTime == 0 {
		return defaultCanaryTime
	}
	return d.CanaryTime
}

// LoosenedBy says which bounds of approvals, of those that were set, become wider.
func (d *Safeguards) LoosenedBy(next *Safeguards) []string {
	var why []string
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
			why = append(why, fmt.Sprintf("%s is switched off, it was %d", b.field, b.was))
		case b.now > b.was:
			why = append(why, fmt.Sprintf("%s becomes %d, it was %d", b.field, b.now, b.was))
		}
	}
	if d.ApprovalAddresses == 0 && d.ApprovalWithdrawals == 0 && d.ApprovalRemovals == 0 {
		return why // nobody asked for approvals by safeguards
	}
	if was, now := d.UnapprovedRemovals(), next.UnapprovedRemovals(); now > was {
		why = append(why, fmt.Sprintf("approval_removals becomes %d, it was %d", now, was))
	}
	if was, now := d.UnapprovedLifetime(), next.UnapprovedLifetime(); now > was {
		why = append(why, fmt.Sprintf("break_glass_lifetime becomes %s, it was %s", reason.Span(now), reason.Span(was)))
	}
	return why
}

// Bulk says why a withdrawal of so many mitigations awaits a second person; zero if it does not.
func (d *Safeguards) Bulk(n int) reason.Reason {
	if d.ApprovalWithdrawals == 0 || n <= d.ApprovalWithdrawals {
		return reason.Reason{}
	}
	return Needed([]string{fmt.Sprintf("%s would end, above %d (approval_withdrawals)", format.Plural(n, "active mitigation"), d.ApprovalWithdrawals)})
}

// Sweeping says why an apply that removes so much awaits a second person; zero if it does not.
func (d *Safeguards) Sweeping(removals int) reason.Reason {
	if removals <= d.UnapprovedRemovals() {
		return reason.Reason{}
	}
	return Needed([]string{fmt.Sprintf("%s of links, protected space and router groups, above %d (approval_removals)", format.Plural(removals, "removal"), d.UnapprovedRemovals())})
}

// ShortestRTBH returns the least length that the prefix of a blackhole route of family f may have.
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

// RTBHRoutes returns how many blackhole routes one mitigation may have.
func (d *Safeguards) RTBHRoutes() int {
	if d.MaxRTBHRoutes == 0 {
		return defaultMaxRTBHRoutes
	}
	return d.MaxRTBHRoutes
}

// Stated returns the safeguards with what they leave to the default written out.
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
