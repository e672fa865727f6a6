package routers

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

const birdConfig = `router id {{.Address}};
protocol device {}
`

// bird is a running BIRD 2 daemon.
type bird struct{ daemon }

// StartBIRD starts BIRD with FlowSpec sessions for the lab's neighbours, and waits until it answers
// birdc.
func (l *Lab) StartBIRD(ctx context.Context, address netip.Addr, asn flowspec.ASN) (Router, error) {
	return l.StartBIRDWith(ctx, l.sessionConfig(setup.BIRD, wanted.FlowSpec, address, asn), asn, address)
}

// StartBIRDWith is like StartBIRD, but takes the session configuration as text, including the local
// addresses, and an explicit router ID.
func (l *Lab) StartBIRDWith(ctx context.Context, text string, asn flowspec.ASN, id netip.Addr) (Router, error) {
	r, err := l.startBIRD(ctx, birdConfig+text, id, asn)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// startBIRD starts BIRD with the configuration template in text, and waits until it answers birdc.
func (l *Lab) startBIRD(ctx context.Context, text string, address netip.Addr, asn flowspec.ASN) (*bird, error) {
	config, err := l.writeConfig("bird.conf", text, address, asn)
	if err != nil {
		return nil, err
	}
	p, err := l.Start("bird", "bird", "-f", "-c", config, "-s", filepath.Join(l.dir, "bird.ctl"))
	if err != nil {
		return nil, err
	}
	r := &bird{daemon{Process: p, lab: l, address: address, asn: asn}}
	return r, r.waitUntilReady(ctx, func(ctx context.Context) error {
		_, err := r.birdc(ctx, "show status")
		return err
	})
}

// birdc runs a command in BIRD's read-only CLI and returns its output.
func (r *bird) birdc(ctx context.Context, command string) ([]byte, error) {
	out, err := r.lab.commandOutput(ctx, "birdc", "-r", "-s", filepath.Join(r.lab.dir, "bird.ctl"), command)
	if err != nil {
		return nil, fmt.Errorf("cannot query bird: %w", err)
	}
	return out, nil
}

// Table implements Router.
func (r *bird) Table(ctx context.Context) ([]Seen, error) {
	entries, err := r.showRoutes(ctx, "all")
	return fullyParsedPaths("bird", entries, err)
}

// Entries implements Lister.
func (r *bird) Entries(ctx context.Context) ([]Entry, error) { return r.showRoutes(ctx, "all") }

// Best returns the best path that BIRD selected for each rule.
func (r *bird) Best(ctx context.Context) ([]Seen, error) {
	entries, err := r.showRoutes(ctx, "primary all")
	return fullyParsedPaths("bird", entries, err)
}

// showRoutes runs "show route" with the given options on both FlowSpec tables, and parses the
// output.
func (r *bird) showRoutes(ctx context.Context, which string) ([]Entry, error) {
	return readBothFamilies(func(f flowspec.Family) ([]Entry, error) {
		text, err := r.birdc(ctx, "show route table flowtab"+strings.TrimPrefix(f.String(), "IPv")+" "+which)
		if err != nil {
			return nil, err
		}
		return parseBIRDEntries(f, string(text))
	})
}

// parseBIRD parses the output of "show route table flowtab4 all". The output has a line with the
// match and the first neighbour, a line for each further neighbour, and the path attributes below
// each of these lines.
func parseBIRD(f flowspec.Family, text string) ([]Seen, error) {
	entries, err := parseBIRDEntries(f, text)
	return fullyParsedPaths("bird", entries, err)
}

// birdPath accumulates one path while its lines are parsed.
type birdPath struct {
	raw     []string
	comps   []flowspec.Component
	actions []flowspec.Action
	from    netip.Addr
	err     error
}

// parseBIRDEntries is like parseBIRD, but also returns the entries that it cannot fully parse.
func parseBIRDEntries(f flowspec.Family, text string) ([]Entry, error) {
	var paths []birdPath
	var rule birdPath // the match of the paths that follow
	open := false     // whether a path's attributes follow
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		rest := line
		if body, ok := strings.CutPrefix(line, "flow"); ok {
			_, body, _ = strings.Cut(body, "{ ")
			whole := false
			body, rest, whole = strings.Cut(body, "; }")
			if !whole {
				if body, rest, ok = strings.Cut(body, " ...}"); !ok {
					// BIRD truncates a rule after about 250 characters.
					return nil, fmt.Errorf("cannot parse %q from bird", line)
				}
			}
			rule = birdPath{raw: []string{body}}
			rule.comps, rule.err = parseBIRDMatch(body)
			if !whole {
				rule.err = fmt.Errorf("cannot parse %q from bird: the rule is truncated in the output", line)
			}
		}
		switch word := strings.TrimSpace(rest); {
		case strings.HasPrefix(word, "["):
			head, _, _ := strings.Cut(word, "]")
			_, from, _ := strings.Cut(head, " from ")
			a, err := netip.ParseAddr(from)
			if err != nil {
				return nil, fmt.Errorf("cannot parse the neighbour in %q from bird: %w", line, err)
			}
			path := rule
			path.from = a
			path.raw = slices.Clone(rule.raw)
			paths = append(paths, path)
			open = true
		case open:
			paths[len(paths)-1].parseAttribute(word)
		}
	}
	var out []Entry
	for _, p := range paths {
		out = append(out, newEntry(strings.Join(p.raw, "; "), f, p.comps, p.actions, p.from, p.err))
	}
	return out, nil
}

