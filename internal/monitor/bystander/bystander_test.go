package bystander

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func noon() time.Time { return time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC) }

func prefixOf(customer byte) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, customer, 0}), 24)
}

// attackedState returns a state with the customers c0 to c7, in which rules that discard UDP from
// port 389 toward c0 and c7 are offloaded to a provider with merge_rules.
func attackedState(t *testing.T) *policy.State {
	t.Helper()
	changes := []policy.Change{&policy.PutDocument{Document: &inventory.Upstream{Name: "transit", MergeRules: true}}}
	for n := range byte(8) {
		c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", n)), Official: []netip.Prefix{prefixOf(n)}}
		changes = append(changes, &policy.PutDocument{Document: c})
		if n != 0 && n != 7 {
			continue
		}
		match, err := flowspec.ParseMatch(fmt.Sprintf("ipv4 dst %s proto udp sport 389", prefixOf(n)))
		if err != nil {
			t.Fatal(err)
		}
		changes = append(changes, &policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: record.MitigationID(n + 1), Origin: record.FromPolicy, Phase: record.Active, Customer: c.ID, Targets: c.Official, Created: noon(),
			Action: attack.Action{Kind: attack.Discard}, Rules: []flowspec.Rule{{Match: match, Actions: []flowspec.Action{flowspec.Discard()}}},
			Offloads: []record.Offload{{Upstream: "transit"}},
		}})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: noon()}, changes)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// learned is the baseline that a fake collector holds for one customer: UDP from one source port.
type learned struct {
	sourcePort uint16
	period     time.Duration
	samples    uint16
}

// fakeCollector holds baselines by customer number. If err is set, every query fails.
type fakeCollector struct {
	baselines map[byte]learned
	err       error
	queries   atomic.Int32
}

func (f *fakeCollector) Learned(_ context.Context, targets []netip.Prefix) (*flow.Samples, error) {
	f.queries.Add(1)
	if f.err != nil {
		return nil, f.err
	}
	baseline, ok := f.baselines[targets[0].Addr().As4()[2]]
	if !ok {
		return nil, flow.ErrNoFlows
	}
	samples := &flow.Samples{From: noon().Add(-baseline.period), To: noon()}
	for i := range baseline.samples {
		samples.Records = append(samples.Records, flow.Record{
			Source: netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 4)}), Destination: targets[0].Addr().Next(), Protocol: attack.ProtoUDP,
			SourcePort: baseline.sourcePort, DestinationPort: 40000 + i%20, Packets: 1, Bytes: 200, Rate: 10, Weight: 1,
		})
	}
	return samples, nil
}

// detection reports c5 as learning, c6 as in observe mode, and the others as live.
func detection(s *policy.State, _ string) *pb.GetDetectionResponse {
	out := &pb.GetDetectionResponse{}
	for c := range s.Customers() {
		one := &pb.CustomerDetection{Customer: string(c.ID), State: "watched", Observe: c.ID == "c6"}
		if c.ID == "c5" {
			one.State = "learning"
		}
		out.Customers = append(out.Customers, one)
	}
	return out
}

func effects(checks []record.BaselineCheck) (out []record.BaselineEffect) {
	for _, check := range checks {
		for _, c := range check.Customers {
			out = append(out, c.Baseline)
		}
	}
	return out
}

// TestOnlyLiveCustomersWithBaselinesAreReportedUnharmed checks the result for customers whose
// baseline is spared, harmed at one of two collectors, missing or too short, and for customers that
// are not live. A collector that fails must not hide the baselines of the others.
func TestOnlyLiveCustomersWithBaselinesAreReportedUnharmed(t *testing.T) {
	quic := learned{443, time.Hour, 200}
	// The keys are customer numbers. The rules discard source port 389, so the second collector's
	// baseline of c1 is harmed. c3 and c7 have no baseline, that of c4 is too short, c5 is still
	// learning and c6 is in observe mode.
	first := &fakeCollector{baselines: map[byte]learned{0: quic, 1: quic, 4: {443, time.Second, 200}, 5: quic, 6: quic}}
	second := &fakeCollector{baselines: map[byte]learned{1: {389, time.Hour, 200}, 2: quic}}
	down := &fakeCollector{err: errors.New("connection refused")}
	c := NewChecker(Deps{Collectors: learners(down, first, second), Detection: detection, Logger: slog.New(slog.DiscardHandler)})
	const unknown, spared, harmed = record.BaselineUnknown, record.BaselineSpared, record.BaselineHarmed
	want := []record.BaselineEffect{spared, harmed, spared, unknown, unknown, unknown, unknown, unknown}
	s := attackedState(t)
	if diff := cmp.Diff(want, effects(c.check(t.Context(), s, noon()))); diff != "" {
		t.Errorf("effects on c0 to c7 (-want +got):\n%s", diff)
	}
	// A second later, the results are reused.
	before := first.queries.Load()
	if c.check(t.Context(), s, noon().Add(time.Second)); first.queries.Load() != before {
		t.Errorf("a second check made %d queries, want none", first.queries.Load()-before)
	}
	first.baselines[3] = quic
	want[3] = spared
	if diff := cmp.Diff(want, effects(c.check(t.Context(), s, noon().Add(2*retryAfter)))); diff != "" {
		t.Errorf("effects after c3 has gained a baseline (-want +got):\n%s", diff)
	}
}

