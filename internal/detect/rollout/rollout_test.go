package rollout_test

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const live, observe = inventory.DetectionMitigate, inventory.DetectionObserve

func apply(t *testing.T, s *policy.State, changes ...policy.Change) *policy.State {
	t.Helper()
	next, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: time.Now()}, changes)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func put(d inventory.Document) policy.Change { return &policy.PutDocument{Document: d} }

func customer(n byte, mode inventory.DetectionMode) *inventory.Customer {
	prefix := netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, n, 0}), 24)
	return &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", n)), Official: []netip.Prefix{prefix}, Detection: inventory.Detection{Mode: mode}}
}

// stateWithThreeCustomers returns a state in which c1 has no detection mode, c2 is in observe mode
// by its document, and c3 is live because a command overrides its document.
func stateWithThreeCustomers(t *testing.T) *policy.State {
	t.Helper()
	s := apply(t, policy.NewState(), put(customer(1, "")), put(customer(2, observe)), put(customer(3, observe)))
	return apply(t, s, &policy.PutDetectionMode{For: customer(3, "").Ref(), Mode: live})
}

// stateWithPolicy is like stateWithThreeCustomers, with a policy, without which no customer is live.
func stateWithPolicy(t *testing.T) *policy.State {
	t.Helper()
	return apply(t, stateWithThreeCustomers(t), put(&inventory.Policy{Name: "all"}))
}

