package lifecycle

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// StartRequest starts a manual mitigation, which applies Action to the packets that are sent to
// Targets and satisfy Match.
type StartRequest struct {
	Targets []netip.Prefix // required
	// Match must not contain a destination. A match without components selects every packet to the
	// targets.
	Match  flowspec.Match
	Action attack.Action
	// Lifetime is how long the mitigation runs. Zero selects the default from the safeguards.
	Lifetime time.Duration
	Groups   []string
	// BreakGlass bypasses a required approval. It does not bypass protected space, budgets or the
	// safety check that each node's BGP speaker applies before it announces a route.
	BreakGlass bool
	// AtOnce is the user's reason for sending the rules to all routers at once. If it is empty, a
	// mitigation with an unusual match (see Unusual) first goes to a single canary router.
	AtOnce string
	// Vector, if set, selects the policy for that attack vector, which supplies the defaults for
	// the match, action, groups and lifetime. Components of Match override those of the vector.
	Vector attack.Vector `level:"3"`
	// The field Others holds matches in addition to Match. It cannot be combined with Vector.
	Others []flowspec.Match `level:"5"`
}

// IsRequest marks the type as a request.
func (*StartRequest) IsRequest() {}

// CustomerSource returns the Source of the mitigations that the customer starts itself.
func CustomerSource(id inventory.CustomerID) string { return record.CustomerSourcePrefix + string(id) }

// CheckCustomerAction returns a refusal unless the action is a discard, a rate limit or a blackhole
// in the operator's own network.
func CheckCustomerAction(a attack.Action) reason.Reason {
	switch a.Kind {
	case attack.Discard, attack.RateLimit, attack.RateLimitPackets:
		return reason.Reason{}
	case attack.RTBH:
		if a.Upstreams == "" {
			return reason.Reason{}
		}
	case attack.Redirect, attack.RedirectIP, attack.Mark:
	}
	return reason.SelfService.Textf("a customer may request discard, rate and rtbh, not %s: ask the operator", a.Words().Noun)
}

// CheckMaxLifetime returns the reason for refusing the lifetime d, or the zero Reason if the
// safeguards permit it.
func CheckMaxLifetime(d time.Duration, sg *inventory.Safeguards, operator bool) reason.Reason {
	limit, field := draft.MaxLifetime(sg, operator), "max_lifetime"
	if d <= limit {
		return reason.Reason{}
	}
	if operator {
		field = "max_operator_lifetime"
	}
	return reason.LifetimeTooLong.Textf("a lifetime of %s is above the maximum of %s: request a shorter lifetime and extend it later, or raise %s in the Safeguards document",
		reason.Span(d.Round(time.Second)), reason.Span(limit), field)
}

// MaxOrderedMatches limits the matches in a StartRequest. It allows for all matches of a detector's
// proposal, each split in two.
const MaxOrderedMatches = 2 * attack.MaxProposed

// ValidateMatches validates a StartRequest, and returns its matches sorted and without duplicates.
func ValidateMatches(r *StartRequest) ([]flowspec.Match, []reason.Violation) {
	first, found := ValidateStart(r)
	matches := []flowspec.Match{first}
	if len(found) > 0 || len(r.Others) == 0 {
		return matches, found
	}
	var vs decision.Violations
	takesAll := func(m flowspec.Match) bool { return len(m.Components) == 0 }
	switch {
	case r.Vector != "":
		vs.Add("match", "leave the vector out, or write one match", "a vector cannot be combined with several matches")
	case len(r.Others) >= MaxOrderedMatches:
		vs.Add("match", fmt.Sprintf("specify at most %d matches", MaxOrderedMatches), "there are too many matches")
	case takesAll(r.Match) || slices.ContainsFunc(r.Others, takesAll):
		vs.Add("match", "remove the empty match or the trailing semicolon", "one of the matches is empty and would match every packet")
	}
	if len(vs) > 0 {
		return matches, vs
	}
	one := *r
	for _, m := range r.Others {
		one.Match = m
		checked, found := ValidateStart(&one)
		if len(found) > 0 {
			return matches, found
		}
		matches = append(matches, checked)
	}
	slices.SortFunc(matches, flowspec.Compare)
	return slices.CompactFunc(matches, flowspec.Match.Equal), nil
}

// Matches returns all matches of the request: the field Match, followed by those in the field
// Others.
func (r *StartRequest) Matches() []flowspec.Match {
	return append([]flowspec.Match{r.Match}, r.Others...)
}

// CanaryMatch returns the match that determines whether the mitigation starts with a canary trial
// at one router.
func (r *StartRequest) CanaryMatch() *flowspec.Match { return CanaryMatch(r.Matches()) }

