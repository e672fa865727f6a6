package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Bounds of a request: enough for any real attack, small enough that judging one is quick.
const (
	MaxSourcePrefixes = 64
	MaxRanges         = 64 // port or length ranges in one list

	MaxAttackID = 128 // octets
)

// violations collects what is wrong with a request.
type violations []reason.Violation

func (vs *violations) add(field, fix, format string, args ...any) {
	*vs = append(*vs, reason.Violation{Field: field, Problem: fmt.Sprintf(format, args...), Fix: fix})
}

// CheckSignal reports what is malformed in a signal by itself. Decide does so for every signal; a node that is not the leader asks before
// it forwards one. The end of an attack needs no target and no vector.
func CheckSignal(sig *attack.Signal) []reason.Violation {
	var vs violations
	if sig.Source == "" {
		vs.add("source", "the source is the name in the detector's certificate", "it is missing")
	}
	vs.attackID("attack_id", sig.AttackID)
	if sig.PartOf != "" {
		vs.attackID("part_of", sig.PartOf)
	}
	ends := sig.Kind == attack.SignalEnd
	switch {
	case sig.Kind == 0:
		vs.add("kind", "say start, update or end", "it is missing")
	case sig.Kind > attack.SignalEnd:
		vs.add("kind", "say start, update or end", "%d is not a kind of signal", sig.Kind)
	}
	if !ends || len(sig.Targets) > 0 {
		vs.targets(sig.Targets)
	}
	vs.sources(sig)
	if n := len(sig.Protocols); n > attack.MaxProtocols {
		vs.add("protocols", fmt.Sprintf("send at most %d", attack.MaxProtocols), "there are %d protocols", n)
	}
	switch {
	case ends:
	case sig.Vector == "":
		vs.add("vector", attack.VectorFix("write", ""), "it is missing")
	case !sig.Vector.Known():
		vs.add("vector", attack.VectorFix("write", sig.Vector), "%q is not a known vector", inventory.Clip(string(sig.Vector)))
	}
	vs.ranges("source_ports", "port", sig.SourcePorts)
	vs.ranges("destination_ports", "port", sig.DestinationPorts)
	vs.ranges("packet_lengths", "packet length", sig.PacketLengths)
	vs.rate("bits_per_second", sig.BitsPerSecond)
	vs.rate("packets_per_second", sig.PacketsPerSecond)
	vs.analysis(sig)
	vs.proposal(sig)
	if c := sig.Confidence; !(c >= 0 && c <= 1) { // NaN is refused too
		vs.add("confidence", "write a number from 0 to 1, or 0 for not stated", "%v is not between 0 and 1", c)
	}
	return vs
}

// analysis checks a signal's signatures, baseline and explanation.
func (vs *violations) analysis(sig *attack.Signal) {
	vs.rate("baseline_bits_per_second", sig.BaselineBitsPerSecond)
	vs.rate("baseline_packets_per_second", sig.BaselinePacketsPerSecond)
	vs.line("explanation", sig.Explanation)
	vs.line("revision", sig.Revision)
	if sig.Inseparable && len(sig.Signatures) > 0 {
		vs.add("inseparable", "send one of the two", "an inseparable attack has no signatures")
	}
	if len(sig.Signatures) > attack.MaxSignatures {
		vs.add("signatures", fmt.Sprintf("send at most %d", attack.MaxSignatures), "there are too many")
		return
	}
	for i, g := range sig.Signatures {
		at := fmt.Sprintf("signatures[%d].", i)
		vs.signatureMatch(at+"match", g.Match, space.FamilyOfFirst(sig.Targets))
		vs.share(at+"attack_share", g.AttackShare)
		vs.share(at+"legitimate_share", g.LegitimateShare)
		vs.rate(at+"legitimate_bits_per_second", g.LegitimateBitsPerSecond)
	}
}

