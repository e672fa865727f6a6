package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// wantPages updates the incident store as the leader does, and checks the names of the alerts that
// page. The first argument describes the step in failure messages.
func (w *fixture) wantPages(when string, want ...string) {
	w.t.Helper()
	now := w.State().At()
	w.store.Tick(w.State(), true, now.Add(-10*time.Second)) // A new leader first has to catch up.
	w.store.Tick(w.State(), true, now)
	var got []string
	for _, a := range TrafficAlerts(w.State(), w.store, now) {
		if a.IsPage() {
			got = append(got, a.Labels["alertname"])
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("%s: names of paging alerts (-want +got):\n%s", when, diff)
	}
}

const alertGetsThrough = "TidegateAttackGetsThrough"

// publishEffect sets the estimated effect of the mitigation on attack "a".
func (w *fixture) publishEffect(e incident.Effect) {
	w.store.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "flowmon", ID: "a"}: &e}})
}

// TestIncidentPagesOnce checks that an incident keeps the alert name of its first page while the
// cause changes, so that it pages only once. The page ends when the customer is confirmed to be
// online.
func TestIncidentPagesOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
	w.publishEffect(incident.Effect{Leaks: true, Health: incident.Online})
	// A call of wantPages without alert names checks that nothing pages.
	w.wantPages("the attack leaks, but the customer is online")
	w.publishEffect(incident.Effect{Leaks: true})
	w.wantPages("the attack leaks, and the customer's health is unknown", alertGetsThrough)
	w.store.SetHarms([]*pb.Harm{{Customer: "uni-a"}})
	w.wantPages("the attack leaks, and the customer is harmed", alertGetsThrough)
	w.publishEffect(incident.Effect{})
	w.wantPages("the leak has ended, but the customer is harmed", alertGetsThrough)
	w.store.SetHarms([]*pb.Harm{{Customer: "uni-a", Recovering: true}})
	w.wantPages("the recovery is not confirmed", alertGetsThrough)
	w.publishEffect(incident.Effect{Health: incident.Online})
	w.wantPages("the customer is online again")
}

// TestLosingAllRoutersPages checks that TidegateRouterWithoutSession pages, naming the router, once
// the only router has had no BGP session for 30 seconds, and ends when the session is restored.
func TestLosingAllRoutersPages(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	now := w.State().At()
	// A router that is listed under AnyMitigation has no session.
	w.store.SetMissingRules(incident.Lacking{incident.AnyMitigation: {"edge1": {}}}, now)
	w.wantPages("the only router has just lost its session")
	w.store.SetMissingRules(incident.Lacking{incident.AnyMitigation: {"edge1": {}}}, now.Add(30*time.Second))
	w.wantPages("no session for 30 s", "TidegateRouterWithoutSession")
	if router := routerAlerts(w.State(), w.store)[0].Labels["router"]; router != "edge1" {
		t.Errorf("label router = %q, want \"edge1\"", router)
	}
	w.store.SetMissingRules(nil, now.Add(time.Minute))
	w.wantPages("the session is restored")
}

// TestPageNameSurvivesRestartAndFailover checks that an incident that pages again after a restart
// or a failover uses the alert name of its first page, although the cause is different.
func TestPageNameSurvivesRestartAndFailover(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"restart", "failover"} {
		w := newFixture(t)
		w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
		w.publishEffect(incident.Effect{Leaks: true})
		w.wantPages("before the "+how, alertGetsThrough)
		w.publishEffect(incident.Effect{})
		now := w.State().At()
		next := incident.New(incident.Config{})
		if how == "restart" {
			next.MergeSavedEntry(w.store.CollectUnsavedEntries(false)[0], now)
		} else {
			next.Apply(w.State(), w.store.RecordStep(w.State(), nil, now))
			next.Tick(w.State(), false, now)
		}
		w.store = next
		w.sendSignal("a", "dns_amplification", 42, attack.SignalUpdate, "203.0.113.10/32")
		w.wantPages("without evidence after the " + how)
		w.store.SetHarms([]*pb.Harm{{Customer: "uni-a"}})
		w.wantPages("with another cause after the "+how, alertGetsThrough)
	}
}