// collectors returns a registry with one collector of the detector "flows" for each local mode. The
// collectors are named site0, site1 and so on.
func collectors(t *testing.T, localModes ...string) *collectorhealth.Registry {
	t.Helper()
	r := collectorhealth.New(time.Now)
	for i, mode := range localModes {
		c := &pb.Collector{Name: fmt.Sprint("site", i), LocalMode: mode, Observe: mode != collectorhealth.FollowsCluster, Started: timestamppb.Now()}
		if err := r.Report("flows", c, time.Now()); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// kinds formats each piece of advice as its kind, followed by the names that it applies to.
func kinds(all []*pb.Advice) (out []string) {
	for _, a := range all {
		out = append(out, strings.Join(append([]string{a.GetKind()}, a.GetNames()...), " "))
	}
	return out
}

// TestSummaryCountsCustomersNotInObserveMode checks how many of three customers count as live, and
// which warnings appear, for each local observe mode that a collector can report.
func TestSummaryCountsCustomersNotInObserveMode(t *testing.T) {
	// Customer c2 is never live. Customer c3 is live unless the collector always observes, and c1,
	// which has no mode, only if a collector follows the cluster.
	for name, tt := range map[string]struct{ collectors, want []string }{
		"no flag":            {[]string{collectorhealth.FollowsCluster}, []string{"2 of 3 live"}},
		"until live":         {[]string{collectorhealth.ObservesUntilLive}, []string{"1 of 3 live"}},
		"plain --observe":    {[]string{collectorhealth.AlwaysObserves}, []string{"mode_overridden c3", "0 of 3 live"}},
		"one lacks the flag": {[]string{collectorhealth.ObservesUntilLive, collectorhealth.FollowsCluster}, []string{"modes_differ site1", "2 of 3 live"}},
	} {
		summary := collectors(t, tt.collectors...).Summary(stateWithPolicy(t))
		if diff := cmp.Diff(tt.want, append(kinds(summary.GetWarnings()), collectorhealth.LiveCustomersText(summary))); diff != "" {
			t.Errorf("%s: warnings and number of live customers (-want +got):\n%s", name, diff)
		}
	}
}

func TestNoCustomerIsLiveWithoutPolicy(t *testing.T) {
	summary := collectors(t, collectorhealth.FollowsCluster).Summary(stateWithThreeCustomers(t))
	got := append(kinds(summary.GetWarnings()), collectorhealth.LiveCustomersText(summary))
	if diff := cmp.Diff([]string{"no_policy", "0 of 3 live"}, got); diff != "" {
		t.Errorf("warnings and number of live customers (-want +got):\n%s", diff)
	}
	if summary.GetObserve() {
		t.Error("Observe = true, want false, because the first policy takes every customer live")
	}
}

// TestApplyWarnsOfDetectionModeChanges checks that ApplyWarnings warns if an applied document
// changes or removes a detection mode, or sets one that has no effect, and is silent otherwise.
func TestApplyWarnsOfDetectionModeChanges(t *testing.T) {
	detector := func(name string, mode inventory.DetectionMode) *inventory.Detector {
		return &inventory.Detector{Name: name, Detection: inventory.Detection{Mode: mode}}
	}
	// Each document is applied to stateWithThreeCustomers. The only collector, site0, always
	// observes; that setting is the "flag" in the names below.
	for name, tt := range map[string]struct {
		document inventory.Document
		want     string
	}{
		"an import":                            {customer(3, ""), ""},
		"an unchanged mode":                    {customer(2, observe), ""},
		"another kind of detector":             {detector("fastnetmon", ""), ""},
		"a mode is lost":                       {customer(2, ""), "removes detection.mode from Customer/c2"},
		"a command overrides it":               {customer(3, observe), "Customer/c3 has no effect"},
		"a new mode":                           {customer(1, observe), "Customer/c1 becomes observe"},
		"a flag overrides it":                  {customer(1, live), "no effect for c1 on collector site0"},
		"a flag overrides the detector's mode": {detector("flows", live), "no effect for c1 on collector site0"},
		"a customer stays live":                {detector("flows", observe), "live or observe command: c3"},
		"a collector's name":                   {detector("site0", observe), "certificate: flows"},
	} {
		got := strings.Join(rollout.ApplyWarnings(stateWithThreeCustomers(t), collectors(t, collectorhealth.AlwaysObserves), []inventory.Document{tt.document}, nil), "\n")
		if !strings.Contains(got, tt.want) || (tt.want == "") != (got == "") {
			t.Errorf("%s: ApplyWarnings() = %q, want substring %q", name, got, tt.want)
		}
	}
}

// TestTrialSummaryCountsIncidentsAndListsMissingSetup checks that SummarizeTrial counts only the
// selected customer's incidents in observe mode, by category, and lists what is missing before
// going live.
func TestTrialSummaryCountsIncidentsAndListsMissingSetup(t *testing.T) {
	got := rollout.SummarizeTrial(rollout.Facts{
		State: stateWithThreeCustomers(t), Collectors: collectors(t, collectorhealth.ObservesUntilLive),
		Routers: []*pb.Qualification{{Router: "good", State: "qualified"}, {Router: "bad", State: "failed"}},
		Incidents: []*pb.Incident{
			{Customer: "c1", ObserveMode: true},
			{Customer: "c1", ObserveMode: true, Link: "192.0.2.0/31"},
			{Customer: "c1", ObserveMode: true, Mark: &pb.IncidentMark{NotAnAttack: true}},
			{Customer: "c1", ObserveMode: true, Kind: pb.IncidentKind_INCIDENT_KIND_HARMLESS},
			{Customer: "c1"},
			{Customer: "c2", ObserveMode: true},
		},
	}, []string{"c1"})
	tally := &pb.TrialTally{Attacks: 1, OnProtected: 1, FalseAlarms: 1, Harmless: 1}
	if !proto.Equal(got.GetTally(), tally) || !proto.Equal(got.GetCustomers()[0].GetTally(), tally) {
		t.Errorf("SummarizeTrial() = %v, want the tally %v overall and for c1", got, tally)
	}
	want := []string{"no_policy", "no_alert_receiver", "unqualified_routers bad", "no_capacity c1", "not_watched c1"}
	if diff := cmp.Diff(want, kinds(got.GetMissing())); diff != "" {
		t.Errorf("advice on what is missing before going live (-want +got):\n%s", diff)
	}
}

// TestConfidenceAdviceDependsOnPolicyClusterLevel checks the advice about a policy's confidence
// threshold after the cluster level is finalized. It depends on the level at which the policy was
// written.
func TestConfidenceAdviceDependsOnPolicyClusterLevel(t *testing.T) {
	const noProposal, legacy = "no_proposal_policy p", "legacy_confidence Policy/p"
	for name, tt := range map[string]struct {
		level  policy.Level
		policy inventory.Policy
		want   []string
	}{
		"written for level 4":      {4, inventory.Policy{MinConfidence: 0.9}, []string{noProposal, legacy}},
		"in a condition":           {4, inventory.Policy{When: "signal.confidence > 0.85"}, []string{noProposal, legacy}},
		"in a later step":          {4, inventory.Policy{Ladder: []inventory.Step{{}, {MinConfidence: 0.9}}}, []string{noProposal, legacy}},
		"low enough":               {4, inventory.Policy{When: "signal.confidence >= 0.85"}, []string{noProposal}},
		"never reached":            {4, inventory.Policy{MinConfidence: 0.95}, []string{noProposal}},
		"another detector's":       {4, inventory.Policy{MinConfidence: 0.9, Sources: []string{"fastnetmon"}}, []string{noProposal}},
		"written for level 5":      {5, inventory.Policy{MinConfidence: 0.9}, []string{noProposal, "high_confidence Policy/p"}},
		"a blackhole as last step": {5, inventory.Policy{When: "attack.confidence >= 0.5", Ladder: []inventory.Step{{}, {MinConfidence: 0.9}}}, []string{noProposal}},
		"takes proposals":          {5, inventory.Policy{Require: inventory.RequireProposal}, nil},
	} {
		tt.policy.Name = "p"
		s := apply(t, policy.NewState(), &policy.PutLevel{Level: tt.level}, put(&tt.policy))
		s = apply(t, s, decide.Decide(s, &decide.FinalizeRequest{Level: policy.LevelMax}, policy.Entry{}).Changes...)
		if diff := cmp.Diff(tt.want, kinds(rollout.Advice(s, []string{"flows"}))); diff != "" {
			t.Errorf("%s: kinds of advice and the documents that they name (-want +got):\n%s", name, diff)
		}
		s = apply(t, s, &policy.DeleteDocument{Ref: tt.policy.Ref()}, put(&tt.policy))
		if slices.Contains(kinds(rollout.Advice(s, nil)), legacy) {
			t.Errorf("%s: after deleting and recreating the policy: got legacy_confidence advice, want none", name)
		}
	}
}

// TestTrialSummaryListsCustomersWithoutAutoMitigation checks that SummarizeTrial lists a customer
// who allows only manual mitigation, and one to whom only a policy in observe mode applies, as
// getting no automatic rule.
func TestTrialSummaryListsCustomersWithoutAutoMitigation(t *testing.T) {
	// Customer c2 allows only manual mitigation, and the policy "acts" does not cover c3.
	manual := customer(2, observe)
	manual.Mitigation = inventory.ConsentManual
	s := apply(t, stateWithThreeCustomers(t), put(manual), put(&inventory.Policy{Name: "observes", Mode: inventory.ModeObserve}),
		put(&inventory.Policy{Name: "acts", Customers: []inventory.CustomerID{"c1", "c2"}}))
	got := kinds(rollout.SummarizeTrial(rollout.Facts{State: s, Collectors: collectors(t, collectorhealth.ObservesUntilLive)}, nil).GetMissing())
	if !slices.Contains(got, "no_policy c2 c3") {
		t.Errorf("SummarizeTrial() missing = %q, want it to include \"no_policy c2 c3\"", got)
	}
}

// TestLiveCustomerCountSurvivesLossOfEitherCollector checks two collectors that each serve one
// shard of the customers. No shard may be reported as unserved while both run, and one customer of
// three must count as live whichever collector remains.
func TestLiveCustomerCountSurvivesLossOfEitherCollector(t *testing.T) {
	for _, survivor := range []uint32{1, 2} {
		now := time.Now()
		r := collectorhealth.New(func() time.Time { return now })
		report := func(shard uint32) {
			c := &pb.Collector{
				Name: fmt.Sprint("site", shard), Shard: shard, Shards: 2, LocalMode: collectorhealth.ObservesUntilLive, Observe: shard == 1,
				Started: timestamppb.New(now.Add(time.Duration(shard)*time.Minute - time.Hour)), LastTick: timestamppb.New(now),
			}
			if err := r.Report("flows", c, now); err != nil {
				t.Fatal(err)
			}
		}
		now = now.Add(time.Hour)
		report(1)
		report(2)
		for _, problem := range r.Problems(stateWithThreeCustomers(t)) {
			if problem.GetKind() == collectorhealth.ShardUnserved {
				t.Errorf("with both shards running: got problem %v, want no unserved shard", problem)
			}
		}
		now = now.Add(time.Hour)
		report(survivor)
		if got := collectorhealth.LiveCustomersText(r.Summary(stateWithPolicy(t))); got != "1 of 3 live" {
			t.Errorf("with only shard %d running: LiveCustomersText() = %q, want \"1 of 3 live\"", survivor, got)
		}
	}
}

// TestTrialSummaryListsMissedIncidentsAndObserveMode checks that SummarizeTrial lists an incident
// that caused harm but was neither mitigated nor reported in observe mode, and a customer whose own
// document sets observe mode.
func TestTrialSummaryListsMissedIncidentsAndObserveMode(t *testing.T) {
	facts := rollout.Facts{State: stateWithThreeCustomers(t), Collectors: collectors(t, ""), Incidents: []*pb.Incident{
		{Id: "I1", Harm: &pb.Harm{}},
		{Id: "I2", Harm: &pb.Harm{}, ObserveMode: true},
		{Id: "I3", Harm: &pb.Harm{}, Mitigations: []string{"M1"}},
	}}
	got := kinds(rollout.SummarizeTrial(facts, nil).GetMissing())
	if !slices.Contains(got, "missed_harm I1") || !slices.Contains(got, "observed_by_document c2") {
		t.Errorf("SummarizeTrial() missing = %q, want it to include \"missed_harm I1\" and \"observed_by_document c2\"", got)
	}
}

// TestApplyWarnsThatProviderMayFilterNewPrefix checks that adding a customer causes a warning that
// a provider's import filter may reject rules for the new prefixes. An existing customer's prefixes
// must not be named.
func TestApplyWarnsThatProviderMayFilterNewPrefix(t *testing.T) {
	s := apply(t, stateWithThreeCustomers(t), put(&inventory.Router{Name: "transit", Address: netip.MustParseAddr("192.0.2.9"), Provider: true}))
	dualStack := customer(9, "")
	dualStack.Official = append(dualStack.Official, netip.MustParsePrefix("2001:db8:9::/48"))
	got := rollout.ApplyWarnings(s, collectors(t), []inventory.Document{customer(1, ""), dualStack}, nil)
	want := []string{"The provider's filter on transit may reject rules for 198.18.9.0/24, 2001:db8:9::/48; send the provider the new output of tidegate router setup transit"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("ApplyWarnings() (-want +got):\n%s", diff)
	}
}

// TestTrialSummaryListsUnprotectedCircuitsAndRanges checks that SummarizeTrial recommends
// merge_rules, and lists the circuits and address ranges on which a flood needs a person.
func TestTrialSummaryListsUnprotectedCircuitsAndRanges(t *testing.T) {
	s := stateWithThreeCustomers(t)
	trial := func() *pb.GetTrialResponse {
		return rollout.SummarizeTrial(rollout.Facts{State: s, Collectors: collectors(t)}, nil)
	}
	if diff := cmp.Diff([]string{"no_upstream", "no_network"}, kinds(trial().GetNoRemedy())); diff != "" {
		t.Errorf("without upstreams and networks (-want +got):\n%s", diff)
	}
	s = apply(t, s,
		put(&inventory.Upstream{Name: "merges", Capacity: 1e9, FlowSpec: []string{"a"}, MergeRules: true}),
		put(&inventory.Upstream{Name: "filters", Capacity: 1e9, FlowSpec: []string{"b"}}),
		put(&inventory.Upstream{Name: "peering", Capacity: 1e9}),
		put(&inventory.Upstream{Name: "unmeasured", Tag: "64500:1"}),
		put(&inventory.ProtectedBlock{Name: "backbone", Prefixes: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/24")}}),
		put(&inventory.Network{Name: "own", Aggregates: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/21")}}),
	)
	// Of the aggregate, the protected block has the first /24 and the customers have the next
	// three.
	want := []string{"circuit_without_capacity unmeasured", "circuit_without_flowspec peering", "protected_space 198.18.0.0/24", "unassigned_space 198.18.4.0/22"}
	if diff := cmp.Diff(want, kinds(trial().GetNoRemedy())); diff != "" {
		t.Errorf("circuits and ranges without a remedy (-want +got):\n%s", diff)
	}
	if got := kinds(trial().GetMissing()); !slices.Contains(got, "no_merge_rules filters") {
		t.Errorf("missing settings = %q, want merge_rules for upstream filters only", got)
	}
}

func TestLogAdviceLogsWhatFinalizePrints(t *testing.T) {
	s := apply(t, policy.NewState(), put(&inventory.Policy{Name: "p"}))
	var logged strings.Builder
	rollout.LogAdvice(slog.New(slog.NewTextHandler(&logged, nil)), s)
	if want := "Apply default-proposal from tidegate policy defaults"; !strings.Contains(logged.String(), want) {
		t.Errorf("log = %q, want substring %q", logged.String(), want)
	}
}

// TestOutdatedDefaultsNamesAutomaticDiscards checks that only a default policy whose later step
// discards without approval is named.
func TestOutdatedDefaultsNamesAutomaticDiscards(t *testing.T) {
	limit := inventory.Step{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}
	discard := inventory.Step{Action: attack.Action{Kind: attack.Discard}, After: 5 * time.Minute}
	approved := discard
	approved.Mode = inventory.ModeApprove
	s := apply(t, policy.NewState(),
		put(&inventory.Policy{Name: "default-tunnels", Ladder: []inventory.Step{limit, discard}}),
		put(&inventory.Policy{Name: "default-approved", Ladder: []inventory.Step{limit, approved}}),
		put(&inventory.Policy{Name: "default-observing", Mode: inventory.ModeObserve, Ladder: []inventory.Step{limit, discard}}),
		put(&inventory.Policy{Name: "default-reflection", Action: discard.Action}),
		put(&inventory.Policy{Name: "own", Ladder: []inventory.Step{limit, discard}}))
	want := []string{"default_policy_discards default-tunnels"}
	if diff := cmp.Diff(want, kinds(rollout.OutdatedDefaults(s))); diff != "" {
		t.Errorf("OutdatedDefaults (-want +got):\n%s", diff)
	}
}
