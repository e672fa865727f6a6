package decide_test

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func pfx(s string) netip.Prefix { return netip.MustParsePrefix(s) }

func pfxs(ss ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range ss {
		out = append(out, pfx(s))
	}
	return out
}

func noon() time.Time { return time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC) }

// world is the test fixture of this package: a State, a clock that the test sets, and the principal
// that sends the next requests.
type world struct {
	t     testing.TB
	s     *policy.State
	index record.Index
	now   time.Time
	by    record.Principal
	// outbound is the check of the outbound flows that the next requests are decided with.
	outbound *record.OutboundCheck
}

// decide calls Decide for r at the world's time and applies the resulting changes. It fails the
// test if a refusal has changes, or if the stored mitigations differ from those in the decision.
func (w *world) decide(r decide.Request) decide.Decision {
	w.t.Helper()
	e := policy.Entry{Index: w.index + 1, At: w.now, By: w.by, Reason: "ticket 4711", Outbound: w.outbound}
	d := decide.Decide(w.s, r, e)
	if d.Verdict.Kind == record.Refused && len(d.Changes) > 0 {
		w.t.Fatalf("refusal has %d changes, want 0: %s", len(d.Changes), d.Verdict.Reason.Text)
	}
	if len(d.Changes) == 0 {
		return d
	}
	w.index++
	next, err := w.s.Apply(e, d.Changes)
	if err != nil {
		w.t.Fatalf("cannot apply the changes of %T: %v", r, err)
	}
	w.s = next
	for _, m := range d.Mitigations { // the stored mitigations must equal the decided ones
		now := *w.mitigation(m.ID)
		now.Changed, now.Notices = m.Changed, m.Notices
		now.History = clearNewIndexes(m.History, now.History)
		if !reflect.DeepEqual(&now, m) {
			w.t.Fatalf("%T: stored M%d =\n%+v\nwant it as decided:\n%+v", r, m.ID, &now, m)
		}
	}
	return d
}

// clearNewIndexes returns a copy of the stored events in which Index is 0 wherever it is 0 in the
// decided events. Apply assigns those indexes, so they must not be compared.
func clearNewIndexes(decided, stored []record.Event) []record.Event {
	out := slices.Clone(stored)
	for i := range min(len(out), len(decided)) {
		if decided[i].Index == 0 {
			out[i].Index = 0
		}
	}
	return out
}

// must calls decide, and fails the test unless the verdict has the given kind and reason code.
func (w *world) must(kind record.VerdictKind, code reason.Code, r decide.Request) decide.Decision {
	w.t.Helper()
	d := w.decide(r)
	if d.Verdict.Kind != kind || d.Verdict.Reason.Code != code {
		w.t.Fatalf("Decide(%T) = %s with reason %s (%q), want %s with reason %s",
			r, verdictName(d.Verdict.Kind), d.Verdict.Reason.Code, d.Verdict.Reason.Text, verdictName(kind), code)
	}
	return d
}

// verdictName returns the name of a verdict kind for failure messages.
func verdictName(kind record.VerdictKind) string {
	return nameOrUnknown(kind, map[record.VerdictKind]string{
		record.Mitigated:      "Mitigated",
		record.Merged:         "Merged",
		record.Observed:       "Observed",
		record.Ended:          "Ended",
		record.Refused:        "Refused",
		record.Retry:          "Retry",
		record.AwaitsApproval: "AwaitsApproval",
	})
}

// phaseName returns the name of a mitigation's phase for failure messages.
func phaseName(phase record.Phase) string {
	return nameOrUnknown(phase, map[record.Phase]string{
		record.Active:  "Active",
		record.Over:    "Over",
		record.Pending: "Pending",
		record.Ending:  "Ending",
	})
}

// nameOrUnknown returns the name of value in names, or "unknown" if it has none.
func nameOrUnknown[T comparable](value T, names map[T]string) string {
	if name, ok := names[value]; ok {
		return name
	}
	return "unknown"
}

func (w *world) mitigation(id record.MitigationID) *record.Mitigation {
	w.t.Helper()
	m, ok := w.s.Mitigation(id)
	if !ok {
		w.t.Fatalf("Mitigation(%d) not found, want it to exist", id)
	}
	return m
}

func router(name, group string, address string, maxPrefix int, families ...flowspec.Family) *inventory.Router {
	return &inventory.Router{
		Name: name, Group: group, Address: netip.MustParseAddr(address), ASN: 64500, Families: families,
		Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: maxPrefix,
	}
}

