package decide_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// quorumDocs returns baseDocs plus more and a policy for SYN floods that needs the given number of
// detectors.
func quorumDocs(quorum int, more ...inventory.Document) []inventory.Document {
	return append(append(baseDocs(), &inventory.Policy{
		Name: "syn", Priority: 20, Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"},
		Quorum: quorum,
	}), more...)
}

// fromDetector returns an option that sets the source and confidence of a signal.
func fromDetector(source string, confidence float64) func(*attack.Signal) {
	return func(s *attack.Signal) { s.Source, s.Confidence = source, confidence }
}

func syn(id string, seq uint64, target string, change ...func(*attack.Signal)) *decide.SignalRequest {
	return signal(id, seq, attack.VectorSYNFlood, pfxs(target), change...)
}

// TestQuorumNeedsSecondDetector checks that with a quorum of two, the second detector's report
// starts the mitigation. The attacks of both detectors become its causes, and it stays until all
// have ended.
func TestQuorumNeedsSecondDetector(t *testing.T) {
	w := newWorld(t, quorumDocs(2)...)
	d := w.must(record.Observed, reason.Quorum, syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0.6)))
	expectText(t, d.Verdict.Reason, "policy syn asks for 2 detectors, flow reports syn_flood on 198.51.100.7 so far: 1 more has to")
	// A second report by the same detector does not count. Nor does another detector's report on a
	// /29, of which the first has reported only one address.
	w.must(record.Observed, reason.Quorum, syn("b", 1, "198.51.100.7/32", fromDetector("flow", 0.6)))
	w.must(record.Observed, reason.Quorum, syn("c", 1, "198.51.100.0/29", fromDetector("tap", 0.5)))
	// The joint confidence is 1 - (1-0.6)*(1-0.5) = 0.8.
	d = w.must(record.Mitigated, reason.Mitigated, syn("d", 1, "198.51.100.7/32", fromDetector("tap", 0.5)))
	m := d.Mitigations[0]
	expectText(t, m.Reason, "tap reports syn_flood on 198.51.100.7 of", "; flow reports it too, together they are 0.8 sure, and the policy asks for 2 detectors")
	expectEqual(t, "causes", []string{"tap d", "flow a", "flow b"}, causesBySource(m))
	if m.Confidence != 0.8 {
		t.Errorf("Confidence = %v, want 0.8", m.Confidence)
	}
	w.must(record.Ended, reason.AttackOver, syn("d", 2, "198.51.100.7/32", fromDetector("tap", 0), asEnd))
	m = w.mitigation(1)
	if last := m.History[len(m.History)-1]; m.Phase != record.Active || last.What != record.EventCauseOver || !strings.Contains(last.Text, `other causes stay: "a" of flow`) {
		t.Errorf("phase = %s, last event = %+v, want Active and an EventCauseOver that names the remaining causes", phaseName(m.Phase), last)
	}
	w.must(record.Ended, reason.AttackOver, syn("a", 2, "198.51.100.7/32", fromDetector("flow", 0), asEnd))
	w.must(record.Ended, reason.AttackOver, syn("b", 2, "198.51.100.7/32", fromDetector("flow", 0), asEnd))
	if m := w.mitigation(1); m.Phase != record.Over {
		t.Errorf("after the last end: phase = %s, want Over", phaseName(m.Phase))
	}
}

func asEnd(s *attack.Signal) { s.Kind = attack.SignalEnd }

func causesBySource(m *record.Mitigation) []string {
	var out []string
	for _, c := range m.Causes {
		out = append(out, c.Source+" "+c.AttackID)
	}
	return out
}