// TestIncidentPageSuppressesOtherPages checks that, while a customer's incident pages, partly
// enforced rate limits and pending approvals of that customer cause no further page.
func TestIncidentPageSuppressesOtherPages(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
	w.publishEffect(incident.Effect{Leaks: true})
	w.wantPages("a leak", alertGetsThrough)
	// A byte limit and a packet limit on the same target conflict, so they are only partly
	// enforced.
	for _, action := range []attack.Action{{Kind: attack.RateLimit, Rate: 1e6}, {Kind: attack.RateLimitPackets, Packets: 1000}} {
		w.write(&decide.StartRequest{Targets: prefixes("203.0.113.99/32"), Action: action})
	}
	w.wantPages("limits are partly enforced", alertGetsThrough)
	w.publishEffect(incident.Effect{Health: incident.Online})
	w.wantPages("the leak has ended, and the limits are still partly enforced", alertPartlyEnforced)
	w.publishEffect(incident.Effect{Leaks: true})
	w.wantPages("the leak is back", alertGetsThrough)
	// A /27 exceeds the fixture's approval threshold of 8 addresses.
	w.sendSignal("b", "dns_amplification", 1, attack.SignalStart, "203.0.113.128/27")
	w.sendSignal("c", "dns_amplification", 1, attack.SignalStart, "203.0.113.192/27")
	if n := len(slices.Collect(w.State().Awaiting())); n != 2 {
		t.Fatalf("got %d mitigations awaiting approval, want 2", n)
	}
	w.wantPages("approvals are due", alertGetsThrough)
}

// TestHarmfulRulePagesAfterAttackEnds checks that a rule that remains during the policy's quiet
// period pages if it drops legitimate traffic, and that its incident then has the status NeedsYou.
func TestHarmfulRulePagesAfterAttackEnds(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	holds := &inventory.Policy{Name: "dns", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour, Quiet: time.Minute}
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{holds}})
	for _, kind := range []attack.SignalKind{attack.SignalStart, attack.SignalEnd} {
		w.sendSignal("a", "dns_amplification", 42, kind, "203.0.113.10/32")
		w.wantPages("the rule is harmless")
	}
	w.store.PublishEffects(incident.Effects{Mitigations: map[record.MitigationID]*incident.Effect{1: {Harms: true, HarmedBy: 1}}})
	w.wantPages("the rule drops legitimate traffic", "TidegateMitigationHarms")
	if status := incident.ForDisplay(w.store.Snapshot()[0]).GetStatus(); status != incident.NeedsYou {
		t.Errorf("displayed incident status = %s, want %s", status, incident.NeedsYou)
	}
}

// TestUnknownHealthDoesNotChangeAlertsWhileAwaitingEvidence checks that, during the wait for
// evidence about a leak, the same alerts fire whether the customer is online or its health is
// unknown, and that none of them pages.
func TestUnknownHealthDoesNotChangeAlertsWhileAwaitingEvidence(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
	firing := func(health incident.Health) (labels []map[string]string) {
		w.publishEffect(incident.Effect{Leaks: true, Settling: true, Health: health})
		w.wantPages(string(health))
		for _, a := range TrafficAlerts(w.State(), w.store, w.State().At()) {
			labels = append(labels, a.Labels)
		}
		return labels
	}
	if diff := cmp.Diff(firing(incident.Online), firing(incident.HealthUnknown)); diff != "" {
		t.Errorf("alert labels differ (-online +unknown health):\n%s", diff)
	}
}

// TestHarmPagesForTheAttackThatCausesIt checks that a harmed customer with one attack on a host and
// another on its link address causes one page. The recommended action must be for the attack that
// the harm names or, if it names none, for the larger attack.
func TestHarmPagesForTheAttackThatCausesIt(t *testing.T) {
	t.Parallel()
	const link = "100.64.0.2/32"
	congested := congestion.Assessment{State: congestion.Congested, Source: congestion.ByProbes}
	for name, c := range map[string]struct {
		gigabits float64 // rate of the attack on the link address
		blamed   string  // target that the harm names
		want     string  // recommended action
	}{
		"a decoy on the link":         {0.001, "", "suggest_rule"},
		"a larger attack on the link": {50, "", "filter_on_routers"},
		"the harm names the link":     {2, link, "filter_on_routers"},
	} {
		w := newFixture(t)
		w.sendSignal("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
		w.sendSignal("b", "udp_flood", c.gigabits, attack.SignalStart, link)
		e := incident.UnknownEffect("none")
		e.Health = incident.Harmed
		e.Line = incident.LineProto(congested)
		e.Line.ProbeLossShare = new(0.8)
		e.At = w.State().At()
		w.store.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "flowmon", ID: "a"}: e, {Source: "flowmon", ID: "b"}: e}})
		w.store.SetHarms([]*pb.Harm{{Customer: "uni-a", Target: c.blamed}})
		w.wantPages(name, alertCustomerHarmed)
		for _, in := range w.store.Snapshot() {
			if paged := in.GetStatus() == incident.NeedsYou; paged && in.GetAssessment().GetAction() != c.want {
				t.Errorf("%s: assessment = %v, want action %q", name, in.GetAssessment(), c.want)
			}
		}
	}
}
