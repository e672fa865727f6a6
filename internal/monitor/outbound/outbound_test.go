package outbound

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// fakeStore holds the flows of one router, given as pairs of source and destination.
type fakeStore struct {
	router  string
	flows   [][2]string
	samples uint64         // sampled packets in each flow; 0 means 100
	result  flow.SumResult // template for the results
	err     error
}

func (f *fakeStore) Sum(_ context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := errors.Join(f.err, q.Check()); err != nil {
		return nil, err
	}
	out := f.result
	for _, pair := range f.flows {
		row := flow.Row{Source: netip.MustParseAddr(pair[0]), Destination: netip.MustParseAddr(pair[1]), Samples: cmp.Or(f.samples, 100), Exporter: f.router}
		if slices.ContainsFunc(q.Where, func(m flowspec.Match) bool { return m.Matches(&flowspec.Packet{Src: row.Source, Dst: row.Destination}) }) {
			out.Rows = append(out.Rows, row)
		}
	}
	return &out, nil
}

// stateWith returns a state with the aggregates 10.0.0.0/16 and 2001:db8::/32, a customer in
// 10.0.0.0/24, and the given documents.
func stateWith(t *testing.T, docs ...inventory.Document) *policy.State {
	t.Helper()
	prefix := netip.MustParsePrefix
	changes := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	for _, doc := range append(docs,
		&inventory.Network{Name: "own", Aggregates: []netip.Prefix{prefix("10.0.0.0/16"), prefix("2001:db8::/32")}, MitigateUnassigned: true},
		&inventory.Customer{ID: "office", Official: []netip.Prefix{prefix("10.0.0.0/24")}}) {
		changes = append(changes, &policy.PutDocument{Document: doc})
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: time.Unix(1e9, 0), By: "operator/alice"}, changes)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestCheckReportsGapsInTheData checks that missing, stale and one-directional data is a gap, and
// that each router must send its outbound flows to one of the collectors.
func TestCheckReportsGapsInTheData(t *testing.T) {
	now := time.Unix(1e9, 0)
	inbound := &fakeStore{flows: [][2]string{{"192.0.2.1", "10.0.0.1"}, {"10.0.0.1", "10.0.9.9"}}}
	both := [][2]string{{"192.0.2.1", "10.0.0.1"}, {"10.0.0.1", "192.0.2.1"}}
	for _, row := range []struct {
		name   string
		stores []flow.Store
		want   string // substring of the problem for IPv4; empty if there is none
	}{
		{"no store", nil, "no flow store"},
		{"only inbound and internal flows", []flow.Store{inbound}, "are exported"},
		{"both directions", []flow.Store{&fakeStore{flows: both}}, ""},
		{"outbound flows at one of three collectors", []flow.Store{inbound, &fakeStore{flows: both}, inbound}, ""},
		{"a second router exports only inbound flows", []flow.Store{&fakeStore{flows: both}, &fakeStore{router: "edge2", flows: inbound.flows}}, "are exported by edge2"},
		{"two routers export both directions", []flow.Store{&fakeStore{flows: both}, &fakeStore{router: "edge2", flows: both}}, ""},
		{"one collector fails", []flow.Store{&fakeStore{err: flow.ErrNoFlows}, &fakeStore{flows: both}}, "no usable data"},
		{"lagging store", []flow.Store{&fakeStore{flows: both, result: flow.SumResult{Until: now.Add(-time.Minute)}}}, "are 1m0s old"},
		{"new collector", []flow.Store{&fakeStore{flows: both, result: flow.SumResult{Missing: time.Second}}}, "less than a minute"},
	} {
		t.Run(row.name, func(t *testing.T) {
			gaps := NewChecker(nil, row.stores).check(t.Context(), stateWith(t), now).Gaps
			if got := gaps[flowspec.IPv4].Problem; (got == "") != (row.want == "") || !strings.Contains(got, row.want) {
				t.Errorf("the problem for IPv4 is %q, want %q", got, row.want)
			}
			if _, hasGap := gaps[flowspec.IPv6]; !hasGap {
				t.Error("IPv6 has no gap although no IPv6 flow is exported, want one")
			}
		})
	}
}

// TestUnassignedSendersAreKeptUntilInventoryListsThem checks that a sender which one collector saw
// once stays known until the inventory lists it, and that forged sources of a flood on unassigned
// space do not count.
func TestUnassignedSendersAreKeptUntilInventoryListsThem(t *testing.T) {
	now := time.Unix(1e9, 0)
	// 10.0.7.2 sends to the Internet. The single packet from 10.0.8.8 to other unassigned space
	// looks forged.
	second := &fakeStore{samples: 1, flows: [][2]string{{"10.0.7.2", "192.0.2.1"}, {"10.0.8.8", "10.0.9.9"}}}
	c := NewChecker(nil, []flow.Store{&fakeStore{}, second})
	want := []record.UnassignedSender{{Address: netip.MustParseAddr("10.0.7.2"), Network: netip.MustParsePrefix("10.0.7.0/24")}}
	for _, after := range []time.Duration{0, time.Hour} {
		if got := c.check(t.Context(), stateWith(t), now.Add(after)).Senders; !slices.Equal(got, want) {
			t.Errorf("senders after %s = %v, want %v", after, got, want)
		}
		second.flows = nil
	}
	block := &inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{netip.MustParsePrefix("10.0.7.0/30")}}
	if got := c.check(t.Context(), stateWith(t, block), now.Add(time.Hour)).Senders; len(got) > 0 {
		t.Errorf("senders after the address was protected = %v, want none", got)
	}
}

// TestTrafficBetweenUnassignedAddressesMarksThemInUse checks that traffic between unassigned
// addresses counts, unless it looks like a packet with a random source.
func TestTrafficBetweenUnassignedAddressesMarksThemInUse(t *testing.T) {
	for name, store := range map[string]*fakeStore{
		"one packet between the ends of a link": {samples: 1, flows: [][2]string{{"10.0.7.1", "10.0.7.2"}}},
		"the same on an IPv6 link":              {samples: 1, flows: [][2]string{{"2001:db8:7::1", "2001:db8:7::2"}}},
		"recurring packets to another network":  {samples: 2, flows: [][2]string{{"10.0.7.1", "10.0.9.9"}}},
	} {
		got := NewChecker(nil, []flow.Store{store}).check(t.Context(), stateWith(t), time.Unix(1e9, 0)).Senders
		if want := store.flows[0][0]; len(got) != 1 || got[0].Address.String() != want {
			t.Errorf("%s: senders = %v, want %s", name, got, want)
		}
	}
}

// TestNetworkStaysInUseIfOnlyOneSenderIsAssigned checks that a network stays in use if the
// inventory gains only one of two links in it, even if the other is no longer in the stored flows.
func TestNetworkStaysInUseIfOnlyOneSenderIsAssigned(t *testing.T) {
	now := time.Unix(1e9, 0)
	store := &fakeStore{flows: [][2]string{{"10.0.7.6", "192.0.2.1"}, {"10.0.7.2", "192.0.2.1"}}}
	c := NewChecker(nil, []flow.Store{store})
	c.check(t.Context(), stateWith(t), now)
	store.flows = nil
	block := &inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{netip.MustParsePrefix("10.0.7.0/30")}}
	got := c.check(t.Context(), stateWith(t, block), now.Add(time.Hour)).Senders
	if len(got) != 1 || got[0].Address.String() != "10.0.7.6" {
		t.Errorf("senders after 10.0.7.0/30 was protected = %v, want 10.0.7.6", got)
	}
}
