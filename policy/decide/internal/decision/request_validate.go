package decision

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
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Size limits for requests. They suffice for any real attack and keep the evaluation fast.
const (
	MaxSourcePrefixes = 64
	MaxRanges         = 64 // port or length ranges per list

	MaxAttackID = 128 // bytes
)

// Violations collects the validation errors of a request. Its check methods append to it.
type Violations []reason.Violation

// Add records an invalid field, with the way to correct it and a formatted description of the
// problem.
func (vs *Violations) Add(field, fix, format string, args ...any) {
	*vs = append(*vs, reason.Violation{Field: field, Problem: fmt.Sprintf(format, args...), Fix: fix})
}

// CheckSignal validates a signal without reference to the State. Decide calls it for every signal,
// and a follower calls it before forwarding one. An end signal needs no target and no vector.
func CheckSignal(sig *attack.Signal) []reason.Violation {
	var vs Violations
	if sig.Source == "" {
		vs.Add("source", "the source is the name in the detector's certificate", "it is missing")
	}
	vs.checkAttackID("attack_id", sig.AttackID)
	if sig.PartOf != "" {
		vs.checkAttackID("part_of", sig.PartOf)
	}
	ends := sig.Kind == attack.SignalEnd
	switch {
	case sig.Kind == 0:
		vs.Add("kind", "say start, update or end", "it is missing")
	case sig.Kind > attack.SignalEnd:
		vs.Add("kind", "say start, update or end", "%d is not a kind of signal", sig.Kind)
	}
	if !ends || len(sig.Targets) > 0 {
		vs.CheckTargets(sig.Targets)
	}
	vs.checkSourcePrefixes(sig)
	if n := len(sig.Protocols); n > attack.MaxProtocols {
		vs.Add("protocols", fmt.Sprintf("send at most %d", attack.MaxProtocols), "there are %d protocols", n)
	}
	switch {
	case ends:
	case sig.Vector == "":
		vs.Add("vector", attack.VectorFix("write", ""), "it is missing")
	case !sig.Vector.Known():
		vs.Add("vector", attack.VectorFix("write", sig.Vector), "%q is not a known vector", inventory.Clip(string(sig.Vector)))
	}
	vs.checkRanges("source_ports", "port", sig.SourcePorts)
	vs.checkRanges("destination_ports", "port", sig.DestinationPorts)
	vs.checkRanges("packet_lengths", "packet length", sig.PacketLengths)
	vs.checkRate("bits_per_second", sig.BitsPerSecond)
	vs.checkRate("packets_per_second", sig.PacketsPerSecond)
	vs.checkAnalysis(sig)
	vs.checkProposal(sig)
	if c := sig.Confidence; !(c >= 0 && c <= 1) { // This form also rejects NaN.
		vs.Add("confidence", "write a number from 0 to 1, or 0 for not stated", "%v is not between 0 and 1", c)
	}
	return vs
}

// checkAnalysis validates a signal's signatures, baseline, explanation and revision.
func (vs *Violations) checkAnalysis(sig *attack.Signal) {
	vs.checkRate("baseline_bits_per_second", sig.BaselineBitsPerSecond)
	vs.checkRate("baseline_packets_per_second", sig.BaselinePacketsPerSecond)
	vs.CheckSingleLine("explanation", sig.Explanation)
	vs.CheckSingleLine("revision", sig.Revision)
	if sig.Inseparable && len(sig.Signatures) > 0 {
		vs.Add("inseparable", "send one of the two", "an inseparable attack has no signatures")
	}
	if len(sig.Signatures) > attack.MaxSignatures {
		vs.Add("signatures", fmt.Sprintf("send at most %d", attack.MaxSignatures), "there are too many")
		return
	}
	for i, g := range sig.Signatures {
		at := fmt.Sprintf("signatures[%d].", i)
		vs.checkSignatureMatch(at+"match", g.Match, space.FamilyOfFirst(sig.Targets))
		vs.checkShare(at+"attack_share", g.AttackShare)
		vs.checkShare(at+"legitimate_share", g.LegitimateShare)
		vs.checkRate(at+"legitimate_bits_per_second", g.LegitimateBitsPerSecond)
	}
}

