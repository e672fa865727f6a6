package incident_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/wallclock"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// skewedNodes is two nodes whose wall clocks may differ from the clock of the raft log.
type skewedNodes struct {
	t      *testing.T
	raft   *apitest.Cluster
	now    time.Time // on the log's clock, with a monotonic reading
	off    [2]time.Duration
	stores [2]*incident.Store
	leader int
	source string // the detector that reports
	seq    uint64
	saved  *pb.HistoryEntry // the merge of all versions of the incident that either node has saved
}

func newSkewedNodes(t *testing.T, off [2]time.Duration) *skewedNodes {
	t.Helper()
	c := &skewedNodes{t: t, now: time.Now(), off: off, source: "d"}
	c.raft = apitest.NewCluster(c.now.UTC(), controller.Member{ID: "n"})
	for i := range c.stores {
		c.stores[i] = incident.New(incident.Config{LogLead: func() time.Duration { return -c.off[i] }})
	}
	c.write(&decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "c", Official: incident.ParsePrefixes([]string{"203.0.113.0/24"})},
		&inventory.Policy{Name: "dns", Vectors: []attack.Vector{attack.VectorDNSAmplification}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour},
		&inventory.Router{
			Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		},
	}})
	return c
}

func (c *skewedNodes) write(r decide.Request) {
	c.t.Helper()
	if _, err := c.raft.Node("n").Write(c.t.Context(), controller.Command{By: "admin/a", Reason: "test", Request: r}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *skewedNodes) clock(node int) time.Time { return wallclock.Shift(c.now, c.off[node]) }

// signal reports an attack to the leader. Only DNS amplification is mitigated.
func (c *skewedNodes) signal(vector attack.Vector, kind attack.SignalKind) {
	c.t.Helper()
	c.seq++
	s := attack.Signal{
		Source: c.source, AttackID: attack.BuiltInPrefix + string(vector), Seq: c.seq, Kind: kind, Confidence: 1, BitsPerSecond: 1e9, Vector: vector,
		Targets: incident.ParsePrefixes([]string{"203.0.113.1/32"}),
	}
	verdicts, err := c.raft.Node("n").Report(c.t.Context(), record.Principal("detector/"+c.source), []attack.Signal{s})
	if err != nil {
		c.t.Fatal(err)
	}
	c.stores[c.leader].Add(c.raft.State(), &s, verdicts[0], c.clock(c.leader), incident.Facts{})
}

// run lets ten seconds pass, in each of which the leader shares its records and both nodes save.
func (c *skewedNodes) run() {
	follower := 1 - c.leader
	for range 10 {
		s := c.raft.State()
		c.stores[c.leader].Tick(s, true, c.clock(c.leader))
		c.stores[follower].Apply(s, incident.Update{
			From: "leader", At: c.clock(follower).Round(0), LeaderAhead: c.off[c.leader] - c.off[follower],
			Records: c.stores[c.leader].RecordsForFollowers(true, c.clock(c.leader)),
		})
		c.stores[follower].Tick(s, false, c.clock(follower))
		for _, store := range c.stores {
			for entry := range store.UnsavedEntries(true) {
				if entry.GetIncident() == nil {
					continue
				}
				if c.saved == nil {
					c.saved = entry
				}
				c.saved = incident.MergeEntries(c.saved, entry)
			}
		}
		c.now = c.now.Add(time.Second)
		c.raft.Advance(time.Second)
	}
}

// TestIncidentKeepsItsTimesDespiteWrongClocks plays an incident of 50 s, with a mitigation from its
// 20th second. Its saved record must be the same as with right clocks, apart from its date.
func TestIncidentKeepsItsTimesDespiteWrongClocks(t *testing.T) {
	type story struct {
		Mitigated, Ended time.Duration
		Events           []string
	}
	play := func(off [2]time.Duration, after10s, after30s func(*skewedNodes)) story {
		c := newSkewedNodes(t, off)
		c.signal(attack.VectorUDPFlood, attack.SignalStart)
		c.run()
		after10s(c)
		c.run()
		c.signal(attack.VectorDNSAmplification, attack.SignalStart)
		c.run()
		after30s(c)
		c.signal(attack.VectorDNSAmplification, attack.SignalUpdate)
		c.run()
		c.run()
		c.signal(attack.VectorUDPFlood, attack.SignalEnd)
		c.signal(attack.VectorDNSAmplification, attack.SignalEnd)
		c.run()
		in := c.saved.GetIncident()
		age := func(at time.Time) time.Duration { return at.Sub(in.GetBegan().AsTime()).Round(10 * time.Second) }
		out := story{Mitigated: age(in.GetMitigated().AsTime()), Ended: age(in.GetEnded().AsTime())}
		for _, e := range in.GetTimeline() {
			if e.GetWhat() == "mitigation" || e.GetWhat() == "ended" {
				out.Events = append(out.Events, age(e.GetAt().AsTime()).String()+" "+e.GetText())
			}
		}
		slices.Sort(out.Events)
		return out
	}
	nothing := func(*skewedNodes) {}
	correct := func(c *skewedNodes) { c.off = [2]time.Duration{} }
	failOver := func(c *skewedNodes) { c.leader = 1 }
	want := play([2]time.Duration{}, nothing, nothing)
	if want.Mitigated != 20*time.Second || want.Ended != 50*time.Second {
		t.Fatalf("with right clocks: %+v, want a mitigation after 20 s and the end after 50 s", want)
	}
	for _, row := range []struct {
		name               string
		off                [2]time.Duration
		after10s, after30s func(*skewedNodes)
	}{
		{"a slow leader", [2]time.Duration{-time.Hour, 0}, nothing, nothing},
		{"a fast leader", [2]time.Duration{time.Hour, 0}, nothing, nothing},
		{"a correction before the mitigation", [2]time.Duration{time.Hour, 0}, correct, nothing},
		{"a correction after the mitigation", [2]time.Duration{time.Hour, 0}, nothing, correct},
		{"a fast leader that fails", [2]time.Duration{time.Hour, 0}, nothing, failOver},
		{"a slow successor", [2]time.Duration{0, -time.Hour}, nothing, failOver},
	} {
		if diff := cmp.Diff(want, play(row.off, row.after10s, row.after30s)); diff != "" {
			t.Errorf("%s: saved incident (-want +got):\n%s", row.name, diff)
		}
	}
}

// TestFollowerSavesCopyOnLeadersClock checks that a follower whose clock is ahead does not save an end
// in the future, which would prevail over the real one.
func TestFollowerSavesCopyOnLeadersClock(t *testing.T) {
	c := newSkewedNodes(t, [2]time.Duration{0, time.Hour})
	c.signal(attack.VectorUDPFlood, attack.SignalStart)
	c.run()
	c.stores[1].Apply(c.raft.State(), incident.Update{From: "the next leader", At: c.clock(1)})
	saved := c.stores[1].CollectUnsavedEntries(false)
	if len(saved) != 1 || saved[0].GetIncident().GetEnded().AsTime().Sub(c.now).Abs() > time.Second {
		t.Errorf("the follower saves %v, want one incident that is known until %v", saved, c.now)
	}
}

// TestIncidentOfSlowLeaderContinuesAfterRestart checks that a node continues a saved incident that
// seems to have ended before its mitigation began, because a leader with a slow clock recorded it.
func TestIncidentOfSlowLeaderContinuesAfterRestart(t *testing.T) {
	c := newSkewedNodes(t, [2]time.Duration{-time.Hour, 0})
	c.signal(attack.VectorDNSAmplification, attack.SignalStart)
	c.run()
	restarted := incident.New(incident.Config{})
	restarted.MergeSavedEntry(c.saved, c.clock(1))
	restarted.Tick(c.raft.State(), true, c.clock(1))
	if got, want := onlyIncident(t, restarted).GetId(), c.saved.GetIncident().GetId(); got != want {
		t.Errorf("the restarted node has the incident %s, want %s", got, want)
	}
}

// TestUnmitigatedIncidentContinuesAfterRestart checks the same for an attack without a mitigation. It
// continues its incident if the same collector reports it, or if the nodes were down only briefly.
func TestUnmitigatedIncidentContinuesAfterRestart(t *testing.T) {
	for _, row := range []struct {
		name      string
		off, down time.Duration
		source    string
		continues bool
	}{
		{"the same collector after an hour", 0, time.Hour, "d", true},
		{"another collector after an hour", 0, time.Hour, "e", false},
		{"another collector, and a slow first leader", -time.Hour, 0, "e", true},
		{"another collector after an hour, and a slow first leader", -time.Hour, time.Hour, "e", false},
	} {
		c := newSkewedNodes(t, [2]time.Duration{row.off, 0})
		c.signal(attack.VectorSYNFlood, attack.SignalStart)
		c.run()
		c.now = c.now.Add(row.down)
		c.raft.Advance(row.down)
		restarted := incident.New(incident.Config{})
		restarted.MergeSavedEntry(c.saved, c.clock(1))
		restarted.Tick(c.raft.State(), true, c.clock(1))
		c.stores[1] = restarted
		c.leader = 1
		c.source = row.source
		c.signal(attack.VectorSYNFlood, attack.SignalUpdate)
		restarted.Tick(c.raft.State(), true, c.clock(1))
		got, first := onlyIncident(t, restarted).GetId(), c.saved.GetIncident().GetId()
		if (got == first) != row.continues {
			t.Errorf("%s: the restarted node has the incident %s after %s, want the same = %t", row.name, got, first, row.continues)
		}
	}
}

// TestOlderManualRuleDoesNotCountDespiteWrongClock checks that both nodes tell a rule for other traffic
// from a response to an attack, whatever their clocks show.
func TestOlderManualRuleDoesNotCountDespiteWrongClock(t *testing.T) {
	match, err := flowspec.ParseMatch("ipv4 proto udp dport 53")
	if err != nil {
		t.Fatal(err)
	}
	rule := &decide.StartRequest{
		Targets: incident.ParsePrefixes([]string{"203.0.113.1/32"}), Vector: attack.VectorUDPFlood, Match: match,
		Action: attack.Action{Kind: attack.Discard}, AtOnce: "test",
	}
	for _, off := range []time.Duration{0, time.Hour, -time.Hour} {
		for _, isResponse := range []bool{false, true} {
			c := newSkewedNodes(t, [2]time.Duration{off, -off})
			if !isResponse {
				c.write(rule)
				c.run()
			}
			c.signal(attack.VectorUDPFlood, attack.SignalStart)
			c.run()
			if isResponse {
				c.write(rule)
			}
			s := c.raft.State()
			shared := *c.stores[0].Attacks(s, c.clock(0))[0]
			shared.First = shared.First.Round(0).Add(-2 * off)
			shared.Last = shared.Last.Round(0).Add(-2 * off)
			shared.LogLead = incident.LogLeads{}
			c.stores[1].Apply(s, incident.Update{From: "leader", At: c.clock(1), Attacks: []*incident.SignalRecord{&shared}})
			for i, store := range c.stores {
				got := store.Status(s, store.Attacks(s, c.clock(i))[0]).Mitigation
				if (got != 0) != isResponse {
					t.Errorf("node %d with a clock that is off by %v: mitigation %d, want one = %t", i, c.off[i], got, isResponse)
				}
			}
		}
	}
}
