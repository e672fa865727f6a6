package qualify

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
)

// checkKind selects the method by which a check is measured.
type checkKind uint8

const (
	matchKind checkKind = iota // each probe either passes or is dropped
	limitKind                  // a stream exceeds a rate limit
	sizeKind                   // one long rule, announced alone
	countKind                  // many rules, announced alone
	// floodKind sends a fragmented flood, which must not affect another address.
	floodKind
)

// check describes the test of one form of FlowSpec rule, independently of the test addresses.
type check struct {
	name string
	kind checkKind
	// rules holds the rules under test in text form. The destination defaults to $A, the check's
	// first test address, and the action defaults to discard. See testAddresses.variableReplacer
	// for the variables.
	rules []string
	// initialRules are installed before the rules under test. They are for checks whose result may
	// depend on the rules that the router already holds.
	initialRules []string
	// replacesAction is true if a rule under test changes the action of one of the initialRules.
	// Such a change causes all test rules to be advertised again, in a new order.
	replacesAction bool
	// fallback, if not nil, is tried instead if the cluster's safeguards refuse the rules.
	fallback *check
	// extraProbes, if not nil, returns additional probes, given a packet that matches the rule. The
	// standard probes of the check's kind are sent in any case.
	extraProbes func(flowspec.Packet) []flowspec.Packet
	// segments is true if TCP probes are sent as consecutive segments.
	segments bool
	// feature is the profile feature to exclude if the router fails the check.
	feature profile.Feature
	// caveat is an incorrect outcome that is reported, but does not make the profile exclude the
	// feature. The field caveatReason describes its effect on traffic.
	caveat       record.CheckOutcome
	caveatReason string
}

func newCheck(name string, feature profile.Feature, rules ...string) check {
	return check{name: name, feature: feature, rules: rules}
}

func (c check) withProbes(probes func(flowspec.Packet) []flowspec.Packet) check {
	c.extraProbes = probes
	return c
}

func (c check) withCaveat(outcome record.CheckOutcome, why string) check {
	c.caveat = outcome
	c.caveatReason = why
	return c
}

// checksForFamily returns the checks for family f, for a router that may hold maxRules rules. Each
// check follows the checks of the features that it depends on, so that a failure is attributed to
// the simplest form that shows it.
func checksForFamily(f flowspec.Family, maxRules int) []check {
	basic := []check{
		newCheck("destination", "", "dst $A"),
		newCheck("destination prefix", "", "dst $AB"),
		newCheck("source", "source", "dst $A src $SENDER", "dst $B src $OTHER"),
		sourceNetworkCheck(),
	}
	flood := check{name: "bystander of a fragmented flood", kind: floodKind, rules: []string{"proto udp sport 26112"}}
	return slices.Concat(basic, protocolChecks(), portChecks(), icmpChecks(f), flagChecks(), headerFieldChecks(f), fragmentChecks(f),
		combinationChecks(), actionChecks(), replacementChecks(), overlapChecks(), ruleLengthChecks(f), []check{ruleCountCheck(maxRules), flood})
}

// sourceNetworkCheck returns a check with two source prefixes: the network of the host that sends
// the probes, and the adjacent network of the same size. The cluster refuses these rules if the
// networks contain protected addresses, such as those of a link. The check then falls back to the
// sender's /31 or /127 and a distant network.
func sourceNetworkCheck() check {
	c := newCheck("source network", "source", "dst $A src $NETWORK", "dst $B src $SIBLING")
	narrow := newCheck(c.name, c.feature, "dst $A src $SENDERS", "dst $B src $DISTANT")
	c.fallback = &narrow
	return c
}

