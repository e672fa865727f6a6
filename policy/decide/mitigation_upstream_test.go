package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const gbps flowspec.BytesPerSecond = 1e9 / 8

// transitDocs returns an edge router and the upstreams transit-a and transit-b, each with a 10 Gbps
// circuit.
func transitDocs() []inventory.Document {
	edge := &inventory.Router{
		Name: "up-1", Group: "up-1", Address: netip.MustParseAddr("127.0.0.31"), ASN: 64500, Profile: "bird", MaxPrefix: 100, Carries: wanted.Upstream,
		DiscardIPv4: netip.MustParseAddr("192.0.2.1"),
	}
	out := []inventory.Document{edge}
	for i, name := range []string{"transit-a", "transit-b"} {
		out = append(out, &inventory.Upstream{
			Name: name, ASN: 64510, Routers: []inventory.UpstreamRouter{{Router: edge.Name}}, Capacity: 10 * gbps, Tag: fmt.Sprint("64500:", 9001+i), Communities: []string{"65535:666"},
		})
	}
	return out
}

// upstreamLastPolicy returns a policy for DNS amplification that discards, and after one minute
// requests a blackhole from transit-a.
func upstreamLastPolicy() *inventory.Policy {
	return &inventory.Policy{
		Name: "upstream-last", Priority: 20, Vectors: []attack.Vector{dns}, Lifetime: 10 * time.Minute, Groups: []string{"edge"},
		Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.AskUpstream("transit-a"), After: time.Minute}},
	}
}

// transitWorld returns a world with transitDocs and the policy p, in which M1 has mitigated an
// attack on one host since noon.
func transitWorld(t testing.TB, p *inventory.Policy) *world {
	t.Helper()
	w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), p)...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	return w
}

// transitLoad returns a load of the circuit to transit-a, measured by fnm-1 at the current time.
func (w *world) transitLoad(rate flowspec.BytesPerSecond) record.LinkLoad {
	return record.LinkLoad{Upstream: "transit-a", Rate: rate, At: w.now, Source: "fnm-1"}
}

// escalateRequest returns the leader's escalation request with the load and with current reports
// for M1, M2 and so on, one for each rate.
func (w *world) escalateRequest(load record.LinkLoad, rates ...flowspec.BytesPerSecond) *decide.EscalateRequest {
	r := &decide.EscalateRequest{Loads: []record.LinkLoad{load}}
	for i, rate := range rates {
		r.Reports = append(r.Reports, record.AttackReport{ID: record.MitigationID(i + 1), At: w.now, Confidence: 1, Rate: rate})
	}
	return r
}

// blackholedUpstream returns the sorted IDs of the mitigations that own upstream blackhole routes,
// once for each route.
func (w *world) blackholedUpstream() []record.MitigationID {
	var out []record.MitigationID
	for _, r := range w.s.Routes() {
		if r.Kind == wanted.Upstream {
			out = append(out, r.Owners...)
		}
	}
	slices.Sort(out)
	return out
}

