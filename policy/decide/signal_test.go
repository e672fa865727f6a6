package decide_test

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const dns = attack.VectorDNSAmplification

// causes returns the IDs of the attacks that keep a mitigation active.
func causes(m *record.Mitigation) []string {
	var out []string
	for _, c := range m.Causes {
		out = append(out, c.AttackID)
	}
	return out
}

// TestSignalStartsMitigationWithExpectedFields checks that a DNS amplification signal starts a
// mitigation with the action and lifetime of the policy "amplification". The nested target is
// dropped, and the protected block lb-7 (203.0.113.0/28) is left out of the rules.
func TestSignalStartsMitigationWithExpectedFields(t *testing.T) {
	w := newWorld(t)
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("203.0.113.0/27", "203.0.113.0/28"))).Mitigations[0]
	if diff := cmp.Diff(pfxs("203.0.113.0/27"), m.Targets, comparePrefixes()); diff != "" {
		t.Errorf("targets (-want +got):\n%s", diff)
	}
	want := record.Cut{Pieces: pfxs("203.0.113.16/28"), Exempt: []space.Exemption{{Prefix: pfx("203.0.113.0/28"), Kind: space.ExemptBlock, Name: "lb-7"}}}
	if diff := cmp.Diff(want, m.Cut, comparePrefixes()); diff != "" {
		t.Errorf("destinations and exemptions (-want +got):\n%s", diff)
	}
	if m.ID != 1 || m.Customer != "uni-a" || m.Origin != record.FromPolicy || m.Policy != "amplification" || m.Vector != dns || m.Phase != record.Active {
		t.Errorf("mitigation = %+v, want active M1 of uni-a, started by policy amplification for dns_amplification", m)
	}
	if m.Lifetime != 30*time.Minute || !m.Created.Equal(noon()) || !m.Expires.Equal(noon().Add(30*time.Minute)) || m.By != "operator/alice" {
		t.Errorf("lifetime %s from %s until %s by %s, want 30m from 12:00 until 12:30 by operator/alice", m.Lifetime, m.Created, m.Expires, m.By)
	}
	if diff := cmp.Diff([]record.Cause{{Source: "fnm-1", AttackID: "a", Since: noon()}}, m.Causes); diff != "" {
		t.Errorf("causes (-want +got):\n%s", diff)
	}
	rules := ruleStrings(m.Rules)
	if diff := cmp.Diff([]string{"dst 203.0.113.16/28 proto udp sport 53 => discard", "dst 203.0.113.16/28 proto udp frag any:is-fragment => discard"}, rules); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
}

func comparePrefixes() cmp.Option {
	return cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })
}

func ruleStrings(rules []flowspec.Rule) []string {
	var out []string
	for _, r := range rules {
		out = append(out, r.String())
	}
	return out
}

// TestMitigationEndsWhenItsLastAttackEnds checks that a mitigation stays active until all its
// attacks have ended, in any order, even if it has more causes than it lists.
func TestMitigationEndsWhenItsLastAttackEnds(t *testing.T) {
	for _, n := range []int{1, 2, record.MaxCauses, record.MaxCauses + 1, 3 * record.MaxCauses} {
		t.Run(fmt.Sprint(n, " causes"), func(t *testing.T) {
			for name, order := range map[string]func(i int) int{
				"first to last": func(i int) int { return i },
				"last to first": func(i int) int { return n - 1 - i },
				"from within":   func(i int) int { return (i + n/2) % n },
			} {
				w := newWorld(t)
				for i := range n {
					w.decide(signal(fmt.Sprint("a", i), 1, dns, pfxs("198.51.100.7/32")))
				}
				m := w.mitigation(1)
				if got := len(m.Causes) + m.MoreCauses; got != n || len(m.Causes) > record.MaxCauses {
					t.Fatalf("%s: %d causes listed and %d more, want %d in total and at most %d listed", name, len(m.Causes), m.MoreCauses, n, record.MaxCauses)
				}
				for i := range n {
					if w.mitigation(1).Phase != record.Active {
						t.Fatalf("%s: M1 is not active after %d of %d ends, want it active until the last", name, i, n)
					}
					id := fmt.Sprint("a", order(i))
					w.must(record.Ended, reason.AttackOver, end(id, 2))
					// A repeated end counts once.
					w.must(record.Ended, reason.Repetition, end(id, 2))
				}
				if m := w.mitigation(1); m.Phase != record.Over || m.End != record.EndAttackOver {
					t.Fatalf("%s: after all ends: phase = %s, End = %q, want Over and EndAttackOver", name, phaseName(m.Phase), m.End)
				}
			}
		})
	}
}