// CanaryMatch returns the first match that needs a canary trial, or the first match if none does.
func CanaryMatch(matches []flowspec.Match) *flowspec.Match {
	i := slices.IndexFunc(matches, func(m flowspec.Match) bool { return UnusualComponents(&m) != "" })
	return &matches[max(i, 0)]
}

// ReplacedID returns the ID of the mitigation that a manual draft replaces, or 0 if there is none.
func ReplacedID(p *draft.Draft) record.MitigationID {
	if len(p.Replaced) == 0 {
		return 0
	}
	return p.Replaced[0].ID
}

// DraftFromRequest builds the draft for a manual request, without checking budgets or other active
// mitigations. old is the mitigation that it replaces, or nil.
func DraftFromRequest(s *policy.State, r *StartRequest, variants []flowspec.Match, old *record.Mitigation, e policy.Entry) (*draft.Draft, reason.Reason) {
	sg := s.Safeguards()
	p := &draft.Draft{
		Origin: record.FromOperator, Targets: space.Outermost(r.Targets), Variants: variants, Action: r.Action, Vector: r.Vector,
		Groups: space.SortedSet(r.Groups, strings.Compare), Lifetime: r.Lifetime, Reason: reason.Reason{Code: reason.Started, Text: e.Reason},
	}
	if refusal := p.WidenForDiversion(s); refusal.Code != "" {
		return nil, refusal
	}
	if p.Lifetime == 0 {
		p.Lifetime = sg.DefaultLifetime
	}
	id, scoped := e.By.Scope()
	if reason := CheckMaxLifetime(p.Lifetime, sg, !scoped); reason.Code != "" {
		return nil, reason
	}
	if scoped {
		p.Source = CustomerSource(id)
	}
	var refusal reason.Reason
	p.Customer, refusal = draft.CustomerOf(s, p.Targets, sg)
	if refusal.Code != "" {
		return nil, refusal
	}
	refusal = p.Customer.RefusesAll()
	if refusal.Code != "" {
		return nil, refusal
	}
	p.Cut, refusal = draft.CutTarget(s, p.Customer.ID, p.Targets, sg)
	if refusal.Code != "" {
		return nil, refusal
	}
	if old != nil {
		p.Replaced = []*record.Mitigation{old}
		if draft.RequestsTrafficClass(p.Action) {
			p.OriginalMatches = draft.KnownAttackMatches(old)
		}
	}
	for _, m := range variants {
		if text := m.Conflict(); text != "" {
			return nil, reason.Reason{Code: reason.Contradiction, Text: text}
		}
	}
	switch {
	case r.Vector != "":
		refusal = applyPolicyDefaults(p, s, r, &variants[0], scoped)
		if refusal.Code != "" {
			return nil, refusal
		}
	case p.Action.Scrubber != "" && len(variants[0].Components) == 0:
	case p.Action.RouteKind() == wanted.RTBH:
		p.Notes = []string{draft.BlackholeNote}
	case p.Action.RouteKind() == wanted.FlowSpec && len(variants) == 1:
		// Several matches usually come from a vector, and then include one for fragments.
		p.Notes = matchNotes(&variants[0])
	}
	// This must follow applyPolicyDefaults, which may choose the action.
	p.ReplacedRules = p.ExclusiveRules(s, p.Replaced)
	p.Notes = append(p.Notes, draft.UnownedSpaceNotes(s, p.Targets)...)
	refusal = p.MakeEnforceable(s)
	if refusal.Code != "" {
		return nil, refusal
	}
	refusal = p.PrepareManualScrubbing(s, old, e)
	if refusal.Code != "" {
		return nil, refusal
	}
	return p, reason.Reason{}
}

