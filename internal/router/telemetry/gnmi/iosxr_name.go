package gnmi

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// parseNLRI parses the list key nlri-bytes, which holds the FlowSpec components in hex without the
// length prefix.
func parseNLRI(f flowspec.Family, text string) ([]flowspec.Component, error) {
	raw, err := hex.DecodeString(strings.TrimPrefix(strings.ToLower(text), "0x"))
	if err != nil {
		return nil, errors.New("the NLRI is not hexadecimal")
	}
	m, err := flowspec.DecodeComponents(f, raw)
	return m.Components, err
}

// parseFlowNotation parses the list key flow-notation, such as
// "Dest:203.0.113.7/32,Proto:=17,SPort:=53|>=100&<=200,Frag:~IsF". On error, it also returns the
// components parsed so far.
func parseFlowNotation(_ flowspec.Family, text string) ([]flowspec.Component, error) {
	keywords := []string{
		flowspec.DestinationPrefix: "Dest", flowspec.SourcePrefix: "Source", flowspec.IPProtocol: "Proto", flowspec.Port: "Port",
		flowspec.DestinationPort: "DPort", flowspec.SourcePort: "SPort", flowspec.ICMPType: "ICMPType", flowspec.ICMPCode: "ICMPCode",
		flowspec.TCPFlags: "TCPFlags", flowspec.PacketLength: "Length", flowspec.DSCP: "DSCP", flowspec.Fragment: "Frag",
	}
	var out []flowspec.Component
	for part := range strings.SplitSeq(text, ",") {
		keyword, value, _ := strings.Cut(part, ":")
		if keyword == "NH" { // IPv6
			keyword = "Proto"
		}
		t := slices.Index(keywords, keyword)
		if t <= 0 {
			return out, fmt.Errorf("%.40q is not a FlowSpec component", part)
		}
		c, err := parseComponent(flowspec.ComponentType(t), value)
		if err != nil {
			return out, err
		}
		out = append(out, c)
	}
	return out, nil
}

func parseComponent(t flowspec.ComponentType, text string) (flowspec.Component, error) {
	c, parse := flowspec.Component{Type: t}, telemetry.ParseNumericOp
	if t.IsPrefix() {
		return parsePrefix(t, text)
	}
	if t.IsBitmask() {
		parse = parseBits
	}
	for alternative := range strings.SplitSeq(text, "|") {
		ops, err := telemetry.ParseConjunction(alternative, parse)
		if err != nil {
			return c, err
		}
		c.Ops = append(c.Ops, ops...)
	}
	return c, nil
}

// parsePrefix parses a prefix component. An IPv6 prefix has its offset before the length, as in
// "2001:DB8::/0-32".
func parsePrefix(t flowspec.ComponentType, text string) (flowspec.Component, error) {
	address, bits, _ := strings.Cut(text, "/")
	offset, length, ok := strings.Cut(bits, "-")
	if !ok {
		offset, length = "0", bits
	}
	skipped, offsetErr := strconv.ParseUint(offset, 10, 8)
	p, err := netip.ParsePrefix(address + "/" + length)
	if err != nil || offsetErr != nil || p != p.Masked() {
		return flowspec.Component{}, fmt.Errorf("%.50q is not a prefix", text)
	}
	return flowspec.Component{Type: t, Prefix: p, Offset: uint8(skipped)}, nil
}

// parseBits parses TCP flags in hex, or fragment bits by name.
func parseBits(term string) (flowspec.Op, error) {
	flags, value, ok := telemetry.CutBitmaskOp(term, "~")
	op := flowspec.Op{Flags: flags}
	if digits, isHex := strings.CutPrefix(value, "0x"); isHex {
		var err error
		op.Value, err = strconv.ParseUint(digits, 16, 16)
		ok = ok && err == nil && len(digits) > 1
	} else {
		for name := range strings.SplitSeq(value, ":") {
			bit := slices.Index([]string{"DF", "IsF", "FF", "LF"}, name)
			op.Value |= 1 << max(bit, 0)
			ok = ok && bit >= 0
		}
	}
	if !ok {
		return op, fmt.Errorf("%.40q is not a bitmask", term)
	}
	return op, nil
}