// TestQuorumCountsOnlyFreshReports checks that a report counts toward a quorum for ten minutes
// after its last repetition, and not after the attack has ended.
func TestQuorumCountsOnlyFreshReports(t *testing.T) {
	// A second detector reports after c.pass, and c.taken is true if that starts a mitigation.
	for _, c := range []struct {
		name  string
		pass  time.Duration
		again bool // whether the first detector repeats its report halfway
		over  bool // whether it reports the end halfway
		taken bool
	}{
		{"fresh", 9 * time.Minute, false, false, true},
		{"too old", 10 * time.Minute, false, false, false},
		{"repeated", 14 * time.Minute, true, false, true},
		{"over", time.Minute, false, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, quorumDocs(2)...)
			w.must(record.Observed, reason.Quorum, syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0)))
			w.now = w.now.Add(c.pass / 2)
			if c.again {
				w.must(record.Observed, reason.Quorum, syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0)))
			}
			if c.over {
				w.must(record.Ended, reason.AttackOver, syn("a", 2, "198.51.100.7/32", fromDetector("flow", 0), asEnd))
			}
			w.now = w.now.Add(c.pass - c.pass/2)
			d := w.decide(syn("b", 1, "198.51.100.7/32", fromDetector("tap", 0)))
			if taken := d.Verdict.Kind == record.Mitigated; taken != c.taken {
				t.Errorf("%s: mitigated %v, want %v", d.Verdict.Reason, taken, c.taken)
			}
		})
	}
}

// TestQuorumIgnoresQuarantinedDetector checks that the earlier report of a detector that is now
// quarantined does not count toward the number of detectors that a policy requires.
func TestQuorumIgnoresQuarantinedDetector(t *testing.T) {
	w := newWorld(t, quorumDocs(2)...)
	w.must(record.Observed, reason.Quorum, syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0)))
	w.decide(&decide.QuarantineRequest{Source: "flow"})
	w.must(record.Observed, reason.Quorum, syn("b", 1, "198.51.100.7/32", fromDetector("tap", 0)))
}

// TestDetectorConfidencesAreCombinedByTrust checks that the confidences of several detectors are
// combined, weighted by the trust in each. The result is used for a policy's min_confidence, its
// condition and its first step.
func TestDetectorConfidencesAreCombinedByTrust(t *testing.T) {
	// The detector flow reports 0.6 and tap 0.5, which gives 1 - 0.4*0.5 = 0.8. With half the trust
	// in tap, it gives 1 - 0.4*0.75 = 0.7.
	half := &inventory.Detector{Name: "tap", Trust: 0.5}
	never := &inventory.Detector{Name: "tap"}
	for _, c := range []struct {
		name   string
		change func(*inventory.Policy)
		docs   []inventory.Document
		code   reason.Code
		text   string
	}{
		{"enough together", func(p *inventory.Policy) { p.MinConfidence = 0.8 }, nil, reason.Mitigated, ""},
		{"not enough", func(p *inventory.Policy) { p.MinConfidence = 0.81 }, nil, reason.NoPolicy, "the 2 detectors' joint confidence is 0.8, it asks for 0.81"},
		{"half trusted", func(p *inventory.Policy) { p.MinConfidence = 0.71 }, []inventory.Document{half}, reason.NoPolicy, "is 0.7, it asks"},
		{"half trusted, enough", func(p *inventory.Policy) { p.MinConfidence = 0.7 }, []inventory.Document{half}, reason.Mitigated, ""},
		{"in a condition", func(p *inventory.Policy) {
			p.When = "attack.confidence > 0.79 && attack.sources >= 2 && signal.confidence < 0.7"
		}, nil, reason.Mitigated, ""},
		{"first step", func(p *inventory.Policy) {
			p.Action, p.Ladder = attack.Action{}, []inventory.Step{{Action: attack.Action{Kind: attack.Discard}, MinConfidence: 0.9}}
		}, nil, reason.LowConfidence, "the signal states 0.5, with the other detectors and the trust in each it is 0.8"},
		{"not trusted at all", func(p *inventory.Policy) { p.Quorum = 2 }, []inventory.Document{never}, reason.Quorum, "flow reports syn_flood"},
		{"not among the policy's sources", func(p *inventory.Policy) { p.Quorum, p.Sources = 2, []string{"tap", "other"} }, nil, reason.Quorum, "tap reports"},
	} {
		t.Run(c.name, func(t *testing.T) {
			docs := quorumDocs(0, c.docs...)
			for _, d := range docs {
				if p, ok := d.(*inventory.Policy); ok && p.Name == "syn" {
					c.change(p)
				}
			}
			w := newWorld(t, docs...)
			first := w.decide(syn("a", 1, "198.51.100.0/24", fromDetector("flow", 0.6)))
			if first.Verdict.Kind == record.Mitigated {
				t.Fatalf("first report: verdict = %+v, want no mitigation yet", first.Verdict)
			}
			d := w.decide(syn("b", 1, "198.51.100.7/32", fromDetector("tap", 0.5)))
			if d.Verdict.Reason.Code != c.code {
				t.Fatalf("reason = %s, want %s", d.Verdict.Reason, c.code)
			}
			expectText(t, d.Verdict.Reason, c.text)
		})
	}
}