// parseAttribute adds the actions from one attribute line to the path. It ignores attributes other
// than extended communities.
func (p *birdPath) parseAttribute(line string) {
	var actions []flowspec.Action
	var err error
	if text, ok := strings.CutPrefix(line, "BGP.ext_community: "); ok {
		actions, err = parseBIRDCommunities(text)
	} else if text, ok := strings.CutPrefix(line, "BGP.19 [t]: "); ok {
		// BIRD prints attribute 25 (0x19) as raw octets, because it does not know the type.
		actions, err = parseBIRDOctets(text)
	} else {
		return
	}
	p.raw = append(p.raw, line)
	p.actions = append(p.actions, actions...)
	p.err = errors.Join(p.err, err)
}

// parseBIRDCommunities parses a space-separated list of extended communities, such as "(generic,
// 0x80060000, 0x49989680)" or "(unknown 0x10c, 198.51.100.1, 0)".
func parseBIRDCommunities(text string) ([]flowspec.Action, error) {
	var out []flowspec.Action
	for part := range strings.SplitSeq(text, ") ") {
		part = strings.TrimSuffix(part, ")")
		var octets []byte
		var high, low uint32
		var kind, local uint16
		if _, err := fmt.Sscanf(part, "(generic, %v, %v", &high, &low); err == nil {
			octets = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, high), low)
		} else if _, err := fmt.Sscanf(part, "(unknown %v,", &kind); err == nil {
			_, rest, _ := strings.Cut(part, ", ")
			address, number, _ := strings.Cut(rest, ", ")
			a, err := netip.ParseAddr(address)
			if err != nil {
				return nil, fmt.Errorf("cannot read community %q: %w", part, err)
			}
			if _, err := fmt.Sscan(number, &local); err != nil {
				return nil, fmt.Errorf("cannot read community %q: %w", part, err)
			}
			octets = append(binary.BigEndian.AppendUint16(nil, kind), a.AsSlice()...)
			octets = binary.BigEndian.AppendUint16(octets, local)
		}
		a, err := decodeCommunity(octets)
		if err != nil {
			return nil, fmt.Errorf("cannot read community %q: %w", part, err)
		}
		out = append(out, a)
	}
	return out, nil
}

// parseBIRDOctets parses the hexadecimal dump of attribute 25, which holds extended communities of
// 20 octets each.
func parseBIRDOctets(text string) ([]flowspec.Action, error) {
	octets, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		return nil, fmt.Errorf("cannot read attribute %q: %w", text, err)
	}
	var out []flowspec.Action
	for part := range slices.Chunk(octets, 20) {
		a, err := decodeCommunity(part)
		if err != nil {
			return nil, err
		}
		out = append(out, a)
	}
	return out, nil
}

// parseBIRDMatch parses match components such as "dst 203.0.113.0/28; proto 6,17; dport
// 80,8000..8080". On error, it still returns the components that it could parse.
func parseBIRDMatch(text string) ([]flowspec.Component, error) {
	var comps []flowspec.Component
	var errs error
	for part := range strings.SplitSeq(text, "; ") {
		c, err := parseBIRDComponent(part)
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("%q: %w", part, err))
			continue
		}
		comps = append(comps, c)
	}
	return comps, errs
}

