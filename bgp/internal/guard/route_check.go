package guard

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Refusal is the reason why a route is not sent, as a stable code and a text for operators.
type Refusal struct {
	Code wanted.RefusalCode
	Text string
}

// CheckedRoute is a route with the result of the speaker's safety checks: either its encoding,
// which may be sent, or a refusal. It is immutable once a plan refers to it.
type CheckedRoute struct {
	// Route is a copy, so that a long-lived CheckedRoute does not keep an old Set in memory.
	Route wanted.Route
	// Refusal is nil if the route passed the checks, in which case nlri, dst and actions are valid.
	Refusal *Refusal

	Dst netip.Prefix
	// NLRI holds the encoded components of a FlowSpec rule without the length field, or the whole
	// NLRI of an RTBH or Upstream route.
	NLRI    []byte
	Actions session.Actions
	// Tags holds the communities of the services that an Upstream route requests.
	Tags []community.Community
	// RefusedAt holds the refusals of an Upstream route at individual routers, keyed by router
	// name.
	RefusedAt map[string]*Refusal
	Path      *session.Path // set by planner.prepareRoute
}

// Family returns the address family of the route.
func (j *CheckedRoute) Family() flowspec.Family { return j.Route.Rule.Match.Family }

// SameAttributes reports whether j and o have the same MED and communities, so that a router that
// has one of them needs no UPDATE for the other.
func (j *CheckedRoute) SameAttributes(o *CheckedRoute) bool {
	return j.Route.MED == o.Route.MED && j.SameCommunities(o)
}

// SameCommunities reports whether j and o have the same actions and upstream tags.
func (j *CheckedRoute) SameCommunities(o *CheckedRoute) bool {
	return j.Actions == o.Actions && slices.Equal(j.Tags, o.Tags)
}

// CheckRoute runs all checks that precede sending r: it encodes the route, decodes it again,
// compares the result, checks that the encoding is safe for routers, and applies the guard. Any
// failure, including a panic, refuses this route and no other.
func CheckRoute(g *Guard, r *wanted.Route) (j *CheckedRoute) {
	j = &CheckedRoute{Route: *r}
	defer func() {
		if v := recover(); v != nil {
			j = &CheckedRoute{Route: *r, Refusal: NewRefusal(wanted.RefusedInternal, "internal error in the safety check: %v", v)}
		}
	}()
	j.Refusal = j.encodeAndCheck(g)
	return j
}

func (j *CheckedRoute) encodeAndCheck(g *Guard) *Refusal {
	switch j.Route.Kind {
	case wanted.FlowSpec:
		return j.encodeAndCheckFlowSpec(g)
	case wanted.RTBH, wanted.Upstream:
		return j.encodeAndCheckUnicast(g)
	default:
		return NewRefusal(wanted.RefusedKind, "unknown route kind %d", j.Route.Kind)
	}
}

func (j *CheckedRoute) encodeAndCheckFlowSpec(g *Guard) *Refusal {
	want := j.Route.Rule
	if !slices.ContainsFunc(want.Actions, hasEffect) {
		return NewRefusal(wanted.RefusedNoAction, "the rule has no effective action, so it would accept traffic; "+
			"accept rules are never announced")
	}
	var err error
	if j.NLRI, err = flowspec.AppendComponents(nil, want.Match); err != nil {
		return NewRefusal(wanted.RefusedEncoding, "%v", err)
	}
	if len(j.NLRI) == 0 || len(j.NLRI) > flowspec.MaxNLRILength {
		return NewRefusal(wanted.RefusedEncoding, "the encoded rule has an invalid length of %d bytes", len(j.NLRI))
	}
	if key := j.Route.Key; len(key) == 0 || key[0] != byte(j.Family()) || string(key[1:]) != string(j.NLRI) {
		return NewRefusal(wanted.RefusedKey, "route key %s does not match the encoded NLRI %x", key, j.NLRI)
	}
	wire, err := flowspec.DecodeComponents(j.Family(), j.NLRI)
	if err != nil {
		return NewRefusal(wanted.RefusedRoundTrip, "cannot decode the encoded NLRI: %v", err)
	}
	if !wire.Equal(want.Match) {
		return NewRefusal(wanted.RefusedRoundTrip, "the encoded NLRI decodes to a different match, %q", wire)
	}
	if err := flowspec.CheckSafe(wire); err != nil {
		return NewRefusal(wanted.RefusedUnsafe, "%v", err)
	}
	if no := j.encodeActions(want); no != nil {
		return no
	}
	if no := g.Check(wanted.FlowSpec, wire, nil); no != nil {
		return no
	}
	j.Dst, _ = singleDestination(wire)
	return nil
}

