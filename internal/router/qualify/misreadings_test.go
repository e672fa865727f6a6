package qualify_test

import (
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/policy/record"
)

// misreading is a fault that a test injects into a correct router, together with the result that a
// qualification must report.
type misreading struct {
	name string
	// reads returns the rules that the router installs in place of r. If it is nil, the router
	// installs r.
	reads func(r flowspec.Rule, all []flowspec.Rule) []flowspec.Rule
	// stalls reports whether r makes the router ignore the update.
	stalls func(r flowspec.Rule, all []flowspec.Rule) bool
	// resets reports whether r makes the router reset the session.
	resets func(r flowspec.Rule, all []flowspec.Rule) bool
	// receives returns the rules that the router holds after an update.
	receives func(held, announced []flowspec.Rule) []flowspec.Rule

	// The field check names a check that must have the given outcome. The restrictions derived from
	// the result must equal the field want.
	check     string
	outcome   record.CheckOutcome
	want      profile.Restrictions
	unfixable bool // no restriction avoids the fault
}

func without(features ...profile.Feature) profile.Restrictions {
	return profile.Restrictions{Without: features}
}

func has(r flowspec.Rule, types ...flowspec.ComponentType) bool {
	return slices.ContainsFunc(r.Match.Components, func(c flowspec.Component) bool { return slices.Contains(types, c.Type) })
}

func withoutComponents(r flowspec.Rule, types ...flowspec.ComponentType) flowspec.Rule {
	r.Match.Components = slices.DeleteFunc(slices.Clone(r.Match.Components), func(c flowspec.Component) bool { return slices.Contains(types, c.Type) })
	return r
}

func withComponent(r flowspec.Rule, c flowspec.Component) flowspec.Rule {
	r = withoutComponents(r, c.Type)
	r.Match.Components = append(r.Match.Components, c)
	slices.SortFunc(r.Match.Components, func(a, b flowspec.Component) int { return int(a.Type) - int(b.Type) })
	return r
}

type ruleInterpreter = func(flowspec.Rule, []flowspec.Rule) []flowspec.Rule

// ignoring returns an interpreter that installs each rule without components of the given types.
func ignoring(types ...flowspec.ComponentType) ruleInterpreter {
	return func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
		return []flowspec.Rule{withoutComponents(r, types...)}
	}
}

// skipping returns an interpreter that does not install the rules for which skips returns true.
func skipping(skips func(flowspec.Rule, []flowspec.Rule) bool) ruleInterpreter {
	return func(r flowspec.Rule, all []flowspec.Rule) []flowspec.Rule {
		if skips(r, all) {
			return nil
		}
		return []flowspec.Rule{r}
	}
}

// rewriting returns an interpreter that applies change to the components of the given types. A rule
// in which a component is left without values is not installed.
func rewriting(change func(flowspec.Component) []flowspec.Op, types ...flowspec.ComponentType) ruleInterpreter {
	return func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
		for _, c := range r.Match.Components {
			if !slices.Contains(types, c.Type) {
				continue
			}
			c.Ops = change(c)
			if len(c.Ops) == 0 {
				return nil
			}
			r = withComponent(r, c)
		}
		return []flowspec.Rule{r}
	}
}

func flagsAsNumbers(c flowspec.Component) (ops []flowspec.Op) {
	low := uint64(0)
	high := uint64(math.MaxUint8)
	for _, op := range c.Ops {
		if op.Flags&(flowspec.EQ|flowspec.GT) != 0 { // the bits of "all" and "not"
			low = op.Value
		}
		if op.Flags&(flowspec.EQ|flowspec.GT) == flowspec.EQ {
			high = op.Value
		}
	}
	const probed = 0x1f // FIN to ACK
	for v := low; v <= min(high, probed); v++ {
		ops = append(ops, flowspec.FlagsExcept(uint16(v), uint16(probed&^v)).Ops...)
	}
	return ops
}

func lastAlternative(c flowspec.Component) []flowspec.Op {
	i := len(c.Ops) - 1
	for c.Ops[i].Flags&flowspec.And != 0 {
		i--
	}
	return c.Ops[i:]
}