// checkProposal validates a signal's proposal and the related flags Doubtful and Inseparable.
func (vs *Violations) checkProposal(sig *attack.Signal) {
	if sig.Doubtful && !sig.Inseparable {
		vs.Add("doubtful", "set inseparable too, so that older nodes announce nothing", "the signal is not inseparable")
	}
	p := sig.Proposal
	if p == nil {
		return
	}
	if !sig.Inseparable {
		vs.Add("proposal", "set inseparable too, or send signatures", "the signal is not inseparable")
	}
	vs.checkRate("proposal.limit_bits_per_second", p.LimitBitsPerSecond)
	vs.checkShare("proposal.delivered_with", p.DeliveredWith)
	vs.checkShare("proposal.delivered_without", p.DeliveredWithout)
	vs.checkShare("proposal.legitimate_share", p.LegitimateShare)
	vs.checkLimitShares(p.Shares)
	if p.Separable && p.LimitBitsPerSecond == 0 {
		vs.Add("proposal.separable", "state a limit, or send signatures", "the proposal is a discard")
	}
	switch n := len(p.Matches); {
	case n == 0:
		vs.Add("proposal.matches", "name at least one match, or leave the proposal out", "there is none")
	case n > attack.MaxProposed:
		vs.Add("proposal.matches", fmt.Sprintf("send at most %d", attack.MaxProposed), "there are too many")
	default:
		for i, m := range p.Matches {
			vs.checkSignatureMatch(fmt.Sprintf("proposal.matches[%d]", i), m, space.FamilyOfFirst(sig.Targets))
		}
	}
}

func (vs *Violations) checkLimitShares(shares []attack.LimitShare) {
	if len(shares) > attack.MaxLimitShares {
		vs.Add("proposal.shares", fmt.Sprintf("send at most %d", attack.MaxLimitShares), "there are too many")
		return
	}
	for i, s := range shares {
		at := fmt.Sprintf("proposal.shares[%d].", i)
		vs.checkShare(at+"share", s.Share)
		if !s.Prefix.IsValid() {
			vs.Add(at+"prefix", "write a prefix such as 203.0.113.8/29", "it is missing or not a prefix")
		}
	}
}

// CheckSingleLine adds a violation unless text is one line of valid UTF-8, without control
// characters and of at most attack.MaxExplanation bytes.
func (vs *Violations) CheckSingleLine(field, text string) {
	if len(text) > attack.MaxExplanation || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		vs.Add(field, fmt.Sprintf("write one line of at most %d bytes", attack.MaxExplanation), "it is too long or has control characters")
	}
}

func (vs *Violations) checkShare(field string, v float64) {
	if !(v >= 0 && v <= 1) { // This form also rejects NaN.
		vs.Add(field, "write a number from 0 to 1", "%v is not a share", v)
	}
}

func (vs *Violations) checkSignatureMatch(field string, m flowspec.Match, f flowspec.Family) {
	const example = "write a match such as proto udp sport 123"
	_, destination := m.Component(flowspec.DestinationPrefix)
	switch err := m.Validate(); {
	case len(m.Components) == 0:
		vs.Add(field, example, "it is missing")
	case err != nil:
		vs.Add(field, example, "%v", err)
	case destination:
		vs.Add(field, "name it in the targets", "it has a destination")
	case f != 0 && m.Family != f:
		vs.Add(field, "send one signal per address family", "it is %s, the targets are %s", m.Family, f)
	case slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return len(c.Ops) > MaxRanges }):
		vs.Add(field, fmt.Sprintf("use at most %d in a component", MaxRanges), "it has too many values")
	case (flowspec.Match{Family: m.Family}).Inside(m):
		vs.Add(field, example, "it matches every packet")
	}
}

func (vs *Violations) checkAttackID(field, id string) {
	switch {
	case strings.TrimSpace(id) == "":
		vs.Add(field, "name the attack, as in later signals about it", "it is missing")
	case len(id) > MaxAttackID:
		vs.Add(field, fmt.Sprintf("use at most %d", MaxAttackID), "it has %d bytes", len(id))
	case !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl):
		vs.Add(field, "write one line of plain text in UTF-8", "%q has characters that cannot be printed", id)
	}
}

// checkRate adds a violation unless the measured rate r is finite and not negative.
func (vs *Violations) checkRate(field string, r float64) {
	if !(r >= 0) || math.IsInf(r, 0) { // This form also rejects NaN.
		vs.Add(field, "write a number from 0, or 0 for not measured", "%v is not a rate", r)
	}
}

