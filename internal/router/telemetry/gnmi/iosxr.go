package gnmi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "github.com/openconfig/gnmi/proto/gnmi"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/telemetry"
)

// The YANG model, and its paths.
const (
	model       = "Cisco-IOS-XR-flowspec-oper"
	families    = "flow-spec/vrfs/vrf/afs/af/"
	summaryPath = families + "table-summary"
	nlriPath    = families + "nlris/nlri"
	flowPath    = families + "flows/flow"
)

// IOSXR reads the model Cisco-IOS-XR-flowspec-oper.
type IOSXR struct {
	client
	vrf string
}

// NewIOSXR returns a reader for a VRF; empty: the default one. It connects at the first Read.
func NewIOSXR(c Config, at netip.AddrPort, vrf string) *IOSXR {
	return &IOSXR{client: client{cfg: c, at: at}, vrf: cmp.Or(vrf, "default")}
}

// Read is part of telemetry.Reader. It prefers the list of NLRIs, which are exact, and falls back to the list of flows, which are named in text.
func (x *IOSXR) Read(ctx context.Context, raw io.Writer) (*telemetry.Table, error) {
	start := time.Now()
	query := func(path string) (*answer, error) {
		a := &answer{vrf: x.vrf, start: start, entries: map[place]*entry{}}
		return a, x.once(ctx, model, path, raw, a.take)
	}
	summary, err := query(summaryPath)
	if err != nil && !errors.Is(err, errNoPath) {
		return nil, err
	}
	list, err := query(nlriPath)
	table := list.table(summary, parseNLRI)
	nothingListed := len(table.Rules) == 0 && table.Incomplete != ""
	unusable := nothingListed || slices.ContainsFunc(table.Rules, func(r telemetry.Rule) bool { return r.Problem != "" })
	if errors.Is(err, errNoPath) || err == nil && unusable {
		flows, flowErr := query(flowPath)
		if named := flows.table(summary, parseNotation); err != nil || usable(named) > usable(table) {
			table, err = named, flowErr
			table.Omits = mayBeTruncated(table)
		}
	}
	if err != nil && len(table.Rules) == 0 {
		return nil, err
	}
	if err != nil {
		table.Incomplete = "the answer broke off: " + err.Error()
	}
	return table, nil
}

func usable(t *telemetry.Table) (n int) {
	for i := range t.Rules {
		if t.Rules[i].Problem == "" {
			n++
		}
	}
	return n
}

// mayBeTruncated extends Table.Omits for names in text: a truncated one can look like another rule for the same destination.
func mayBeTruncated(t *telemetry.Table) func(flowspec.Match) string {
	names, omits := map[netip.Prefix]string{}, t.Omits
	for _, r := range t.Rules {
		names[r.Destination] = r.Name
	}
	return func(m flowspec.Match) string {
		if dst, _ := m.Destination(); names[dst] != "" {
			return fmt.Sprintf("the router lists %.120q, which may be this rule's truncated name", names[dst])
		}
		return omits(m)
	}
}

// place holds the keys of the lists above a leaf. A table summary has no rule.
type place struct{ vrf, af, rule string }

func (p *place) set(key, value string) {
	switch key {
	case "vrf-name":
		p.vrf = value
	case "af-name":
		p.af = value
	case "nlri-bytes", "flow-notation":
		p.rule = value
	}
}

func (p place) family() flowspec.Family {
	switch strings.ToLower(p.af) {
	case "ipv4":
		return flowspec.IPv4
	case "ipv6":
		return flowspec.IPv6
	}
	return 0
}

// entry is a rule or a table summary.
type entry struct {
	leaves map[string]string // by the last two names of the path
	after  time.Duration
}

// answer collects the leaves of a subscription, whether they come one by one or as JSON of any depth.
type answer struct {
	vrf     string
	start   time.Time
	entries map[place]*entry
	order   []place
}

func (a *answer) take(n *pb.Notification) error {
	for _, u := range n.GetUpdate() {
		var at place
		var parent, name string
		for _, e := range slices.Concat(n.GetPrefix().GetElem(), u.GetPath().GetElem()) {
			parent, name = name, localName(e.GetName())
			for key, value := range e.GetKey() {
				at.set(key, value)
			}
		}
		value, err := decodeValue(u.GetVal())
		if err != nil {
			return err
		}
		if a.walk(at, parent, name, value); len(a.entries) > telemetry.MaxRules {
			return fmt.Errorf("the router lists more than %d rules", telemetry.MaxRules)
		}
	}
	return nil
}