// proposal checks a signal's proposal, and the marks that go with one.
func (vs *violations) proposal(sig *attack.Signal) {
	if sig.Doubtful && !sig.Inseparable {
		vs.add("doubtful", "set inseparable too, so that older nodes announce nothing", "the signal is not inseparable")
	}
	p := sig.Proposal
	if p == nil {
		return
	}
	if !sig.Inseparable {
		vs.add("proposal", "set inseparable too, or send signatures", "the signal is not inseparable")
	}
	vs.rate("proposal.limit_bits_per_second", p.LimitBitsPerSecond)
	vs.share("proposal.delivered_with", p.DeliveredWith)
	vs.share("proposal.delivered_without", p.DeliveredWithout)
	vs.share("proposal.legitimate_share", p.LegitimateShare)
	vs.limitShares(p.Shares)
	if p.Separable && p.LimitBitsPerSecond == 0 {
		vs.add("proposal.separable", "state a limit, or send signatures", "the proposal is a discard")
	}
	switch n := len(p.Matches); {
	case n == 0:
		vs.add("proposal.matches", "name at least one match, or leave the proposal out", "there is none")
	case n > attack.MaxProposed:
		vs.add("proposal.matches", fmt.Sprintf("send at most %d", attack.MaxProposed), "there are too many")
	default:
		for i, m := range p.Matches {
			vs.signatureMatch(fmt.Sprintf("proposal.matches[%d]", i), m, space.FamilyOfFirst(sig.Targets))
		}
	}
}

func (vs *violations) limitShares(shares []attack.LimitShare) {
	if len(shares) > attack.MaxLimitShares {
		vs.add("proposal.shares", fmt.Sprintf("send at most %d", attack.MaxLimitShares), "there are too many")
		return
	}
	for i, s := range shares {
		at := fmt.Sprintf("proposal.shares[%d].", i)
		vs.share(at+"share", s.Share)
		if !s.Prefix.IsValid() {
			vs.add(at+"prefix", "write a prefix such as 203.0.113.8/29", "it is missing or not a prefix")
		}
	}
}

// line checks a detector's text for the operator.
func (vs *violations) line(field, text string) {
	if len(text) > attack.MaxExplanation || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		vs.add(field, fmt.Sprintf("write one line of at most %d bytes", attack.MaxExplanation), "it is too long or has control characters")
	}
}

func (vs *violations) share(field string, v float64) {
	if !(v >= 0 && v <= 1) { // NaN is refused too
		vs.add(field, "write a number from 0 to 1", "%v is not a share", v)
	}
}

func (vs *violations) signatureMatch(field string, m flowspec.Match, f flowspec.Family) {
	const example = "write a match such as proto udp sport 123"
	_, destination := m.Component(flowspec.DestinationPrefix)
	switch err := m.Validate(); {
	case len(m.Components) == 0:
		vs.add(field, example, "it is missing")
	case err != nil:
		vs.add(field, example, "%v", err)
	case destination:
		vs.add(field, "name it in the targets", "it has a destination")
	case f != 0 && m.Family != f:
		vs.add(field, "send one signal per address family", "it is %s, the targets are %s", m.Family, f)
	case slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return len(c.Ops) > MaxRanges }):
		vs.add(field, fmt.Sprintf("use at most %d in a component", MaxRanges), "it has too many values")
	case (flowspec.Match{Family: m.Family}).Inside(m):
		vs.add(field, example, "it matches every packet")
	}
}

// CheckStart reports what is malformed in an order by itself, as Decide does.
func CheckStart(r *StartRequest) []reason.Violation {
	_, vs := validateMatches(r)
	return vs
}

func (vs *violations) attackID(field, id string) {
	switch {
	case strings.TrimSpace(id) == "":
		vs.add(field, "name the attack, as in later signals about it", "it is missing")
	case len(id) > MaxAttackID:
		vs.add(field, fmt.Sprintf("use at most %d", MaxAttackID), "it has %d bytes", len(id))
	case !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl):
		vs.add(field, "write one line of plain text in UTF-8", "%q has characters that cannot be printed", id)
	}
}

// rate checks a measured rate.
func (vs *violations) rate(field string, r float64) {
	if !(r >= 0) || math.IsInf(r, 0) { // NaN is refused too
		vs.add(field, "write a number from 0, or 0 for not measured", "%v is not a rate", r)
	}
}

