package integration_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// The tests in this file decode the output of package flowspec with tshark, an independent
// implementation. The comparison omits the following, which tshark 4.0 cannot decode:
//   - The flow label. tshark shows only its type, and interprets the following octets as types. It
//     is the last component of a rule.
//   - TCP flags other than the lower octet of the first value. After a two-octet value, tshark
//     continues at the wrong offset and misreads the rest of the rule.
//   - Prefixes with an offset, which tshark decodes according to an old draft.
//   - Attribute 25. For community 0x800c, tshark shows only the raw octets, which are compared as
//     such.
//
// TestTsharkLimitationsStillApply checks that these limitations still exist. tshark's text output
// prints NOT as ">", but the fields that these tests read are correct.

// endOfList is the end-of-list bit of the operator octet, which tshark also shows (RFC 8955 section
// 4.2.1).
const endOfList flowspec.OpFlags = 0x80

// wantTsharkComponents returns the components of m as tshark should show them, with endOfList set
// on the last operator of each list.
func wantTsharkComponents(m flowspec.Match) []flowspec.Component {
	var out []flowspec.Component
	for _, c := range m.Components {
		c.Ops = slices.Clone(c.Ops)
		if n := len(c.Ops); n > 0 {
			c.Ops[n-1].Flags |= endOfList
		}
		switch c.Type {
		case flowspec.FlowLabel:
			c.Ops = nil
		case flowspec.TCPFlags:
			c.Ops = c.Ops[:1]
			c.Ops[0].Value &= 0xff
			return append(out, c)
		default:
		}
		out = append(out, c)
	}
	return out
}

// wantTsharkFields returns the fields that tshark should show for the extended community of the
// action a, or nil if tshark cannot decode it.
func wantTsharkFields(a flowspec.Action) map[string]string {
	decimal := func(v uint32) string { return strconv.FormatUint(uint64(v), 10) }
	bit := map[bool]string{false: "0", true: "1"}
	target := a.Target
	switch a.Type {
	case flowspec.TrafficRateBytes:
		return map[string]string{"as2": decimal(uint32(a.ASN)), "rate_limit": fmt.Sprintf("%.6g", a.Rate)}
	case flowspec.TrafficRatePackets:
		octets, _ := flowspec.AppendCommunity(nil, a) // After an error, the comparison fails.
		return map[string]string{"raw": fmt.Sprintf("0x%016x", octets[2:])}
	case flowspec.TrafficAction:
		// Tshark uses RFC 5575's name for the T bit, which means continue in both RFCs.
		return map[string]string{"sample": bit[a.Sample], "traff_act": bit[a.Continue]}
	case flowspec.TrafficMarking:
		return map[string]string{"fs_dscp": fmt.Sprintf("0x%02x", a.DSCP)}
	case flowspec.RedirectToIP:
		local := uint32(0)
		if a.Copy {
			local = 1
		}
		return map[string]string{"IP4": a.Address.String(), "an2": decimal(local)}
	case flowspec.RTRedirect:
		switch target.Form {
		case flowspec.RTFormAS2:
			return map[string]string{"as2": decimal(uint32(target.ASN)), "an4": decimal(target.Local)}
		case flowspec.RTFormIPv4:
			return map[string]string{"IP4": target.Address.String(), "an2": decimal(target.Local)}
		case flowspec.RTFormAS4:
			return map[string]string{"as4": decimal(uint32(target.ASN)), "an2": decimal(target.Local)}
		case flowspec.RTFormIPv6: // in attribute 25
		}
	}
	return nil
}

// decodeWithTshark writes one UPDATE per rule into a capture file, and returns tshark's tree of
// fields for each.
func decodeWithTshark(t *testing.T, rules []flowspec.Rule) []map[string]any {
	t.Helper()
	tshark, err := exec.LookPath("tshark")
	if err != nil {
		routers.Missing(t, "the Debian package tshark")
	}
	file := filepath.Join(t.TempDir(), "updates.pcap")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() // tshark reads the file below
	capture, err := routers.NewCapture(f)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rules {
		if err := capture.Update(attributesOf(t, r)); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), tshark, "-r", file, "-d", fmt.Sprintf("tcp.port==%d,bgp", routers.Port),
		"-T", "json", "--no-duplicate-keys", "-J", "bgp")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("tshark: %v\n%s", err, stderr.String())
	}
	var packets []struct {
		Source struct {
			Layers struct{ BGP map[string]any }
		} `json:"_source"`
	}
	if err := json.Unmarshal(out, &packets); err != nil {
		t.Fatal(err)
	}
	var trees []map[string]any
	for _, p := range packets {
		trees = append(trees, p.Source.Layers.BGP)
	}
	return trees
}