// localName strips the module from a name (RFC 7951 section 4).
func localName(name string) string { return name[strings.IndexByte(name, ':')+1:] }

func decodeValue(v *pb.TypedValue) (value any, err error) {
	raw := v.GetJsonIetfVal()
	switch v := v.GetValue().(type) {
	case *pb.TypedValue_JsonIetfVal:
	case *pb.TypedValue_JsonVal:
		raw = v.JsonVal
	case *pb.TypedValue_UintVal:
		return v.UintVal, nil
	case *pb.TypedValue_BoolVal:
		return v.BoolVal, nil
	case *pb.TypedValue_StringVal:
		return v.StringVal, nil
	default:
		return nil, nil
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	if d.Decode(&value) != nil {
		return nil, errors.New("the router sent invalid JSON")
	}
	return value, nil
}

func (a *answer) walk(at place, parent, name string, value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			a.walk(at, parent, name, item)
		}
	case map[string]any:
		for key, child := range value {
			if text, ok := child.(string); ok {
				at.set(localName(key), text)
			}
		}
		a.entry(at) // a rule is listed even if it has no counters
		for key, child := range value {
			a.walk(at, name, localName(key), child)
		}
	default:
		isRelevant := parent == "classified" || parent == "dropped" || parent == "table-summary"
		if e := a.entry(at); e != nil && isRelevant {
			e.leaves[parent+"/"+name] = fmt.Sprint(value)
			e.after = time.Since(a.start)
		}
	}
}

// entry returns the entry at a place; nil in another VRF.
func (a *answer) entry(at place) *entry {
	if at.vrf != a.vrf {
		return nil
	}
	if a.entries[at] == nil {
		a.entries[at] = &entry{leaves: map[string]string{}}
		a.order = append(a.order, at)
	}
	return a.entries[at]
}

// table turns a list into rules. It is complete if it has as many as the summaries count.
func (a *answer) table(summary *answer, parse func(flowspec.Family, string) ([]flowspec.Component, error)) *telemetry.Table {
	t, listed := &telemetry.Table{}, map[string]int{}
	for _, at := range a.order {
		if at.rule == "" {
			continue
		}
		e := a.entries[at]
		components, err := parse(at.family(), at.rule)
		r := telemetry.Named(at.rule, at.family(), components, err)
		number := func(leaf string) uint64 {
			n, err := strconv.ParseUint(e.leaves[leaf], 10, 64)
			if err != nil {
				r.Problem = cmp.Or(r.Problem, "the router lists the rule without the counter "+leaf)
			}
			return n
		}
		r.Matched = telemetry.Count{Packets: number("classified/packets"), Bytes: number("classified/bytes")}
		r.Dropped = telemetry.Count{Packets: number("dropped/packets"), Bytes: number("dropped/bytes")}
		r.HasDropped = true
		r.After = e.after
		if s := summary.entries[place{vrf: at.vrf, af: at.af}]; s != nil && s.leaves["table-summary/local-install-enabled"] == "false" {
			r.Disabled = "local-install is off for " + at.family().String()
		}
		t.Rules = append(t.Rules, r)
		listed[at.af]++
	}
	summarised := map[flowspec.Family]bool{}
	for _, at := range summary.order {
		total, ok := summary.entries[at].leaves["table-summary/total-flows"]
		if summarised[at.family()] = summarised[at.family()] || ok; ok && total != strconv.Itoa(listed[at.af]) {
			t.Incomplete = fmt.Sprintf("the router counts %.20q %s rules and lists %d", total, at.family(), listed[at.af])
		}
	}
	if !summarised[flowspec.IPv4] && !summarised[flowspec.IPv6] {
		t.Incomplete = fmt.Sprintf("the router has no FlowSpec table summary for VRF %q", a.vrf)
	}
	t.Omits = func(m flowspec.Match) string {
		if !summarised[m.Family] {
			return fmt.Sprintf("the router has no %s FlowSpec table summary", m.Family)
		}
		return ""
	}
	return t
}
