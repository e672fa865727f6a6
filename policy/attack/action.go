package attack

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
)

// ActionKind specifies what a mitigation does to the traffic that it matches. The values are stored
// in the raft log, so new ones are appended and none is reused. Their order has no meaning; see
// Action.Severity.
type ActionKind uint8

// The kinds of action.
const (
	RateLimit        ActionKind = 1 // RFC 8955 section 7.1
	Discard          ActionKind = 2 // a rate of 0
	RateLimitPackets ActionKind = 3 // RFC 8955 section 7.2
	// Redirect redirects to a VRF (RFC 8955 section 7.4, RFC 8956 section 6.1).
	Redirect ActionKind = 4
	// RedirectIP redirects to an IP address (draft-ietf-idr-flowspec-redirect-ip).
	RedirectIP ActionKind = 5
	Mark       ActionKind = 6 // RFC 8955 section 7.5
	// RTBH is a destination-based remotely triggered blackhole (RFC 5635 section 3, RFC 7999).
	RTBH ActionKind = 7
)

// Action describes what a mitigation does: one main action, selected by Kind, and optional
// modifiers. Fields that do not apply to the kind are zero, so two actions are the same exactly if
// they are ==.
//
// If several actions are requested for one rule, the most severe one wins. In ascending order they
// are: copy, mark, packet rate limit, byte rate limit, discard, redirect and blackhole. Copying and
// marking withhold nothing from the target, a rate limit withholds the excess, and a discard
// withholds all matched traffic. A redirect also withholds all of it, but returns the clean part.
// It ranks above a discard because it is the later escalation step, and its scrubber must see the
// packets. A blackhole gives up the address entirely.
type Action struct {
	Kind ActionKind
	// Rate and Packets are the limits for RateLimit and RateLimitPackets. Each applies per router
	// to the whole mitigation, whose rules share it.
	Rate    flowspec.BytesPerSecond
	Packets flowspec.PacketsPerSecond
	// Target is the import route target of the VRF. It applies only to Redirect.
	Target  flowspec.RouteTarget
	Address netip.Addr // destination of a RedirectIP
	// Copy applies only to RedirectIP. If it is true, a copy is sent to Address and the original
	// packet is forwarded normally.
	Copy bool
	DSCP uint8 // Mark only, 0 to 63
	// Sample makes routers also sample and log matching packets. Continue makes them also evaluate
	// later rules. These are the S and T bits of the traffic-action (RFC 8955 section 7.3). A
	// blackhole allows neither, and an action that removes all packets does not allow Continue.
	Sample, Continue bool
	// Upstreams applies only to RTBH. It names the providers that are asked to discard the traffic,
	// or packet classes from their Upstream documents. The names are sorted and separated by
	// commas, as in "transit-a,transit-b" or "transit-a/ntp". If it is empty, the blackhole is
	// installed on the operator's own routers.
	Upstreams string `level:"3"`
	// Scrubber is the name of a Scrubber document. In policies and requests, Kind is then Redirect
	// and no target is set. In an active mitigation, the kind and target are those of the document.
	Scrubber string `level:"4"`
	// Divert applies only if Upstreams names one scrubbing centre. The route then asks that centre
	// to attract and clean the traffic of a whole prefix, and no router discards anything.
	Divert bool `level:"8"`
}

// Scrub returns the action that redirects traffic to the named scrubber.
func Scrub(name string) Action { return Action{Kind: Redirect, Scrubber: name} }

// Stated returns the action in the form that policies and requests use. For a scrubber, it removes
// the kind and target that were resolved from the Scrubber document.
func (a Action) Stated() Action {
	if a.Scrubber != "" {
		a.Kind = Redirect
		a.Target = flowspec.RouteTarget{}
		a.Address = netip.Addr{}
	}
	return a
}

// SparesServices reports whether the action exempts the customer's declared services. This is the
// case if it withholds all matched traffic, unless it redirects to a named scrubber, which returns
// the clean traffic.
func (a Action) SparesServices() bool { return a.Holds() == HoldAll && a.Scrubber == "" }

// Upstream returns the names in Upstreams. It returns nil if the action involves only the
// operator's own routers.
func (a Action) Upstream() []string {
	if a.Upstreams == "" {
		return nil
	}
	return strings.Split(a.Upstreams, ",")
}

