package enforcer

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// These bits of the packet mark record the sampling and DSCP marking decisions of earlier rules,
// and are cleared when the evaluation ends. They are used only if some rule marks or samples
// packets and continues the evaluation (the T bit). Later rules must then see the packet as it
// arrived, and must not override the first decision (see flowspec.RuleSet.Evaluate).
const (
	sampledBit = 1 << 31
	markedBit  = 1 << 30 // the next six bits hold the DSCP
	dscpShift  = 24
	remembered = 0xff << dscpShift
)

// hopBits are the bits of the mark that select the routing table of a redirect.
const hopBits = 1<<dscpShift - 1

// hopMark returns the packet mark of a redirect to hop, which is also the number of its routing
// table. It is a hash of the address that lies above the table numbers reserved by the kernel.
func hopMark(hop netip.Addr) uint32 {
	return crc32.ChecksumIEEE(hop.AsSlice())&hopBits | 1<<(dscpShift-1)
}

// maxChainDepth limits the number of destination chains that a packet traverses, because the kernel
// follows at most 16 chains. With deeper nesting, the rules of enclosing prefixes are copied into
// the chain itself.
const deepest = 11

// Compile translates FlowSpec rules and blackholed (RTBH) prefixes into a TableSpec. It cannot
// fail: a rule that the kernel cannot enforce is listed in TableSpec.Rules with the reason, and is
// skipped when packets are evaluated.
func Compile(set flowspec.RuleSet, rtbh []netip.Prefix) TableSpec {
	return compile(set, rtbh, nil, offload{})
}

// compile is like Compile, but also accounts for receive offload and refuses redirects to the next
// hops in failedHops, whose values are the reasons.
func compile(set flowspec.RuleSet, rtbh []netip.Prefix, badHops map[netip.Addr]string, merging offload) TableSpec {
	c := compiler{remembers: remembers(set), badHops: badHops, offload: merging}
	base := Chain{Name: Base}
	c.blackholes(&base, rtbh)
	lines := make([][]NftRule, 0, set.Len())
	for _, r := range set.All() {
		p, l := c.rule(r, r.Match.Key())
		c.out.Rules, lines = append(c.out.Rules, p), append(lines, l)
	}
	c.zones(&base, "", set, lines)
	if c.remembers {
		base.Lines = append(base.Lines, c.settle(set)...)
	}
	c.out.Chains = append([]Chain{base, c.victims(set)}, c.out.Chains...)
	return c.out
}

// compiler holds the state of one compilation of a rule set into a TableSpec.
type compiler struct {
	// defersActions is true if marking and sampling decisions are recorded in the packet mark until
	// the evaluation ends.
	remembers bool
	badHops   map[netip.Addr]string
	offload   offload
	out       TableSpec
}

// ruleActions holds the actions of a FlowSpec rule, decoded by type.
type wish struct {
	rate                    *flowspec.Action
	mark                    *flowspec.Action
	sample, goesOn, discard bool
	hop                     netip.Addr
	refused                 string
}

// decodeActions returns the actions of r by type. It sets refused if one of them is unsupported.
func wishOf(r *flowspec.Rule) wish {
	var w wish
	for i := range r.Actions {
		switch a := &r.Actions[i]; a.Type {
		case flowspec.TrafficRateBytes, flowspec.TrafficRatePackets:
			w.rate, w.discard = a, a.Discards()
		case flowspec.TrafficAction:
			w.sample, w.goesOn = a.Sample, a.Continue
		case flowspec.TrafficMarking:
			w.mark = a
		case flowspec.RTRedirect:
			w.refused = fmt.Sprintf("%q: this router has no VRFs", a)
		case flowspec.RedirectToIP:
			if w.hop = a.Address; a.Copy {
				w.refused = fmt.Sprintf("%q: this router copies nothing", a)
			}
		}
	}
	return w
}

// needsDeferredActions reports whether a rule in set marks or samples packets and then continues
// the evaluation, so that later rules must respect its decision.
func remembers(set flowspec.RuleSet) bool {
	for _, r := range set.All() {
		w := wishOf(&r)
		marksOrSamples := w.sample || w.mark != nil
		if w.refused == "" && w.goesOn && marksOrSamples {
			return true
		}
	}
	return false
}

// compileRule compiles one FlowSpec rule and returns its description and its nftables rules. A
// refused rule has no nftables rules.
func (c *compiler) rule(r flowspec.Rule, key flowspec.Key) (Planned, []NftRule) {
	w := wishOf(&r)
	merging := c.offload.effectOn(&r)
	p := Planned{Rule: r, Key: key, Refused: cmp.Or(w.refused, c.badHops[w.hop], merging.refused)}
	p.Falsified = merging.refused != "" || merging.inexact != ""
	if p.Refused != "" {
		return p, nil
	}
	p.Inexact = merging.inexact
	p.Matched, p.NextHop = objectName("m", string(key)), w.hop
	limit := ""
	if w.rate != nil && !w.discard {
		p.Discarded = objectName("d", string(key))
		limit = c.limit(key, w.rate)
		if w.rate.Rate > highestRate(w.rate) {
			p.Inexact = cmp.Or(p.Inexact, "the limit is lowered to the highest that nftables has, 144Gbps or 1Gpps")
		}
	}
	var lines []NftRule
	when := matching(r.Match, merging.skipped)
	for _, way := range when.either {
		lines = append(lines, c.lines(slices.Concat(when.common, way), &w, &p, limit)...)
	}
	if len(lines) > 0 {
		lines[0].Comment = clip(r.String())
	}
	return p, lines
}

