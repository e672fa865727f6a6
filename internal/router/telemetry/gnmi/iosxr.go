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

// These are the YANG model and the paths within it that IOSXR reads.
const (
	yangModel    = "Cisco-IOS-XR-flowspec-oper"
	familiesPath = "flow-spec/vrfs/vrf/afs/af/"
	summaryPath  = familiesPath + "table-summary"
	nlriPath     = familiesPath + "nlris/nlri"
	flowPath     = familiesPath + "flows/flow"
)

// IOSXR is a telemetry.Reader for the YANG model Cisco-IOS-XR-flowspec-oper.
type IOSXR struct {
	client
	vrf string
}

// NewIOSXR returns a reader for vrf, or for the default VRF if vrf is empty. It connects on the
// first Read.
func NewIOSXR(c Config, at netip.AddrPort, vrf string) *IOSXR {
	return &IOSXR{client: client{cfg: c, addr: at}, vrf: cmp.Or(vrf, "default")}
}

// Read implements telemetry.Reader. It prefers the NLRI list, which identifies rules exactly, and
// falls back to the flow list, which names them in text.
func (x *IOSXR) Read(ctx context.Context, raw io.Writer) (*telemetry.Table, error) {
	start := time.Now()
	query := func(path string) (*subscriptionResult, error) {
		a := &subscriptionResult{vrf: x.vrf, start: start, entries: map[entryKey]*entry{}}
		return a, x.subscribeOnce(ctx, yangModel, path, raw, a.addNotification)
	}
	summary, err := query(summaryPath)
	if err != nil && !errors.Is(err, errUnsupportedPath) {
		return nil, err
	}
	list, err := query(nlriPath)
	table := list.toTable(summary, parseNLRI)
	nothingListed := len(table.Rules) == 0 && table.Incomplete != ""
	unusable := nothingListed || slices.ContainsFunc(table.Rules, func(r telemetry.Rule) bool { return r.Problem != "" })
	if errors.Is(err, errUnsupportedPath) || err == nil && unusable {
		flows, flowErr := query(flowPath)
		if named := flows.toTable(summary, parseFlowNotation); err != nil || countUsableRules(named) > countUsableRules(table) {
			table, err = named, flowErr
			table.Omits = withTruncationCheck(table)
		}
	}
	if err != nil && len(table.Rules) == 0 {
		return nil, err
	}
	if err != nil {
		table.Incomplete = "the response ended early: " + err.Error()
	}
	return table, nil
}

func countUsableRules(t *telemetry.Table) (n int) {
	for i := range t.Rules {
		if t.Rules[i].Problem == "" {
			n++
		}
	}
	return n
}

// withTruncationCheck returns a replacement for t.Omits, for a table whose rules are identified by
// textual names. The router may truncate a name, which then looks like a different rule for the
// same destination. The returned function reports that possibility too.
func withTruncationCheck(t *telemetry.Table) func(flowspec.Match) string {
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

// entryKey holds the YANG list keys that identify a rule or a table summary. For a summary, the
// field rule is empty.
type entryKey struct{ vrf, af, rule string }

func (p *entryKey) setListKey(key, value string) {
	switch key {
	case "vrf-name":
		p.vrf = value
	case "af-name":
		p.af = value
	case "nlri-bytes", "flow-notation":
		p.rule = value
	}
}

func (p entryKey) family() flowspec.Family {
	switch strings.ToLower(p.af) {
	case "ipv4":
		return flowspec.IPv4
	case "ipv6":
		return flowspec.IPv6
	}
	return 0
}

// entry holds the leaf values of a rule or of a table summary.
type entry struct {
	leaves map[string]string // keyed by the last two path elements
	after  time.Duration
}

// subscriptionResult collects the leaves of one subscription, whether they arrive individually or
// as nested JSON.
type subscriptionResult struct {
	vrf     string
	start   time.Time
	entries map[entryKey]*entry
	order   []entryKey
}

// addNotification stores the leaves in n. It fails if a value is invalid JSON or if the router
// lists too many rules.
func (a *subscriptionResult) addNotification(n *pb.Notification) error {
	for _, u := range n.GetUpdate() {
		var at entryKey
		var parent, name string
		for _, e := range slices.Concat(n.GetPrefix().GetElem(), u.GetPath().GetElem()) {
			parent, name = name, localName(e.GetName())
			for key, value := range e.GetKey() {
				at.setListKey(key, value)
			}
		}
		value, err := decodeValue(u.GetVal())
		if err != nil {
			return err
		}
		a.collectLeaves(at, parent, name, value)
		if len(a.entries) > telemetry.MaxRules {
			return fmt.Errorf("the router lists more than %d rules", telemetry.MaxRules)
		}
	}
	return nil
}

// localName strips the module from a name (RFC 7951 section 4).
func localName(name string) string { return name[strings.IndexByte(name, ':')+1:] }

// decodeValue converts a gNMI value to a Go value. It returns nil for unsupported types.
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

// collectLeaves walks a decoded value recursively and stores its counter and summary leaves. The
// arguments parent and name are the last two elements of the value's path.
func (a *subscriptionResult) collectLeaves(at entryKey, parent, name string, value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			a.collectLeaves(at, parent, name, item)
		}
	case map[string]any:
		for key, child := range value {
			if text, ok := child.(string); ok {
				at.setListKey(localName(key), text)
			}
		}
		a.ensureEntry(at) // List the rule even without counters.
		for key, child := range value {
			a.collectLeaves(at, name, localName(key), child)
		}
	default:
		isRelevant := parent == "classified" || parent == "dropped" || parent == "table-summary"
		if e := a.ensureEntry(at); e != nil && isRelevant {
			e.leaves[parent+"/"+name] = fmt.Sprint(value)
			e.after = time.Since(a.start)
		}
	}
}

// ensureEntry returns the entry for a key, creating it if necessary. It returns nil if the key
// belongs to another VRF.
func (a *subscriptionResult) ensureEntry(at entryKey) *entry {
	if at.vrf != a.vrf {
		return nil
	}
	if a.entries[at] == nil {
		a.entries[at] = &entry{leaves: map[string]string{}}
		a.order = append(a.order, at)
	}
	return a.entries[at]
}

// toTable converts the collected entries into rules. It marks the table as incomplete if the
// router's table summary is missing or counts a different number of rules.
func (a *subscriptionResult) toTable(summary *subscriptionResult, parse func(flowspec.Family, string) ([]flowspec.Component, error)) *telemetry.Table {
	t, listed := &telemetry.Table{}, map[string]int{}
	for _, at := range a.order {
		if at.rule == "" {
			continue
		}
		e := a.entries[at]
		components, err := parse(at.family(), at.rule)
		r := telemetry.NewRule(at.rule, at.family(), components, err)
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
		if s := summary.entries[entryKey{vrf: at.vrf, af: at.af}]; s != nil && s.leaves["table-summary/local-install-enabled"] == "false" {
			r.Disabled = "local-install is off for " + at.family().String()
		}
		t.Rules = append(t.Rules, r)
		listed[at.af]++
	}
	summarised := map[flowspec.Family]bool{}
	for _, at := range summary.order {
		total, ok := summary.entries[at].leaves["table-summary/total-flows"]
		summarised[at.family()] = summarised[at.family()] || ok
		if ok && total != strconv.Itoa(listed[at.af]) {
			t.Incomplete = fmt.Sprintf("the router's summary reports %.20q %s rules, but it lists %d", total, at.family(), listed[at.af])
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
