package controller

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

var update = flag.Bool("update", false, "rewrite the golden files of the tests that run; for TestLogsAndSnapshotsOfEarlierBuildsAreReadable, use it only for a new format")

// fixture builds a raft log for a golden file, and applies each entry to an FSM.
type fixture struct {
	t    *testing.T
	f    *fsm
	logs []*raft.Log
}

func (x *fixture) at() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC) }

func (x *fixture) add(changes ...policy.Change) {
	x.t.Helper()
	s := x.f.state.Load()
	l := &raft.Log{Index: uint64(len(x.logs)*2 + 3), Term: 2, Data: x.f.mustPack(x.t, s.Index(), x.at().Add(time.Duration(len(x.logs))*time.Second), changes...)}
	if r, _ := x.f.Apply(l).(applyResult); r.err != nil || r.conflict {
		x.t.Fatalf("entry %d: Apply = %+v, want no error and no conflict", len(x.logs), r)
	}
	x.logs = append(x.logs, l)
}

// decide decides a request and appends the resulting changes as an entry.
func (x *fixture) decide(r decide.Request) {
	x.t.Helper()
	s := x.f.state.Load()
	d := decide.Decide(s, r, policy.Entry{Index: s.Index() + 1, At: x.at().Add(9 * time.Second), By: operator, Reason: "golden"})
	if len(d.Changes) == 0 {
		x.t.Fatalf("Decide(%+v): verdict %+v without changes, want changes", r, d.Verdict)
	}
	x.add(d.Changes...)
}

// fixtures returns the builders of the golden logs, by name. level3 has no builder: it contains
// every field of every document as the first release wrote it, and is never regenerated.
func fixtures() map[string]func(x *fixture) {
	return map[string]func(x *fixture){"level1": everyChange, "rates": rateLimits, "actions": everyAction, "audit": audited, "approvals": approvals, "holds": freezesAndQuarantines, "level3": nil, "links": everyLink}
}

// freezesAndQuarantines builds a log with freezes and quarantines: timed and unlimited, replaced,
// ended, released and automatic.
func freezesAndQuarantines(x *fixture) {
	x.add(&policy.BeginAudit{})
	for _, d := range baseDocuments() {
		x.add(&policy.PutDocument{Document: d})
	}
	x.decide(&decide.SignalRequest{Signal: signal("fnm", "one", 1, "203.0.113.40/32")})
	x.decide(&decide.FreezeRequest{Duration: time.Hour})
	x.decide(&decide.UnfreezeRequest{})
	x.decide(&decide.QuarantineRequest{Source: "fnm", Duration: 2 * time.Hour})
	x.decide(&decide.QuarantineRequest{Source: "tap"})
	x.decide(&decide.QuarantineRequest{Source: "tap", Duration: time.Hour})
	x.decide(&decide.QuarantineRequest{Source: "flow", Duration: time.Hour, Automatic: true})
	x.decide(&decide.QuarantineRequest{Source: "gone"})
	x.decide(&decide.ReleaseRequest{Source: "gone"})
	x.decide(&decide.WithdrawAllRequest{Freeze: true})
}