func countingPadding(c flowspec.Component) []flowspec.Op {
	lengths := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{c}}.Takes(c.Type)
	lengths = flowspec.CommonRanges(lengths, []flowspec.Range{{Lo: 46, Hi: math.MaxUint16}})
	if len(lengths) > 0 && lengths[0].Lo == 46 {
		lengths[0].Lo = 0
	}
	return flowspec.Length(lengths...).Ops
}

func isLong(r flowspec.Rule, _ []flowspec.Rule) bool { return profile.RuleOctets(r.Match) > 63 }

var ports = []flowspec.ComponentType{flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort}

// misreadings lists a correct router first, followed by the faults that were observed on freeRtr
// and flowspec-xdp.
var misreadings = []misreading{
	{name: "none", check: "destination", outcome: record.CheckExact},
	{
		name: "fragment ignored", reads: ignoring(flowspec.Fragment),
		check: "non-initial fragments", outcome: record.CheckTooMuch, want: without("fragment"),
	},
	{
		name: "is-fragment includes first fragments",
		reads: rewriting(func(c flowspec.Component) []flowspec.Op {
			op := c.Ops[0]
			if op.Value == flowspec.IsFragment {
				op.Value |= flowspec.FirstFragment
			}
			return []flowspec.Op{op}
		}, flowspec.Fragment),
		check: "non-initial fragments", outcome: record.CheckTooMuch, want: without("fragment"),
	},
	{
		name: "two fragment bits stop updates",
		stalls: func(r flowspec.Rule, _ []flowspec.Rule) bool {
			c, ok := r.Match.Component(flowspec.Fragment)
			return ok && c.Ops[0].Value&(c.Ops[0].Value-1) != 0
		},
		check: "all fragments", outcome: record.CheckStopsUpdates, want: without("fragment:list"),
	},
	{
		name: "ICMP type ignored", reads: ignoring(flowspec.ICMPType),
		check: "ICMP type", outcome: record.CheckTooMuch, want: without("icmp-type"),
	},
	{
		name: "flags read as numbers", reads: rewriting(flagsAsNumbers, flowspec.TCPFlags),
		check: "TCP flag", outcome: record.CheckTooLittle, want: without("tcp-flags"),
	},
	{
		name: "the last value of a list counts", reads: rewriting(lastAlternative, flowspec.IPProtocol, flowspec.SourcePort, flowspec.PacketLength),
		check: "source port list", outcome: record.CheckTooLittle, want: without("protocol:list", "source-port:list", "packet-length:list"),
	},
	{
		name: "ports match later fragments",
		reads: func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
			if !has(r, ports...) {
				return []flowspec.Rule{r}
			}
			return []flowspec.Rule{r, withComponent(withoutComponents(r, ports...), flowspec.Fragments(flowspec.IsFragment))}
		},
		check: "source port on fragments", outcome: record.CheckTooMuch, want: without("source-port", "destination-port", "port"),
	},
	{
		name: "ports without a protocol match ICMP",
		reads: func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
			if !has(r, ports...) || has(r, flowspec.IPProtocol) {
				return []flowspec.Rule{r}
			}
			return []flowspec.Rule{r, withComponent(withoutComponents(r, ports...), flowspec.Proto(1, 58))}
		},
		check: "port range without a protocol", outcome: record.CheckTooMuch, want: without(profile.ImpliedProtocol),
	},
	{
		name: "length includes padding", reads: rewriting(countingPadding, flowspec.PacketLength),
		check: "length of padded packets", outcome: record.CheckTooMuch, want: profile.Restrictions{WithoutIPv4: []profile.Feature{profile.ShortLengths}},
	},
	{
		name: "long lengths include the Ethernet header",
		reads: rewriting(func(c flowspec.Component) []flowspec.Op {
			ops := slices.Clone(c.Ops)
			for i := range ops {
				if ops[i].Value > 300 {
					ops[i].Value -= 14
				}
			}
			return ops
		}, flowspec.PacketLength),
		check: "length, other values", outcome: record.CheckTooLittle, want: without("packet-length"),
	},
	{
		name: "a limit shields a discard",
		reads: skipping(func(r flowspec.Rule, all []flowspec.Rule) bool {
			return r.Actions[0].Discards() && slices.ContainsFunc(all, func(o flowspec.Rule) bool { return o.Actions[0].Rate > 0 && r.Match.Inside(o.Match) })
		}),
		check: "discard of a limited port", outcome: record.CheckTooLittle, want: without(profile.Overlaps),
	},
	{
		name: "a destination with and without a source stops updates",
		stalls: func(r flowspec.Rule, all []flowspec.Rule) bool {
			return has(r, flowspec.SourcePrefix) && slices.ContainsFunc(all, func(o flowspec.Rule) bool {
				return !has(o, flowspec.SourcePrefix) && o.Match.Components[0].Equal(r.Match.Components[0])
			})
		},
		check: "with and without a source", outcome: record.CheckStopsUpdates, want: without("source"),
	},
	{
		name:  "packet limits ignored",
		reads: skipping(func(r flowspec.Rule, _ []flowspec.Rule) bool { return r.Actions[0].Type == flowspec.TrafficRatePackets }),
		check: "rate limit in packets", outcome: record.CheckTooLittle, want: without("rate-packets"),
	},
	{
		name: "byte limits ignored",
		reads: skipping(func(r flowspec.Rule, _ []flowspec.Rule) bool {
			return r.Actions[0].Type == flowspec.TrafficRateBytes && r.Actions[0].Rate > 0
		}),
		check: "rate limit in bits", outcome: record.CheckTooLittle, want: without("rate-bytes"),
	},
	{
		name:  "IPv6 rules are not installed",
		reads: skipping(func(r flowspec.Rule, _ []flowspec.Rule) bool { return r.Match.Family == flowspec.IPv6 }),
		check: "destination", outcome: record.CheckTooLittle, unfixable: true,
	},
	{
		name: "the IPv6 protocol misses fragments",
		reads: func(r flowspec.Rule, _ []flowspec.Rule) []flowspec.Rule {
			switch {
			case r.Match.Family == flowspec.IPv4 || !has(r, flowspec.IPProtocol):
				return []flowspec.Rule{r}
			case has(r, flowspec.Fragment):
				return nil
			}
			whole := flowspec.Op{Flags: flowspec.Not, Value: flowspec.IsFragment | flowspec.FirstFragment}
			return []flowspec.Rule{withComponent(r, flowspec.Component{Type: flowspec.Fragment, Ops: []flowspec.Op{whole}})}
		},
		check: "protocol of fragments", outcome: record.CheckTooLittle, want: profile.Restrictions{WithoutIPv6: []profile.Feature{"fragment"}},
	},
	{
		name: "a long rule resets the session", resets: isLong,
		check: "rule of 64 octets", outcome: record.CheckResets, want: profile.Restrictions{MaxRuleOctets: 63},
	},
}

// verify checks that result has the expected outcome for m.check and yields exactly the
// restrictions m.want. Unless m is unfixable, the restricted profile must permit no check that is
// inexact without a caveat.
func (m *misreading) verify(t *testing.T, result *qualify.Result) {
	t.Helper()
	base, _ := profile.Lookup("linux-edge")
	got, _ := result.Restrict(base, profile.Restrictions{})
	if diff := cmp.Diff(m.want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("restrictions (-want +got):\n%s", diff)
	}
	measured := base.Restrict("measured", got)
	found := false
	for _, c := range result.Checks() {
		found = found || c.Name == m.check && c.Outcome == m.outcome
		if c.Outcome == record.CheckExact {
			continue
		}
		t.Logf("%s, %s: %s: %s", c.Family, c.Name, c.Outcome, c.Detail)
		mended := c.Caveat || !c.PermittedBy(measured)
		if m.outcome == record.CheckExact || !mended && !m.unfixable {
			t.Errorf("%s check %q = %s, want it exact, or for a faulty router excluded by the measured profile", c.Family, c.Name, c.Outcome)
		}
	}
	if !found {
		t.Errorf("no result has check %q with outcome %s, want at least one", m.check, m.outcome)
	}
}
