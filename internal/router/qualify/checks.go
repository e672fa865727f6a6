package qualify

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy"
)

// kind says how a check is measured.
type kind uint8

const (
	matchKind kind = iota // each probe passes or not
	limitKind             // a stream exceeds a rate limit
	sizeKind              // one long rule, announced alone
	countKind             // many rules, announced alone
	floodKind             // a fragmented flood must not harm another address
)

// check is one form of rule.
type check struct {
	name string
	kind kind
	// rules are in text form. The destination defaults to $A, and the action to discard. See site.variables for the variables.
	rules []string
	// before are installed first, where the result may depend on what the router held.
	before []string
	// replaces says that the rules change an action of those. That advertises all test rules again, in a new order.
	replaces bool
	// fallback is tried instead if a safeguard refuses the rules.
	fallback *check
	// probes returns further probes, given one that matches. Those around the values of each condition are always sent.
	probes func(flowspec.Packet) []flowspec.Packet
	// segments says that TCP probes are sent as consecutive segments.
	segments bool
	// blames is what the profile gives up if the router gets the check wrong.
	blames profile.Feature
	// caveat is an outcome that is reported and accepted, and why is the reason.
	caveat policy.CheckOutcome
	why    string
}

func one(name string, blames profile.Feature, rules ...string) check {
	return check{name: name, blames: blames, rules: rules}
}

func (c check) with(probes func(flowspec.Packet) []flowspec.Packet) check {
	c.probes = probes
	return c
}

func (c check) tolerating(outcome policy.CheckOutcome, why string) check {
	c.caveat = outcome
	c.why = why
	return c
}

// checksOf returns the checks of a family, for a router with room for so many rules. A check comes after those of the features
// that it builds on, so that a difference is blamed on the simplest form that shows it.
func checksOf(f flowspec.Family, room int) []check {
	basic := []check{
		one("destination", "", "dst $A"),
		one("destination prefix", "", "dst $AB"),
		one("source", "source", "dst $A src $SENDER", "dst $B src $OTHER"),
		sourceNetworkCheck(),
	}
	flood := check{name: "bystander of a fragmented flood", kind: floodKind, rules: []string{"proto udp sport 26112"}}
	return slices.Concat(basic, protocolChecks(), portChecks(), icmpChecks(f), flagChecks(), fieldChecks(f), fragmentChecks(f),
		combinationChecks(), actionChecks(), replacementChecks(), overlapChecks(), sizeChecks(f), []check{countCheck(room), flood})
}

// sourceNetworkCheck matches the sender's network and its sibling. Where those contain protected space, such as a link, it takes
// the sender's pair of addresses and a distant network.
func sourceNetworkCheck() check {
	c := one("source network", "source", "dst $A src $NETWORK", "dst $B src $SIBLING")
	narrow := one(c.name, c.blames, "dst $A src $SENDERS", "dst $B src $DISTANT")
	c.fallback = &narrow
	return c
}

func protocolChecks() []check {
	return []check{
		one("protocol", "protocol", "proto udp"),
		one("protocol without ports", "protocol", "dst $A proto gre", "dst $B proto $ICMP").with(otherProtocols),
		otherValues("protocol", "protocol", "proto", probe.TCP, probe.ESP),
		one("protocol list", "protocol:list", "proto tcp|udp|esp").with(otherProtocols),
		one("protocol range", "protocol:range", "dst $A proto >=18", "dst $B proto 7-47").with(otherProtocols),
		one("protocol list of ranges", "protocol:list", "proto <=5|7-16|>=18").with(otherProtocols),
		one("protocol of fragments", "protocol", "proto udp").with(fragments).
			tolerating(policy.CheckTooLittle, "some fragments of an attack will pass"),
		one("protocol range on fragments", "protocol:range", "proto >=18").with(udpFragments),
	}
}

// numericChecks returns the forms of a numeric condition, made of four ascending values.
func numericChecks(name string, t flowspec.ComponentType, condition string, a, b, c, d int) []check {
	feature := profile.MatchFeature(t)
	return []check{
		one(name, feature, fmt.Sprintf("%s %d", condition, b)),
		otherValues(name, feature, condition, a, c, d),
		one(name+" list", feature.List(), fmt.Sprintf("%s %d|%d|%d|%d", condition, a, b, c, d)),
		one(name+" range", feature.Range(), fmt.Sprintf("%s %d-%d", condition, b, c)),
		one(name+" open range", feature.Range(), fmt.Sprintf("dst $A %s >=%d", condition, c), fmt.Sprintf("dst $B %s <=%d", condition, b)),
		one(name+" list of ranges", feature.List(), fmt.Sprintf("%s %d-%d|%d-%d", condition, a, b, c, d)),
	}
}