// AskUpstream returns the action that asks the named providers to discard the traffic.
func AskUpstream(names ...string) Action {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return Action{Kind: RTBH, Upstreams: strings.Join(names, ",")}
}

// GivesUp reports whether the targets lose all their traffic. This is true for a blackhole, unless
// it only asks providers to discard particular classes of packets. It is false for a diversion.
func (a Action) GivesUp() bool {
	return a.Kind == RTBH && !a.Divert && (a.Upstreams == "" || slices.ContainsFunc(a.Upstream(), func(name string) bool { return !strings.Contains(name, "/") }))
}

// Diverts reports whether the action sends traffic elsewhere, by a redirect or into a blackhole.
func (a Action) Diverts() bool { return a.Holds() == HoldAll && a.Kind != Discard }

// RouteKind returns the kind of route that announces the action: a FlowSpec rule, a blackhole route
// for the operator's own routers, or a blackhole route for providers.
func (a Action) RouteKind() wanted.Kind {
	switch {
	case a.Kind != RTBH:
		return wanted.FlowSpec
	case a.Upstreams != "":
		return wanted.Upstream
	}
	return wanted.RTBH
}

// RouteWord returns the noun for one of the routes that announce the action.
func (a Action) RouteWord() string {
	switch {
	case a.Divert:
		return "diversion route"
	case a.Kind == RTBH:
		return "blackhole route"
	}
	return "rule"
}

// Severity returns a rank that is higher for more severe actions. Different kinds have different
// ranks. Copies and upstream blackholes also have ranks of their own.
func (a Action) Severity() uint8 {
	switch a.Kind {
	case RedirectIP:
		if a.Copy {
			return 1
		}
		return 6
	case Mark:
		return 2
	case RateLimitPackets:
		return 3
	case RateLimit:
		return 4
	case Discard:
		return 5
	case Redirect:
		return 7
	case RTBH:
		if a.Upstreams != "" {
			return 9
		}
		return 8
	}
	return 0
}

// Hold specifies how much of the matched traffic an action withholds from its destination.
type Hold uint8

// The amounts of traffic that an action can withhold.
const (
	HoldNothing Hold = iota // copy and mark
	HoldSome                // traffic above a rate limit
	HoldAll                 // discard, redirect, blackhole
)

// Holds returns how much of the matched traffic the action withholds from the target.
func (a Action) Holds() Hold {
	switch a.Kind {
	case RateLimit, RateLimitPackets:
		return HoldSome
	case Mark:
		return HoldNothing
	case RedirectIP:
		if a.Copy {
			return HoldNothing
		}
	case Discard, Redirect, RTBH:
	}
	return HoldAll
}

// Words holds the grammatical forms of an action's name for messages. For a rate limit, the fields
// are:
//   - Noun: "rate limit"
//   - To, the infinitive: "limit the rate"
//   - It, the third person: "limits the rate"
//   - ItTo, the third person before an object: "limits the rate of"
type Words struct{ Noun, To, It, ItTo string }

// Words returns the grammatical forms of the action's name.
func (a Action) Words() Words {
	switch a.Kind {
	case RateLimit, RateLimitPackets:
		return Words{"rate limit", "limit the rate", "limits the rate", "limits the rate of"}
	case Discard:
		return Words{"discard", "discard", "discards", "discards"}
	case Mark:
		return Words{"mark", "mark", "marks", "marks"}
	case RTBH:
		if a.Divert {
			return Words{"diversion", "divert", "diverts", "diverts"}
		}
		if a.Upstreams != "" {
			return Words{"upstream blackhole", "have the provider discard", "has the provider discard", "has the provider discard"}
		}
		return Words{"blackhole", "blackhole", "blackholes", "blackholes"}
	case Redirect:
	case RedirectIP:
		if a.Copy {
			return Words{"copy", "copy", "copies", "copies"}
		}
	}
	return Words{"redirect", "redirect", "redirects", "redirects"}
}