// attributesOf returns the path attributes of an UPDATE that announces r over iBGP.
func attributesOf(t *testing.T, r flowspec.Rule) []byte {
	t.Helper()
	attribute := func(to []byte, flags, kind byte, value []byte) []byte {
		to = append(to, flags|0x10, kind)
		return append(append(to, byte(len(value)>>8), byte(len(value))), value...)
	}
	out := attribute(nil, 0x40, 1, []byte{0})           // ORIGIN IGP
	out = attribute(out, 0x40, 2, nil)                  // AS_PATH
	out = attribute(out, 0x40, 5, []byte{0, 0, 0, 100}) // LOCAL_PREF
	for _, a := range r.Actions {
		octets, err := flowspec.AppendCommunity(nil, a)
		if err != nil {
			t.Fatalf("AppendCommunity(%s): %v", a, err)
		}
		out = attribute(out, 0xc0, a.Attribute(), octets)
	}
	reach, err := flowspec.AppendNLRI([]byte{0, byte(r.Match.Family), flowspec.SAFI, 0, 0}, r.Match)
	if err != nil {
		t.Fatalf("AppendNLRI(%s): %v", r.Match, err)
	}
	return attribute(out, 0x80, 14, reach)
}

// TestTsharkDecodesOurRulesIdentically encodes 2,400 random rules, covering every component,
// operator and action of attribute 16, and checks that tshark decodes them to the same values.
func TestTsharkDecodesOurRulesIdentically(t *testing.T) {
	t.Parallel()
	const count = 2400
	r := flowspectest.New(5575)
	var rules []flowspec.Rule
	for i := 0; len(rules) < count; i++ {
		rule := flowspec.Rule{Match: flowspectest.Match(r), Actions: []flowspec.Action{flowspectest.Action(r, i%flowspectest.Forms)}}
		if !hasOffset(rule.Match) && wantTsharkFields(rule.Actions[0]) != nil && rule.Actions[0].Attribute() == flowspec.AttrExtendedCommunities {
			rules = append(rules, rule)
		}
	}
	trees := decodeWithTshark(t, rules)
	if len(trees) != count {
		t.Fatalf("tshark decoded %d packets, want %d", len(trees), count)
	}
	for i, tree := range trees {
		rule := rules[i]
		family, components, err := tsharkMatch(tree, true)
		if err != nil {
			t.Fatalf("cannot read tshark's match for %s: %v", rule.Match, err)
		}
		if family != rule.Match.Family {
			t.Errorf("%s: tshark decoded the family %s, want %s", rule.Match, family, rule.Match.Family)
		}
		if diff := cmp.Diff(wantTsharkComponents(rule.Match), components, cmpopts.EquateComparable(netip.Prefix{}), cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("components of %s as decoded by tshark (-want +got):\n%s", rule.Match, diff)
		}
		fields, err := tsharkAction(tree)
		if err != nil {
			t.Fatalf("cannot read tshark's action for %s: %v", rule, err)
		}
		if diff := cmp.Diff(wantTsharkFields(rule.Actions[0]), fields); diff != "" {
			t.Errorf("fields of the action %s as decoded by tshark (-want +got):\n%s", rule.Actions[0], diff)
		}
		if t.Failed() {
			return
		}
	}
}

func hasOffset(m flowspec.Match) bool {
	return slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return c.Offset != 0 })
}

// listOf converts a value of tshark's JSON, which may be absent, a single value or a list, to a
// slice.
func listOf[T any](v any) []T {
	all, ok := v.([]any)
	if !ok && v != nil {
		all = []any{v}
	}
	var out []T
	for _, one := range all {
		if one, ok := one.(T); ok {
			out = append(out, one)
		}
	}
	return out
}

// jsonAt returns the value that the given keys lead to in a decoded JSON tree, or nil if there is
// none.
func jsonAt(tree any, keys ...string) any {
	for _, k := range keys {
		m, _ := tree.(map[string]any) // A nil map has no keys.
		tree = m[k]
	}
	return tree
}

func tsharkAttribute(tree map[string]any, kind string) map[string]any {
	for _, a := range listOf[map[string]any](jsonAt(tree, "bgp.update.path_attributes", "bgp.update.path_attribute")) {
		if a["bgp.update.path_attribute.type_code"] == kind {
			return a
		}
	}
	return nil
}

