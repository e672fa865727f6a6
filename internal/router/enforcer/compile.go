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
	sampledBit   = 1 << 31
	markedBit    = 1 << 30 // the next six bits hold the DSCP
	dscpShift    = 24
	deferredBits = 0xff << dscpShift
)

// hopBits are the bits of the packet mark that select the routing table of a redirect.
const hopBits = 1<<dscpShift - 1

// nextHopMark returns the packet mark for a redirect to the given next hop. The mark is also the number
// of the redirect's routing table. It is a hash of the address, with a high bit set so that it lies
// above the table numbers that the kernel reserves.
func nextHopMark(hop netip.Addr) uint32 {
	return crc32.ChecksumIEEE(hop.AsSlice())&hopBits | 1<<(dscpShift-1)
}

// maxChainDepth limits the number of destination chains that a packet traverses, because the kernel
// follows at most 16 chains. If destination prefixes are nested more deeply, a chain contains a
// copy of the rules of the enclosing prefix instead of going to that prefix's chain.
const maxChainDepth = 11

// Compile translates FlowSpec rules and blackholed (RTBH) prefixes into a TableSpec. It cannot
// fail: a rule that the kernel cannot enforce is listed in TableSpec.Rules with the reason, and is
// skipped when packets are evaluated.
func Compile(set flowspec.RuleSet, rtbh []netip.Prefix) TableSpec {
	return compile(set, rtbh, nil, offload{})
}

// compile is like Compile, but also accounts for receive offload (GRO), and refuses redirects to
// the next hops in failedHops. That map holds the reason why each next hop has failed.
func compile(set flowspec.RuleSet, rtbh []netip.Prefix, failedHops map[netip.Addr]string, merging offload) TableSpec {
	c := compiler{defersActions: needsDeferredActions(set), failedHops: failedHops, offload: merging}
	base := Chain{Name: BaseChain}
	c.addBlackholes(&base, rtbh)
	lines := make([][]NftRule, 0, set.Len())
	for _, r := range set.All() {
		p, l := c.compileRule(r, r.Match.Key())
		c.out.Rules, lines = append(c.out.Rules, p), append(lines, l)
	}
	c.addDestinationChains(&base, "", set, lines)
	if c.defersActions {
		base.Lines = append(base.Lines, c.deferredActionRules(set)...)
	}
	c.out.Chains = append([]Chain{base, c.compileVictimsChain(set)}, c.out.Chains...)
	return c.out
}

// compiler holds the state of one compilation of a rule set into a TableSpec.
type compiler struct {
	// defersActions is true if marking and sampling decisions are recorded in the packet mark until
	// the evaluation ends.
	defersActions bool
	failedHops    map[netip.Addr]string
	offload       offload
	out           TableSpec
}

// ruleActions holds the actions of a FlowSpec rule, decoded by type.
type ruleActions struct {
	rate                       *flowspec.Action
	mark                       *flowspec.Action
	sample, continues, discard bool
	nextHop                    netip.Addr
	refused                    string
}

// decodeActions returns the actions of r by type. If one of them is unsupported, the result's field
// refused holds the reason.
func decodeActions(r *flowspec.Rule) ruleActions {
	var w ruleActions
	for i := range r.Actions {
		switch a := &r.Actions[i]; a.Type {
		case flowspec.TrafficRateBytes, flowspec.TrafficRatePackets:
			w.rate, w.discard = a, a.Discards()
		case flowspec.TrafficAction:
			w.sample, w.continues = a.Sample, a.Continue
		case flowspec.TrafficMarking:
			w.mark = a
		case flowspec.RTRedirect:
			w.refused = fmt.Sprintf("%q: this router has no VRFs", a)
		case flowspec.RedirectToIP:
			w.nextHop = a.Address
			if a.Copy {
				w.refused = fmt.Sprintf("%q: this router cannot mirror traffic", a)
			}
		}
	}
	return w
}

// needsDeferredActions reports whether a rule in set marks or samples packets and then continues
// the evaluation, so that later rules must respect its decision.
func needsDeferredActions(set flowspec.RuleSet) bool {
	for _, r := range set.All() {
		w := decodeActions(&r)
		marksOrSamples := w.sample || w.mark != nil
		if w.refused == "" && w.continues && marksOrSamples {
			return true
		}
	}
	return false
}