// hasEffect reports whether the action affects a packet. A traffic-action without the sample bit
// only controls the evaluation of further rules, so a rule with no other action accepts the packet.
func hasEffect(a flowspec.Action) bool { return a.Type != flowspec.TrafficAction || a.Sample }

// encodeActions encodes the actions of rule into j.actions, and verifies that each one decodes to
// the same action. It refuses a rule whose actions conflict.
func (j *CheckedRoute) encodeActions(rule flowspec.Rule) *Refusal {
	switch err := rule.Validate(); {
	case errors.Is(err, flowspec.ErrInterfering):
		return NewRefusal(wanted.RefusedInterfering, "%v", err)
	case err != nil:
		return NewRefusal(wanted.RefusedEncoding, "%v", err)
	}
	var eight, twenty []byte
	for _, a := range rule.Actions {
		b, err := flowspec.AppendCommunity(nil, a)
		if err != nil {
			return NewRefusal(wanted.RefusedEncoding, "%v", err)
		}
		got, err := decodeActionCommunity(a.Attribute(), b)
		if err != nil {
			return NewRefusal(wanted.RefusedRoundTrip, "cannot decode action %s from its encoding %x: %v", a, b, err)
		}
		// The informational ASN has only two octets on the wire (RFC 8955 section 7.1).
		a.ASN &= 0xffff
		if got != a {
			return NewRefusal(wanted.RefusedRoundTrip, "the encoding of action %s decodes to a different action, %s", a, got)
		}
		if a.Attribute() == flowspec.AttrIPv6ExtendedCommunities {
			twenty = append(twenty, b...)
		} else {
			eight = append(eight, b...)
		}
	}
	j.Actions = session.Actions{Extended: string(eight), IPv6Extended: string(twenty)}
	return nil
}

// decodeActionCommunity decodes b, one extended community of the given path attribute type, as a
// FlowSpec action. It returns an error if b is not a known action.
func decodeActionCommunity(attribute uint8, b []byte) (flowspec.Action, error) {
	var a flowspec.Action
	var known bool
	var err error
	switch {
	case attribute == flowspec.AttrExtendedCommunities && len(b) == 8:
		a, known, err = flowspec.DecodeCommunity([8]byte(b))
	case attribute == flowspec.AttrIPv6ExtendedCommunities && len(b) == 20:
		a, known, err = flowspec.DecodeCommunity6([20]byte(b))
	default:
		return a, fmt.Errorf("%d bytes in path attribute %d: %w", len(b), attribute, errNotAnAction)
	}
	if err == nil && !known {
		err = errNotAnAction
	}
	return a, err
}

// errNotAnAction is wrapped by the errors for extended communities that are not FlowSpec actions.
var errNotAnAction = errors.New("extended community is not a FlowSpec action")

