package incident_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWorstAttackDecidesOutcome checks the outcome of an incident in which a DNS amplification gets
// a rule and a SYN flood gets none, whichever comes first.
func TestWorstAttackDecidesOutcome(t *testing.T) {
	t.Parallel()
	const otherHost = "203.0.113.99/32"
	for name, tc := range map[string]struct {
		mitigated, unmitigated float64 // Gbit/s
		target                 string  // of the SYN flood
		want                   incident.OutcomeKind
	}{
		"the large attack has no rule":    {0.2, 40, otherHost, incident.OutcomeNoRule},
		"both are on one host":            {0.2, 40, victim, incident.OutcomeNoRule},
		"both are large":                  {40, 5, otherHost, incident.OutcomeNoRule},
		"only a small attack has no rule": {40, 0.2, otherHost, incident.OutcomeAnnounced},
	} {
		for first := range 2 {
			w := newTestLeader(t)
			attacks := []func(attack.SignalKind){
				func(kind attack.SignalKind) {
					w.report("d", "dns", attack.VectorDNSAmplification, tc.mitigated, kind, victim)
				},
				func(kind attack.SignalKind) {
					w.report("d", "syn", attack.VectorSYNFlood, tc.unmitigated, kind, tc.target)
				},
			}
			for _, send := range []func(attack.SignalKind){attacks[first], attacks[1-first]} {
				send(attack.SignalStart)
				w.runFor(time.Minute)
				send(attack.SignalEnd)
				w.runFor(time.Minute)
			}
			if got := incident.OutcomeOf(onlyIncident(t, w.store)); got != tc.want {
				t.Errorf("%s, order %d: outcome = %s, want %s", name, first, got, tc.want)
			}
		}
	}
}

// TestManualRuleForOtherTrafficIsNoMitigation checks the outcome of a flood on a host that already
// has a manual rule. The flood counts as mitigated only if that rule matches it.
func TestManualRuleForOtherTrafficIsNoMitigation(t *testing.T) {
	t.Parallel()
	for match, want := range map[string]incident.OutcomeKind{
		"ipv4 proto udp":          incident.OutcomeAnnounced,
		"ipv4 proto udp dport 53": incident.OutcomeNoRule,
		"ipv4 proto gre":          incident.OutcomeNoRule,
	} {
		w := newTestLeader(t)
		m, err := flowspec.ParseMatch(match)
		if err != nil {
			t.Fatal(err)
		}
		request := &decide.StartRequest{
			Targets: []netip.Prefix{netip.MustParsePrefix(victim)}, Match: m, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour, AtOnce: "test",
		}
		if out, err := w.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: request}); err != nil || len(out.Decision.Changes) == 0 {
			t.Fatalf("starting %q: error %v, verdict %+v; want a mitigation", match, err, out.Decision.Verdict)
		}
		w.runFor(time.Minute)
		w.report("d", "udp", attack.VectorUDPFlood, 4, attack.SignalStart, victim)
		w.runFor(time.Minute)
		// The manual rule may also have an incident of its own.
		all := w.store.Snapshot()
		i := slices.IndexFunc(all, func(in *pb.Incident) bool { return len(in.GetDetectors()) > 0 })
		if i < 0 {
			t.Fatalf("incidents under the rule %q = %v, want one for the flood", match, all)
		}
		if got := incident.OutcomeOf(all[i]); got != want {
			t.Errorf("outcome under the rule %q = %s, want %s", match, got, want)
		}
		if _, mitigated := incident.TimeToMitigate(all[i]); mitigated != (want != incident.OutcomeNoRule) {
			t.Errorf("under the rule %q, the flood has a time to mitigate: %t, want %t", match, mitigated, !mitigated)
		}
	}
}

// TestOutcomeUsesPeakRateOfFadingAttack checks that a large attack without a rule decides the
// outcome even if its last report is as small as a mitigated attack on the same host.
func TestOutcomeUsesPeakRateOfFadingAttack(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.report("d", "dns", attack.VectorDNSAmplification, 0.2, attack.SignalStart, victim)
	w.report("d", "syn", attack.VectorSYNFlood, 40, attack.SignalStart, victim)
	w.runFor(time.Minute)
	w.report("d", "syn", attack.VectorSYNFlood, 0.3, attack.SignalUpdate, victim)
	w.runFor(time.Minute)
	if got := incident.OutcomeOf(onlyIncident(t, w.store)); got != incident.OutcomeNoRule {
		t.Errorf("outcome after 40 Gbit/s faded to 0.3 = %s, want %s", got, incident.OutcomeNoRule)
	}
}