// actionRules returns the nftables rules that apply the actions w to the packets that satisfy
// conds.
func (c *compiler) lines(tests []Condition, w *wish, p *Planned, limit string) []NftRule {
	var out []NftRule
	add := func(also []Condition, steps ...Statement) {
		out = append(out, NftRule{Tests: slices.Concat(tests, also), Steps: steps})
	}
	if w.sample {
		if c.remembers {
			add([]Condition{markTest(sampledBit, 0)}, Statement{Do: Remember, Value: sampledBit}, Statement{Do: Log})
		} else {
			add(nil, Statement{Do: Log})
		}
	}
	steps := []Statement{{Do: Count, Name: p.Matched}}
	switch {
	case w.discard:
		add(nil, append(steps, Statement{Do: Drop})...)
		return out
	case limit != "":
		add(nil, append(steps, Statement{Do: Exceeds, Name: limit}, Statement{Do: Count, Name: p.Discarded}, Statement{Do: Drop})...)
		steps = nil
	}
	if w.mark != nil {
		dscp := uint32(w.mark.DSCP)
		if c.remembers {
			add([]Condition{markTest(markedBit, 0)}, Statement{Do: Remember, Value: markedBit | dscp<<dscpShift})
		} else {
			steps = append(steps, Statement{Do: setDSCP(p.Rule.Match.Family), Value: dscp})
		}
	}
	if w.hop.IsValid() {
		steps = append(steps, Statement{Do: Forget, Value: hopBits}, Statement{Do: Remember, Value: hopMark(w.hop)})
	}
	if !w.goesOn {
		steps = append(steps, Statement{Do: c.end()})
	}
	if len(steps) > 0 {
		add(nil, steps...)
	}
	return out
}

// acceptVerb returns the verb that ends the evaluation for a packet that is not dropped.
func (c *compiler) end() Verb {
	if c.remembers {
		return ReturnTop
	}
	return Accept
}

func setDSCP(f flowspec.Family) Verb {
	if f == flowspec.IPv6 {
		return SetDSCP6
	}
	return SetDSCP
}

// markCondition returns a condition that compares the masked bits of the packet mark with value.
func markTest(mask, value uint64) Condition {
	return Condition{Field: PacketMark, Length: 4, Mask: number(mask, 4), Equal: number(value, 4)}
}

// deferredActionRules returns the last rules of the base chain. They write the DSCP that is
// recorded in the packet mark to the packet, and then clear the recorded bits.
func (c *compiler) settle(set flowspec.RuleSet) []NftRule {
	var out []NftRule
	seen := map[Statement]bool{}
	for _, r := range set.All() {
		w := wishOf(&r)
		if w.refused != "" || w.mark == nil {
			continue
		}
		step := Statement{Do: setDSCP(r.Match.Family), Value: uint32(w.mark.DSCP)}
		if seen[step] {
			continue
		}
		seen[step] = true
		marked := uint64(markedBit | step.Value<<dscpShift)
		out = append(out, NftRule{Tests: []Condition{version(r.Match.Family), markTest(remembered&^sampledBit, marked)}, Steps: []Statement{step}})
	}
	some := markTest(remembered, 0)
	some.Not = true
	return append(out, NftRule{Tests: []Condition{some}, Steps: []Statement{{Do: Forget, Value: remembered}}})
}

func version(f flowspec.Family) Condition {
	v := byte(4)
	if f == flowspec.IPv6 {
		v = 6
	}
	return Condition{Field: IPVersion, Length: 1, Equal: []byte{v}}
}

// These are the highest rates per second that the kernel can enforce. Bytes multiplied by
// nanoseconds must fit into 64 bits, and a packet costs at least one nanosecond.
const (
	mostBytes   = 18e9
	mostPackets = 1e9
)

func highestRate(a *flowspec.Action) float32 {
	if a.Type == flowspec.TrafficRatePackets {
		return mostPackets
	}
	return mostBytes
}

// addLimit adds the policer for a rule and returns its name. The name depends on the rate too,
// because the kernel cannot change the rate of an existing limit.
func (c *compiler) limit(key flowspec.Key, a *flowspec.Action) string {
	l := Limit{Packets: a.Type == flowspec.TrafficRatePackets}
	l.Rate = max(1, uint64(math.Round(float64(min(a.Rate, highestRate(a)))))) // the kernel rejects 0
	if l.Packets {
		// Allow a burst of a tenth of a second. For byte rates, the kernel always allows a whole
		// second.
		l.Burst = uint32(max(1, l.Rate/10))
	}
	l.Name = objectName("l", string(key), fmt.Sprint(l.Packets, l.Rate))
	c.out.Limits = append(c.out.Limits, l)
	return l.Name
}