// TestDuplicateAttackIDsAreBounded checks that a detector that uses a new attack ID for each report
// still gets the verdict Merged, but that only 256 such attacks are stored. Every stored attack
// adds work to each further report.
func TestDuplicateAttackIDsAreBounded(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a0", 1, dns, pfxs("198.51.100.7/32")))
	const most = 256
	for i := range 2 * most {
		d := w.must(record.Merged, reason.Merged, signal(fmt.Sprint("a", i+1), 1, dns, pfxs("198.51.100.7/32")))
		// The variable left is true for the attacks that are not stored.
		if left := i+1 >= most; left == (len(d.Changes) > 0) || left != strings.Contains(d.Verdict.Reason.Text, "under one id") {
			t.Fatalf("attack %d: %d changes with reason %q, want changes before attack %d, and only the \"under one id\" hint from then on", i+1, len(d.Changes), d.Verdict.Reason.Text, most)
		}
	}
	// The bound applies per detector.
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.7/32"), fromSecondDetector))
	if m := w.mitigation(1); len(m.Causes)+m.MoreCauses != most+1 {
		t.Errorf("after a second detector's report: M1 has %d causes, want %d", len(m.Causes)+m.MoreCauses, most+1)
	}
	// An attack that was not stored cannot end, and M1 ends with the stored ones.
	w.must(record.Observed, reason.UnknownAttack, end(fmt.Sprint("a", 2*most), 2))
	last := end("b", 2)
	fromSecondDetector(&last.Signal)
	w.must(record.Ended, reason.AttackOver, last)
	for i := range most {
		w.must(record.Ended, reason.AttackOver, end(fmt.Sprint("a", i), 2))
	}
	if m := w.mitigation(1); m.Phase != record.Over {
		t.Errorf("after all ends: phase = %s, want Over", phaseName(m.Phase))
	}
}

// TestSignalMergesIntoCoveringMitigation checks that a signal merges into an active mitigation, and
// renews it, only if that has the same match and covers all its targets.
func TestSignalMergesIntoCoveringMitigation(t *testing.T) {
	wide := signal("a", 1, dns, pfxs("198.51.100.0/24"))
	rows := []struct {
		name string
		req  *decide.SignalRequest
		into record.MitigationID // 0 if the signal starts a new mitigation
	}{
		{"inside", signal("b", 1, dns, pfxs("198.51.100.9/32")), 1},
		{"several inside", signal("b", 1, dns, pfxs("198.51.100.9/32", "198.51.100.128/25")), 1},
		{"the same", signal("b", 1, dns, pfxs("198.51.100.0/24")), 1},
		{"another detector", signal("a", 1, dns, pfxs("198.51.100.0/24"), func(s *attack.Signal) { s.Source = "fnm-2" }), 1},
		{"outside", signal("b", 1, dns, pfxs("203.0.112.9/32")), 0},
		{"partly outside", signal("b", 1, dns, pfxs("198.51.100.9/32", "203.0.112.9/32")), 0},
		{"other vector", signal("b", 1, attack.VectorNTPAmplification, pfxs("198.51.100.9/32")), 0},
		{"narrower match", signal("b", 1, dns, pfxs("198.51.100.9/32"), func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{flowspec.One(80)} }), 0},
		{"other customer", signal("b", 1, dns, pfxs("203.0.114.9/32")), 0},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.must(record.Mitigated, reason.Mitigated, wide)
			w.now = w.now.Add(10 * time.Minute)
			d := w.decide(row.req)
			if row.into == 0 {
				if d.Verdict.Kind != record.Mitigated || d.Verdict.Mitigation != 2 {
					t.Fatalf("verdict %+v, want a mitigation of its own", d.Verdict)
				}
				return
			}
			if d.Verdict.Kind != record.Merged || d.Verdict.Mitigation != row.into {
				t.Fatalf("verdict %+v, want merged into M%d", d.Verdict, row.into)
			}
			m := w.mitigation(1)
			if !m.Expires.Equal(w.now.Add(30 * time.Minute)) {
				t.Errorf("after the merge: Expires = %s, want it renewed to 12:40", m.Expires)
			}
			if len(m.Causes) != 2 || w.s.ActiveCount() != 1 {
				t.Errorf("M1 has causes %v, ActiveCount() = %d, want 2 causes and 1", causes(m), w.s.ActiveCount())
			}
		})
	}
}