// compileRule compiles one FlowSpec rule and returns its description and its nftables rules. A
// refused rule has no nftables rules.
func (c *compiler) compileRule(r flowspec.Rule, key flowspec.Key) (CompiledRule, []NftRule) {
	w := decodeActions(&r)
	merging := c.offload.effectOn(&r)
	p := CompiledRule{Rule: r, Key: key, Refused: cmp.Or(w.refused, c.failedHops[w.nextHop], merging.refused)}
	p.AffectedByGRO = merging.refused != "" || merging.inexact != ""
	if p.Refused != "" {
		return p, nil
	}
	p.Inexact = merging.inexact
	p.Matched, p.NextHop = objectName("m", string(key)), w.nextHop
	limit := ""
	if w.rate != nil && !w.discard {
		p.Discarded = objectName("d", string(key))
		limit = c.addLimit(key, w.rate)
		if w.rate.Rate > maxRate(w.rate) {
			p.Inexact = cmp.Or(p.Inexact, "the rate limit is lowered to the nftables maximum, 144Gbps or 1Gpps")
		}
	}
	var lines []NftRule
	when := compileMatch(r.Match, merging.skipped)
	for _, way := range when.alternatives {
		lines = append(lines, c.actionRules(slices.Concat(when.common, way), &w, &p, limit)...)
	}
	if len(lines) > 0 {
		lines[0].Comment = truncateComment(r.String())
	}
	return p, lines
}

// actionRules returns the nftables rules that apply the actions in w to the packets that satisfy
// all the given conditions.
func (c *compiler) actionRules(conds []Condition, w *ruleActions, p *CompiledRule, limit string) []NftRule {
	var out []NftRule
	add := func(also []Condition, statements ...Statement) {
		out = append(out, NftRule{Tests: slices.Concat(conds, also), Steps: statements})
	}
	if w.sample {
		if c.defersActions {
			add([]Condition{markCondition(sampledBit, 0)}, Statement{Do: SetMark, Value: sampledBit}, Statement{Do: Log})
		} else {
			add(nil, Statement{Do: Log})
		}
	}
	statements := []Statement{{Do: Count, Name: p.Matched}}
	switch {
	case w.discard:
		add(nil, append(statements, Statement{Do: Drop})...)
		return out
	case limit != "":
		add(nil, append(statements, Statement{Do: OverLimit, Name: limit}, Statement{Do: Count, Name: p.Discarded}, Statement{Do: Drop})...)
		statements = nil
	}
	if w.mark != nil {
		dscp := uint32(w.mark.DSCP)
		if c.defersActions {
			add([]Condition{markCondition(markedBit, 0)}, Statement{Do: SetMark, Value: markedBit | dscp<<dscpShift})
		} else {
			statements = append(statements, Statement{Do: setDSCPVerb(p.Rule.Match.Family), Value: dscp})
		}
	}
	if w.nextHop.IsValid() {
		statements = append(statements, Statement{Do: ClearMark, Value: hopBits}, Statement{Do: SetMark, Value: nextHopMark(w.nextHop)})
	}
	if !w.continues {
		statements = append(statements, Statement{Do: c.acceptVerb()})
	}
	if len(statements) > 0 {
		add(nil, statements...)
	}
	return out
}

// acceptVerb returns the verb that ends the evaluation for a packet that is not dropped.
func (c *compiler) acceptVerb() Verb {
	if c.defersActions {
		return ReturnToBase
	}
	return Accept
}

func setDSCPVerb(f flowspec.Family) Verb {
	if f == flowspec.IPv6 {
		return SetDSCP6
	}
	return SetDSCP
}

// markCondition returns a condition that compares the masked bits of the packet mark with value.
func markCondition(mask, value uint64) Condition {
	return Condition{Field: PacketMark, Length: 4, Mask: bigEndianBytes(mask, 4), Equal: bigEndianBytes(value, 4)}
}

// deferredActionRules returns the last rules of the base chain. They write the DSCP that is
// recorded in the packet mark to the packet, and then clear the recorded bits.
func (c *compiler) deferredActionRules(set flowspec.RuleSet) []NftRule {
	var out []NftRule
	seen := map[Statement]bool{}
	for _, r := range set.All() {
		w := decodeActions(&r)
		if w.refused != "" || w.mark == nil {
			continue
		}
		step := Statement{Do: setDSCPVerb(r.Match.Family), Value: uint32(w.mark.DSCP)}
		if seen[step] {
			continue
		}
		seen[step] = true
		marked := uint64(markedBit | step.Value<<dscpShift)
		out = append(out, NftRule{Tests: []Condition{ipVersionCondition(r.Match.Family), markCondition(deferredBits&^sampledBit, marked)}, Steps: []Statement{step}})
	}
	some := markCondition(deferredBits, 0)
	some.Not = true
	return append(out, NftRule{Tests: []Condition{some}, Steps: []Statement{{Do: ClearMark, Value: deferredBits}}})
}