// ValidateStart validates a StartRequest, ignoring the field Others, and returns the field Match in
// canonical form with the address family set.
func ValidateStart(r *StartRequest) (flowspec.Match, []reason.Violation) {
	var vs decision.Violations
	vs.CheckTargets(r.Targets)
	family := flowspec.Family(0)
	if len(r.Targets) > 0 && r.Targets[0].IsValid() {
		family = space.FamilyOf(r.Targets[0])
	}
	if r.Vector != "" && !r.Vector.Known() {
		vs.Add("vector", attack.VectorFix("write", r.Vector), "%q is not a known vector", inventory.Clip(string(r.Vector)))
	}
	if r.Vector == "" || r.Action != (attack.Action{}) {
		// With a vector and no action, the policy for the vector supplies the action.
		vs.CheckAction(r.Action, family)
	}
	vs.CheckLifetime(r.Lifetime, true)
	m := r.Match
	if len(vs) > 0 {
		return m, vs
	}
	f := family
	if len(m.Components) > 0 && r.Action.Kind == attack.RTBH {
		consequence := "a blackhole route discards every packet to its destination"
		if r.Action.Divert {
			consequence = "a diversion applies to every packet to its prefix"
		} else if !r.Action.GivesUp() {
			consequence = "the provider discards the packets of its class"
		}
		vs.Add("match", "leave the match out, or discard with a FlowSpec rule", "%s, regardless of the match %q", consequence, m.String())
		return m, vs
	}
	if len(r.Groups) > 0 && r.Action.RouteKind() == wanted.Upstream {
		vs.Add("groups", "leave groups out", "the Upstream document determines which routers are used")
		return m, vs
	}
	if len(m.Components) == 0 {
		return flowspec.Match{Family: f}, vs
	}
	if dst, has := m.Component(flowspec.DestinationPrefix); has {
		vs.Add("match", "move the destination to the targets", "the match must not contain a destination, but has %q", dst.String())
		return m, vs
	}
	if m.Family != f {
		vs.Add("match", fmt.Sprintf("write an %s match", f), "the match is %s, but %s is %s", m.Family, r.Targets[0], f)
		return m, vs
	}
	protocols, _ := protocolsOf(&m)
	onlyICMPv4 := slices.Contains(protocols, 1) && !slices.Contains(protocols, 58)
	if r.Vector == "" && f == flowspec.IPv6 && onlyICMPv4 {
		vs.Add("match", "write proto icmpv6", "proto icmp is ICMP for IPv4, but %s is IPv6", r.Targets[0])
		return m, vs
	}
	// Equivalent matches must yield equal rules. The method Canonical returns a copy, so the
	// request is not modified.
	m = m.Canonical()
	if err := flowspec.CheckSafe(m); err != nil {
		vs.Add("match", "", "%v", err) // The error already includes the remedy.
		return m, vs
	}
	own, err := flowspec.NewMatch(f, m.Components...)
	if err != nil {
		vs.Add("match", "", "%v", err)
	}
	return own, vs
}

// IdenticalTo reports whether m is a manual mitigation with exactly the effect of p. A customer's
// mitigation never counts as identical to an operator's draft, because the customer could withdraw
// it.
func IdenticalTo(p *draft.Draft, m *record.Mitigation) bool {
	if m.Origin != record.FromOperator || m.Precedence() < p.Precedence() || m.Suspended() {
		return false
	}
	sameAction := m.Diversion.Scrubber == p.Action.Scrubber && m.Action == p.Action
	// Each victim in a diverted prefix has its own mitigation, so the route stays until the last ends.
	sameVictims := !p.Action.Divert || slices.Equal(m.Reported, draft.MergeReported(nil, p.Reported))
	if !sameAction || !sameVictims || !slices.Equal(m.Groups, p.Groups) {
		return false
	}
	sameAddresses := slices.Equal(space.Fewest(m.Targets), space.Fewest(p.Targets)) &&
		slices.Equal(space.Fewest(m.Cut.Pieces), space.Fewest(p.Cut.Pieces))
	return sameAddresses && slices.EqualFunc(m.Variants, p.Variants, flowspec.Match.Equal) &&
		slices.EqualFunc(m.Services, p.Services, attack.Service.Equal)
}

// matchNotes returns a warning about a likely surprise in a manually written match, or nil if there
// is none.
func matchNotes(m *flowspec.Match) []string {
	if len(m.Components) == 0 {
		return []string{"every packet to the destinations is taken, whatever its protocol: also path MTU discovery, " +
			"and the answers to connections that the customer opened itself"}
	}
	if protocols, _ := protocolsOf(m); m.Family == flowspec.IPv4 && slices.Equal(protocols, []uint8{58}) {
		return []string{"caution: proto icmpv6 does not match the ICMP of an IPv4 target; write proto icmp"}
	}
	if slices.ContainsFunc([]flowspec.ComponentType{flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort}, func(t flowspec.ComponentType) bool {
		return attack.HasPortZero(m.Takes(t))
	}) {
		return []string{"caution: flow records show non-initial fragments as port 0, but no port matches them; start another mitigation with frag is-fragment"}
	}
	if _, has := m.Component(flowspec.Fragment); !has && draft.NeedsTransportHeader(m) {
		return []string{"non-initial fragments carry no ports, flags or ICMP type and pass unfiltered"}
	}
	return nil
}

// CheckStart validates a StartRequest without reference to the State, as Decide does.
func CheckStart(r *StartRequest) []reason.Violation {
	_, vs := ValidateMatches(r)
	return vs
}