// TestUpstreamStepWaitsForFullCircuit checks that a due upstream step needs a measurement that the
// upstream's circuit is at least 90 % full. It must be at most 30 seconds old and not come from a
// quarantined detector.
func TestUpstreamStepWaitsForFullCircuit(t *testing.T) {
	// The step is due one minute after noon, and asks transit-a, whose circuit carries 10 Gbps. The
	// field after is the time of the request, counted from noon.
	for _, row := range []struct {
		name  string
		after time.Duration
		loads func(w *world) []record.LinkLoad
		code  reason.Code
	}{
		{"no measurement", time.Hour, func(*world) []record.LinkLoad { return nil }, reason.LinkNotFull},
		{"below 90 percent", time.Hour, func(w *world) []record.LinkLoad { return []record.LinkLoad{w.transitLoad(8.9 * gbps)} }, reason.LinkNotFull},
		{"full just now", time.Hour, func(w *world) []record.LinkLoad { return []record.LinkLoad{w.transitLoad(9 * gbps)} }, reason.Escalated},
		{"full 30 seconds ago", time.Hour, func(w *world) []record.LinkLoad {
			l := w.transitLoad(10 * gbps)
			l.At = w.now.Add(-30 * time.Second)
			return []record.LinkLoad{l}
		}, reason.Escalated},
		{"full 31 seconds ago", time.Hour, func(w *world) []record.LinkLoad {
			l := w.transitLoad(10 * gbps)
			l.At = w.now.Add(-31 * time.Second)
			return []record.LinkLoad{l}
		}, reason.LinkNotFull},
		{"a second detector measures less", time.Hour, func(w *world) []record.LinkLoad {
			l := w.transitLoad(4 * gbps)
			l.Source = "tap"
			return []record.LinkLoad{w.transitLoad(9.5 * gbps), l}
		}, reason.Escalated},
		{"another link is full", time.Hour, func(w *world) []record.LinkLoad {
			l := w.transitLoad(10 * gbps)
			l.Upstream = "transit-b"
			return []record.LinkLoad{l}
		}, reason.LinkNotFull},
		{"measured by a quarantined detector", time.Hour, func(w *world) []record.LinkLoad {
			w.decide(&decide.QuarantineRequest{Source: "tap"})
			l := w.transitLoad(10 * gbps)
			l.Source = "detector/tap"
			return []record.LinkLoad{l}
		}, reason.LinkNotFull},
		{"full before the step is due", time.Minute - 1, func(w *world) []record.LinkLoad { return []record.LinkLoad{w.transitLoad(10 * gbps)} }, reason.NothingToDo},
		{"full when it is due", time.Minute, func(w *world) []record.LinkLoad { return []record.LinkLoad{w.transitLoad(10 * gbps)} }, reason.Escalated},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := upstreamLastPolicy()
			p.Lifetime = 2 * time.Hour
			w := transitWorld(t, p)
			w.now = noon().Add(row.after)
			r := w.escalateRequest(record.LinkLoad{}, 2*gbps)
			r.Loads = row.loads(w)
			d := w.decide(r)
			if got := w.blackholedUpstream(); d.Verdict.Reason.Code != row.code || (len(got) > 0) != (row.code == reason.Escalated) {
				t.Errorf("reason = %s (%s), blackholed upstream = %v, want %s and a blackhole only if escalated", d.Verdict.Reason.Code, d.Verdict.Reason.Text, got, row.code)
			}
		})
	}
}

// TestUpstreamStepExplainsWaitAndEscalation checks that NextStep reports the load that an upstream
// step waits for. After the step, the verdict and history must state the load and how many other
// customers benefit.
func TestUpstreamStepExplainsWaitAndEscalation(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	w.now = noon().Add(2 * time.Minute)
	at, why := decide.NextStep(w.mitigation(1), w.s)
	if !at.Equal(noon().Add(time.Minute)) || why.Code != reason.LinkNotFull {
		t.Errorf("NextStep() = %s, %+v, want 12:01 and LinkNotFull", at, why)
	}
	expectText(t, why, "step 2 (upstream transit-a) waits until the circuit is full: 9Gbps or more from transit-a")
	d := w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(9.71234*gbps), 2*gbps))
	const said = "9.71Gbps of 10Gbps (97 %) arrive from transit-a, as measured by fnm-1; the traffic that is sent to 198.51.100.7 of customer uni-a is discarded there, to protect up to 2 other customers"
	expectText(t, d.Verdict.Reason, "1 mitigation escalated", said)
	m := w.mitigation(1)
	last := m.History[len(m.History)-1]
	expectText(t, reason.Reason{Code: last.Code, Text: last.Text}, said, "it holds until 2026-05-04T12:32:00Z")
	if _, why := decide.NextStep(m, w.s); why.Code != "" {
		t.Errorf("after the last step: NextStep() reason = %+v, want none", why)
	}
}