// otherValues tries the values of a match's lists and ranges one by one. A router that misreads one of them loses the whole match.
func otherValues(name string, feature profile.Feature, condition string, values ...int) check {
	c := one(name+", other values", feature)
	for _, v := range values {
		c.rules = append(c.rules, fmt.Sprint(condition, " ", v))
	}
	return c
}

// portChecks use unassigned ports, which filters on the path are least likely to treat specially.
func portChecks() []check {
	// This is first because giving it up costs nothing, and it has a range that a later check may exclude.
	all := []check{one("port range without a protocol", profile.ImpliedProtocol, "sport <=49151").with(otherProtocols)}
	for _, port := range []struct {
		name, word string
		component  flowspec.ComponentType
	}{
		{"source port", "sport", flowspec.SourcePort},
		{"destination port", "dport", flowspec.DestinationPort},
		{"either port", "port", flowspec.Port},
	} {
		feature := profile.MatchFeature(port.component)
		udp := "proto udp " + port.word
		all = append(all, numericChecks(port.name, port.component, udp, 26000, 26112, 26300, 26400)...)
		all = append(all,
			one(port.name+" of TCP", feature, "proto tcp "+port.word+" 26112"),
			one(port.name+" on fragments", feature, udp+" 26112").with(fragments).
				tolerating(policy.CheckTooLittle, "the first fragments of an attack will pass"),
			one(port.name+" range on fragments", feature.Range(), udp+" >=1024").with(laterFragments),
		)
	}
	return append(all,
		one("port 0 on fragments", profile.PortZero, "proto udp sport 0").with(lookalikeFragments),
		one("port in a fragment's data", "source-port", "proto udp sport 26112").with(lookalikeFragments).
			tolerating(policy.CheckTooMuch, "with random data, a rule for one port hits 1 in 65,536 non-initial fragments"),
	)
}

func icmpChecks(f flowspec.Family) []check {
	if f == flowspec.IPv4 {
		return append([]check{
			one("ICMP type", "icmp-type", "proto icmp icmp-type 8").with(lookalikeFragments),
			otherValues("ICMP type", "icmp-type", "proto icmp icmp-type", 0, 3, 11),
			one("ICMP type list", "icmp-type:list", "proto icmp icmp-type 0|8"),
			one("ICMP type range", "icmp-type:range", "proto icmp icmp-type >=4"),
			one("ICMP type list of ranges", "icmp-type:list", "proto icmp icmp-type <=2|>=4"),
		}, numericChecks("ICMP code", flowspec.ICMPCode, "proto icmp icmp-code", 1, 3, 5, 7)...)
	}
	return append([]check{
		one("ICMP type", "icmp-type", "proto icmpv6 icmp-type 128").with(lookalikeFragments),
		otherValues("ICMP type", "icmp-type", "proto icmpv6 icmp-type", 1, 2, 3, 129),
		one("ICMP type list", "icmp-type:list", "proto icmpv6 icmp-type 3|128"),
		one("ICMP type range", "icmp-type:range", "proto icmpv6 icmp-type 5-132"),
		one("ICMP type list of ranges", "icmp-type:list", "proto icmpv6 icmp-type 0|5-132|>=138"),
	}, numericChecks("ICMP code", flowspec.ICMPCode, "proto icmpv6 icmp-code", 1, 3, 5, 7)...)
}

// flagChecks match neither PSH nor FIN with ACK. A Linux router with GRO refuses such a rule, and would lose all TCP flags for it.
func flagChecks() []check {
	return []check{
		one("TCP flag", "tcp-flags", "proto tcp tcp-flags syn"),
		one("TCP reset flag", "tcp-flags", "proto tcp tcp-flags rst").with(lookalikeFragments),
		one("TCP flags, all set", "tcp-flags", "dst $A proto tcp tcp-flags syn+ack", "dst $B proto tcp tcp-flags rst+ack"),
		one("TCP flags, one clear", "tcp-flags:negation", "proto tcp tcp-flags syn&!any:ack"),
		one("TCP FIN without ACK", "tcp-flags:negation", "proto tcp tcp-flags fin&!any:ack").with(nullFlags),
		one("TCP flags, two clear", "tcp-flags:negation", "proto tcp tcp-flags ack&!any:syn+rst"),
		one("TCP flags, all clear", "tcp-flags:negation", "proto tcp tcp-flags !any:syn+ack+rst").with(nullFlags),
		one("TCP flags list", "tcp-flags:list", "dst $A proto tcp tcp-flags any:syn+rst", "dst $B proto tcp tcp-flags rst|syn+ack"),
	}
}

