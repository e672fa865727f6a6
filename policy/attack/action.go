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
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/reason"
)

// ActionKind is what a mitigation does to the traffic that it matches. The numbers are those of the log: appended, never
// reused. Their order means nothing; which action is more severe is said by Action.
type ActionKind uint8

// The kinds of action.
const (
	RateLimit        ActionKind = 1 // RFC 8955 section 7.1
	Discard          ActionKind = 2 // a rate of 0
	RateLimitPackets ActionKind = 3 // RFC 8955 section 7.2
	Redirect         ActionKind = 4 // into a VRF: RFC 8955 section 7.4, RFC 8956 section 6.1
	RedirectIP       ActionKind = 5 // to an address: draft-ietf-idr-flowspec-redirect-ip
	Mark             ActionKind = 6 // RFC 8955 section 7.5
	RTBH             ActionKind = 7 // remotely triggered blackhole by destination: RFC 5635 section 3, RFC 7999
)

// Action is what a mitigation does: one main action, its Kind, and perhaps what is done besides. Fields that the kind does
// not name are zero, so that two actions are the same if and only if they are ==.
//
// When several are wanted for one rule the more severe one counts, in this order: copying, marking, a rate of packets, a
// rate of bytes, discard, redirect, blackhole. Copies and marks keep nothing from the target, a rate keeps back what is
// above it, and discard keeps back all. A redirect keeps back all as well, and gives what is clean back: it is the later
// step of the ladder, for which somebody set up a scrubber that must see the packets. A blackhole gives up the address.
type Action struct {
	Kind ActionKind
	// Rate and Packets, of the two rate limits, belong to the whole mitigation, per router: its rules share them.
	Rate    flowspec.BytesPerSecond
	Packets flowspec.PacketsPerSecond
	Target  flowspec.RouteTarget // Redirect only: the VRF's import route target
	Address netip.Addr           // RedirectIP only
	Copy    bool                 // RedirectIP only: a copy goes there, the packet on its way
	DSCP    uint8                // Mark only, 0 to 63
	// Sample has matching packets sampled and logged as well, Continue has later rules evaluated as well: the bits S and T
	// of the traffic-action (RFC 8955 section 7.3). A blackhole has neither, and what is taken away does not continue.
	Sample, Continue bool
	// Upstreams, of RTBH only, are the providers that are asked to discard, as services of Upstream documents: sorted names with a comma
	// between them, as "transit-a,transit-b" or "transit-a/ntp". Empty: the blackhole is at our own routers.
	Upstreams string `level:"3"`
	// Scrubber names a Scrubber document. In policies and requests Kind is Redirect and there is no target; a running mitigation has
	// the kind and target of the document.
	Scrubber string `level:"4"`
}

// Scrub is the action that redirects to the named scrubber.
func Scrub(name string) Action { return Action{Kind: Redirect, Scrubber: name} }

// Stated returns the action as policies and requests state it: a redirect to a scrubber without its target.
func (a Action) Stated() Action {
	if a.Scrubber != "" {
		a.Kind = Redirect
		a.Target = flowspec.RouteTarget{}
		a.Address = netip.Addr{}
	}
	return a
}

// SparesServices reports whether the customer's declared services are left out. A scrubber returns clean traffic, so it gets them too.
func (a Action) SparesServices() bool { return a.Holds() == HoldAll && a.Scrubber == "" }

// Upstream returns the names in Upstreams; none for what is done at our own routers only.
func (a Action) Upstream() []string {
	if a.Upstreams == "" {
		return nil
	}
	return strings.Split(a.Upstreams, ",")
}

// AskUpstream is the action that asks these providers to discard.
func AskUpstream(names ...string) Action {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return Action{Kind: RTBH, Upstreams: strings.Join(names, ",")}
}

// GivesUp reports whether the targets receive nothing any more: a blackhole does that, unless providers are asked for classes of packets
// only.
func (a Action) GivesUp() bool {
	return a.Kind == RTBH && (a.Upstreams == "" || slices.ContainsFunc(a.Upstream(), func(name string) bool { return !strings.Contains(name, "/") }))
}

// Diverts reports whether the action sends traffic elsewhere: to a scrubber or a blackhole.
func (a Action) Diverts() bool { return a.Holds() == HoldAll && a.Kind != Discard }

// RouteKind says how the action is announced: as FlowSpec rules, or as blackhole routes, for our own routers or for providers.
func (a Action) RouteKind() wanted.Kind {
	switch {
	case a.Kind != RTBH:
		return wanted.FlowSpec
	case a.Upstreams != "":
		return wanted.Upstream
	}
	return wanted.RTBH
}

// Severity orders actions, the milder first. Every kind has a number of its own, so that only actions of one kind are
// equal, and so has a blackhole that providers are asked for.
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