// TestSignalDoesNotMergeAfterPolicyChange checks that a signal starts its own mitigation if the
// policy's router groups have changed since the covering mitigation started.
func TestSignalDoesNotMergeAfterPolicyChange(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.0/24")))
	// The policy was for the group edge only.
	w.decide(&decide.ApplyRequest{Documents: []inventory.Document{&inventory.Policy{
		Name: "amplification", Priority: 10, Vectors: []attack.Vector{dns},
		Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge", "transit"},
	}}})
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.9/32")))
}

// TestSignalForDroppedTargetDoesNotMerge checks that a target that an active mitigation dropped to
// stay within the limit on destinations gets its own mitigation.
func TestSignalForDroppedTargetDoesNotMerge(t *testing.T) {
	// Twelve protected addresses split the /24 into more than the 32 permitted destinations.
	docs := baseDocsWithout(nil, scatteredBlock("198.51.100.", 6, 12))
	w := newWorld(t, docs...)
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.0/24"))).Mitigations[0]
	if !m.Cut.Rounded || len(m.Cut.Unprotected) == 0 {
		t.Fatalf("Cut = %+v, want Rounded with unprotected prefixes", m.Cut)
	}
	d := w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, m.Cut.Unprotected[:1]))
	if diff := cmp.Diff(m.Cut.Unprotected[:1], d.Mitigations[0].Cut.Pieces, comparePrefixes()); diff != "" {
		t.Errorf("destinations (-want +got):\n%s", diff)
	}
}