func protocolChecks() []check {
	return []check{
		newCheck("protocol", "protocol", "proto udp"),
		newCheck("protocol without ports", "protocol", "dst $A proto gre", "dst $B proto $ICMP").withProbes(otherProtocols),
		otherValuesCheck("protocol", "protocol", "proto", probe.TCP, probe.ESP),
		newCheck("protocol list", "protocol:list", "proto tcp|udp|esp").withProbes(otherProtocols),
		newCheck("protocol range", "protocol:range", "dst $A proto >=18", "dst $B proto 7-47").withProbes(otherProtocols),
		newCheck("protocol list of ranges", "protocol:list", "proto <=5|7-16|>=18").withProbes(otherProtocols),
		newCheck("protocol of fragments", "protocol", "proto udp").withProbes(fragments).
			withCaveat(record.CheckTooLittle, "some fragments of an attack will pass"),
		newCheck("protocol range on fragments", "protocol:range", "proto >=18").withProbes(udpFragments),
	}
}

// numericChecks returns checks for the single values, lists and ranges of a numeric condition. The
// last four arguments are test values in ascending order.
func numericChecks(name string, t flowspec.ComponentType, condition string, a, b, c, d int) []check {
	feature := profile.MatchFeature(t)
	return []check{
		newCheck(name, feature, fmt.Sprintf("%s %d", condition, b)),
		otherValuesCheck(name, feature, condition, a, c, d),
		newCheck(name+" list", feature.List(), fmt.Sprintf("%s %d|%d|%d|%d", condition, a, b, c, d)),
		newCheck(name+" range", feature.Range(), fmt.Sprintf("%s %d-%d", condition, b, c)),
		newCheck(name+" open range", feature.Range(), fmt.Sprintf("dst $A %s >=%d", condition, c), fmt.Sprintf("dst $B %s <=%d", condition, b)),
		newCheck(name+" list of ranges", feature.List(), fmt.Sprintf("%s %d-%d|%d-%d", condition, a, b, c, d)),
	}
}

// otherValuesCheck returns a check with one rule for each of the values that the list and range
// checks of a condition use. If the router misinterprets one of these values, the whole feature is
// excluded.
func otherValuesCheck(name string, feature profile.Feature, condition string, values ...int) check {
	c := newCheck(name+", other values", feature)
	for _, v := range values {
		c.rules = append(c.rules, fmt.Sprint(condition, " ", v))
	}
	return c
}

// portChecks returns the checks for port conditions. They use unassigned ports, which filters on
// the path are least likely to treat specially.
func portChecks() []check {
	// This check comes first because excluding its feature costs nothing: the rules merely have to
	// name the protocol. It also uses a port range, which a later check may exclude.
	all := []check{newCheck("port range without a protocol", profile.ImpliedProtocol, "sport <=49151").withProbes(otherProtocols)}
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
			newCheck(port.name+" of TCP", feature, "proto tcp "+port.word+" 26112"),
			newCheck(port.name+" on fragments", feature, udp+" 26112").withProbes(fragments).
				withCaveat(record.CheckTooLittle, "the first fragments of an attack will pass"),
			newCheck(port.name+" range on fragments", feature.Range(), udp+" >=1024").withProbes(laterFragments),
		)
	}
	return append(all,
		newCheck("port 0 on fragments", profile.PortZero, "proto udp sport 0").withProbes(lookalikeFragments),
		newCheck("port in a fragment's data", "source-port", "proto udp sport 26112").withProbes(lookalikeFragments).
			withCaveat(record.CheckTooMuch, "with random data, a rule for one port hits 1 in 65,536 non-initial fragments"),
	)
}