// TestUpstreamBlackholesLargestAttacksFirst checks that only as many addresses are blackholed as
// the circuit needs, largest attacks first. Further ones follow only after a load measurement that
// can reflect the earlier blackholes.
func TestUpstreamBlackholesLargestAttacksFirst(t *testing.T) {
	// The rates are those of the attacks of M1, M2 and M3. The circuit carries 10 Gbps and is full
	// from 9 Gbps, so about 1 Gbps must be removed. A measurement reflects a blackhole after 5
	// seconds.
	for _, row := range []struct {
		name  string
		rates []flowspec.BytesPerSecond
		want  []record.MitigationID // blackholed immediately
		then  []record.MitigationID // blackholed after a later measurement of a full circuit
	}{
		{"the largest is enough", []flowspec.BytesPerSecond{2 * gbps, 5 * gbps, 3 * gbps}, []record.MitigationID{2}, []record.MitigationID{2, 3}},
		{"stops after two without relief", []flowspec.BytesPerSecond{0.55 * gbps, 0.6 * gbps, 0.7 * gbps}, []record.MitigationID{2, 3}, []record.MitigationID{2, 3}},
		{"all are needed", []flowspec.BytesPerSecond{0.4 * gbps, 0.3 * gbps, 0.2 * gbps}, []record.MitigationID{1, 2, 3}, []record.MitigationID{1, 2, 3}},
		{"attack rates unknown", []flowspec.BytesPerSecond{0, 0, 0}, []record.MitigationID{1}, []record.MitigationID{1, 2}},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := transitWorld(t, upstreamLastPolicy())
			w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
			w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.40/32")))
			w.now = noon().Add(time.Minute)
			w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), row.rates...))
			if diff := cmp.Diff(row.want, w.blackholedUpstream()); diff != "" {
				t.Fatalf("blackholed immediately (-want +got):\n%s", diff)
			}
			w.now = w.now.Add(4 * time.Second)
			w.decide(w.escalateRequest(w.transitLoad(10*gbps), row.rates...))
			if diff := cmp.Diff(row.want, w.blackholedUpstream()); diff != "" {
				t.Fatalf("blackholed after 4s, too early for a new measurement (-want +got):\n%s", diff)
			}
			w.now = w.now.Add(time.Second)
			average := w.transitLoad(10 * gbps)
			average.Over = time.Minute
			w.decide(w.escalateRequest(average, row.rates...))
			if diff := cmp.Diff(row.want, w.blackholedUpstream()); diff != "" {
				t.Fatalf("blackholed after an average that includes earlier traffic (-want +got):\n%s", diff)
			}
			w.decide(w.escalateRequest(w.transitLoad(10*gbps), row.rates...))
			if diff := cmp.Diff(row.then, w.blackholedUpstream()); diff != "" {
				t.Errorf("blackholed after a new measurement (-want +got):\n%s", diff)
			}
		})
	}
}

// TestNoBlackholeIfNormalTrafficFillsCircuit checks that an upstream step is refused if all attacks
// together are below 5 % of the load and the circuit would stay full without them. The refusal is
// recorded once.
func TestNoBlackholeIfNormalTrafficFillsCircuit(t *testing.T) {
	// The circuit is full from 9 Gbps. The field attacks is the total rate of all attacks.
	for _, row := range []struct {
		name          string
		load, attacks flowspec.BytesPerSecond
		want          string // substring of the refusal; empty if the step is taken
	}{
		{
			"a few attacks", 9.5 * gbps, 0.04 * gbps,
			"at 2026-05-04T12:01:00Z the attacks were at most 40Mbps of the 9.5Gbps that arrived from transit-a: without them the circuit would have stayed full",
		},
		{"nearly 5 %", 10 * gbps, 0.499 * gbps, "at most 499Mbps of the 10Gbps"},
		{"5 %", 10 * gbps, 0.5 * gbps, ""},
		{"not full without the attacks", 9.2 * gbps, 0.4 * gbps, ""},
		{"attack rates unknown", 9.5 * gbps, 0, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := transitWorld(t, upstreamLastPolicy())
			w.now = noon().Add(time.Minute)
			r := w.escalateRequest(w.transitLoad(row.load), 0.04*gbps)
			r.Attacks = row.attacks
			// The verdict is Escalated even if it only records the refusal.
			w.must(record.Mitigated, reason.Escalated, r)
			if row.want == "" {
				w.expectHold(w.now.Add(30 * time.Minute))
				return
			}
			_, why := decide.NextStep(w.mitigation(1), w.s)
			if expectText(t, why, row.want); len(w.blackholedUpstream()) > 0 {
				t.Errorf("blackholed upstream = %v, want none", w.blackholedUpstream())
			}
			w.must(record.Observed, reason.NothingToDo, r)
			r.Attacks = gbps // further attacks have begun
			w.must(record.Mitigated, reason.Escalated, r)
			w.expectHold(w.now.Add(30 * time.Minute))
		})
	}
}

// TestPolicySkipsUpstreamThatDropsRPKIInvalid checks that a policy never requests a blackhole from
// an upstream that drops RPKI-invalid routes, since the address would be sacrificed for nothing.
// The step's other upstreams are still used.
func TestPolicySkipsUpstreamThatDropsRPKIInvalid(t *testing.T) {
	// Only transit-a drops such routes. The fields are the step's upstreams, the upstream whose
	// circuit is full, the upstream expected to get the blackhole, and part of the verdict.
	for _, row := range []struct {
		asks, full, want string
		waits            string
	}{
		{"transit-a", "transit-a", "", "never for transit-a, which drops blackhole routes that are RPKI-invalid"},
		{"transit-a,transit-b", "transit-a", "", "waits until the circuit is full: 9Gbps or more from transit-b"},
		{"transit-a,transit-b", "transit-b", "transit-b", ""},
	} {
		t.Run(row.asks+" while "+row.full+" is full", func(t *testing.T) {
			docs, p := transitDocs(), upstreamLastPolicy()
			transitA(docs).RPKI = inventory.RPKIOrigin
			p.Ladder[1].Action = attack.Action{Kind: attack.RTBH, Upstreams: row.asks}
			w := finalizedWorld(t, append(append(baseDocs(), docs...), p)...)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
			w.now = noon().Add(time.Minute)
			l := w.transitLoad(10 * gbps)
			l.Upstream = row.full
			d := w.decide(w.escalateRequest(l, 2*gbps))
			expectText(t, d.Verdict.Reason, row.waits)
			if got := w.mitigation(1).Action.Upstreams; got != row.want {
				t.Errorf("Action.Upstreams = %q, want %q", got, row.want)
			}
		})
	}
}