// TestMitigationFollowsUpdatedAttackReport checks that an attack, first mitigated by M1, moves to
// another mitigation when it reports another target or vector. M1 then ends unless it has other
// causes. A new rate, or an update that cannot be mitigated, leaves M1 as it is.
func TestMitigationFollowsUpdatedAttackReport(t *testing.T) {
	host := pfxs("198.51.100.7/32")
	rows := []struct {
		name    string
		others  []decide.Request // decided between the start and the update
		update  *decide.SignalRequest
		verdict record.VerdictKind
		code    reason.Code
		phases  map[record.MitigationID]record.Phase
		causes  map[record.MitigationID][]string
	}{
		{
			"more rate only", nil, signal("a", 2, dns, host, func(s *attack.Signal) { s.BitsPerSecond = 9e9 }), record.Merged, reason.Repetition,
			map[record.MitigationID]record.Phase{1: record.Active},
			map[record.MitigationID][]string{1: {"a"}},
		},
		{
			"other target", nil, signal("a", 2, dns, pfxs("198.51.100.8/32")), record.Mitigated, reason.Mitigated,
			map[record.MitigationID]record.Phase{1: record.Over, 2: record.Active},
			map[record.MitigationID][]string{2: {"a"}},
		},
		{
			"wider", nil, signal("a", 2, dns, pfxs("198.51.100.0/25")), record.Mitigated, reason.Mitigated,
			map[record.MitigationID]record.Phase{1: record.Over, 2: record.Active},
			map[record.MitigationID][]string{2: {"a"}},
		},
		{
			"other vector", nil, signal("a", 2, attack.VectorNTPAmplification, host), record.Mitigated, reason.Mitigated,
			map[record.MitigationID]record.Phase{1: record.Over, 2: record.Active},
			nil,
		},
		{
			"moves away from a shared one",
			[]decide.Request{signal("b", 1, dns, host)},
			signal("a", 2, dns, pfxs("198.51.100.8/32")), record.Mitigated, reason.Mitigated,
			map[record.MitigationID]record.Phase{1: record.Active, 2: record.Active},
			map[record.MitigationID][]string{1: {"b"}, 2: {"a"}},
		},
		{
			"moves into another one",
			[]decide.Request{signal("b", 1, dns, pfxs("203.0.112.0/24"))},
			signal("a", 2, dns, pfxs("203.0.112.9/32")), record.Merged, reason.Merged,
			map[record.MitigationID]record.Phase{1: record.Over, 2: record.Active},
			map[record.MitigationID][]string{2: {"b", "a"}},
		},
		{
			"stays in a shared one that covers it",
			[]decide.Request{signal("b", 1, dns, host)},
			signal("a", 2, dns, host, func(s *attack.Signal) { s.Kind = attack.SignalUpdate }),
			record.Merged, reason.Repetition,
			map[record.MitigationID]record.Phase{1: record.Active},
			map[record.MitigationID][]string{1: {"a", "b"}},
		},
		{
			"is refused", nil, signal("a", 2, dns, pfxs("203.0.113.5/32")), record.Refused, reason.TargetProtected,
			map[record.MitigationID]record.Phase{1: record.Active},
			map[record.MitigationID][]string{1: {"a"}},
		},
		{
			"no policy any more", nil, signal("a", 2, attack.VectorSYNFlood, host), record.Observed, reason.NoPolicy,
			map[record.MitigationID]record.Phase{1: record.Active},
			nil,
		},
		{
			"after the end",
			[]decide.Request{end("a", 2)},
			signal("a", 3, dns, host), record.Mitigated, reason.Mitigated,
			map[record.MitigationID]record.Phase{1: record.Over, 2: record.Active},
			map[record.MitigationID][]string{2: {"a"}},
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, host))
			for _, r := range row.others {
				w.decide(r)
			}
			d := w.must(row.verdict, row.code, row.update)
			for id, phase := range row.phases {
				if m := w.mitigation(id); m.Phase != phase || phase == record.Over && m.End != record.EndSuperseded && m.End != record.EndAttackOver {
					t.Errorf("M%d: phase = %s, End = %q, want phase %s (if Over, by EndSuperseded or EndAttackOver)", id, phaseName(m.Phase), m.End, phaseName(phase))
				}
			}
			for id, want := range row.causes {
				if diff := cmp.Diff(want, causes(w.mitigation(id))); diff != "" {
					t.Errorf("M%d causes (-want +got):\n%s", id, diff)
				}
			}
			if d.Verdict.Kind == record.Mitigated || d.Verdict.Kind == record.Merged && row.code == reason.Merged {
				att, _ := w.s.Attack("fnm-1", "a")
				if att.Mitigation != d.Verdict.Mitigation || att.Seq != row.update.Signal.Seq {
					t.Errorf("stored attack = %+v, want M%d and Seq %d", att, d.Verdict.Mitigation, row.update.Signal.Seq)
				}
			}
		})
	}
}

// TestMovingAttackFitsIntoFullQuota checks that an update may replace a mitigation while the
// customer's quota is full, although a new attack is refused.
func TestMovingAttackFitsIntoFullQuota(t *testing.T) {
	w := newWorld(t, singleDetectorDocs(func(c *inventory.Customer) { c.MaxMitigations = 2 })...)
	w.decide(signal("a", 1, dns, pfxs("192.0.2.1/32")))
	w.decide(signal("b", 1, dns, pfxs("192.0.2.2/32")))
	w.must(record.Refused, reason.CustomerQuota, signal("c", 1, dns, pfxs("192.0.2.3/32")))
	w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("192.0.2.3/32")))
	w.must(record.Refused, reason.CustomerQuota, signal("c", 1, dns, pfxs("192.0.2.4/32")))
}