func icmpChecks(f flowspec.Family) []check {
	if f == flowspec.IPv4 {
		return append([]check{
			newCheck("ICMP type", "icmp-type", "proto icmp icmp-type 8").withProbes(lookalikeFragments),
			otherValuesCheck("ICMP type", "icmp-type", "proto icmp icmp-type", 0, 3, 11),
			newCheck("ICMP type list", "icmp-type:list", "proto icmp icmp-type 0|8"),
			newCheck("ICMP type range", "icmp-type:range", "proto icmp icmp-type >=4"),
			newCheck("ICMP type list of ranges", "icmp-type:list", "proto icmp icmp-type <=2|>=4"),
		}, numericChecks("ICMP code", flowspec.ICMPCode, "proto icmp icmp-code", 1, 3, 5, 7)...)
	}
	return append([]check{
		newCheck("ICMP type", "icmp-type", "proto icmpv6 icmp-type 128").withProbes(lookalikeFragments),
		otherValuesCheck("ICMP type", "icmp-type", "proto icmpv6 icmp-type", 1, 2, 3, 129),
		newCheck("ICMP type list", "icmp-type:list", "proto icmpv6 icmp-type 3|128"),
		newCheck("ICMP type range", "icmp-type:range", "proto icmpv6 icmp-type 5-132"),
		newCheck("ICMP type list of ranges", "icmp-type:list", "proto icmpv6 icmp-type 0|5-132|>=138"),
	}, numericChecks("ICMP code", flowspec.ICMPCode, "proto icmpv6 icmp-code", 1, 3, 5, 7)...)
}

// flagChecks returns the checks for TCP flags. None of the rules matches on PSH, or on FIN with
// ACK: a Linux router with GRO refuses such a rule, and all matching on TCP flags would then be
// excluded.
func flagChecks() []check {
	return []check{
		newCheck("TCP flag", "tcp-flags", "proto tcp tcp-flags syn"),
		newCheck("TCP reset flag", "tcp-flags", "proto tcp tcp-flags rst").withProbes(lookalikeFragments),
		newCheck("TCP flags, all set", "tcp-flags", "dst $A proto tcp tcp-flags syn+ack", "dst $B proto tcp tcp-flags rst+ack"),
		newCheck("TCP flags, one clear", "tcp-flags:negation", "proto tcp tcp-flags syn&!any:ack"),
		newCheck("TCP FIN without ACK", "tcp-flags:negation", "proto tcp tcp-flags fin&!any:ack").withProbes(nullAndFINPackets),
		newCheck("TCP flags, two clear", "tcp-flags:negation", "proto tcp tcp-flags ack&!any:syn+rst"),
		newCheck("TCP flags, all clear", "tcp-flags:negation", "proto tcp tcp-flags !any:syn+ack+rst").withProbes(nullAndFINPackets),
		newCheck("TCP flags list", "tcp-flags:list", "dst $A proto tcp tcp-flags any:syn+rst", "dst $B proto tcp tcp-flags rst|syn+ack"),
	}
}

func headerFieldChecks(f flowspec.Family) []check {
	all := slices.Concat(
		numericChecks("length", flowspec.PacketLength, "len", 120, 256, 500, 600),
		[]check{{name: "length of consecutive segments", feature: "packet-length", rules: []string{"proto tcp len 256"}, segments: true}},
		numericChecks("DSCP", flowspec.DSCP, "dscp", 8, 12, 18, 22),
	)
	if f == flowspec.IPv6 {
		// No octet of these labels is a valid component type, in case the router does not know flow
		// labels and parses their value as further components.
		return append(all, numericChecks("flow label", flowspec.FlowLabel, "label", 4112, 8224, 12336, 20560)...)
	}
	return append(all, newCheck("length of padded packets", profile.ShortLengths, "dst $A proto tcp len 40", "dst $B proto tcp len 46"))
}

func fragmentChecks(f flowspec.Family) []check {
	all := []check{
		newCheck("non-initial fragments", "fragment", "proto udp frag any:is-fragment"),
		newCheck("first fragments", "fragment", "proto udp frag any:first-fragment"),
		newCheck("last fragments", "fragment", "proto udp frag any:last-fragment"),
		newCheck("all fragments", "fragment:list", "frag any:is-fragment+first-fragment"),
		newCheck("fragment negation", "fragment:negation", "proto udp frag !any:is-fragment"),
	}
	if f == flowspec.IPv4 {
		all = append(all, newCheck("don't fragment", "fragment", "proto udp frag any:dont-fragment"))
	}
	return all
}