// TestVerdictReportsPartialUpstreamDiscard checks that the verdict reports only a partial discard
// for an upstream with a partial effect, such as an exchange.
func TestVerdictReportsPartialUpstreamDiscard(t *testing.T) {
	docs := transitDocs()
	transitA(docs).Effect = inventory.EffectPartial
	w := finalizedWorld(t, append(append(baseDocs(), docs...), upstreamLastPolicy())...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.now = noon().Add(time.Minute)
	d := w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	expectText(t, d.Verdict.Reason, "; part of the traffic that is sent to 198.51.100.7 of customer uni-a is discarded there")
}

// TestDuplicateBlackholeDoesNotDelayNextOne checks that a step for an address that the same
// upstream already blackholes does not delay the next step, because it cannot reduce the load.
func TestDuplicateBlackholeDoesNotDelayNextOne(t *testing.T) {
	// An operator has blackholed the address of M1 at one upstream. The step of M1 asks transit-a,
	// and that of M2 may follow on the same measurement only if it announced nothing new.
	for _, order := range []attack.Action{attack.AskUpstream("transit-a"), attack.AskUpstream("transit-b")} {
		t.Run(order.String(), func(t *testing.T) {
			w := transitWorld(t, upstreamLastPolicy())
			w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
			w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.40/32")))
			w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Action: order, Lifetime: time.Hour})
			w.now = noon().Add(2 * time.Minute)
			average := w.transitLoad(10 * gbps)
			average.Over = time.Minute
			w.must(record.Mitigated, reason.Escalated, w.escalateRequest(average, 3*gbps))
			again := w.decide(w.escalateRequest(average, 0, 2*gbps)).Verdict.Reason.Code
			if known := order.Upstreams == "transit-a"; known != (again == reason.Escalated) {
				t.Errorf("next step right after that of M1: reason = %s, want escalated = %t", again, known)
			}
		})
	}
	t.Run("at once", func(t *testing.T) {
		// The duplicate step of M1 brings no relief, so M2 escalates in the same decision. M3 is
		// the manual blackhole.
		w := transitWorld(t, upstreamLastPolicy())
		w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
		w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Action: attack.AskUpstream("transit-a"), Lifetime: time.Hour})
		w.now = noon().Add(time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 3*gbps, 2*gbps))
		if diff := cmp.Diff([]record.MitigationID{1, 2, 3}, w.blackholedUpstream()); diff != "" {
			t.Errorf("blackholed upstream (-want +got):\n%s", diff)
		}
	})
}

// TestCircuitLoadReportStaysValidWhenAttackReturns checks that a load averaged over the time before
// an attack returned still counts, because a revival during the hold announces no new blackhole.
func TestCircuitLoadReportStaysValidWhenAttackReturns(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
	w.now = noon().Add(time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	w.now = noon().Add(5 * time.Minute)
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.now = noon().Add(6 * time.Minute)
	w.must(record.Merged, reason.Revived, signal("a", 3, dns, pfxs("198.51.100.7/32")))
	// M1 was blackholed at 12:01 and revived at 12:06. The average over the last minute must let M2
	// escalate.
	average := w.transitLoad(10 * gbps)
	average.Over = time.Minute
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(average, 0, 2*gbps))
	if diff := cmp.Diff([]record.MitigationID{1, 2}, w.blackholedUpstream()); diff != "" {
		t.Errorf("blackholed upstream (-want +got):\n%s", diff)
	}
}