// TestAttackIsMitigatedAgainAfterExpiry checks that the same signal starts a new mitigation after
// the previous one has expired.
func TestAttackIsMitigatedAgainAfterExpiry(t *testing.T) {
	w := newWorld(t)
	w.decide(signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.now = w.now.Add(time.Hour)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
}

// TestPolicyIsChosenByPriorityThenName checks that among the policies whose selectors all match a
// signal, the one with the highest priority is chosen, and among equals the first by name.
func TestPolicyIsChosenByPriorityThenName(t *testing.T) {
	p := func(name string, priority int, change func(*inventory.Policy)) *inventory.Policy {
		d := &inventory.Policy{Name: name, Priority: priority, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}}
		change(d)
		return d
	}
	none := func(*inventory.Policy) {}
	rows := []struct {
		name string
		docs []inventory.Document
		want string // empty if no policy matches
	}{
		{"priority", []inventory.Document{p("a", 1, none), p("b", 2, none)}, "b"},
		{"name", []inventory.Document{p("b", 1, none), p("a", 1, none)}, "a"},
		{"customer", []inventory.Document{p("a", 1, none), p("b", 2, func(d *inventory.Policy) { d.Customers = []inventory.CustomerID{"solo-c"} })}, "a"},
		{"source", []inventory.Document{p("a", 1, none), p("b", 2, func(d *inventory.Policy) { d.Sources = []string{"other"} })}, "a"},
		{"all selectors", []inventory.Document{p("a", 1, none), p("b", 2, func(d *inventory.Policy) {
			d.Sources, d.Customers, d.Vectors = []string{"x", "fnm-1"}, []inventory.CustomerID{"uni-a"}, []attack.Vector{dns}
		})}, "b"},
		{"none", []inventory.Document{p("b", 2, func(d *inventory.Policy) { d.Vectors = []attack.Vector{attack.VectorGREFlood} })}, ""},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, baseDocsWithout([]string{"amplification", "floods"}, row.docs...)...)
			d := w.decide(signal("x", 1, dns, pfxs("198.51.100.7/32")))
			got := ""
			if len(d.Mitigations) > 0 {
				got = d.Mitigations[0].Policy
			}
			if got != row.want {
				t.Errorf("chosen policy = %q, want %q", got, row.want)
			}
		})
	}
}

// TestPolicyLifetimeIsDefaultedAndCapped checks that a policy without a lifetime gets the default,
// and that a lifetime above max_lifetime is capped with a note.
func TestPolicyLifetimeIsDefaultedAndCapped(t *testing.T) {
	// row.asked is the policy's lifetime, row.by is the one expected for the mitigation, and
	// row.noted reports whether a note is expected.
	for _, row := range []struct {
		name      string
		asked, by time.Duration
		noted     bool
	}{{"default", 0, time.Hour, false}, {"stated", 5 * time.Minute, 5 * time.Minute, false}, {"above the maximum", 12 * time.Hour, 2 * time.Hour, true}} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			sg := inventory.DefaultSafeguards()
			sg.MaxLifetime = 2 * time.Hour
			// Bypass the validation of an apply, which would refuse the third row. An older log may
			// contain such a policy.
			var err error
			w.index++
			w.s, err = w.s.Apply(policy.Entry{Index: w.index, At: w.now}, []policy.Change{&policy.PutDocument{Document: sg}, &policy.PutDocument{Document: &inventory.Policy{
				Name: "syn", Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Lifetime: row.asked, Groups: []string{"edge"},
			}}})
			if err != nil {
				t.Fatal(err)
			}
			d := w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")))
			m := d.Mitigations[0]
			if m.Lifetime != row.by || (len(m.Notes) > 0) != row.noted {
				t.Errorf("Lifetime = %s with notes %q, want %s with a note = %t", m.Lifetime, m.Notes, row.by, row.noted)
			}
		})
	}
}

// TestRuleRatesSumToMitigationRate checks that the rates of a mitigation's rules together never
// exceed its rate, and fall short by at most one millionth.
func TestRuleRatesSumToMitigationRate(t *testing.T) {
	w := newWorld(t)
	for i, rate := range []flowspec.BytesPerSecond{7, 100, 1e6 + 1, 1.25e9 / 3, 3.3e38} {
		// The protected block and the nested customer split the /22 into several rules.
		req := limit(rate, "203.0.112.0/22")
		req.Match, req.Groups = udp(t, uint64(1000+i)), []string{"edge"}
		m := w.must(record.Mitigated, reason.Started, req).Mitigations[0]
		total := 0.0
		for _, r := range m.Rules {
			total += float64(r.Actions[0].Rate)
		}
		if total > float64(rate) || total < float64(rate)*(1-1e-6) {
			t.Errorf("rate %v bytes/s: the rules sum to %v, want the same or at most one millionth less", float64(rate), total)
		}
	}
}