// approvals builds a log with pending, approved and rejected requests for starts, an escalation
// step, a hold-down and bulk withdrawals. It includes one break-glass start.
func approvals(x *fixture) {
	x.add(&policy.BeginAudit{})
	for _, d := range baseDocuments() {
		x.add(&policy.PutDocument{Document: d})
	}
	sg := inventory.DefaultSafeguards()
	sg.ApprovalAddresses, sg.ApprovalWithdrawals, sg.ApprovalTimeout = 4, 1, 10*time.Minute
	x.add(&policy.PutDocument{Document: sg}, &policy.PutDocument{Document: &inventory.Policy{
		Name: "asks", Priority: 9, Vectors: []attack.Vector{"ntp_amplification"}, Mode: inventory.ModeApprove, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour,
	}}, &policy.PutDocument{Document: &inventory.Policy{
		Name: "climbs", Priority: 9, Vectors: []attack.Vector{"dns_amplification"}, Lifetime: time.Hour, Quiet: 5 * time.Minute, Relax: inventory.RelaxApprove,
		Ladder: []inventory.Step{
			{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
			{Action: attack.Action{Kind: attack.Discard}, After: time.Second, Mode: inventory.ModeApprove},
		},
	}})
	asks := func(attack, target string) {
		sig := signal("fnm", attack, 1, target)
		sig.Vector = "ntp_amplification"
		x.decide(&decide.SignalRequest{Signal: sig})
	}
	asks("one", "203.0.113.40/32")
	asks("two", "203.0.113.44/32")
	asks("three", "203.0.113.48/32")
	second := func(r decide.Request) {
		x.t.Helper()
		s := x.f.state.Load()
		d := decide.Decide(s, r, policy.Entry{Index: s.Index() + 1, At: x.at().Add(9 * time.Second), By: "approver/bob", Reason: "golden"})
		if len(d.Changes) == 0 {
			x.t.Fatalf("Decide(%+v): verdict %+v without changes, want changes", r, d.Verdict)
		}
		x.add(d.Changes...)
	}
	second(&decide.ApproveRequest{Mitigation: 1})
	second(&decide.RejectRequest{Mitigation: 2})
	for i, attack := range []string{"four", "five"} {
		x.decide(&decide.SignalRequest{Signal: signal("fnm", attack, 1, "203.0.113."+itoa(52+4*i)+"/32")})
	}
	s := x.f.state.Load()
	m, _ := s.Mitigation(5)
	at := m.StepSince.Add(5 * time.Second)
	d := decide.Decide(s, &decide.EscalateRequest{Reports: []policy.AttackReport{{ID: 4, At: at}, {ID: 5, At: at}}},
		policy.Entry{Index: s.Index() + 1, At: at, By: "member/n1", Reason: "golden"})
	x.add(d.Changes...)
	second(&decide.ApproveRequest{Mitigation: 5})
	over := signal("fnm", "five", 2, "203.0.113.56/32")
	over.Kind = attack.SignalEnd
	x.decide(&decide.SignalRequest{Signal: over})
	x.decide(&decide.StartRequest{
		Targets: []netip.Prefix{pfx("203.0.113.64/29")}, Match: flowspec.Match{Family: flowspec.IPv4}, Action: attack.Action{Kind: attack.Discard}, BreakGlass: true,
	})
	x.decide(&decide.WithdrawAllRequest{})
	x.decide(&decide.WithdrawAllRequest{Customer: "uni"})
	second(&decide.RejectRequest{Order: 1})
}

// everyChange builds a log with the basic kinds of change: leases, documents, mitigations, attacks
// and results.
func everyChange(x *fixture) {
	x.add(&policy.PutLease{})
	docs := []policy.Change{
		&policy.PutDocument{Document: &inventory.ProtectedBlock{
			Name: "resolvers", Kind: inventory.BlockResolver, Prefixes: []netip.Prefix{pfx("203.0.113.53/32")}, Note: "golden",
		}},
		&policy.PutDocument{Document: inventory.DefaultSafeguards()},
	}
	for _, d := range baseDocuments() {
		docs = append(docs, &policy.PutDocument{Document: d})
	}
	x.add(docs...)
	for i := range 5 {
		s := x.f.state.Load()
		sig := signal("fnm", "attack-"+itoa(i), 1, "203.0.113."+itoa(40+10*i)+"/32")
		d := decide.Decide(s, &decide.SignalRequest{Signal: sig}, policy.Entry{Index: s.Index() + 1, At: x.at().Add(time.Second * 9), By: "detector/fnm"})
		if d.Verdict.Kind != policy.Mitigated {
			x.t.Fatalf("signal: verdict = %+v, want Mitigated", d.Verdict)
		}
		x.add(append(d.Changes, &policy.PutResult{Result: policy.Result{RequestID: policy.RequestID(itoa(i)), By: operator, Verdict: d.Verdict}})...)
	}
	s := x.f.state.Load()
	d := decide.Decide(s, &decide.WithdrawRequest{ID: 2}, policy.Entry{Index: s.Index() + 1, At: x.at().Add(time.Minute), By: operator})
	x.add(d.Changes...)
	x.add(&policy.DeleteDocument{Ref: inventory.DocumentRef{Kind: inventory.KindPolicy, Name: "all"}})
}

// rateLimits builds a log in which several mitigations own the same routes and differ in their
// action or rate.
func rateLimits(x *fixture) {
	for _, d := range baseDocuments() {
		x.add(&policy.PutDocument{Document: d})
	}
	for i, a := range []attack.Action{{Kind: attack.RateLimit, Rate: 2e6}, {Kind: attack.RateLimit, Rate: 1e6}, {Kind: attack.Discard}} {
		x.decide(&decide.StartRequest{
			Targets: []netip.Prefix{pfx("203.0.113.40/32"), pfx("203.0.113.48/32")}, Match: flowspec.Match{Family: flowspec.IPv4},
			Action: a, Lifetime: time.Duration(i+1) * 10 * time.Minute,
		})
	}
	x.add(&policy.PutDocument{Document: &inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.RateLimit, Rate: 125}, Lifetime: time.Hour}})
	x.add(&policy.EndMitigation{ID: 3, Cause: policy.EndWithdrawn})
}