// TestBaselineNeedsEnoughOwnSamples checks that a few samples are no baseline, and that those for a
// link inside the customer's prefix do not count.
func TestBaselineNeedsEnoughOwnSamples(t *testing.T) {
	linked := &inventory.Customer{ID: "c4", Official: []netip.Prefix{prefixOf(4)}, Links: []inventory.Link{{Prefix: netip.MustParsePrefix("10.0.4.0/30")}}}
	s, err := attackedState(t).Apply(policy.Entry{Index: 2, At: noon()}, []policy.Change{&policy.PutDocument{Document: linked}})
	if err != nil {
		t.Fatal(err)
	}
	// Only c3 has enough samples. Those of c4 all go to 10.0.4.1, which is on its link.
	collector := &fakeCollector{baselines: map[byte]learned{
		1: {443, time.Hour, 1}, 2: {443, time.Hour, minSamples - 1}, 3: {443, time.Hour, minSamples}, 4: {443, time.Hour, 200},
	}}
	want := make([]record.BaselineEffect, 8)
	want[3] = record.BaselineSpared
	got := effects(NewChecker(Deps{Collectors: learners(collector), Detection: detection}).check(t.Context(), s, noon()))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("effects on c0 to c7 (-want +got):\n%s", diff)
	}
}

// TestCustomerIsCheckedAsSoonAsItIsLive checks that the end of a customer's learning time takes
// effect in the next round.
func TestCustomerIsCheckedAsSoonAsItIsLive(t *testing.T) {
	status := &pb.CustomerDetection{Customer: "c1", State: "learning"}
	c := NewChecker(Deps{
		Collectors: learners(&fakeCollector{baselines: map[byte]learned{1: {443, time.Hour, 200}}}),
		Detection: func(*policy.State, string) *pb.GetDetectionResponse {
			return &pb.GetDetectionResponse{Customers: []*pb.CustomerDetection{status}}
		},
	})
	s := attackedState(t)
	c.check(t.Context(), s, noon())
	status.State = "watched"
	if got := effects(c.check(t.Context(), s, noon().Add(pollInterval)))[1]; got != record.BaselineSpared {
		t.Errorf("effect on c1 = %d, want BaselineSpared", got)
	}
}

// TestStoreWithoutBaselinesGivesUnknownResults checks that every customer gets a result even if
// there is no collector, so that the leader can merge the rules of the victims.
func TestStoreWithoutBaselinesGivesUnknownResults(t *testing.T) {
	got := effects(NewChecker(Deps{Collectors: learners(), Detection: detection}).check(t.Context(), attackedState(t), noon()))
	if diff := cmp.Diff(make([]record.BaselineEffect, 8), got); diff != "" {
		t.Errorf("effects on c0 to c7 (-want +got):\n%s", diff)
	}
}

// TestFloodIsAttributedToCircuitOnlyFromItsOwnSamples checks which analyses of a second circuit
// show that it carries a flood, which show that it does not, and which show neither.
func TestFloodIsAttributedToCircuitOnlyFromItsOwnSamples(t *testing.T) {
	const capacity = 10e9
	second := &policy.PutDocument{Document: &inventory.Upstream{Name: "second", Capacity: capacity / 8}}
	s, err := attackedState(t).Apply(policy.Entry{Index: 2, At: noon()}, []policy.Change{second})
	if err != nil {
		t.Fatal(err)
	}
	flood := func(text string, customer inventory.CustomerID) []transit.Flood {
		match, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		return []transit.Flood{{Match: match, Customers: []inventory.CustomerID{customer}}}
	}
	// The last three constants are the expected lists SeenAt and AbsentAt, as printed below.
	const cldap, seen, absent, unknown = "ipv4 proto udp sport 389 len 1400", "[second] []", "[] [second]", "[] []"
	for name, row := range map[string]struct {
		change func(*transit.Analysis)
		want   string
	}{
		"the flood":             {func(a *transit.Analysis) { a.Floods = flood(cldap, "c7") }, seen},
		"ordinary traffic":      {func(*transit.Analysis) {}, absent},
		"another signature":     {func(a *transit.Analysis) { a.Floods = flood("ipv4 proto udp sport 123", "c7") }, absent},
		"another victim":        {func(a *transit.Analysis) { a.Floods = flood(cldap, "c99") }, absent},
		"all inbound traffic":   {func(a *transit.Analysis) { a.Attributed = false }, unknown},
		"no baseline":           {func(a *transit.Analysis) { a.HasBaseline = false }, unknown},
		"half the load sampled": {func(a *transit.Analysis) { a.Received = capacity / 2 }, unknown},
	} {
		analyses := map[string]*transit.Analysis{"transit": {}, "second": {Attributed: true, HasBaseline: true, Received: capacity}}
		row.change(analyses["second"])
		c := NewChecker(Deps{Detection: detection, Collectors: learners(), Analysis: func(upstream string) *transit.Analysis { return analyses[upstream] }})
		check := c.check(t.Context(), s, noon())[0]
		if got := fmt.Sprint(check.SeenAt, check.AbsentAt); got != row.want {
			t.Errorf("%s: SeenAt and AbsentAt = %s, want %s", name, got, row.want)
		}
	}
}

func learners(all ...flow.Learner) func() []flow.Learner {
	return func() []flow.Learner { return all }
}