// TestSignalDigestDependsOnlyOnContent checks that the content of a signal changes its digest, but
// its sequence number, its detection time, and the order and repetition of list items do not.
func TestSignalDigestDependsOnlyOnContent(t *testing.T) {
	base := signal("a", 1, dns, pfxs("198.51.100.7/32", "198.51.100.9/32")).Signal
	base.Protocols, base.SourcePorts = []uint8{17, 6}, []flowspec.Range{{Lo: 1, Hi: 2}, {Lo: 5, Hi: 6}}
	same := map[string]func(*attack.Signal){
		"seq":            func(s *attack.Signal) { s.Seq = 9 },
		"detected at":    func(s *attack.Signal) { s.DetectedAt = noon().Add(time.Hour) },
		"target order":   func(s *attack.Signal) { s.Targets = pfxs("198.51.100.9/32", "198.51.100.7/32") },
		"target twice":   func(s *attack.Signal) { s.Targets = append(slices.Clone(s.Targets), s.Targets...) },
		"protocol order": func(s *attack.Signal) { s.Protocols = []uint8{6, 17, 6} },
		"range order":    func(s *attack.Signal) { s.SourcePorts = []flowspec.Range{{Lo: 5, Hi: 6}, {Lo: 1, Hi: 2}} },
	}
	other := map[string]func(*attack.Signal){
		"source":       func(s *attack.Signal) { s.Source = "x" },
		"attack":       func(s *attack.Signal) { s.AttackID = "x" },
		"kind":         func(s *attack.Signal) { s.Kind = attack.SignalUpdate },
		"targets":      func(s *attack.Signal) { s.Targets = s.Targets[:1] },
		"length":       func(s *attack.Signal) { s.Targets = pfxs("198.51.100.7/32", "198.51.100.8/31") },
		"vector":       func(s *attack.Signal) { s.Vector = attack.VectorUDPFlood },
		"protocols":    func(s *attack.Signal) { s.Protocols = []uint8{17} },
		"sports":       func(s *attack.Signal) { s.SourcePorts = []flowspec.Range{{Lo: 1, Hi: 2}} },
		"dports":       func(s *attack.Signal) { s.DestinationPorts, s.SourcePorts = s.SourcePorts, nil },
		"lengths":      func(s *attack.Signal) { s.PacketLengths, s.SourcePorts = s.SourcePorts, nil },
		"sources":      func(s *attack.Signal) { s.SourcePrefixes = pfxs("192.0.2.0/24") },
		"bps":          func(s *attack.Signal) { s.BitsPerSecond = 1 },
		"pps":          func(s *attack.Signal) { s.PacketsPerSecond = 1 },
		"confidence":   func(s *attack.Signal) { s.Confidence = math.SmallestNonzeroFloat64 },
		"drill":        func(s *attack.Signal) { s.Drill = true },
		"run together": func(s *attack.Signal) { s.Source, s.AttackID = "fnm-1a", "" },
	}
	want := attack.SignalDigest(base)
	for name, f := range same {
		s := base
		f(&s)
		if attack.SignalDigest(s) != want {
			t.Errorf("changing %s changes the digest, want it unchanged", name)
		}
	}
	seen := map[[32]byte]string{want: "base"}
	for name, f := range other {
		s := base
		f(&s)
		d := attack.SignalDigest(s)
		if was, found := seen[d]; found {
			t.Errorf("%s and %s have the same digest, want different ones", name, was)
		}
		seen[d] = name
	}
	if diff := cmp.Diff(pfxs("198.51.100.7/32", "198.51.100.9/32"), base.Targets, comparePrefixes()); diff != "" {
		t.Errorf("targets of the signal after SignalDigest (-want +got):\n%s", diff)
	}
}