// ReuseCheckResultFor applies the earlier check result j to r. It returns j itself if the route is
// unchanged, an updated copy if only fields that do not affect the checks differ, and nil if r must
// be checked again. The guard must be the one with which j was checked.
func (j *CheckedRoute) ReuseCheckResultFor(r *wanted.Route) *CheckedRoute {
	o := &j.Route
	if o.Key != r.Key || o.Kind != r.Kind || !sameRule(&o.Rule, &r.Rule) || !slices.Equal(o.Upstreams, r.Upstreams) {
		return nil
	}
	if r.Kind == wanted.Upstream && !slices.Equal(o.Groups, r.Groups) {
		// The groups of an Upstream route are its routers, and the guard checks it for each router.
		return nil
	}
	if o.MED == r.MED && o.NotAfter == r.NotAfter && o.Urgency == r.Urgency && slices.Equal(o.Groups, r.Groups) {
		return j
	}
	c := *j
	c.Route = *r
	if o.MED != r.MED || o.IsTest() != r.IsTest() {
		c.Path = nil
	}
	return &c
}

// sameRule is equivalent to Rule.Equal, but is faster for two copies of a rule that share their
// Components slice.
func sameRule(a, b *flowspec.Rule) bool {
	x, y := a.Match.Components, b.Match.Components
	sharedComponents := len(x) > 0 && len(x) == len(y) && &x[0] == &y[0]
	if sharedComponents && a.Match.Family == b.Match.Family {
		return slices.Equal(a.Actions, b.Actions)
	}
	return a.Equal(*b)
}

// ValidateRouters returns an error that wraps ErrInvalidSet if a router has no name or invalid
// settings, or if two routers have the same name or the same address and port.
func ValidateRouters(routers []wanted.Router) error {
	names := make(map[string]bool, len(routers))
	ends := make(map[netip.AddrPort]bool, len(routers))
	for i := range routers {
		r := &routers[i]
		end := netip.AddrPortFrom(r.Address, PortOf(r))
		switch {
		case r.Name == "":
			return fmt.Errorf("cannot use router %d: no name: %w", i, ErrInvalidSet)
		case names[r.Name]:
			return fmt.Errorf("cannot use router %q: duplicate name: %w", r.Name, ErrInvalidSet)
		case ends[end]:
			return fmt.Errorf("cannot use router %q: another router has the address %q: %w", r.Name, end, ErrInvalidSet)
		}
		if err := validateRouter(r); err != nil {
			return err
		}
		names[r.Name], ends[end] = true, true
	}
	return nil
}

func validateRouter(r *wanted.Router) error {
	switch {
	case !r.Address.IsValid() || r.Address.IsUnspecified() || r.Address.Is4In6():
		return fmt.Errorf("cannot use router %q: invalid address %q: %w", r.Name, r.Address, ErrInvalidSet)
	case r.ASN == 0:
		return fmt.Errorf("cannot use router %q: ASN is 0: %w", r.Name, ErrInvalidSet)
	case r.Carries != wanted.FlowSpec && r.Carries != wanted.RTBH && r.Carries != wanted.Upstream:
		return fmt.Errorf("cannot use router %q: unknown route kind %d: %w", r.Name, r.Carries, ErrInvalidSet)
	case r.TTLSecurity && r.Multihop > 1:
		return fmt.Errorf("cannot use router %q: TTL security and multihop cannot be combined: %w", r.Name, ErrInvalidSet)
	case r.HoldTime != 0 && IsInvalidHoldTime(r.HoldTime):
		return fmt.Errorf("cannot use router %q: invalid hold time %s: %w", r.Name, r.HoldTime, ErrInvalidSet)
	case r.MaxRoutes < 0 || r.RulesPerSecond < 0:
		return fmt.Errorf("cannot use router %q: its route limit or rate limit is negative: %w", r.Name, ErrInvalidSet)
	}
	return validateDiscardNextHops(r)
}

// PortOf returns the TCP port of r, which defaults to 179 (RFC 4271 section 8).
func PortOf(r *wanted.Router) uint16 { return cmp.Or(r.Port, 179) }

// IsInvalidHoldTime reports whether t cannot be a BGP hold time, which is a whole number of seconds
// from 3 to 65535.
func IsInvalidHoldTime(t time.Duration) bool {
	return t < 3*time.Second || t > 65535*time.Second || t%time.Second != 0
}