// TestCircuitLoadReportStaysValidAfterExtension checks that a load from before the start of an
// upstream blackhole is ignored, but one from before an approved extension counts, because the
// extension announces nothing new.
func TestCircuitLoadReportStaysValidAfterExtension(t *testing.T) {
	for _, row := range []struct {
		name       string
		breakGlass bool
	}{{"approved at the start", false}, {"not approved at the start", true}} {
		t.Run(row.name, func(t *testing.T) {
			sg := safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 1 })
			w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), sg)...)
			order := upstreamRequest("transit-a", "198.51.100.8/31")
			order.Lifetime, order.BreakGlass = 10*time.Minute, row.breakGlass
			if w.as("operator/carol").decide(order); !row.breakGlass {
				w.now = noon().Add(time.Minute)
				w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
			}
			// The function full reports whether a full load, averaged over the given time up to
			// now, counts as a full circuit.
			full := func(over time.Duration) bool {
				l := w.transitLoad(10 * gbps)
				l.Over = over
				return len(decide.FullUpstreams(w.s, []record.LinkLoad{l}, w.now)) > 0
			}
			if full(time.Second) {
				t.Error("FullUpstreams counts a load from before the start, want it ignored")
			}
			w.now = noon().Add(4 * time.Minute)
			w.as("operator/carol").must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ExtendRequest{ID: 1, Lifetime: time.Hour})
			w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
			if !full(time.Minute) {
				t.Error("FullUpstreams ignores a load from before the extension, want it counted")
			}
		})
	}
}

// TestStepEscalatesIfAnyOfItsCircuitsIsFull checks that a step with two upstreams is taken if the
// circuit to only one of them is full.
func TestStepEscalatesIfAnyOfItsCircuitsIsFull(t *testing.T) {
	p := upstreamLastPolicy()
	p.Ladder[1].Action = attack.AskUpstream("transit-a", "transit-b")
	w := transitWorld(t, p)
	w.now = noon().Add(time.Minute)
	l := w.transitLoad(10 * gbps)
	l.Upstream = "transit-b"
	w.must(record.Mitigated, reason.Escalated, w.escalateRequest(l, gbps))
}

// TestNextStepReportsDeletedUpstream checks the reason that NextStep returns for a step whose only
// upstream has been deleted.
func TestNextStepReportsDeletedUpstream(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	other := upstreamLastPolicy()
	other.Ladder[1].Action = attack.AskUpstream("transit-b")
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{
		Documents: []inventory.Document{other}, Deletes: []inventory.DocumentRef{{Kind: inventory.KindUpstream, Name: "transit-a"}},
	})
	_, why := decide.NextStep(w.mitigation(1), w.s)
	expectText(t, why, "waits until the circuit is full: never for transit-a, which has no Upstream document any more")
}

// TestStepSkipsDeletedUpstreamOrClass checks that a step still uses its other upstreams after one
// upstream or class is deleted, and that a full circuit to the unusable upstream does not trigger
// it.
func TestStepSkipsDeletedUpstreamOrClass(t *testing.T) {
	t.Run("during the hold", func(t *testing.T) {
		p := upstreamLastPolicy()
		p.Ladder[1].Action = attack.AskUpstream("transit-a", "transit-b")
		w := holdingWorld(t, p)
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{
			Documents: []inventory.Document{upstreamLastPolicy()}, Deletes: []inventory.DocumentRef{{Kind: inventory.KindUpstream, Name: "transit-b"}},
		})
		w.expectHold(noon().Add(31 * time.Minute))
		w.expireAt(noon().Add(31 * time.Minute))
		w.now = w.now.Add(time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		if m := w.expectHold(w.now.Add(time.Hour)); m.Action != attack.AskUpstream("transit-a") {
			t.Errorf("action = %s, want upstream transit-a", m.Action)
		}
	})
	t.Run("before the step", func(t *testing.T) {
		docs := transitDocs()
		// The document is that of transit-b.
		b, ok := docs[2].(*inventory.Upstream)
		if !ok {
			t.Fatalf("docs[2] is a %T, want *inventory.Upstream", docs[2])
		}
		b.Classes = []inventory.UpstreamClass{{Name: "udp", Protocol: 17, Tag: "64500:9100", Communities: []string{"64510:17"}}}
		p := upstreamLastPolicy()
		p.Ladder[1].Action = attack.AskUpstream("transit-a", "transit-b/udp")
		w := finalizedWorld(t, append(append(baseDocs(), docs...), p)...)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
		// This apply removes the class udp again, but M1 keeps the steps that it started with.
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: append(transitDocs(), upstreamLastPolicy())})
		w.now = noon().Add(time.Minute)
		l := w.transitLoad(10 * gbps)
		l.Upstream = "transit-b"
		d := w.must(record.Observed, reason.LinkNotFull, w.escalateRequest(l, 2*gbps))
		expectText(t, d.Verdict.Reason, "waits until the circuit is full: 9Gbps or more from transit-a")
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		if m := w.mitigation(1); m.Action != attack.AskUpstream("transit-a") {
			t.Errorf("action = %s, want upstream transit-a", m.Action)
		}
	})
}
