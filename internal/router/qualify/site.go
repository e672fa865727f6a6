package qualify

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
)

// The use of the 16 test addresses. The first and the last stay free, since they may be a subnet's own.
const (
	controlHost = 1 // never has a rule
	firstMarker = 2 // this address and the next take turns in being discarded
	firstSlot   = 4 // a slot is the two addresses of one check
	slots       = 5
	lastHost    = firstSlot + 2*slots - 1
)

// site is the test addresses of one family, and the sender's address.
type site struct {
	prefix netip.Prefix
	sender netip.Addr
}

func (s site) family() flowspec.Family { return space.FamilyOf(s.prefix) }

func (s site) host(n int) netip.Addr {
	a := s.prefix.Addr()
	for range n {
		a = a.Next()
	}
	return a
}

// packet returns an ordinary UDP packet, which has none of the single values that checks match on.
func (s site) packet(dst netip.Addr) flowspec.Packet {
	const payload = 160 // a multiple of eight, as a fragment's must be
	p := flowspec.Packet{Src: s.sender, Dst: dst, Protocol: probe.UDP, HasPorts: true, SrcPort: plainSourcePort, DstPort: plainDestinationPort}
	p.TCPFlags = flowspec.ACK
	p.ICMPType = icmpTypes(dst)[0]
	p.Length = 20 + payload
	if dst.Is6() {
		p.Length = 40 + payload
	}
	return p
}

func (s site) marker(n int) flowspec.Rule {
	a := s.host(firstMarker + n)
	match := flowspec.Match{Family: s.family(), Components: []flowspec.Component{flowspec.Destination(netip.PrefixFrom(a, a.BitLen()))}}
	return flowspec.Rule{Match: match, Actions: []flowspec.Action{flowspec.Discard()}}
}

// trial is a check at its addresses, with its result.
type trial struct {
	policy.CheckResult
	check    check
	site     site
	slot     int
	before   []flowspec.Rule
	set      flowspec.RuleSet
	enforced int // probes that were dropped as they must be
	fits     int // of a failed count check: how many rules worked; 0 if unknown
	// spills says that control packets stopped while only its rules were announced, and came back after the withdrawal.
	spills bool
}

// sibling returns the other half of the prefix that is one bit shorter than p.
func sibling(p netip.Prefix) netip.Prefix {
	octets := p.Addr().AsSlice()
	last := p.Bits() - 1
	octets[last/8] ^= 0x80 >> (last % 8)
	a, _ := netip.AddrFromSlice(octets)
	return netip.PrefixFrom(a, p.Bits())
}

// variables returns the values of the variables in a check's rules.
func (s site) variables(slot int) *strings.Replacer {
	a := s.host(firstSlot + 2*slot)
	// These lengths end inside an octet. The distant networks are reserved for benchmarks (RFC 2544, RFC 5180).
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
		"$OTHER", sibling(netip.PrefixFrom(s.sender, a.BitLen())).String(),
		"$NETWORK", network.String(),
		"$SIBLING", sibling(network).String(),
		"$DISTANT", distant,
		"$ICMP", fmt.Sprint(icmpOf(a)),
	)
}

// place gives a check the addresses of a slot.
func (s site) place(c check, slot int) (*trial, error) {
	variables := s.variables(slot)
	var rules []flowspec.Rule
	for _, text := range slices.Concat(c.before, c.rules) {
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
		rule.Match = rule.Match.Canonical() // as mitigations are encoded
		rules = append(rules, rule)
	}
	t := &trial{check: c, site: s, slot: slot, before: rules[:len(c.before)]}
	t.CheckResult = policy.CheckResult{Name: c.name, Family: s.family(), Rules: rules[len(c.before):]}
	if c.kind == sizeKind {
		t.Name += fmt.Sprintf(" of %d octets", t.Octets())
	}
	var err error
	t.set, err = flowspec.NewRuleSet(t.Rules)
	return t, err
}

// wrong reports whether a profile must exclude the rules.
func (t *trial) wrong() bool {
	return t.Outcome != "" && t.Outcome.Differs() && !t.Caveat
}

// disrupted reports whether the rules harmed more than their own packets.
func (t *trial) disrupted() bool {
	return t.Outcome == policy.CheckResets || t.Outcome == policy.CheckStopsUpdates
}

// verdict is an outcome with what was seen.
type verdict struct {
	outcome policy.CheckOutcome
	detail  string
}

func notMeasured(why string) verdict { return verdict{policy.CheckNotMeasured, why} }

func (t *trial) conclude(v verdict) {
	t.Outcome = v.outcome
	t.Detail = v.detail
	// A rule that dropped nothing has more than the small fault that a caveat stands for.
	t.Caveat = v.outcome == t.check.caveat && t.enforced > 0
	if t.Caveat {
		t.Detail += "; " + t.check.why
	}
}

// concludeRest gives a verdict to the trials that have none.
func concludeRest(trials []*trial, v verdict) {
	for _, t := range trials {
		if t.Outcome == "" {
			t.conclude(v)
		}
	}
}