// sources checks the source prefixes of a signal, which are of the family of its targets.
func (vs *violations) sources(sig *attack.Signal) {
	if n := len(sig.SourcePrefixes); n > MaxSourcePrefixes {
		vs.add("source_prefixes", fmt.Sprintf("send at most %d", MaxSourcePrefixes), "there are %d", n)
		return
	}
	vs.prefixes("source_prefixes", sig.SourcePrefixes)
	if from, to := space.FamilyOfFirst(sig.SourcePrefixes), space.FamilyOfFirst(sig.Targets); from != 0 && to != 0 && from != to {
		vs.add("source_prefixes", "send one signal per address family", "they are %s, the targets are %s", from, to)
	}
}

// ranges checks ports or lengths: both have 16 bits. A router crashed on a length above 65535.
func (vs *violations) ranges(field, what string, rs []flowspec.Range) {
	if len(rs) > MaxRanges {
		vs.add(field, fmt.Sprintf("send at most %d", MaxRanges), "there are %d ranges", len(rs))
		return
	}
	for i, r := range rs {
		at, fix := fmt.Sprintf("%s[%d]", field, i), "write a number from 0 to 65535"
		switch {
		case r.Lo > math.MaxUint16:
			vs.add(at+".low", fix, "%s %d is above 65535", what, r.Lo)
		case r.Hi > math.MaxUint16:
			vs.add(at+".high", fix, "%s %d is above 65535", what, r.Hi)
		case r.Lo > r.Hi:
			vs.add(at, fmt.Sprintf("write %d-%d", r.Hi, r.Lo), "the range %d-%d ends before it begins", r.Lo, r.Hi)
		}
	}
}

// targets checks the targets of a signal or an order.
func (vs *violations) targets(ts []netip.Prefix) {
	switch n := len(ts); {
	case n == 0:
		vs.add("targets", "name at least one prefix or address", "there is none")
	case n > inventory.MaxTargets:
		vs.add("targets", fmt.Sprintf("send at most %d, or the prefix that holds them", inventory.MaxTargets), "there are %d", n)
	default:
		vs.prefixes("targets", ts)
	}
}

// prefixes checks prefixes, which are of one family.
func (vs *violations) prefixes(field string, list []netip.Prefix) {
	for i, p := range list {
		if problem, fix := inventory.CheckPrefix(p); problem != "" {
			vs.add(fmt.Sprintf("%s[%d]", field, i), fix, "%s", problem)
		} else if list[0].IsValid() && space.FamilyOf(p) != space.FamilyOf(list[0]) {
			vs.add(fmt.Sprintf("%s[%d]", field, i), "send one request per address family", "%s is %s, but %s is %s", p, space.FamilyOf(p), list[0], space.FamilyOf(list[0]))
		}
	}
}

// action checks what an order asks for, for targets of family f.
func (vs *violations) action(a attack.Action, f flowspec.Family) {
	for _, w := range a.Check(f) {
		vs.add(inventory.Below("action", w.Field), w.Fix, "%s", w.Problem)
	}
}

// lifetime checks the lifetime of an order against zero; the maximum is a matter of refusal, not of form.
func (vs *violations) lifetime(d time.Duration, zeroIsDefault bool) {
	switch {
	case d < 0:
		vs.add("lifetime", "send a positive duration", "the lifetime %s is negative", reason.Span(d))
	case d == 0 && !zeroIsDefault:
		vs.add("lifetime", "send a positive duration; to end a mitigation, withdraw it", "the lifetime is zero")
	case d != 0 && d < inventory.ShortestLife:
		vs.add("lifetime", fmt.Sprintf("send at least %s", reason.Span(inventory.ShortestLife)), "the lifetime %s is shorter than %s", reason.Span(d), reason.Span(inventory.ShortestLife))
	}
}

// malformed is the decision on a request that cannot be meant.
func malformed(vs []reason.Violation) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Refused, Reason: reason.Reason{Code: reason.Malformed, Text: reason.Sentence(vs)}}, Violations: vs}
}

// refuse is a decision that changes nothing.
func refuse(r reason.Reason) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Refused, Reason: r}}
}

// refusef is refuse with a sentence made on the spot.
func refusef(code reason.Code, format string, args ...any) Decision {
	return refuse(reason.Reason{Code: code, Text: fmt.Sprintf(format, args...)})
}