// Wire returns the FlowSpec actions of a rule that implements the action, in ascending order of
// type. It returns none for a blackhole, which is not a FlowSpec rule.
//
// A rate limit is divided by the argument parts, because each rule is a separate policer on every
// router. The share is rounded down, so that the shares together never exceed the rate. If a share
// is below 1 byte or packet per second, Wire returns a reason instead.
func (a Action) Wire(parts float64) ([]flowspec.Action, reason.Reason) {
	var main flowspec.Action
	switch a.Kind {
	case RateLimit:
		main = flowspec.Action{Type: flowspec.TrafficRateBytes, Rate: ShareOf(float64(a.Rate), parts)}
		if main.Rate < 1 {
			return nil, rateTooLowRefusal("byte", float64(a.Rate), parts)
		}
	case RateLimitPackets:
		main = flowspec.Action{Type: flowspec.TrafficRatePackets, Rate: ShareOf(float64(a.Packets), parts)}
		if main.Rate < 1 {
			return nil, rateTooLowRefusal("packet", float64(a.Packets), parts)
		}
	case Discard:
		main = flowspec.Discard()
	case Redirect:
		main = flowspec.Action{Type: flowspec.RTRedirect, Target: a.Target}
	case RedirectIP:
		main = flowspec.Action{Type: flowspec.RedirectToIP, Address: a.Address, Copy: a.Copy}
	case Mark:
		main = flowspec.Action{Type: flowspec.TrafficMarking, DSCP: a.DSCP}
	case RTBH:
		return nil, reason.Reason{}
	}
	if !a.Sample && !a.Continue {
		return []flowspec.Action{main}, reason.Reason{}
	}
	also := flowspec.Action{Type: flowspec.TrafficAction, Sample: a.Sample, Continue: a.Continue}
	if main.Type < also.Type {
		return []flowspec.Action{main, also}, reason.Reason{}
	}
	return []flowspec.Action{also, main}, reason.Reason{}
}

func rateTooLowRefusal(unit string, rate, parts float64) reason.Reason {
	n := int(math.Ceil(parts))
	return reason.RateTooLow.Textf("%v %ss/s shared by %s is below 1 %s/s for each, "+
		"which a router may take for discard: raise the rate to at least %d %ss/s", rate, unit, format.Plural(n, "rule"), unit, n, unit)
}

// ShareOf returns total divided by parts, rounded down to a float32, which is the wire format of a
// rate (RFC 8955 sections 7.1 and 7.2).
func ShareOf(total, parts float64) float32 {
	exact := total / parts
	share := float32(exact)
	if float64(share) > exact {
		share = math.Nextafter32(share, 0)
	}
	return share
}

const missingActionFix = "write discard: true, a rate such as 10Mbps or 5kpps, redirect, redirect_ip, mark, rtbh: true, or upstream or scrubber with a name"

// Check validates the action for targets of the address family f, which is 0 if it is not known
// yet. The field names in the violations are relative to the action.
func (a Action) Check(f flowspec.Family) []reason.Violation {
	var out []reason.Violation
	switch a.Kind {
	case RateLimit:
		out = checkRate(float64(a.Rate), "byte", "10Mbps")
	case RateLimitPackets:
		out = checkRate(float64(a.Packets), "packet", "5kpps")
	case Discard:
	case RTBH:
		out = a.checkUpstreams()
	case Redirect:
		if a.Scrubber == "" {
			out = checkRedirect(a.Target, f)
		}
	case RedirectIP:
		out = a.checkRedirectIP(f)
	case Mark:
		if a.DSCP > maxDSCP {
			out = newViolations("mark", fmt.Sprintf("DSCP %d is above %d", a.DSCP, maxDSCP), "write a DSCP from 0 to 63, or a name such as ef, cs1 or af31")
		}
	default:
		return newViolations("", "the action is missing", missingActionFix)
	}
	if field := a.fieldOfOtherKind(); field != "" {
		out = append(out, newViolations(field, fmt.Sprintf("action %s cannot be combined with %s", a.Words().Noun, field),
			"remove one of the two actions")...)
	}
	return append(out, a.checkModifiers()...)
}

func newViolations(field, problem, fix string) []reason.Violation {
	return []reason.Violation{{Field: field, Problem: problem, Fix: fix}}
}