// everyAction builds a log with a mitigation for each kind of action, and with a router and
// safeguards for blackholes.
func everyAction(x *fixture) {
	for _, d := range baseDocuments() {
		x.add(&policy.PutDocument{Document: d})
	}
	sg := inventory.DefaultSafeguards()
	sg.ShortestRTBHIPv4, sg.MaxRTBHRoutes = 30, 4
	x.add(&policy.PutDocument{Document: sg}, &policy.PutDocument{Document: &inventory.Router{
		Name: "bh", Address: netip.MustParseAddr("192.0.2.9"), ASN: 64500, Group: "edge", MaxPrefix: 100, Carries: wanted.RTBH,
		DiscardIPv4: netip.MustParseAddr("192.0.2.1"), DiscardIPv6: netip.MustParseAddr("100::1"), AcceptUntested: true, MaxEntries: 9,
	}})
	for i, a := range []attack.Action{
		{Kind: attack.RateLimitPackets, Packets: 5000, Sample: true, Continue: true},
		{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, 666), Sample: true},
		{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(4200000000, 666)},
		{Kind: attack.Redirect, Target: flowspec.RouteTargetAddress(netip.MustParseAddr("192.0.2.7"), 666)},
		{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.8"), Copy: true},
		{Kind: attack.Mark, DSCP: 46},
		{Kind: attack.RTBH},
	} {
		x.decide(&decide.StartRequest{
			Targets: []netip.Prefix{pfx("203.0.113." + itoa(40+4*i) + "/31")}, Match: flowspec.Match{Family: flowspec.IPv4}, Action: a,
		})
	}
}

// audited builds a log with an audit chain. Every later version must compute the same hashes from
// it.
func audited(x *fixture) {
	x.add(&policy.BeginAudit{}, &policy.PutLease{})
	everyChange(x)
}

// TestLogsAndSnapshotsOfEarlierBuildsAreReadable checks that logs and snapshots written by earlier
// builds are still readable and yield the same state. Formats may be extended, but the meaning of
// these files must never change.
func TestLogsAndSnapshotsOfEarlierBuildsAreReadable(t *testing.T) {
	for name, build := range fixtures() {
		t.Run(name, func(t *testing.T) {
			if *update && build != nil {
				writeGolden(t, name, build)
			}
			checkGolden(t, name)
		})
	}
}

// checkGolden replays testdata/name.log and restores testdata/name.snapshot. Both must yield the
// State that testdata/name.summary describes.
func checkGolden(t *testing.T, name string) {
	t.Helper()
	base := filepath.Join("testdata", name)
	f := testFSM(t)
	text, err := os.ReadFile(base + ".log")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var index uint64
		var hexed string
		if _, err := fmt.Sscanf(line, "%d %s", &index, &hexed); err != nil {
			t.Fatal(err)
		}
		data, err := hex.DecodeString(hexed)
		if err != nil {
			t.Fatal(err)
		}
		if r, _ := f.Apply(&raft.Log{Index: index, Data: data}).(applyResult); r.err != nil || r.conflict {
			t.Fatalf("entry %d of an earlier build: Apply = %+v, want no error and no conflict", index, r)
		}
	}
	snap, err := os.ReadFile(base + ".snapshot")
	if err != nil {
		t.Fatal(err)
	}
	restored, err := codec.ReadSnapshot(bytes.NewReader(snap))
	if err != nil {
		t.Fatalf("ReadSnapshot of an earlier build's snapshot = %v, want nil", err)
	}
	want, err := os.ReadFile(base + ".summary")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), summary(f.state.Load())); diff != "" {
		t.Errorf("summary of the replayed log (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(string(want), summary(restored)); diff != "" {
		t.Errorf("summary of the restored snapshot (-want +got):\n%s", diff)
	}
}