// tsharkMatch extracts the family and the components from tshark's fields. If the argument careful
// is true, it stops at the first component after which tshark misreads the rule.
func tsharkMatch(tree map[string]any, careful bool) (flowspec.Family, []flowspec.Component, error) {
	const nlri = "bgp.flowspec_nlri"
	a := tsharkAttribute(tree, "14")
	var family flowspec.Family
	switch a["bgp.update.path_attribute.mp_reach_nlri.afi"] {
	case "1":
		family = flowspec.IPv4
	case "2":
		family = flowspec.IPv6
	}
	var out []flowspec.Component
	for _, f := range listOf[map[string]any](jsonAt(a, "bgp.update.path_attribute.mp_reach_nlri", nlri+"_tree", nlri+".filter")) {
		c, err := tsharkComponent(f)
		if err != nil {
			return family, out, fmt.Errorf("cannot read %v of tshark: %w", f, err)
		}
		switch {
		case careful && c.Type == flowspec.TCPFlags:
			c.Ops = c.Ops[:1]
			return family, append(out, c), nil
		case careful && c.Type == flowspec.FlowLabel:
			// Tshark misreads the label's octets as further components.
			return family, append(out, c), nil
		}
		out = append(out, c)
	}
	return family, out, nil
}

func tsharkComponent(f map[string]any) (flowspec.Component, error) {
	const nlri = "bgp.flowspec_nlri."
	text, _ := f[nlri+"filter_type"].(string) // An empty string fails to parse below.
	kind, err := strconv.ParseUint(text, 10, 8)
	c := flowspec.Component{Type: flowspec.ComponentType(kind)}
	if err != nil {
		return c, err
	}
	if c.Type == flowspec.DestinationPrefix || c.Type == flowspec.SourcePrefix {
		c.Prefix, err = tsharkPrefix(f)
		return c, err
	}
	var values []string
	for _, name := range []string{"dec_val_8", "dec_val_16", "val_tcp.flags", "val_dsfield", "val_frag"} {
		values = append(values, listOf[string](f[nlri+name])...)
	}
	operators := listOf[map[string]any](f[nlri+"opflags_tree"])
	if len(values) != len(operators) && c.Type != flowspec.TCPFlags || len(values) == 0 && c.Type != flowspec.FlowLabel {
		return c, fmt.Errorf("%d operators, %d values", len(operators), len(values))
	}
	for i, op := range operators[:min(len(operators), len(values))] {
		value, err := strconv.ParseUint(values[i], 0, 64)
		if err != nil {
			return c, err
		}
		var flags flowspec.OpFlags
		for name, flag := range map[string]flowspec.OpFlags{
			"eol": endOfList, "and": flowspec.And, "lt": flowspec.LT, "gt": flowspec.GT, "equal": flowspec.EQ,
			// tshark names the bits of a DSCP operator as for a bitmask, in which the LT bit is
			// reserved.
			"flg_not": flowspec.Not, "flg_match": flowspec.All, "un_bit5": flowspec.LT, "un_bit4": 0x08,
		} {
			if op[nlri+"op."+name] == "1" {
				flags |= flag
			}
		}
		c.Ops = append(c.Ops, flowspec.Op{Flags: flags, Value: value})
	}
	return c, nil
}

// tsharkPrefix parses a prefix component of the form {"203.0.113.0/24": {"bgp.prefix_length": "24",
// "bgp.flowspec_nlri.dst_prefix_filter": …}}.
func tsharkPrefix(f map[string]any) (netip.Prefix, error) {
	for _, inner := range f {
		m, ok := inner.(map[string]any)
		if !ok {
			continue
		}
		text := map[string]string{}
		for k, v := range m {
			k = strings.NewReplacer("dst_", "", "src_", "").Replace(strings.TrimPrefix(strings.TrimPrefix(k, "bgp."), "flowspec_nlri."))
			text[k], _ = v.(string) // An empty string fails to parse below.
		}
		if text["prefix_filter"] != "" {
			return netip.ParsePrefix(text["prefix_filter"] + "/" + text["prefix_length"])
		}
		if text["ipv6_pref_offset"] != "0" {
			return netip.Prefix{}, fmt.Errorf("offset %s", text["ipv6_pref_offset"])
		}
		return netip.ParsePrefix(text["ipv6_pref"] + "/" + text["ipv6_pref_length"])
	}
	return netip.Prefix{}, fmt.Errorf("no prefix")
}

// tsharkAction returns tshark's fields for the only extended community, without those that merely
// repeat its type.
func tsharkAction(tree map[string]any) (map[string]string, error) {
	all := listOf[map[string]any](jsonAt(tsharkAttribute(tree, "16"), "bgp.ext_communities", "bgp.ext_community"))
	if len(all) != 1 {
		return nil, fmt.Errorf("%d communities in %v", len(all), tree)
	}
	out := map[string]string{}
	for k, v := range all[0] {
		value, ok := v.(string)
		k = strings.TrimPrefix(strings.TrimPrefix(strings.TrimPrefix(k, "bgp."), "ext_com_flow."), "ext_com.")
		if k = strings.TrimPrefix(k, "value_"); ok && k != "type" && !strings.HasPrefix(k, "stype_") && k != "flowspec_ext_com.emptybytes" {
			out[k] = value
		}
	}
	return out, nil
}