// TestEscalationUsesJointConfidenceOfAllCauses checks that an escalation step uses the joint
// confidence of all causes, with the latest value for the reporting detector.
func TestEscalationUsesJointConfidenceOfAllCauses(t *testing.T) {
	w := newWorld(t, append(baseDocs(), ladderPolicy(), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)
	sig := func(id, source string, c float64) *decide.SignalRequest {
		return signal(id, 1, attack.VectorDNSAmplification, pfxs("198.51.100.7/32"), fromDetector(source, c))
	}
	w.must(record.Mitigated, reason.Mitigated, sig("a", "flow", 0.3))
	w.must(record.Merged, reason.Merged, sig("b", "tap", 0.3))
	if m := w.mitigation(1); m.Confidence != 0.51 || !strings.Contains(m.History[0].Text, "the confidence is now 0.51, of 2 detectors") {
		t.Errorf("Confidence = %v, history = %+v, want 0.51 in both", m.Confidence, m.History)
	}
	w.now = w.now.Add(4 * time.Minute)
	// The step needs 0.5. With 0.3 from flow, 0.2 from tap gives 1 - 0.7*0.8 = 0.44, and 0.3 gives
	// 1 - 0.7*0.7 = 0.51.
	for _, c := range []struct {
		says float64
		code reason.Code
	}{{0.2, ""}, {0.3, reason.Escalated}} {
		d := w.decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: 1, At: w.now, Confidence: c.says, Source: "tap"}}})
		if step := w.mitigation(1).Step; (step == 1) != (c.code == reason.Escalated) {
			t.Errorf("tap reports confidence %v: step = %d (%s), want escalated = %t", c.says, step, d.Verdict.Reason, c.code == reason.Escalated)
		}
	}
	m := w.mitigation(1)
	expectText(t, reason.Reason{Text: m.History[len(m.History)-1].Text}, "(the last signal states 0.3, with the other detectors and the trust in each it is 0.51)")
}

// TestVerdictReportsDisagreeingDetector checks that the verdict and the notes mention another
// detector that reports a different vector for the same target.
func TestVerdictReportsDisagreeingDetector(t *testing.T) {
	w := newWorld(t, quorumDocs(2)...)
	w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorUDPFlood, pfxs("198.51.100.0/28"), fromDetector("tap", 0)))
	d := w.must(record.Observed, reason.Quorum, syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0)))
	expectText(t, d.Verdict.Reason, `tap reports udp_flood on 198.51.100.0/28 instead (attack "x")`)
	d = w.must(record.Mitigated, reason.Mitigated, syn("b", 1, "198.51.100.7/32", fromDetector("third", 0)))
	if !hasNote(d.Mitigations[0], `tap reports udp_flood`) {
		t.Errorf("notes = %q, want substring \"tap reports udp_flood\"", d.Mitigations[0].Notes)
	}
}