// checkModifiers validates Sample and Continue against the main action.
func (a Action) checkModifiers() []reason.Violation {
	switch {
	case a.Divert && (a.Sample || a.Continue):
		return newViolations("upstream", "a diversion is a unicast route, which supports neither sample nor continue", "omit sample and continue")
	case a.Kind == RTBH && a.Sample:
		return newViolations("sample", "a blackhole route discards by destination alone and cannot sample packets", "omit sample")
	case a.Scrubber != "" && a.Sample:
		return newViolations("sample", "sampling is not supported with a scrubber, which sees every packet", "omit sample")
	case a.Kind == RTBH && a.Continue:
		return newViolations("continue", "a blackhole route discards everything to the address: there are no later rules", "omit continue")
	case a.Continue && a.Holds() == HoldAll:
		return newViolations("continue", fmt.Sprintf("nothing is left for later rules: a %s consumes every packet", a.Words().Noun),
			"omit continue")
	}
	return nil
}

// checkUpstreams rejects an action that names both an upstream and one of its packet classes,
// because it is unclear which of the two was meant. It also rejects a diversion that does not name
// exactly one upstream.
func (a Action) checkUpstreams() []reason.Violation {
	if a.Divert && strings.ContainsAny(a.Upstreams, ",/") {
		return newViolations("upstream", "a diversion goes to one scrubbing centre, without a class or another upstream", "write only the name of the scrubbing centre")
	}
	for _, name := range a.Upstream() {
		if upstream, _, class := strings.Cut(name, "/"); class && slices.Contains(a.Upstream(), upstream) {
			return newViolations("upstream", fmt.Sprintf("%s already discards all traffic, including class %s", upstream, name),
				"list either the upstream or its class")
		}
	}
	return nil
}

func checkRedirect(t flowspec.RouteTarget, f flowspec.Family) []reason.Violation {
	if err := t.Validate(); err != nil {
		return newViolations("redirect", fmt.Sprintf("the route target cannot be encoded: %v", err), "write the VRF's import route target, such as 65001:666 or 192.0.2.1:666")
	}
	if t.Form == flowspec.RTFormIPv6 && f == flowspec.IPv4 {
		return newViolations("redirect", "an IPv6 route target cannot redirect IPv4 packets (RFC 8956 section 6.1)", "write an AS or an IPv4 address before the colon")
	}
	return nil
}

func (a Action) checkRedirectIP(f flowspec.Family) []reason.Violation {
	if err := flowspec.RedirectIP(a.Address, a.Copy).Validate(); err != nil {
		// Drop the error's own advice, because the fix below is more specific.
		return newViolations("redirect_ip", withoutAdvice(err),
			"write the address of the scrubber, such as 192.0.2.1")
	}
	if f != 0 && a.Address.Is4() != (f == flowspec.IPv4) {
		return newViolations("redirect_ip", fmt.Sprintf("%s packets cannot be redirected to %s, which is of the other family", f, a.Address),
			fmt.Sprintf("write an %s address", f))
	}
	return nil
}

// Mismatch returns the reason why an otherwise valid action cannot be applied to packets of the
// family f, or "" if it can.
func (a Action) Mismatch(f flowspec.Family) string {
	for _, w := range a.Check(f) {
		return w.Problem + ": " + w.Fix
	}
	return ""
}

// maxDSCP is the largest DSCP value, which has six bits (RFC 2474 section 3).
const maxDSCP = 63

func checkRate(rate float64, unit, example string) []reason.Violation {
	fix := "write a rate such as " + example + ", or discard: true"
	switch {
	case math.IsNaN(rate) || math.IsInf(rate, 0) || rate > math.MaxFloat32:
		return newViolations("rate", "the rate is not a finite number that FlowSpec can encode", "write a rate such as "+example)
	case rate < 0:
		return newViolations("rate", "the rate is negative", fix)
	case rate < 1:
		return newViolations("rate", fmt.Sprintf("%v %ss/s is below 1 %s/s, which a router may round to 0 and so discard everything", rate, unit, unit), fix)
	}
	return nil
}

