package render

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// junos is the dialect for Junos. It renders local flow routes as set commands in one configuration
// group, so that deleting the group removes them all, even if the rules have changed since. The
// syntax follows the Junos CLI reference, "flow" at [edit routing-options] and "flow (IPv6)" at
// [edit routing-options rib inet6.0]. The value ranges are those that the CLI prints for "set
// routing-options flow route test match ?" and "then ?".
type junos struct{}

// junosGroup names the configuration group that holds all rendered statements. junosCommunity names
// the NO_EXPORT community that keeps the routes inside the AS.
const (
	junosGroup     = "tidegate"
	junosCommunity = "tidegate-no-export"
)

func (junos) routerSortsRules() bool { return true }

func (junos) commentPrefix() string { return "#" }

func (junos) instructions(renderSet) []string {
	return []string{
		"On the router, in configuration mode, run \"load set terminal\", paste these lines, then press control-D.",
		"If the router rejects any line, type \"rollback 0\": without that line a rule could match more traffic than intended.",
		"Otherwise run \"show | compare\", \"commit check\", \"commit\". Ignore a warning about a missing group. " +
			"This replaces older output.",
		"This output follows the published syntax. It has not been tested on a router.",
		"WARNING: term-order standard (the order of RFC 8955) applies to the whole router, and may reorder existing rules.",
		"FlowSpec filters act on every interface that has them enabled, and flow routes need no BGP session.",
	}
}

