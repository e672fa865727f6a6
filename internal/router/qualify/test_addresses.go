package qualify

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// These constants assign roles to the 16 test addresses, by their index in the test prefix. The
// first and the last address are unused, because they may be a subnet's network and broadcast
// addresses.
const (
	controlHost = 1 // never covered by a rule
	// firstMarker is the first of two addresses that the marker rule discards alternately.
	firstMarker = 2
	// firstSlot is the first address of the slots. A slot is the pair of addresses that one check
	// uses.
	firstSlot = 4
	slotCount = 5
	lastHost  = firstSlot + 2*slotCount - 1
)

// testAddresses holds the test prefix of one address family, and the sender's address in that
// family.
type testAddresses struct {
	prefix netip.Prefix
	sender netip.Addr
}

func (s testAddresses) family() flowspec.Family { return space.FamilyOf(s.prefix) }

func (s testAddresses) host(n int) netip.Addr {
	a := s.prefix.Addr()
	for range n {
		a = a.Next()
	}
	return a
}

// plainPacket returns an ordinary UDP packet from the sender to dst. Its ports, length and DSCP
// differ from the single values that the checks match on.
func (s testAddresses) plainPacket(dst netip.Addr) flowspec.Packet {
	const payload = 160 // A fragment's payload must be a multiple of eight octets.
	p := flowspec.Packet{Src: s.sender, Dst: dst, Protocol: probe.UDP, HasPorts: true, SrcPort: plainSourcePort, DstPort: plainDestinationPort}
	p.TCPFlags = flowspec.ACK
	p.ICMPType = icmpTypes(dst)[0]
	p.Length = 20 + payload
	if dst.Is6() {
		p.Length = 40 + payload
	}
	return p
}

func (s testAddresses) markerRule(n int) flowspec.Rule {
	a := s.host(firstMarker + n)
	match := flowspec.Match{Family: s.family(), Components: []flowspec.Component{flowspec.Destination(netip.PrefixFrom(a, a.BitLen()))}}
	return flowspec.Rule{Match: match, Actions: []flowspec.Action{flowspec.Discard()}}
}

// trial is a check that is bound to concrete test addresses, together with its result.
type trial struct {
	record.CheckResult
	check        check
	addrs        testAddresses
	slot         int
	initialRules []flowspec.Rule
	set          flowspec.RuleSet
	// enforced is the number of probes that were correctly dropped.
	enforced int
	// workingRuleCount is the number of rules that worked in a failed count check, or 0 if that is
	// unknown.
	workingRuleCount int
	// hitsOtherDestinations is true if control packets stopped arriving while only this trial's
	// rules were announced, and arrived again after their withdrawal.
	hitsOtherDestinations bool
}

// siblingPrefix returns the prefix that differs from p only in the last bit of its network part.
func siblingPrefix(p netip.Prefix) netip.Prefix {
	octets := p.Addr().AsSlice()
	last := p.Bits() - 1
	octets[last/8] ^= 0x80 >> (last % 8)
	a, _ := netip.AddrFromSlice(octets)
	return netip.PrefixFrom(a, p.Bits())
}

// variableReplacer returns a Replacer that substitutes addresses for the variables in a check's
// rules. $A and $B are the two test addresses of the given slot, and $AB is the prefix that covers
// both.
func (s testAddresses) variableReplacer(slot int) *strings.Replacer {
	a := s.host(firstSlot + 2*slot)
	// These prefix lengths deliberately end inside an octet. The distant networks are reserved for
	// benchmarks (RFC 2544, RFC 5180).
	network := netip.PrefixFrom(s.sender, 20).Masked()
	distant := "198.19.240.0/20"
	if a.Is6() {
		network = netip.PrefixFrom(s.sender, 44).Masked()
		distant = "2001:2:0:f000::/52"
	}
	return strings.NewReplacer(
		"$AB", netip.PrefixFrom(a, a.BitLen()-1).String(),
		"$A", a.String(),
		"$B", a.Next().String(),
		"$SENDERS", netip.PrefixFrom(s.sender, a.BitLen()-1).Masked().String(),
		"$SENDER", s.sender.String(),
		"$OTHER", siblingPrefix(netip.PrefixFrom(s.sender, a.BitLen())).String(),
		"$NETWORK", network.String(),
		"$SIBLING", siblingPrefix(network).String(),
		"$DISTANT", distant,
		"$ICMP", fmt.Sprint(icmpProtocol(a)),
	)
}

// newTrial returns a trial for c, with the rules of c parsed for the addresses of the given slot.
func (s testAddresses) newTrial(c check, slot int) (*trial, error) {
	variables := s.variableReplacer(slot)
	var rules []flowspec.Rule
	for _, text := range slices.Concat(c.initialRules, c.rules) {
		if !strings.HasPrefix(text, "dst ") {
			text = "dst $A " + text
		}
		if !strings.Contains(text, "=>") {
			text += " => discard"
		}
		rule, err := flowspec.ParseRule(variables.Replace(text))
		if err != nil {
			return nil, fmt.Errorf("cannot prepare the check %q: %w", c.name, err)
		}
		rule.Match = rule.Match.Canonical() // Mitigations are encoded in the canonical form too.
		rules = append(rules, rule)
	}
	t := &trial{check: c, addrs: s, slot: slot, initialRules: rules[:len(c.initialRules)]}
	t.CheckResult = record.CheckResult{Name: c.name, Family: s.family(), Rules: rules[len(c.initialRules):]}
	if c.kind == sizeKind {
		t.Name += fmt.Sprintf(" of %d octets", t.Octets())
	}
	var err error
	t.set, err = flowspec.NewRuleSet(t.Rules)
	return t, err
}

// needsRestriction reports whether the router enforced the trial's rules incorrectly, in a way that
// is not tolerated as a caveat. The profile must then exclude them.
func (t *trial) needsRestriction() bool {
	return t.Outcome != "" && t.Outcome.Differs() && !t.Caveat
}

// disruptedRouter reports whether the trial's rules reset the BGP session or stopped the router
// from processing updates.
func (t *trial) disruptedRouter() bool {
	return t.Outcome == record.CheckResets || t.Outcome == record.CheckStopsUpdates
}

// checkResult is the outcome of a check, with a description of the observation.
type checkResult struct {
	outcome record.CheckOutcome
	detail  string
}

func notMeasured(why string) checkResult { return checkResult{record.CheckNotMeasured, why} }

// recordResult stores v as the result of trial t, and decides whether an incorrect outcome is
// tolerated as a caveat.
func (t *trial) recordResult(v checkResult) {
	t.Outcome = v.outcome
	t.Detail = v.detail
	// A caveat covers a minor fault. It does not apply to a rule that dropped nothing at all.
	t.Caveat = v.outcome == t.check.caveat && t.enforced > 0
	if t.Caveat {
		t.Detail += "; " + t.check.caveatReason
	}
}

// recordResultForPendingTrials records v as the result of every trial that has no result yet.
func recordResultForPendingTrials(trials []*trial, v checkResult) {
	for _, t := range trials {
		if t.Outcome == "" {
			t.recordResult(v)
		}
	}
}
