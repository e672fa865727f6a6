package convert

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const actionExample = "write discard: true, a rate such as 10Mbps or 5kpps, redirect, redirect_ip, mark, rtbh: true, " +
	"or upstream or scrubber with a document name"

// parseAction converts an action, which must set exactly one of discard, rate, redirect,
// redirect_ip, mark, rtbh, upstream and scrubber. Package policy later checks whether the action is
// allowed for the targets.
func (v *Violations) parseAction(a *pb.Action) attack.Action {
	const field = "action" // Policies and operator requests use the same field name.
	var setFields []string
	for _, main := range []struct {
		name string
		set  bool
	}{
		{"discard", a.GetDiscard()},
		{"rate", a.GetRate() != ""},
		{"redirect", a.GetRedirect() != ""},
		{"redirect_ip", a.GetRedirectIp() != ""},
		{"mark", a.GetMark() != ""},
		{"rtbh", a.GetRtbh()},
		{"upstream", a.GetUpstream() != ""},
		{"scrubber", a.GetScrubber() != ""},
	} {
		if main.set {
			setFields = append(setFields, main.name)
		}
	}
	switch {
	case len(setFields) == 0 && (a.GetSample() || a.GetContinue()):
		v.Add(field, "sample and continue require an action, but none is set", actionExample)
		return attack.Action{}
	case len(setFields) == 0:
		v.Add(field, "no action is specified", actionExample)
		return attack.Action{}
	case len(setFields) > 1:
		v.Add(field, strings.Join(setFields, " and ")+" are mutually exclusive", "specify only one action")
		return attack.Action{}
	case a.GetCopy() && a.GetRedirectIp() == "":
		v.Add(field+".copy", "there is no address to copy to", "write redirect_ip, or omit copy")
	}
	out := v.parseMainAction(field, a)
	out.Sample, out.Continue = a.GetSample(), a.GetContinue()
	out.Divert = a.GetDivert()
	return out
}

// parseMainAction converts the one field of the action that selects its kind, such as discard or
// rate. It ignores the modifiers "sample" and "continue".
func (v *Violations) parseMainAction(field string, a *pb.Action) attack.Action {
	switch {
	case a.GetDiscard():
		return attack.Action{Kind: attack.Discard}
	case a.GetRtbh():
		return attack.Action{Kind: attack.RTBH}
	case a.GetUpstream() != "":
		return v.parseUpstreamAction(field+".upstream", a.GetUpstream())
	case a.GetScrubber() != "":
		if !inventory.IsName(a.GetScrubber()) {
			v.Add(field+".scrubber", Quote(a.GetScrubber())+" is not a valid name", "write the name of a Scrubber document")
			return attack.Action{}
		}
		return attack.Scrub(a.GetScrubber())
	case a.GetRate() != "":
		return v.parseRateAction(field+".rate", a.GetRate())
	case a.GetRedirect() != "":
		if t, ok := v.parseRouteTarget(field+".redirect", a.GetRedirect()); ok {
			return attack.Action{Kind: attack.Redirect, Target: t}
		}
		return attack.Action{}
	case a.GetRedirectIp() != "":
		if addr, ok := v.parseRedirectAddress(field+".redirect_ip", a.GetRedirectIp()); ok {
			return attack.Action{Kind: attack.RedirectIP, Address: addr, Copy: a.GetCopy()}
		}
		return attack.Action{}
	}
	n, ok := parseDSCP(a.GetMark())
	if !ok {
		v.Add(field+".mark", Quote(a.GetMark())+" is not a DSCP", "write a number from 0 to 63, or a name such as ef, cs1 or af31")
		return attack.Action{}
	}
	return attack.Action{Kind: attack.Mark, DSCP: n}
}

func (v *Violations) parseRouteTarget(field, s string) (flowspec.RouteTarget, bool) {
	t, err := flowspec.ParseRouteTarget(s)
	if err != nil {
		problem := Quote(s) + " is not a valid route target"
		if resemblesRouteTarget(s) {
			problem += ": " + causeText(err)
		}
		v.Add(field, problem, "write the VRF's import route target, such as 65001:666, 192.0.2.1:666 or [2001:db8::1]:666")
	}
	return t, err == nil
}

// resemblesRouteTarget reports whether the first word of s contains a colon. Only then can the
// parser identify which part of a route target is invalid.
func resemblesRouteTarget(s string) bool {
	s = strings.TrimLeft(s, " \t")
	end := strings.IndexAny(s, ": \t,")
	return end >= 0 && s[end] == ':'
}

func (v *Violations) parseRedirectAddress(field, s string) (netip.Addr, bool) {
	addr, err := netip.ParseAddr(s)
	if err != nil {
		v.Add(field, Quote(s)+" is not an IP address", "write one address, such as 192.0.2.1 or 2001:db8::1")
	}
	return addr, err == nil
}

// parseUpstreamAction parses a comma-separated list of upstreams, each written as NAME or
// NAME/CLASS. Package policy later checks that they exist.
func (v *Violations) parseUpstreamAction(field, s string) attack.Action {
	names := strings.Split(s, ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
		name, class, one := strings.Cut(names[i], "/")
		if !inventory.IsName(name) || one && !inventory.IsName(class) {
			v.Add(field, Quote(s)+" is not a valid list of upstreams", "write the name of an Upstream document, such as transit-a, "+
				"several as transit-a,transit-b, or a class of packets as transit-a/ntp")
			return attack.Action{}
		}
	}
	return attack.AskUpstream(names...)
}