func (junos) renderMatch(m flowspec.Match) ([]string, error) {
	_, either := m.Component(flowspec.Port)
	var out []string
	for _, c := range m.Components {
		if either && (c.Type == flowspec.DestinationPort || c.Type == flowspec.SourcePort) {
			return nil, fmt.Errorf("port and %s in one rule: Junos allows only one of them", c.Type)
		}
		text, err := junosCondition(c, m.Family)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

func junosCondition(c flowspec.Component, f flowspec.Family) (string, error) {
	word := junosKeyword(c.Type, f)
	switch c.Type {
	case flowspec.DestinationPrefix, flowspec.SourcePrefix:
		return word + " " + c.Prefix.String(), rejectOffset(c, "offsets are not rendered for Junos, "+
			"because its prefix-offset syntax is unverified")
	case flowspec.TCPFlags:
		return junosSingleBit(word, c, []string{"fin", "syn", "rst", "push", "ack", "urgent"})
	case flowspec.Fragment:
		return junosSingleBit(word, c, fragmentNames())
	default:
		texts, err := rangeTexts(c)
		return word + " " + junosList(texts), err
	}
}

func junosKeyword(t flowspec.ComponentType, f flowspec.Family) string {
	word := componentKeyword(t)
	if f == flowspec.IPv6 {
		word = strings.Replace(word, "icmp-", "icmp6-", 1)
	}
	return word
}

// junosList formats a single value, or a bracketed list of alternatives.
func junosList(texts []string) string {
	if len(texts) == 1 {
		return texts[0]
	}
	return "[ " + strings.Join(texts, " ") + " ]"
}

// junosSingleBit formats a bitmask component that requires one named bit to be set. It rejects
// other forms, because the CLI reference defines none.
func junosSingleBit(word string, c flowspec.Component, names []string) (string, error) {
	if len(c.Ops) == 1 && requiresSingleBit(c.Ops[0]) {
		if text, ok := bitNames(c.Ops[0].Value, names, ""); ok {
			return word + " " + text, nil
		}
	}
	return "", fmt.Errorf("%s: Junos documents only a single named bit for flow routes, without combinations or negation", c)
}

// junosMaxRate is the highest rate-limit that Junos accepts, in bits per second.
const junosMaxRate = 1e12

func (junos) renderActions(actions []flowspec.Action, f flowspec.Family) ([]string, error) {
	var out []string
	for _, a := range actions {
		texts, err := junosAction(a, f)
		if err != nil {
			return nil, err
		}
		out = append(out, texts...)
	}
	return out, nil
}

func junosAction(a flowspec.Action, f flowspec.Family) ([]string, error) {
	switch a.Type {
	case flowspec.TrafficRateBytes, flowspec.TrafficRatePackets:
		if a.Rate == 0 {
			return []string{"discard"}, nil
		}
		if a.Type == flowspec.TrafficRatePackets {
			return nil, fmt.Errorf("a rate in packets: Junos flow routes support rate-limit only in bits per second")
		}
		n, ok := exactInteger(bitsPerSecond(a.Rate), junosMaxRate)
		if !ok {
			return nil, fmt.Errorf("%s: Junos accepts only a whole number of bits per second, up to 1000000000000", a)
		}
		return []string{fmt.Sprintf("rate-limit %d", n)}, nil
	case flowspec.TrafficAction:
		var out []string
		if a.Sample {
			out = append(out, "sample")
		}
		if a.Continue {
			out = append(out, "next-term")
		}
		return out, nil
	case flowspec.TrafficMarking:
		return []string{fmt.Sprintf("mark %d", a.DSCP)}, nil
	case flowspec.RTRedirect:
		rt, err := junosTarget(a.Target)
		return []string{"routing-instance " + rt}, err
	case flowspec.RedirectToIP:
		return junosRedirect(a, f)
	}
	return nil, fmt.Errorf("unknown action %s", a)
}

func junosTarget(t flowspec.RouteTarget) (string, error) {
	switch t.Form {
	case flowspec.RTFormAS2:
		return fmt.Sprintf("target:%d:%d", t.ASN, t.Local), nil
	case flowspec.RTFormIPv4:
		return fmt.Sprintf("target:%s:%d", t.Address, t.Local), nil
	case flowspec.RTFormAS4: // the L suffix forces four octets
		return fmt.Sprintf("target:%dL:%d", t.ASN, t.Local), nil
	case flowspec.RTFormIPv6:
		return "", fmt.Errorf("a route target with an IPv6 address: Junos has no such target community")
	}
	return "", fmt.Errorf("unknown route target form %d", t.Form)
}

func junosRedirect(a flowspec.Action, f flowspec.Family) ([]string, error) {
	if a.Copy {
		return nil, fmt.Errorf("%s: Junos can redirect packets, but cannot copy them", a)
	}
	if a.Address.Is4() != (f == flowspec.IPv4) {
		return nil, fmt.Errorf("%s in a rule for %s: Junos redirects only to an address of the same family", a, f)
	}
	return []string{"redirect " + a.Address.String()}, nil
}

func (junos) validateRTBH(netip.Prefix, Options) error { return nil }

func (junos) writeConfig(w *writer, s renderSet) {
	w.writeLine("delete groups %s", junosGroup)
	if len(s.rules) > 0 {
		w.writeLine("set groups %s routing-options flow term-order standard", junosGroup)
		w.writeLine("set groups %s policy-options community %s members no-export", junosGroup, junosCommunity)
	}
	for _, p := range s.rules {
		w.writeComments(p.item.describe())
		at := fmt.Sprintf("set groups %s routing-options %sflow route %s", junosGroup, junosRIB(p.family), p.name)
		for _, text := range p.match {
			w.writeLine("%s match %s", at, text)
		}
		for _, text := range append(slices.Clone(p.actions), "community "+junosCommunity) {
			w.writeLine("%s then %s", at, text)
		}
	}
	for _, p := range s.routes {
		w.writeComments(p.item.describe())
		// This local route is never exported, so it needs no community.
		w.writeLine("set groups %s routing-options %sstatic route %s discard", junosGroup, junosRIB(p.family), p.prefix)
		w.writeLine("set groups %s routing-options %sstatic route %s no-readvertise", junosGroup, junosRIB(p.family), p.prefix)
	}
	w.writeLine("set apply-groups %s", junosGroup)
}

// junosRIB returns the part of the configuration path that selects the routing table of family f.
func junosRIB(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "rib inet6.0 "
	}
	return ""
}

func (junos) writeUndo(w *writer, _ renderSet) {
	w.writeComments("Removes all configuration that tidegate has ever rendered for this router, including its term-order setting.",
		"In configuration mode: \"load set terminal\", paste, control-D, \"show | compare\", \"commit\".")
	w.writeLine("delete apply-groups %s", junosGroup)
	w.writeLine("delete groups %s", junosGroup)
}