// rtbhRouter returns a router of the group "edge" whose session carries RTBH routes.
func rtbhRouter(name, address string, maxPrefix int, families ...flowspec.Family) *inventory.Router {
	r := router(name, "edge", address, maxPrefix, families...)
	r.Carries, r.Validation = wanted.RTBH, ""
	for _, f := range families {
		if f == flowspec.IPv4 {
			r.DiscardIPv4 = netip.MustParseAddr("192.0.2.1")
		} else {
			r.DiscardIPv6 = netip.MustParseAddr("100::1")
		}
	}
	return r
}

// baseDocs returns the default documents of a world. Customer uni-a has links inside its official
// prefixes and the nested customer lab-b, and solo-c has a quota of two mitigations. There are also
// two protected blocks, three routers in two groups, and two policies.
func baseDocs() []inventory.Document {
	return []inventory.Document{
		&inventory.Customer{
			ID: "uni-a", Name: "University A", Official: pfxs("198.51.100.0/24", "203.0.112.0/22", "2001:db8:100::/40"),
			Links: []inventory.Link{
				{Prefix: pfx("203.0.113.4/30"), PE: "pe1", Interface: "xe-0/0/1", Block: "lb-7", State: inventory.LinkInUse},
				{Prefix: pfx("198.51.100.252/31"), PE: "pe2", Interface: "xe-0/0/2", State: inventory.LinkClean},
				{Prefix: pfx("2001:db8:100:ffff::/64"), PE: "pe2", Interface: "xe-0/0/2", State: inventory.LinkClean},
			},
		},
		&inventory.Customer{ID: "lab-b", Name: "Laboratory B", Official: pfxs("203.0.114.0/24"), Within: "uni-a"},
		&inventory.Customer{
			ID: "solo-c", Name: "Solo C", Official: pfxs("192.0.2.0/25"), MaxMitigations: 2,
			Links: []inventory.Link{{Prefix: pfx("192.0.2.200/30"), PE: "pe3", Interface: "xe-0/0/3", State: inventory.LinkUnstated}},
		},
		&inventory.ProtectedBlock{Name: "lb-7", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.113.0/28")},
		&inventory.ProtectedBlock{Name: "resolvers", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.53/32", "2001:db8:100:53::/64")},
		router("edge-1", "edge", "127.0.0.11", 3000, flowspec.IPv4, flowspec.IPv6),
		router("edge-2", "edge", "127.0.0.12", 4000, flowspec.IPv4, flowspec.IPv6),
		router("transit-1", "transit", "127.0.0.13", 20, flowspec.IPv4),
		&inventory.Policy{
			Name: "amplification", Priority: 10, Vectors: []attack.Vector{attack.VectorDNSAmplification, attack.VectorNTPAmplification},
			Action: attack.Action{Kind: attack.Discard}, Lifetime: 30 * time.Minute, Groups: []string{"edge"},
		},
		&inventory.Policy{
			Name: "floods", Priority: 5, Vectors: []attack.Vector{attack.VectorUDPFlood, attack.VectorICMPFlood, attack.VectorCarpetBombing, attack.VectorUnknown},
			Action: attack.Action{Kind: attack.RateLimit, Rate: 1_000_000}, Groups: []string{"edge"},
		},
	}
}

// newWorld returns a world at the newest cluster level with the given documents, or with baseDocs
// if there are none.
func newWorld(t testing.TB, docs ...inventory.Document) *world {
	t.Helper()
	if docs == nil {
		docs = baseDocs()
	}
	return worldAt(t, policy.LevelMax, docs...)
}

// signal returns the start signal of attack id from the detector fnm-1, modified by the change
// functions.
func signal(id string, seq uint64, v attack.Vector, targets []netip.Prefix, change ...func(*attack.Signal)) *decide.SignalRequest {
	s := attack.Signal{Source: "fnm-1", AttackID: id, Seq: seq, Kind: attack.SignalStart, Targets: targets, Vector: v, DetectedAt: noon()}
	for _, f := range change {
		f(&s)
	}
	return &decide.SignalRequest{Signal: s}
}

// end returns the end signal of attack id.
func end(id string, seq uint64) *decide.SignalRequest {
	return signal(id, seq, "", nil, func(s *attack.Signal) { s.Kind = attack.SignalEnd })
}

// expectText checks that the text of r contains each of the parts.
func expectText(t testing.TB, r reason.Reason, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(r.Text, p) {
			t.Errorf("reason %s: text = %q, want substring %q", r.Code, r.Text, p)
		}
	}
}

// expectEqual checks that got is deeply equal to want, and reports a diff otherwise.
func expectEqual(t testing.TB, what string, want, got any) {
	t.Helper()
	if reflect.DeepEqual(want, got) {
		return
	}
	t.Errorf("%s (-want +got):\n%s", what, cmp.Diff(want, got, comparePrefixes(), cmp.Comparer(func(a, b netip.Addr) bool { return a == b })))
}