// fieldOfOtherKind returns the name of a field that is set but belongs to another kind of action,
// or "" if there is none.
func (a Action) fieldOfOtherKind() string {
	redirects := a.Kind == Redirect || a.Kind == RedirectIP && !a.Copy
	switch {
	case a.Rate != 0 && a.Kind != RateLimit, a.Packets != 0 && a.Kind != RateLimitPackets:
		return "rate"
	case a.Target != flowspec.RouteTarget{} && a.Kind != Redirect:
		return "redirect"
	case a.Address != netip.Addr{} && a.Kind != RedirectIP:
		return "redirect_ip"
	case a.Copy && a.Kind != RedirectIP:
		return "copy"
	case a.DSCP != 0 && a.Kind != Mark:
		return "mark"
	case a.Upstreams != "" && a.Kind != RTBH:
		return "upstream"
	case a.Divert && a.Upstreams == "":
		return "divert"
	case a.Scrubber != "" && !redirects:
		return "scrubber"
	}
	return ""
}

// Weight returns the impact of the action on each affected address: 0 for a copy or mark, 1 for a
// rate limit, 2 for a discard, redirect or diversion, and 4 for a blackhole.
func (a Action) Weight() int {
	switch a.Kind {
	case RateLimit, RateLimitPackets:
		return 1
	case Mark:
		return 0
	case RTBH:
		if !a.Divert {
			return 4
		}
	case RedirectIP:
		if a.Copy {
			return 0
		}
	case Discard, Redirect:
	}
	return 2
}

// MoreSevere reports whether a is stricter than b, so that it may follow b in a policy's escalation
// steps. Of two rate limits of the same kind, the lower one is stricter. An upstream blackhole is
// stricter than another if it discards everything that the other does, and more.
func (a Action) MoreSevere(b Action) bool {
	if a.Upstreams != "" && b.Upstreams != "" {
		return a.Upstreams != b.Upstreams && !slices.ContainsFunc(b.Upstream(), func(name string) bool { return !a.coversUpstream(name) })
	}
	return cmp.Or(cmp.Compare(a.Severity(), b.Severity()), cmp.Compare(b.Rate, a.Rate), cmp.Compare(b.Packets, a.Packets)) > 0
}

// coversUpstream reports whether the action discards at least the traffic that the upstream or
// class with this name would. Naming an upstream covers all its classes.
func (a Action) coversUpstream(name string) bool {
	upstream, _, _ := strings.Cut(name, "/")
	return slices.Contains(a.Upstream(), name) || slices.Contains(a.Upstream(), upstream)
}

// String returns the action as text for messages, such as "discard" or "rate 10Mbps".
func (a Action) String() string {
	if a.Scrubber != "" {
		return "scrubber " + a.Scrubber
	}
	switch a.Kind {
	case RateLimit:
		return "rate " + a.Rate.String()
	case RateLimitPackets:
		return "rate " + a.Packets.String()
	case Redirect:
		return "redirect " + a.Target.String()
	case RedirectIP:
		return a.Words().Noun + " to " + a.Address.String()
	case Mark:
		return fmt.Sprintf("mark %d", a.DSCP)
	case RTBH:
		if a.Divert {
			return "divert to " + a.Upstreams
		}
		if a.Upstreams != "" {
			return "upstream " + strings.ReplaceAll(a.Upstreams, ",", ", ")
		}
		return "rtbh"
	case Discard:
	}
	return a.Words().Noun
}

// Limit returns the action's rate in bytes or packets per second, depending on its kind. It returns
// 0 if the action is not a rate limit.
func (a Action) Limit() float64 { return float64(a.Rate) + float64(a.Packets) }

// RateText formats rate in the action's unit: packets per second for RateLimitPackets, and bytes
// per second otherwise.
func (a Action) RateText(rate float64) string {
	if a.Kind == RateLimitPackets {
		return flowspec.PacketsPerSecond(rate).String()
	}
	return flowspec.BytesPerSecond(rate).String()
}

// Key returns the key of the route that announces the action for the rule r. For a blackhole, the
// key depends only on the destination and on whether it is sent upstream.
func (a Action) Key(r *flowspec.Rule) flowspec.Key {
	if p, ok := r.Match.Destination(); ok && a.Kind == RTBH {
		if a.Upstreams != "" {
			return wanted.UpstreamKey(p)
		}
		return wanted.RTBHKey(p)
	}
	return r.Match.Key()
}