// parseRateAction parses a rate limit. Its unit determines whether it limits bytes or packets.
func (v *Violations) parseRateAction(field, s string) attack.Action {
	bytes, packets, ok := v.parseRate(field, s, spelling.Anything)
	switch {
	case !ok:
		return attack.Action{}
	case packets > 0:
		return attack.Action{Kind: attack.RateLimitPackets, Packets: packets}
	case bytes > 0:
		return attack.Action{Kind: attack.RateLimit, Rate: bytes}
	}
	v.Add(field, Quote(s)+" would drop all traffic", "write discard: true if that is intended")
	return attack.Action{}
}

// parseRate is like ParseMeasuredRate for a rate that a person chooses. It also refuses a spelling
// that has two meanings. A rate such as 1,5G has the given unit, unless that is spelling.Anything.
func (v *Violations) parseRate(field, s string, unit spelling.Unit) (bytes flowspec.BytesPerSecond, packets flowspec.PacketsPerSecond, ok bool) {
	value, _, err := spelling.Rate(s, unit)
	if !v.AcceptOrRecordError(field, cmp.Or(err, userinput.CheckRate(s, unit))) {
		return 0, 0, false
	}
	if _, _, err := spelling.Rate(s, spelling.Anything); err != nil { // Only the unit is missing.
		s = fmt.Sprint(value, map[spelling.Unit]string{spelling.Bits: "bps", spelling.Packets: "pps"}[unit])
	}
	return v.ParseMeasuredRate(field, s)
}

// rateText formats a rate so that parseRate accepts it.
func rateText(rate fmt.Stringer) string { return userinput.UnambiguousRate(rate.String()) }

// ParseMeasuredRate parses a rate with a unit of bits, bytes or packets per second, as a program
// prints it. At most one of bytes and packets is nonzero. If s is invalid, it adds a violation and
// ok is false.
func (v *Violations) ParseMeasuredRate(field, s string) (bytes flowspec.BytesPerSecond, packets flowspec.PacketsPerSecond, ok bool) {
	_, unit, err := spelling.Rate(s, spelling.Anything)
	if !v.AcceptOrRecordError(field, err) {
		return 0, 0, false
	}
	if unit == spelling.Packets {
		packets, err = flowspec.ParsePacketRate(s)
	} else {
		bytes, err = flowspec.ParseRate(s)
	}
	if err != nil {
		v.Add(field, causeText(err), "write a rate with its unit, at least 8bps or 1pps, such as 10Mbps, 125kBps or 5kpps")
	}
	return bytes, packets, err == nil
}

// parseDSCP parses a DSCP given as a number or as the name of its per-hop behaviour: RFC 2474 (cs),
// 2597 (af), 3246 (ef), 5865 (va), 8622 (le). It accepts numbers up to 255; package policy rejects
// those above 63.
func parseDSCP(s string) (uint8, bool) {
	name := strings.ToLower(s)
	switch name {
	case "be", "df":
		return 0, true
	case "le":
		return 1, true
	case "ef":
		return 46, true
	case "va":
		return 44, true
	}
	for class := range uint8(8) {
		if name == fmt.Sprintf("cs%d", class) {
			return class << 3, true
		}
		for drop := uint8(1); drop <= 3 && 1 <= class && class <= 4; drop++ {
			if name == fmt.Sprintf("af%d%d", class, drop) {
				return class<<3 | drop<<1, true
			}
		}
	}
	n, err := strconv.ParseUint(s, 10, 8)
	if err != nil || strconv.FormatUint(n, 10) != s {
		return 0, false
	}
	return uint8(n), true
}

// ActionProto converts an action to its API form. It is the inverse of parseAction.
func ActionProto(a attack.Action) *pb.Action {
	out := &pb.Action{Sample: a.Sample, Continue: a.Continue, Copy: a.Copy}
	if a.Scrubber != "" {
		out.Scrubber = a.Scrubber
		return out
	}
	switch a.Kind {
	case attack.Discard:
		out.Discard = true
	case attack.RateLimit:
		out.Rate = rateText(a.Rate)
	case attack.RateLimitPackets:
		out.Rate = rateText(a.Packets)
	case attack.Redirect:
		out.Redirect = a.Target.String()
	case attack.RedirectIP:
		out.RedirectIp = a.Address.String()
	case attack.Mark:
		out.Mark = strconv.Itoa(int(a.DSCP))
	case attack.RTBH:
		out.Rtbh, out.Upstream = a.Upstreams == "", a.Upstreams
		if a.Divert {
			out.Diversion = &pb.Action_Divert{Divert: true}
		}
	}
	return out
}

// RuleText returns the text form of the route with rule r. The rule of a blackhole or upstream
// route has no FlowSpec actions, so the given action is shown in their place.
func RuleText(a attack.Action, r *flowspec.Rule) string {
	if a.RouteKind() != wanted.FlowSpec {
		return r.Match.String() + " => " + a.String()
	}
	return r.String()
}

// SetRuleText sets the fields of out that describe the route with rule r. a is the action of a
// blackhole or upstream route, which has no FlowSpec actions. owners are the route's mitigations.
func SetRuleText(out *pb.Rule, a attack.Action, r *flowspec.Rule, owners []*record.Mitigation) {
	out.Rule = RuleText(a, r)
	out.Match = r.Match.String()
	if a.RouteKind() != wanted.FlowSpec {
		out.Actions = []string{a.String()}
		out.Action = ActionProto(a)
		return
	}
	for _, a := range r.Actions {
		out.Actions = append(out.Actions, a.String())
	}
	sameActions := func(own flowspec.Rule) bool { return slices.Equal(own.Actions, r.Actions) }
	for _, m := range owners {
		if m.Action.Limit() > 0 && slices.ContainsFunc(m.Rules, sameActions) {
			if out.RateShare = RateShare(m, r); out.GetRateShare() != "" {
				out.Action = ActionProto(m.Action)
			}
			return
		}
	}
}