// TestUnmitigatedAttacksUseBoundedLogEntries checks that one detector's attacks that wait for a
// quorum cause a bounded number of log entries, and are forgotten after AttackWindow.
func TestUnmitigatedAttacksUseBoundedLogEntries(t *testing.T) {
	w := newWorld(t, quorumDocs(2)...)
	before := w.index
	refused := 0
	for i := range 3 * decide.MaxUnanswered {
		id := fmt.Sprint("a", i)
		for seq := range uint64(5) { // five differing updates, followed by an end
			d := w.decide(syn(id, seq+1, fmt.Sprintf("198.51.100.%d/32", seq), fromDetector("flow", float64(seq)/10)))
			if d.Verdict.Reason.Code == reason.TooManyUnanswered {
				refused++
			}
		}
		w.decide(syn(id, 9, "198.51.100.1/32", fromDetector("flow", 0), asEnd))
	}
	if n := int(w.index - before); n > 2*decide.MaxUnanswered || refused == 0 {
		t.Errorf("got %d log entries and %d refusals, want at most %d entries and at least 1 refusal", n, refused, 2*decide.MaxUnanswered)
	}
	// Other detectors are not affected.
	w.must(record.Observed, reason.Quorum, syn("z", 1, "198.51.100.7/32", fromDetector("tap", 0)))
	w.now = w.now.Add(policy.AttackWindow)
	w.decide(&decide.LeaseRequest{}) // the leader does this about every 30 seconds
	w.must(record.Observed, reason.Quorum, syn("y", 1, "198.51.100.7/32", fromDetector("flow", 0)))
}

// TestPropertyJointConfidenceMatchesFormula checks that the joint confidence is 1 minus the product
// of (1 - trust × confidence) over all detectors, and that a further report never lowers it.
func TestPropertyJointConfidenceMatchesFormula(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for range 300 {
		docs := quorumDocs(1)
		docs[len(docs)-1].(*inventory.Policy).When = "attack.confidence >= 0.0"
		trust := map[string]float64{}
		for i := range r.IntN(5) {
			name := fmt.Sprint("d", i)
			if r.IntN(2) == 0 {
				trust[name] = float64(r.IntN(11)) / 10
				docs = append(docs, &inventory.Detector{Name: name, Trust: trust[name]})
			}
		}
		w := newWorld(t, docs...)
		wrong, last := 1.0, 0.0
		for i := range 1 + r.IntN(5) {
			name, c := fmt.Sprint("d", i), float64(r.IntN(11))/10
			weight, known := trust[name]
			if !known {
				weight = 1
			}
			wrong *= 1 - weight*c
			w.decide(syn(fmt.Sprint("a", i), 1, "198.51.100.7/32", fromDetector(name, c)))
			got := w.mitigation(1).Confidence
			if math.Abs(got-(1-wrong)) > 1e-6 || got < last {
				t.Fatalf("after %d detectors: Confidence = %v, want %v and at least the previous %v", i+1, got, 1-wrong, last)
			}
			last = got
		}
	}
}

func quorumCases() []reasonCase {
	docs := quorumDocs(3)
	var full []decide.Request
	for i := range decide.MaxUnanswered {
		full = append(full, syn(fmt.Sprint("u", i), 1, "198.51.100.7/32", fromDetector("flow", 0)))
	}
	return []reasonCase{
		{
			name: "one of three", docs: docs, req: syn("a", 1, "198.51.100.7/32"), kind: record.Observed, code: reason.Quorum,
			text: []string{"policy syn asks for 3 detectors", "fnm-1 reports syn_flood on 198.51.100.7", "2 more have to"},
		},
		{
			name: "too many", docs: docs, first: full, req: syn("a", 1, "198.51.100.7/32", fromDetector("flow", 0)), kind: record.Refused, code: reason.TooManyUnanswered,
			text: []string{"flow reports 256 attacks that nothing was done about in the last 10m0s", "asks for 3 detectors"},
		},
	}
}