// checkSourcePrefixes validates a signal's source prefixes, which must have the address family of
// its targets.
func (vs *Violations) checkSourcePrefixes(sig *attack.Signal) {
	if n := len(sig.SourcePrefixes); n > MaxSourcePrefixes {
		vs.Add("source_prefixes", fmt.Sprintf("send at most %d", MaxSourcePrefixes), "there are %d", n)
		return
	}
	vs.checkPrefixes("source_prefixes", sig.SourcePrefixes)
	if from, to := space.FamilyOfFirst(sig.SourcePrefixes), space.FamilyOfFirst(sig.Targets); from != 0 && to != 0 && from != to {
		vs.Add("source_prefixes", "send one signal per address family", "they are %s, the targets are %s", from, to)
	}
}

// checkRanges validates ranges of ports or packet lengths, both of which are 16-bit values. A
// length above 65535 has crashed a router.
func (vs *Violations) checkRanges(field, noun string, rs []flowspec.Range) {
	if len(rs) > MaxRanges {
		vs.Add(field, fmt.Sprintf("send at most %d", MaxRanges), "there are %d ranges", len(rs))
		return
	}
	for i, r := range rs {
		at, fix := fmt.Sprintf("%s[%d]", field, i), "write a number from 0 to 65535"
		switch {
		case r.Lo > math.MaxUint16:
			vs.Add(at+".low", fix, "%s %d is above 65535", noun, r.Lo)
		case r.Hi > math.MaxUint16:
			vs.Add(at+".high", fix, "%s %d is above 65535", noun, r.Hi)
		case r.Lo > r.Hi:
			vs.Add(at, fmt.Sprintf("write %d-%d", r.Hi, r.Lo), "the range %d-%d ends before it begins", r.Lo, r.Hi)
		}
	}
}

// CheckTargets validates the number and the prefixes of a request's targets.
func (vs *Violations) CheckTargets(ts []netip.Prefix) {
	switch n := len(ts); {
	case n == 0:
		vs.Add("targets", "name at least one prefix or address", "there is none")
	case n > inventory.MaxTargets:
		vs.Add("targets", fmt.Sprintf("send at most %d, or the prefix that holds them", inventory.MaxTargets), "there are %d", n)
	default:
		vs.checkPrefixes("targets", ts)
	}
}

// checkPrefixes validates a list of prefixes, which must all have the same address family.
func (vs *Violations) checkPrefixes(field string, list []netip.Prefix) {
	for i, p := range list {
		if problem, fix := inventory.CheckPrefix(p); problem != "" {
			vs.Add(fmt.Sprintf("%s[%d]", field, i), fix, "%s", problem)
		} else if list[0].IsValid() && space.FamilyOf(p) != space.FamilyOf(list[0]) {
			vs.Add(fmt.Sprintf("%s[%d]", field, i), "send one request per address family", "%s is %s, but %s is %s", p, space.FamilyOf(p), list[0], space.FamilyOf(list[0]))
		}
	}
}

// CheckAction validates the action of a manual request whose targets have family f.
func (vs *Violations) CheckAction(a attack.Action, f flowspec.Family) {
	for _, w := range a.Check(f) {
		vs.Add(inventory.Below("action", w.Field), w.Fix, "%s", w.Problem)
	}
}

// CheckLifetime adds a violation if a requested lifetime is negative or too short. The maximum
// depends on the safeguards, so CheckMaxLifetime checks it.
func (vs *Violations) CheckLifetime(d time.Duration, zeroIsDefault bool) {
	switch {
	case d < 0:
		vs.Add("lifetime", "send a positive duration", "the lifetime %s is negative", reason.Span(d))
	case d == 0 && !zeroIsDefault:
		vs.Add("lifetime", "send a positive duration; to end a mitigation, withdraw it", "the lifetime is zero")
	case d != 0 && d < inventory.ShortestLife:
		vs.Add("lifetime", fmt.Sprintf("send at least %s", reason.Span(inventory.ShortestLife)), "the lifetime %s is shorter than %s", reason.Span(d), reason.Span(inventory.ShortestLife))
	}
}

// RefuseMalformed returns the refusal of a request with the given violations.
func RefuseMalformed(vs []reason.Violation) Decision {
	return Decision{Verdict: record.Verdict{Kind: record.Refused, Reason: reason.Reason{Code: reason.Malformed, Text: reason.Sentence(vs)}}, Violations: vs}
}

// Refuse returns a decision with the verdict Refused and no changes.
func Refuse(r reason.Reason) Decision {
	return Decision{Verdict: record.Verdict{Kind: record.Refused, Reason: r}}
}

// Refusef is like refuse, but formats the text of the reason.
func Refusef(code reason.Code, format string, args ...any) Decision {
	return Refuse(reason.Reason{Code: code, Text: fmt.Sprintf(format, args...)})
}