func parseBIRDComponent(part string) (flowspec.Component, error) {
	for _, w := range []struct {
		word string
		t    flowspec.ComponentType
	}{
		{"dst ", flowspec.DestinationPrefix},
		{"src ", flowspec.SourcePrefix},
		{"proto ", flowspec.IPProtocol},
		{"next header ", flowspec.IPProtocol},
		{"port ", flowspec.Port},
		{"dport ", flowspec.DestinationPort},
		{"sport ", flowspec.SourcePort},
		{"icmp type ", flowspec.ICMPType},
		{"icmp code ", flowspec.ICMPCode},
		{"tcp flags ", flowspec.TCPFlags},
		{"length ", flowspec.PacketLength},
		{"dscp ", flowspec.DSCP},
		{"fragment ", flowspec.Fragment},
		{"label ", flowspec.FlowLabel},
	} {
		rest, ok := strings.CutPrefix(part, w.word)
		if !ok {
			continue
		}
		if w.t == flowspec.DestinationPrefix || w.t == flowspec.SourcePrefix {
			return parsePrefix(w.t, rest)
		}
		ops, err := parseBIRDOps(w.t, rest)
		return flowspec.Component{Type: w.t, Ops: ops}, err
	}
	return flowspec.Component{}, errors.New("unknown condition")
}

// parseBIRDOps parses a list of conditions that are joined by "," or "||" for OR, and by "&&" for
// AND.
func parseBIRDOps(t flowspec.ComponentType, text string) ([]flowspec.Op, error) {
	text = strings.NewReplacer(" && ", "\n&", " || ", "\n", ",", "\n").Replace(text)
	var ops []flowspec.Op
	for item := range strings.SplitSeq(text, "\n") {
		var join flowspec.OpFlags
		if rest, ok := strings.CutPrefix(item, "&"); ok {
			item, join = rest, flowspec.And
		}
		found, err := parseBIRDNumber(item)
		if !isNumeric(t) {
			found, err = parseBIRDMask(item)
		}
		if err != nil {
			return nil, err
		}
		found[0].Flags |= join
		ops = append(ops, found...)
	}
	return ops, nil
}

// parseBIRDNumber parses a numeric condition such as "80", ">= 1024" or "8000..8080".
func parseBIRDNumber(item string) ([]flowspec.Op, error) {
	if low, high, ok := strings.Cut(item, ".."); ok {
		l, err := strconv.ParseUint(low, 10, 32)
		if err != nil {
			return nil, err
		}
		h, err := strconv.ParseUint(high, 10, 32)
		return []flowspec.Op{
			{Flags: flowspec.GT | flowspec.EQ, Value: l}, {Flags: flowspec.And | flowspec.LT | flowspec.EQ, Value: h},
		}, err
	}
	sign, value, ok := strings.Cut(item, " ")
	if !ok {
		sign, value = "", item
	}
	v, err := strconv.ParseUint(value, 10, 32)
	if err != nil {
		return nil, err
	}
	flags, err := parseComparison(sign)
	return []flowspec.Op{{Flags: flags, Value: v}}, err
}

// parseBIRDMask parses a bitmask condition VALUE/MASK, which is true if the masked bits equal the
// value. B/B means all bits of B, !B/B not all of them, !0/B any of them, and 0/B none. BIRD prints
// a single fragment bit by name instead, with the prefix "!" for none and "!!" for any.
func parseBIRDMask(item string) ([]flowspec.Op, error) {
	for _, n := range []struct {
		name string
		bit  uint64
	}{
		{"dont_fragment", flowspec.DontFragment},
		{"is_fragment", flowspec.IsFragment},
		{"first_fragment", flowspec.FirstFragment},
		{"last_fragment", flowspec.LastFragment},
	} {
		if signs, ok := strings.CutSuffix(item, n.name); ok {
			op := flowspec.Op{Value: n.bit}
			if signs == "!" {
				op.Flags = flowspec.Not
			} else if signs != "" && signs != "!!" {
				return nil, fmt.Errorf("unknown operator %q", signs)
			}
			return []flowspec.Op{op}, nil
		}
	}
	text, negated := strings.CutPrefix(item, "!")
	value, mask, _ := strings.Cut(text, "/")
	v, err := strconv.ParseUint(value, 0, 32)
	if err != nil {
		return nil, err
	}
	m, err := strconv.ParseUint(mask, 0, 32)
	if err != nil {
		return nil, err
	}
	var flags flowspec.OpFlags
	switch {
	case v == m && negated:
		flags = flowspec.All | flowspec.Not
	case v == m:
		flags = flowspec.All
	case v == 0 && !negated:
		flags = flowspec.Not
	case v != 0:
		return nil, errors.New("no single FlowSpec operator matches a mix of set and cleared bits")
	}
	return []flowspec.Op{{Flags: flags, Value: m}}, nil
}