// addBlackholes compiles discard rules for the RTBH prefixes. They take precedence over FlowSpec
// rules, because a router looks up the route after filtering and so also discards the packets that
// FlowSpec rules accept.
func (c *compiler) blackholes(base *Chain, rtbh []netip.Prefix) {
	rules := make([]flowspec.Rule, 0, len(rtbh))
	for _, p := range rtbh {
		f := flowspec.IPv6
		if p.Addr().Is4() {
			f = flowspec.IPv4
		}
		rules = append(rules, flowspec.Rule{Match: flowspec.Match{Family: f, Components: []flowspec.Component{flowspec.Destination(p)}}, Actions: []flowspec.Action{flowspec.Discard()}})
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		return // The BGP table contains no duplicate or invalid prefixes.
	}
	var lines [][]NftRule
	for _, r := range set.All() {
		dst, _ := r.Match.Destination()
		p, l := c.rule(r, wanted.RTBHKey(dst))
		p.RTBH = true
		c.out.Rules, lines = append(c.out.Rules, p), append(lines, l)
	}
	c.zones(base, "rtbh_", set, lines)
}

// addDestinationChains adds a chain for each destination prefix in set, and adds to base the rules
// that dispatch packets to these chains. Each chain continues with the rules of the enclosing
// prefix.
func (c *compiler) zones(base *Chain, prefix string, set flowspec.RuleSet, lines [][]NftRule) {
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		zones := set.Zones(f)
		if len(zones) == 0 {
			continue
		}
		depth := make([]int, len(zones))
		for i := len(zones) - 1; i >= 0; i-- { // enclosing prefixes come later
			depth[i] = 1
			if a := zones[i].Around; a >= 0 {
				depth[i] += depth[a]
			}
		}
		var ways []Way
		for i := range zones {
			name := chainName(prefix, f, zones[i].Prefix)
			chain := Chain{Name: name}
			for at := i; at >= 0; at = zones[at].Around {
				if at != i && depth[at] <= deepest {
					chain.Lines = append(chain.Lines, NftRule{Steps: []Statement{{Do: GoTo, Name: chainName(prefix, f, zones[at].Prefix)}}})
					break
				}
				chain.Lines = append(chain.Lines, slices.Concat(lines[zones[at].Begin:zones[at].End]...)...)
				if ends(chain.Lines) {
					break
				}
			}
			chain.Lines = c.sortOut(name, chain.Lines, levels)
			c.out.Chains = append(c.out.Chains, chain)
			for _, s := range zones[i].Spans {
				ways = append(ways, Way{First: s.First, Last: s.Last, Chain: name})
			}
		}
		base.Lines = append(base.Lines, c.enter(f, ways)...)
	}
}

// destinationMapRules returns the rules that dispatch packets to chains by destination address.
// Single addresses, which most rules have, get their own map: the kernel finds them directly,
// whereas it must search a map of ranges.
func (c *compiler) enter(f flowspec.Family, ways []Way) []NftRule {
	slices.SortFunc(ways, func(a, b Way) int { return a.First.Compare(b.First) })
	var singles, ranges []Way
	for _, w := range ways {
		if w.First == w.Last {
			singles = append(singles, w)
		} else {
			ranges = append(ranges, w)
		}
	}
	var out []NftRule
	for _, m := range [][]Way{singles, ranges} {
		if len(m) > 0 {
			out = append(out, NftRule{Tests: []Condition{version(f)}, Map: m, Back: c.remembers})
		}
	}
	return out
}

// endsWithVerdict reports whether the last rule has an unconditional verdict, so that no packet
// would reach a rule appended after it.
func ends(lines []NftRule) bool {
	if len(lines) == 0 {
		return false
	}
	last := &lines[len(lines)-1]
	if len(last.Tests) > 0 || len(last.Steps) == 0 || slices.ContainsFunc(last.Steps, func(s Statement) bool { return s.Do == Exceeds }) {
		return false
	}
	switch last.Steps[len(last.Steps)-1].Do {
	case Drop, Accept, GoTo, ReturnTop:
		return true
	case Count, Exceeds, Log, SetDSCP, SetDSCP6, Remember, Forget:
	}
	return false
}

// chainName returns the name of the chain for destination p, using characters that nft can parse.
func chainName(prefix string, f flowspec.Family, p netip.Prefix) string {
	if !p.IsValid() {
		return prefix + "any_" + strings.ToLower(f.String())
	}
	return prefix + "to_" + strings.ReplaceAll(p.String(), ":", "_")
}

// truncateComment shortens s to a length that the kernel accepts as a rule comment.
func clip(s string) string {
	const most = 120
	if len(s) > most {
		return s[:most-3] + "..."
	}
	return s
}