func fieldChecks(f flowspec.Family) []check {
	all := slices.Concat(
		numericChecks("length", flowspec.PacketLength, "len", 120, 256, 500, 600),
		[]check{{name: "length of consecutive segments", blames: "packet-length", rules: []string{"proto tcp len 256"}, segments: true}},
		numericChecks("DSCP", flowspec.DSCP, "dscp", 8, 12, 18, 22),
	)
	if f == flowspec.IPv6 {
		// No octet of these labels is the type of a component, in case the router does not know this one and reads on.
		return append(all, numericChecks("flow label", flowspec.FlowLabel, "label", 4112, 8224, 12336, 20560)...)
	}
	return append(all, one("length of padded packets", profile.ShortLengths, "dst $A proto tcp len 40", "dst $B proto tcp len 46"))
}

func fragmentChecks(f flowspec.Family) []check {
	all := []check{
		one("non-initial fragments", "fragment", "proto udp frag any:is-fragment"),
		one("first fragments", "fragment", "proto udp frag any:first-fragment"),
		one("last fragments", "fragment", "proto udp frag any:last-fragment"),
		one("all fragments", "fragment:list", "frag any:is-fragment+first-fragment"),
		one("fragment negation", "fragment:negation", "proto udp frag !any:is-fragment"),
	}
	if f == flowspec.IPv4 {
		all = append(all, one("don't fragment", "fragment", "proto udp frag any:dont-fragment"))
	}
	return all
}

func combinationChecks() []check {
	return []check{
		one("port without a protocol", profile.ImpliedProtocol, "sport 26112").with(otherProtocols),
		one("TCP flag without a protocol", profile.ImpliedProtocol, "tcp-flags ack").with(otherProtocols),
		one("ICMP code without a protocol", profile.ImpliedProtocol, "icmp-code 0").with(otherProtocols),
		one("ICMP type and code", "icmp-code", "proto $ICMP icmp-type 3 icmp-code 1"),
		one("both ports", "destination-port", "proto udp sport 26112 dport 26300"),
		one("port and length", "packet-length", "proto udp sport 26112 len 256-511"),
		one("port, flags and length", "tcp-flags", "proto tcp dport 26300 tcp-flags syn len 60"),
		one("fragments and length", "fragment", "proto udp len >=128 frag any:is-fragment"),
		one("with and without a source", "source", "src $SENDERS proto udp sport 26112", "proto udp sport 26300"),
	}
}

// Probes never reach these limits, so a probe that passes has met the limit instead of a discard.
const (
	wide        = " => rate 100Mbps"
	widePackets = " => rate 100000pps"
)

func actionChecks() []check {
	return []check{
		// The limits are an eighth of the stream.
		{name: "rate limit in bits", kind: limitKind, blames: "rate-bytes", rules: []string{"proto udp => rate 400kbps"}},
		{name: "rate limit in packets", kind: limitKind, blames: "rate-packets", rules: []string{"proto udp => rate 50pps"}},
		{name: "packet limit on consecutive segments", kind: limitKind, blames: "rate-packets", rules: []string{"proto tcp => rate 50pps"}},
		one("DSCP marking", "mark", "proto udp => mark 8"),
	}
}

// weakerAction is an action that lets probes pass.
type weakerAction struct {
	name, text string
	feature    profile.Feature
}

func weakerActions() []weakerAction {
	return []weakerAction{{"limit", wide, "rate-bytes"}, {"packet limit", widePackets, "rate-packets"}, {"marking", " => mark 8", "mark"}}
}

// A check in two steps takes them in one order at $A, and in the other at $B.
const (
	udpA = "dst $A proto udp"
	udpB = "dst $B proto udp"
)

func replacementChecks() (all []check) {
	for _, action := range weakerActions() {
		c := one(action.name+" replaced by discard, and back", action.feature, udpA+action.text, udpB)
		c.before = []string{udpA, udpB + action.text}
		c.replaces = true
		all = append(all, c)
	}
	return all
}

func overlapChecks() []check {
	const port = " sport 26112"
	all := []check{
		one("discard in a limited prefix", profile.Overlaps, "dst $AB proto udp"+wide, "dst $B proto udp"),
		one("discard in a packet-limited prefix", profile.Overlaps, "dst $AB proto udp"+widePackets, "dst $B proto udp"),
		one("discard of a limited port", profile.Overlaps, "proto udp"+wide, "proto udp sport 26112"),
		one("discard across a limit", profile.Overlaps, "dst $AB proto udp sport 26112"+wide, "dst $A proto udp"),
	}
	for _, action := range weakerActions() {
		c := one("discard before and after a "+action.name, profile.Overlaps, udpA+action.text, udpA+port, udpB+action.text, udpB+port)
		c.before = []string{udpA + action.text, udpB + port}
		all = append(all, c)
	}
	return all
}
