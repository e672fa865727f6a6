package fastnetmon

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These constants limit the number of FlowSpec rules in one call, and the length of a rule's match
// in bytes.
const (
	maxRules    = 64
	maxRuleText = 1024
)

// flowSpecRule is one element of flow_spec_rules in the JSON of FastNetMon Advanced. Its action is
// not applied, because tidegate's policies choose the action.
type flowSpecRule struct {
	Action           string       `json:"action_type"`
	Source           netip.Prefix `json:"source_prefix"`
	Destination      netip.Prefix `json:"destination_prefix"`
	Protocols        []string     `json:"protocols"`
	Ports            []uint16     `json:"ports"`
	SourcePorts      []uint16     `json:"source_ports"`
	DestinationPorts []uint16     `json:"destination_ports"`
	Lengths          []uint16     `json:"packet_lengths"`
	ICMPTypes        []uint16     `json:"icmp_types"`
	ICMPCodes        []uint16     `json:"icmp_codes"`
	// Flags lists alternatives. An element such as "syn|ack" requires both flags.
	Flags     []string `json:"tcp_flags"`
	Fragments []string `json:"fragmentation_flags"`
	TTLs      []uint16 `json:"ttls"`
	VLANs     []uint16 `json:"vlans"`
}

// parseRule returns the match of a rule, without its destination. It rejects a rule with conditions
// that FlowSpec cannot express, because the remaining conditions would match more traffic.
func parseRule(raw json.RawMessage, victim netip.Addr) (flowspec.Match, error) {
	var r flowSpecRule
	switch err := json.Unmarshal(raw, &r); {
	case err != nil:
		return flowspec.Match{}, err
	case r.Action == "accept" || r.Destination.IsValid() && !r.Destination.Contains(victim):
		return flowspec.Match{}, errors.New("the rule does not filter traffic to the victim")
	case len(r.TTLs)+len(r.VLANs) > 0:
		return flowspec.Match{}, errors.New("FlowSpec cannot match TTLs or VLANs")
	}
	text := "ipv4"
	if victim.Is6() {
		text = "ipv6"
	}
	if r.Source.Bits() > 0 {
		text = "src " + r.Source.Masked().String()
	}
	names := strings.NewReplacer("|", "&", "push", "psh", "urgent", "urg", "not-a-fragment", "!any:is-fragment+first-fragment", "ipv6_icmp", "icmpv6", " ", "")
	for _, c := range []struct {
		name   string
		values []string
	}{
		{"proto", r.Protocols},
		{"port", formatDecimals(r.Ports)},
		{"dport", formatDecimals(r.DestinationPorts)},
		{"sport", formatDecimals(r.SourcePorts)},
		{"icmp-type", formatDecimals(r.ICMPTypes)},
		{"icmp-code", formatDecimals(r.ICMPCodes)},
		{"tcp-flags", r.Flags},
		{"len", formatDecimals(r.Lengths)},
		{"frag", r.Fragments},
	} {
		separator := " " + c.name + " "
		for _, v := range c.values {
			text += separator + names.Replace(strings.ToLower(v))
			separator = "|"
		}
	}
	if len(text) > maxRuleText {
		return flowspec.Match{}, fmt.Errorf("the rule's match is longer than %d bytes", maxRuleText)
	}
	return flowspec.ParseMatch(text)
}

func formatDecimals(list []uint16) []string {
	var out []string
	for _, n := range list {
		out = append(out, strconv.Itoa(int(n)))
	}
	return out
}

// signalForRule returns the signal for the FlowSpec match m, with the given share of the report's
// rates. The signal lists the protocols and ports of m in their own fields too, for policies that
// do not use signatures.
func (r *AttackDetails) signalForRule(c Call, m flowspec.Match, share float64) *pb.Signal {
	if without := withoutComponents(m, flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort); m.Empty() && !without.Empty() {
		// Flow records have ports even for ICMP, GRE and fragments. No packet can match the
		// resulting rule, so remove its ports.
		m = without
	}
	v := vectorOfRule(m)
	s := r.newSignal(c, v, share)
	s.SourcePorts, s.DestinationPorts = componentRanges(m, flowspec.SourcePort), componentRanges(m, flowspec.DestinationPort)
	for _, p := range componentRanges(m, flowspec.IPProtocol) {
		for n := p.GetLow(); n <= p.GetHigh(); n++ {
			s.Protocols = append(s.Protocols, n)
		}
	}
	info, _ := attack.InfoOf(v)
	if info.Fragments && len(m.Components) == 2 {
		// The vector already implies the protocol and the source port.
		return s
	}
	s.Signatures = []*pb.Signature{{Match: m.String()}}
	if info.Fragments || attack.HasPortZero(m.Takes(flowspec.SourcePort)) || attack.HasPortZero(m.Takes(flowspec.DestinationPort)) {
		later := withoutComponents(m, flowspec.Port, flowspec.SourcePort, flowspec.DestinationPort, flowspec.TCPFlags, flowspec.PacketLength, flowspec.Fragment)
		later.Components = append(later.Components, flowspec.Fragments(flowspec.IsFragment))
		s.Signatures = append(s.Signatures, &pb.Signature{Match: later.String()})
	}
	return s
}

// vectorOfRule returns the most specific vector that contains the match.
func vectorOfRule(m flowspec.Match) attack.Vector {
	if attack.VectorFragmentFlood.Contains(m) {
		return attack.VectorFragmentFlood
	}
	if named, taken := m.TakesFlags(); named == flowspec.SYN && slices.Equal(taken, []uint16{flowspec.SYN}) {
		return attack.VectorSYNFlood
	}
	for _, v := range attack.AllVectors() {
		if v.Contains(m) {
			return v
		}
	}
	protocol, _ := m.Component(flowspec.IPProtocol)
	if len(protocol.Ops) == 0 {
		return attack.VectorUnknown
	}
	return genericFloodVector(strings.TrimPrefix(flowspec.Proto(uint8(protocol.Ops[0].Value)).String(), "proto "))
}

// componentRanges returns the value ranges that component t of m matches, or nil if m has no such
// component.
func componentRanges(m flowspec.Match, t flowspec.ComponentType) (out []*pb.Range) {
	if _, ok := m.Component(t); ok {
		for _, r := range m.Takes(t) {
			out = append(out, &pb.Range{Low: uint32(r.Lo), High: uint32(r.Hi)})
		}
	}
	return out
}

func withoutComponents(m flowspec.Match, types ...flowspec.ComponentType) flowspec.Match {
	m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return slices.Contains(types, c.Type) })
	return m
}