// TestDocumentEncodingMatchesFirstRelease checks that documents are encoded byte for byte as the
// first release encoded them, because nodes of other versions read these entries.
func TestDocumentEncodingMatchesFirstRelease(t *testing.T) {
	p, err := codec.NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join("testdata", "level3.log"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		_, hexed, _ := strings.Cut(strings.TrimSpace(line), " ")
		data, err := hex.DecodeString(hexed)
		if err != nil {
			t.Fatal(err)
		}
		env, err := p.Unpack(data)
		if err != nil {
			t.Fatal(err)
		}
		for _, it := range env.Items {
			got, err := codec.PackItem(policy.LevelRelease, it)
			if err != nil || !bytes.Equal(got, it.Raw) {
				t.Errorf("%T: written as %x, error %v, want %x", it.Changes[0], got, err, it.Raw)
			}
		}
	}
}

// summary describes a State in text that does not depend on its internal representation.
func summary(s *policy.State) string {
	var b strings.Builder
	fmt.Fprintf(&b, "index %d at %s, lease %s, next M%d\n", s.Index(), s.At().Format(time.RFC3339Nano), s.LeaseAt().Format(time.RFC3339Nano), s.NextID())
	for r := range s.AuditFrom(0) {
		fmt.Fprintf(&b, "audit %d at index %d by %s: %v %v, hash %x\n", r.Seq, r.Index, r.By, r.Kinds, r.Objects, r.Hash)
	}
	for _, k := range codec.DocumentKinds() {
		for d := range s.Documents(k) {
			fmt.Fprintf(&b, "%s %s\n", d.Ref().Kind, d.Ref().Name)
		}
	}
	for m := range s.Mitigations() {
		fmt.Fprintf(&b, "M%d phase %d %s expires %s changed %d\n", m.ID, m.Phase, m.End, m.Expires.Format(time.RFC3339Nano), m.Changed)
		for _, r := range m.Rules {
			fmt.Fprintf(&b, "  %s\n", r)
		}
	}
	for m := range s.Awaiting() {
		fmt.Fprintf(&b, "M%d awaits %s, asked by %s, until %s\n", m.ID, m.Awaits.Kind, m.Awaits.By, m.Awaits.Until.Format(time.RFC3339Nano))
	}
	for m := range s.Unapproved() {
		fmt.Fprintf(&b, "M%d is approved by nobody until %s\n", m.ID, m.BreakGlassUntil.Format(time.RFC3339Nano))
	}
	for o := range s.Orders() {
		fmt.Fprintf(&b, "A%d %s %s: %s\n", o.ID, o.Kind, o.Status, o.What())
	}
	if z, ok := s.Frozen(); ok {
		fmt.Fprintf(&b, "frozen by %s since %s until %s: %s\n", z.By, z.Since.Format(time.RFC3339Nano), z.Until.Format(time.RFC3339Nano), z.Reason)
	}
	for q := range s.Quarantines() {
		fmt.Fprintf(&b, "%s is in quarantine by %s (automatic %v) since %s until %s: %s\n", q.Source, q.By, q.Automatic, q.Since.Format(time.RFC3339Nano), q.Until.Format(time.RFC3339Nano), q.Reason)
	}
	for _, r := range s.Routes() {
		if r.Kind == wanted.RTBH {
			fmt.Fprintf(&b, "blackhole %s changed %d\n", r.Rule.Match, r.Changed)
			continue
		}
		fmt.Fprintf(&b, "route %s changed %d\n", r.Rule, r.Changed)
	}
	// Nodes of different versions compare digests during an upgrade, and a node whose digest
	// differs stops.
	fmt.Fprintf(&b, "digest %x\n", s.Digest())
	return b.String()
}

func writeGolden(t *testing.T, name string, build func(x *fixture)) {
	t.Helper()
	x := &fixture{t: t, f: testFSM(t)}
	build(x)
	var b strings.Builder
	for _, l := range x.logs {
		fmt.Fprintf(&b, "%d %x\n", l.Index, l.Data)
	}
	var snap bytes.Buffer
	if err := codec.WriteSnapshot(&snap, x.f.state.Load(), nil); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll("testdata", 0o755); err != nil {
		t.Fatal(err)
	}
	for end, data := range map[string][]byte{".log": []byte(b.String()), ".snapshot": snap.Bytes(), ".summary": []byte(summary(x.f.state.Load()))} {
		if err := os.WriteFile(filepath.Join("testdata", name+end), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