func ipVersionCondition(f flowspec.Family) Condition {
	v := byte(4)
	if f == flowspec.IPv6 {
		v = 6
	}
	return Condition{Field: IPVersion, Length: 1, Equal: []byte{v}}
}

// These are the highest rates per second that the kernel can enforce. Bytes multiplied by
// nanoseconds must fit into 64 bits, and a packet costs at least one nanosecond.
const (
	maxByteRate   = 18e9
	maxPacketRate = 1e9
)

func maxRate(a *flowspec.Action) float32 {
	if a.Type == flowspec.TrafficRatePackets {
		return maxPacketRate
	}
	return maxByteRate
}

// addLimit adds the policer for a rule and returns its name. The name depends on the rate too,
// because the kernel cannot change the rate of an existing limit.
func (c *compiler) addLimit(key flowspec.Key, a *flowspec.Action) string {
	l := Limit{Packets: a.Type == flowspec.TrafficRatePackets}
	l.Rate = max(1, uint64(math.Round(float64(min(a.Rate, maxRate(a)))))) // the kernel rejects 0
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
func (c *compiler) addBlackholes(base *Chain, rtbh []netip.Prefix) {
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
		p, l := c.compileRule(r, wanted.RTBHKey(dst))
		p.RTBH = true
		c.out.Rules, lines = append(c.out.Rules, p), append(lines, l)
	}
	c.addDestinationChains(base, "rtbh_", set, lines)
}

// addDestinationChains adds a chain for each destination prefix in the rule set. It also adds the
// rules that dispatch packets to these chains to the base chain. Each destination chain continues
// with the rules of the enclosing prefix.
func (c *compiler) addDestinationChains(base *Chain, prefix string, set flowspec.RuleSet, nftRules [][]NftRule) {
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
		var targets []DestinationRange
		for i := range zones {
			name := chainName(prefix, f, zones[i].Prefix)
			chain := Chain{Name: name}
			for at := i; at >= 0; at = zones[at].Around {
				if at != i && depth[at] <= maxChainDepth {
					chain.Lines = append(chain.Lines, NftRule{Steps: []Statement{{Do: GoTo, Name: chainName(prefix, f, zones[at].Prefix)}}})
					break
				}
				chain.Lines = append(chain.Lines, slices.Concat(nftRules[zones[at].Begin:zones[at].End]...)...)
				if endsWithVerdict(chain.Lines) {
					break
				}
			}
			chain.Lines = c.groupIntoLookups(name, chain.Lines, maxLookupLevels)
			c.out.Chains = append(c.out.Chains, chain)
			for _, s := range zones[i].Spans {
				targets = append(targets, DestinationRange{First: s.First, Last: s.Last, Chain: name})
			}
		}
		base.Lines = append(base.Lines, c.destinationMapRules(f, targets)...)
	}
}

// destinationMapRules returns the rules that dispatch packets to chains by destination address.
// Single addresses, which most rules have, get their own map: the kernel finds them directly,
// whereas it must search a map of ranges.
func (c *compiler) destinationMapRules(f flowspec.Family, targets []DestinationRange) []NftRule {
	slices.SortFunc(targets, func(a, b DestinationRange) int { return a.First.Compare(b.First) })
	var singles, ranges []DestinationRange
	for _, w := range targets {
		if w.First == w.Last {
			singles = append(singles, w)
		} else {
			ranges = append(ranges, w)
		}
	}
	var out []NftRule
	for _, m := range [][]DestinationRange{singles, ranges} {
		if len(m) > 0 {
			out = append(out, NftRule{Tests: []Condition{ipVersionCondition(f)}, Map: m, Back: c.defersActions})
		}
	}
	return out
}

// endsWithVerdict reports whether the last rule has an unconditional verdict, so that no packet
// would reach a rule appended after it.
func endsWithVerdict(rules []NftRule) bool {
	if len(rules) == 0 {
		return false
	}
	last := &rules[len(rules)-1]
	if len(last.Tests) > 0 || len(last.Steps) == 0 || slices.ContainsFunc(last.Steps, func(s Statement) bool { return s.Do == OverLimit }) {
		return false
	}
	switch last.Steps[len(last.Steps)-1].Do {
	case Drop, Accept, GoTo, ReturnToBase:
		return true
	case Count, OverLimit, Log, SetDSCP, SetDSCP6, SetMark, ClearMark:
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
func truncateComment(s string) string {
	const most = 120
	if len(s) > most {
		return s[:most-3] + "..."
	}
	return s
}