func combinationChecks() []check {
	return []check{
		newCheck("port without a protocol", profile.ImpliedProtocol, "sport 26112").withProbes(otherProtocols),
		newCheck("TCP flag without a protocol", profile.ImpliedProtocol, "tcp-flags ack").withProbes(otherProtocols),
		newCheck("ICMP code without a protocol", profile.ImpliedProtocol, "icmp-code 0").withProbes(otherProtocols),
		newCheck("ICMP type and code", "icmp-code", "proto $ICMP icmp-type 3 icmp-code 1"),
		newCheck("both ports", "destination-port", "proto udp sport 26112 dport 26300"),
		newCheck("port and length", "packet-length", "proto udp sport 26112 len 256-511"),
		newCheck("port, flags and length", "tcp-flags", "proto tcp dport 26300 tcp-flags syn len 60"),
		newCheck("fragments and length", "fragment", "proto udp len >=128 frag any:is-fragment"),
		newCheck("with and without a source", "source", "src $SENDERS proto udp sport 26112", "proto udp sport 26300"),
	}
}

// These rate limits are far above the rate of the probes. A probe that passes therefore shows that
// the router applied the limit and not a discard.
const (
	highBitLimit    = " => rate 100Mbps"
	highPacketLimit = " => rate 100000pps"
)

func actionChecks() []check {
	return []check{
		// Each limit is one eighth of the stream's rate.
		{name: "rate limit in bits", kind: limitKind, feature: "rate-bytes", rules: []string{"proto udp => rate 400kbps"}},
		{name: "rate limit in packets", kind: limitKind, feature: "rate-packets", rules: []string{"proto udp => rate 50pps"}},
		{name: "packet limit on consecutive segments", kind: limitKind, feature: "rate-packets", rules: []string{"proto tcp => rate 50pps"}},
		newCheck("DSCP marking", "mark", "proto udp => mark 8"),
	}
}

// weakerAction is an action other than discard, which lets the probes pass.
type weakerAction struct {
	name, text string
	feature    profile.Feature
}

func weakerActions() []weakerAction {
	return []weakerAction{{"limit", highBitLimit, "rate-bytes"}, {"packet limit", highPacketLimit, "rate-packets"}, {"marking", " => mark 8", "mark"}}
}

// udpA and udpB match UDP to $A and $B, the two test addresses of a check. A check with two steps
// applies the steps in one order at $A, and in the opposite order at $B.
const (
	udpA = "dst $A proto udp"
	udpB = "dst $B proto udp"
)

func replacementChecks() (all []check) {
	for _, action := range weakerActions() {
		c := newCheck(action.name+" replaced by discard, and back", action.feature, udpA+action.text, udpB)
		c.initialRules = []string{udpA, udpB + action.text}
		c.replacesAction = true
		all = append(all, c)
	}
	return all
}

func overlapChecks() []check {
	const port = " sport 26112"
	all := []check{
		newCheck("discard in a limited prefix", profile.Overlaps, "dst $AB proto udp"+highBitLimit, "dst $B proto udp"),
		newCheck("discard in a packet-limited prefix", profile.Overlaps, "dst $AB proto udp"+highPacketLimit, "dst $B proto udp"),
		newCheck("discard of a limited port", profile.Overlaps, "proto udp"+highBitLimit, "proto udp sport 26112"),
		newCheck("discard across a limit", profile.Overlaps, "dst $AB proto udp sport 26112"+highBitLimit, "dst $A proto udp"),
	}
	for _, action := range weakerActions() {
		c := newCheck("discard before and after a "+action.name, profile.Overlaps, udpA+action.text, udpA+port, udpB+action.text, udpB+port)
		c.initialRules = []string{udpA + action.text, udpB + port}
		all = append(all, c)
	}
	return all
}