// Hold is how much of the traffic an action keeps from where it was going.
type Hold uint8

// How much an action keeps back.
const (
	HoldNothing Hold = iota // copies, marks
	HoldSome                // what is above a rate
	HoldAll                 // discard, redirect, blackhole
)

// Holds returns how much of the packets the action keeps from the target.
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

// Words are the forms of an action in a sentence: a discard, to discard, it discards, it discards a part of this.
type Words struct{ Noun, To, It, ItTo string }

// Words returns what the action is called in sentences.
func (a Action) Words() Words {
	switch a.Kind {
	case RateLimit, RateLimitPackets:
		return Words{"rate limit", "limit the rate", "limits the rate", "limits the rate of"}
	case Discard:
		return Words{"discard", "discard", "discards", "discards"}
	case Mark:
		return Words{"mark", "mark", "marks", "marks"}
	case RTBH:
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

// Wire returns the actions of a rule that carries out a, in ascending order of type; none for a blackhole, which is no rule. Of a
// rate the rule gets one part in so many: each rule is a policer of its own on every router. Shares are rounded down, so that
// together they never exceed the rate. The reason says why a share would be too small to be sent.
func (a Action) Wire(parts float64) ([]flowspec.Action, reason.Reason) {
	var main flowspec.Action
	switch a.Kind {
	case RateLimit:
		main = flowspec.Action{Type: flowspec.TrafficRateBytes, Rate: ShareOf(float64(a.Rate), parts)}
		if main.Rate < 1 {
			return nil, rateTooLow("byte", float64(a.Rate), parts)
		}
	case RateLimitPackets:
		main = flowspec.Action{Type: flowspec.TrafficRatePackets, Rate: ShareOf(float64(a.Packets), parts)}
		if main.Rate < 1 {
			return nil, rateTooLow("packet", float64(a.Packets), parts)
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

func rateTooLow(unit string, rate, parts float64) reason.Reason {
	n := int(math.Ceil(parts))
	return reason.RateTooLow.Textf("%v %ss/s shared by %s is below 1 %s/s for each, "+
		"which a router may take for discard: raise the rate to at least %d %ss/s", rate, unit, format.Plural(n, "rule"), unit, n, unit)
}

// ShareOf returns one part of total in so many, rounded down to what the wire can carry (RFC 8955 sections 7.1 and 7.2:
// float32).
func ShareOf(total, parts float64) float32 {
	exact := total / parts
	share := float32(exact)
	if float64(share) > exact {
		share = math.Nextafter32(share, 0)
	}
	return share
}

const sayWhatToDo = "write discard: true, a rate such as 10Mbps or 5kpps, redirect, redirect_ip, mark, rtbh: true, or upstream or scrubber with a name"

// Check says what is wrong with an action for targets of family f; 0 if that is not known yet. The fields are those below the action.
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
			out = wrong("mark", fmt.Sprintf("DSCP %d is above %d", a.DSCP, maxDSCP), "write a DSCP from 0 to 63, or a name such as ef, cs1 or af31")
		}
	default:
		return wrong("", "it is not said what to do", sayWhatToDo)
	}
	if field := a.foreign(); field != "" {
		out = append(out, wrong(field, fmt.Sprintf("a %s has no %s", a.Words().Noun, field), "leave it out, or leave out what it does not go with")...)
	}
	return append(out, a.checkBesides()...)
}

func wrong(field, problem, fix string) []reason.Violation {
	return []reason.Violation{{Field: field, Problem: problem, Fix: fix}}
}

// checkBesides checks what is done besides the main action.
func (a Action) checkBesides() []reason.Violation {
	switch {
	case a.Kind == RTBH && a.Sample:
		return wrong("sample", "a blackhole route discards by destination alone: nothing is sampled", "leave it out")
	case a.Scrubber != "" && a.Sample:
		return wrong("sample", "it is not supported with a scrubber, which sees every packet", "leave it out")
	case a.Kind == RTBH && a.Continue:
		return wrong("continue", "a blackhole route discards everything to the address: there are no later rules", "leave it out")
	case a.Continue && a.Holds() == HoldAll:
		return wrong("continue", fmt.Sprintf("nothing is left for later rules: a %s takes every packet away", a.Words().Noun), "leave it out")
	}
	return nil
}

// checkUpstreams refuses a class beside the whole of its upstream: somebody meant one of the two.
func (a Action) checkUpstreams() []reason.Violation {
	for _, name := range a.Upstream() {
		if upstream, _, class := strings.Cut(name, "/"); class && slices.Contains(a.Upstream(), upstream) {
			return wrong("upstream", fmt.Sprintf("%s discards everything, and %s a part of it", upstream, name), "write one of the two")
		}
	}
	return nil
}

func checkRedirect(t flowspec.RouteTarget, f flowspec.Family) []reason.Violation {
	if err := t.Validate(); err != nil {
		return wrong("redirect", fmt.Sprintf("the route target cannot be sent: %v", err), "write the VRF's import route target, such as 65001:666 or 192.0.2.1:666")
	}
	if t.Form == flowspec.RTFormIPv6 && f == flowspec.IPv4 {
		return wrong("redirect", "an IPv6 route target cannot redirect IPv4 packets (RFC 8956 section 6.1)", "write an AS or an IPv4 address before the colon")
	}
	return nil
}

func (a Action) checkRedirectIP(f flowspec.Family) []reason.Violation {
	if err := flowspec.RedirectIP(a.Address, a.Copy).Validate(); err != nil {
		problem, _, _ := strings.Cut(err.Error(), "; ") // its advice is less than ours
		return wrong("redirect_ip", problem, "write the address of the scrubber, such as 192.0.2.1")
	}
	if f != 0 && a.Address.Is4() != (f == flowspec.IPv4) {
		return wrong("redirect_ip", fmt.Sprintf("%s packets cannot be redirected to %s, which is of the other family", f, a.Address),
			fmt.Sprintf("write an %s address", f))
	}
	return nil
}

// Mismatch says why a valid action cannot be done to packets of family f; nothing if it can.
func (a Action) Mismatch(f flowspec.Family) string {
	for _, w := range a.Check(f) {
		return w.Problem + ": " + w.Fix
	}
	return ""
}

// maxDSCP is the greatest DSCP (RFC 2474 section 3: six bits).
const maxDSCP = 63

func checkRate(rate float64, unit, example string) []reason.Violation {
	fix := "write a rate such as " + example + ", or discard: true"
	switch {
	case math.IsNaN(rate) || math.IsInf(rate, 0) || rate > math.MaxFloat32:
		return wrong("rate", "the rate is not a finite number that fits on the wire", "write a rate such as "+example)
	case rate < 0:
		return wrong("rate", "the rate is negative", fix)
	case rate < 1:
		return wrong("rate", fmt.Sprintf("%v %ss/s is below 1 %s/s, which a router may round to 0 and so discard everything", rate, unit, unit), fix)
	}
	return nil
}

// foreign names a field that is set and belongs to another kind of action.
func (a Action) foreign() string {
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
	case a.Scrubber != "" && !redirects:
		return "scrubber"
	}
	return ""
}

// Weight is how much an action takes from each address that it is done to: 0 for a copy and a mark, 1 for a rate limit, 2
// for a discard and a redirect, 4 for a blackhole.
func (a Action) Weight() int {
	switch a.Kind {
	case RateLimit, RateLimitPackets:
		return 1
	case Mark:
		return 0
	case RTBH:
		return 4
	case RedirectIP:
		if a.Copy {
			return 0
		}
	case Discard, Redirect:
	}
	return 2
}

// MoreSevere reports whether a does more than b, so that it may follow it on a ladder. Of two rates the lower does, of two upstream
// blackholes the one that has everything discarded what the other has, and more.
func (a Action) MoreSevere(b Action) bool {
	if a.Upstreams != "" && b.Upstreams != "" {
		return a.Upstreams != b.Upstreams && !slices.ContainsFunc(b.Upstream(), func(name string) bool { return !a.asks(name) })
	}
	return cmp.Or(cmp.Compare(a.Severity(), b.Severity()), cmp.Compare(b.Rate, a.Rate), cmp.Compare(b.Packets, a.Packets)) > 0
}

// asks reports whether a provider would discard at least what it discards by this name: an upstream discards all of its classes.
func (a Action) asks(name string) bool {
	upstream, _, _ := strings.Cut(name, "/")
	return slices.Contains(a.Upstream(), name) || slices.Contains(a.Upstream(), upstream)
}

// String returns the action for a sentence, e.g. "discard" or "rate 10Mbps".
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
		if a.Upstreams != "" {
			return "upstream " + strings.ReplaceAll(a.Upstreams, ",", ", ")
		}
		return "rtbh"
	case Discard:
	}
	return a.Words().Noun
}

// Limit is the rate of an action that has one.
func (a Action) Limit() float64 { return float64(a.Rate) + float64(a.Packets) }

// RateText prints a rate in the unit of the action.
func (a Action) RateText(rate float64) string {
	if a.Kind == RateLimitPackets {
		return flowspec.PacketsPerSecond(rate).String()
	}
	return flowspec.BytesPerSecond(rate).String()
}

// Key returns the identity of the route that carries out a by the rule r.
func (a Action) Key(r *flowspec.Rule) flowspec.Key {
	if p, ok := r.Match.Destination(); ok && a.Kind == RTBH {
		if a.Upstreams != "" {
			return wanted.UpstreamKey(p)
		}
		return wanted.RTBHKey(p)
	}
	return r.Match.Key()
}
