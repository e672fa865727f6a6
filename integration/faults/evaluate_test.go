package faults

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestEvaluateDetectsEachViolation checks that the evaluation can fail. It uses handwritten
// histories that contain each kind of violation, and similar ones that are permitted.
func TestEvaluateDetectsEachViolation(t *testing.T) {
	const key = flowspec.Key("k")
	zero := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	at := func(seconds int) time.Time { return zero.Add(time.Duration(seconds) * time.Second) }
	n1, n2, n3 := netip.MustParseAddr("10.99.0.1"), netip.MustParseAddr("10.99.0.2"), netip.MustParseAddr("10.99.0.3")
	// begin and end return a client's start and withdrawal of a mitigation, called at second from
	// and answered a second later. The argument index is the write's position in the raft log.
	begin := func(client, from int, id string, index uint64) *write {
		return &write{client: client, slot: "s", id: id, keys: []flowspec.Key{key}, index: index, lifetime: time.Hour, calledAt: at(from), respondedAt: at(from + 1)}
	}
	end := func(client, from int, id, refused string, index uint64) *write {
		return &write{client: client, isWithdrawal: true, slot: "s", id: id, refusalReason: refused, index: index, calledAt: at(from), respondedAt: at(from + 1)}
	}
	// shows returns a read that lists ids as the active mitigations at the given log index.
	shows := func(index uint64, ids ...string) readResult {
		r := readResult{node: "n1", index: index, at: at(50), active: make(map[string]bool)}
		for _, id := range ids {
			r.active[id] = true
		}
		return r
	}
	// At second s, the router receives the rule (up), receives its withdrawal (down) or loses the
	// session with the node (session).
	up := func(s int, from netip.Addr) routers.Heard { return routers.Heard{At: at(s), From: from, Key: key} }
	down := func(s int, from netip.Addr) routers.Heard {
		return routers.Heard{At: at(s), From: from, Kind: routers.Withdrawn, Key: key}
	}
	session := func(s int, from netip.Addr) routers.Heard {
		return routers.Heard{At: at(s), From: from, Kind: routers.SessionDown}
	}
	type verdict struct {
		Lost, Wrong, Unasked int
		Absent, PastBound    time.Duration
		Linearizable         bool
	}
	// In good, M1 is started at second 10 and withdrawn at second 100. A rule has propagationGrace
	// (20 s) after each response, so the router must have it from second 31 to 100, and must have
	// lost it by second 121. Absent and PastBound are the times by which it misses these bounds.
	good := []*write{begin(1, 10, "M1", 5), end(1, 100, "M1", "", 9)}
	good[1].carriers = carriersUntil(at(150), "n1", "n2")
	tests := []struct {
		name     string
		writes   []*write
		reads    []readResult
		heard    []routers.Heard
		impaired []faultPeriod
		dark     []faultPeriod
		want     verdict
	}{
		{
			name: "no violation", writes: good, reads: []readResult{shows(4), shows(5, "M1"), shows(8, "M1"), shows(9)},
			heard: []routers.Heard{up(11, n1), up(12, n2), session(50, n1), up(60, n1), down(101, n1), down(102, n2)}, want: verdict{Linearizable: true},
		},
		{name: "a write is lost", writes: good[:1], reads: []readResult{shows(6)}, heard: []routers.Heard{up(11, n1)}, want: verdict{Lost: 1, Linearizable: true}},
		{name: "a withdrawal is lost", writes: good, reads: []readResult{shows(9, "M1")}, heard: []routers.Heard{up(11, n1), down(101, n1)}, want: verdict{Lost: 1, Linearizable: true}},
		{
			name: "one node withdraws a required rule", writes: good,
			heard: []routers.Heard{up(11, n1), up(11, n2), down(50, n1), down(101, n2)}, want: verdict{Wrong: 1, Linearizable: true},
		},
		{
			name: "all nodes' sessions end", writes: good,
			heard: []routers.Heard{up(11, n1), up(11, n2), session(50, n1), session(52, n2), up(55, n1), down(101, n1)},
			want:  verdict{Absent: 3 * time.Second, Linearizable: true},
		},
		{
			name: "all sessions end during an injected outage", writes: good,
			heard: []routers.Heard{up(11, n1), session(50, n1), up(55, n1), down(101, n1)},
			dark:  []faultPeriod{{start: at(49), end: at(56)}}, want: verdict{Linearizable: true},
		},
		{
			name: "faults end two sessions before the third node has the rule", writes: good,
			heard:    []routers.Heard{up(11, n1), up(11, n2), session(13, n1), session(13, n2), up(14, n3), up(20, n1), down(101, n1), down(101, n3)},
			impaired: []faultPeriod{{node: n1, start: at(12), end: at(20)}, {node: n2, start: at(13), end: at(20)}}, want: verdict{Linearizable: true},
		},
		{
			name: "faults end two sessions, and the third node loses the rule", writes: good,
			heard: []routers.Heard{
				up(11, n1), up(11, n2), up(12, n3), session(13, n1), session(13, n2), session(15, n3), up(18, n3), down(101, n3),
			},
			impaired: []faultPeriod{{node: n1, start: at(12), end: at(20)}, {node: n2, start: at(13), end: at(20)}},
			want:     verdict{Absent: 3 * time.Second, Linearizable: true},
		},
		{
			name: "one session is ended by a fault and the other by itself", writes: good,
			heard:    []routers.Heard{up(11, n1), up(11, n2), session(13, n1), session(13, n2), up(14, n3), down(101, n3)},
			impaired: []faultPeriod{{node: n1, start: at(12), end: at(20)}}, want: verdict{Absent: time.Second, Linearizable: true},
		},
		{
			name: "the rule arrives too late", writes: good,
			heard: []routers.Heard{up(41, n1), down(101, n1)}, want: verdict{Absent: 10 * time.Second, Linearizable: true},
		},
		{name: "the rule never arrives", writes: good, want: verdict{Absent: 69 * time.Second, Linearizable: true}},
		{
			name: "the rule stays too long", writes: good,
			heard: []routers.Heard{up(11, n1), down(131, n1)}, want: verdict{PastBound: 10 * time.Second, Linearizable: true},
		},
		{
			name: "the rule stays at a node that is cut off", writes: good, impaired: []faultPeriod{{node: n1, start: at(90), end: at(125)}},
			heard: []routers.Heard{up(11, n1), down(131, n1)}, want: verdict{Linearizable: true},
		},
		{
			name: "the rule stays while another node is cut off", writes: good, impaired: []faultPeriod{{node: n2, start: at(90), end: at(125)}},
			heard: []routers.Heard{up(11, n1), down(131, n1)}, want: verdict{PastBound: 10 * time.Second, Linearizable: true},
		},
		{
			name: "a rule that no client requested", writes: nil,
			heard: []routers.Heard{up(11, n1)}, want: verdict{Unasked: 1, Linearizable: true},
		},
		{
			name:   "two starts win",
			writes: []*write{begin(1, 10, "M1", 5), begin(2, 20, "M2", 6)}, heard: []routers.Heard{up(11, n1)}, want: verdict{},
		},
		{
			name:   "a withdrawal is refused as ended while the mitigation is active",
			writes: []*write{begin(1, 10, "M1", 5), end(2, 20, "M1", "mitigation_over", 0)}, heard: []routers.Heard{up(11, n1)}, want: verdict{},
		},
		{
			name:   "a concurrent start returns the existing mitigation",
			writes: []*write{begin(1, 10, "M1", 5), begin(2, 10, "M1", 0)}, heard: []routers.Heard{up(11, n1)}, want: verdict{Linearizable: true},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newHistory()
			v := b.addRouterLog("recorder", true)
			v.events, b.writes, b.reads, b.impaired, b.outages = tt.heard, tt.writes, tt.reads, tt.impaired, tt.dark
			s := b.evaluate(at(200))
			got := verdict{s.Lost, s.WrongWithdrawals, s.Unasked, s.Absent, s.PastBound, s.Linearizable}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("evaluate() (-want +got):\n%s\nfindings: %v", diff, s.Findings)
			}
			if bad := got != (verdict{Linearizable: true}); bad == s.Good() {
				t.Errorf("Good() = %v, want %v; findings: %v", s.Good(), !bad, s.Findings)
			}
		})
	}
}

// TestFirstWriteAfterIgnoresRefusals checks that firstWriteAfter counts neither a write that began
// earlier nor a refusal, for which the leader does not need its disk.
func TestFirstWriteAfterIgnoresRefusals(t *testing.T) {
	zero := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	at := func(seconds int) time.Time { return zero.Add(time.Duration(seconds) * time.Second) }
	b := newHistory()
	b.recordWrite(&write{index: 7, calledAt: at(1), respondedAt: at(11)})
	b.recordWrite(&write{refusalReason: "mitigation_over", calledAt: at(11), respondedAt: at(12)})
	if got := b.firstWriteAfter(at(10)); !got.IsZero() {
		t.Errorf("without a new write: firstWriteAfter() = %v, want the zero time", got)
	}
	// Of two writes that began after second 10, the earlier response counts.
	b.recordWrite(&write{index: 8, calledAt: at(12), respondedAt: at(15)})
	b.recordWrite(&write{index: 9, calledAt: at(14), respondedAt: at(16)})
	if got := b.firstWriteAfter(at(10)); !got.Equal(at(15)) {
		t.Errorf("firstWriteAfter() = %v, want %v", got, at(15))
	}
}

func carriersUntil(until time.Time, nodes ...string) (out []*pb.Carrier) {
	for _, n := range nodes {
		out = append(out, &pb.Carrier{Node: n, Routers: []string{"recorder"}, Until: timestamppb.New(until)})
	}
	return out
}

// TestEvaluateChecksUpdatesAfterRuleEnds checks how the evaluation classifies a rule that is
// advertised or held after its end. The rule starts at second 10 and ends at second 20, through a
// new link or a withdrawal. The router's final table is correct in every row. A node is "named" if
// the response to that write lists it as possibly still carrying the rule.
func TestEvaluateChecksUpdatesAfterRuleEnds(t *testing.T) {
	key, err := flowspecKey("dst 198.18.1.0/28 => discard")
	if err != nil {
		t.Fatal(err)
	}
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for name, row := range map[string]struct {
		updates []int // second of each update; negative for a withdrawal
		// deadline is the second until which the response names the node as a carrier, and fault is
		// the second at which a fault starts. 0 means none.
		deadline, fault int
		again           int // the second at which that fault ends and the next begins
		// want holds the expected numbers of forbidden advertisements, unavoidable advertisements,
		// and rules held without being named.
		want [3]int
	}{
		"withdrawn in time":            {updates: []int{10, -20}},
		"held, and not named":          {updates: []int{10, -30}, want: [3]int{0, 0, 1}},
		"held, and named":              {updates: []int{10, -30}, deadline: 40},
		"held past the deadline":       {updates: []int{10, -50}, deadline: 40, want: [3]int{0, 0, 1}},
		"advertised while catching up": {updates: []int{30, -31}, deadline: 40, fault: 5, want: [3]int{1, 0, 0}},
		"back after its withdrawal":    {updates: []int{10, -20, 30, -31}, deadline: 40, want: [3]int{1, 0, 0}},
		"held up by the fault":         {updates: []int{30, -31}, deadline: 40, fault: 10, want: [3]int{0, 1, 0}},
		"held up after a catch-up":     {updates: []int{30, -31}, deadline: 40, fault: 5, again: 15, want: [3]int{0, 1, 0}},
		"caught up after its end":      {updates: []int{30, -31}, deadline: 40, fault: 5, again: 25, want: [3]int{1, 0, 0}},
		"repeated by a cut-off node":   {updates: []int{10, 30, -31}, deadline: 40, want: [3]int{0, 1, 0}},
		"repeated, and not named":      {updates: []int{10, 30, -31}, want: [3]int{1, 0, 1}},
	} {
		for _, byLink := range []bool{true, false} {
			b := newHistory()
			b.recordWrite(&write{id: "M1", keys: []flowspec.Key{key}, lifetime: time.Hour, calledAt: at(10), respondedAt: at(10)})
			end := &write{id: "M1", isWithdrawal: !byLink, calledAt: at(20), respondedAt: at(20), carriers: carriersUntil(at(row.deadline), "n1")}
			if byLink {
				end.link, b.linkWrites = netip.MustParsePrefix("198.18.1.4/30"), []*write{end}
			} else {
				b.recordWrite(end)
			}
			b.impaired = []faultPeriod{{start: at(row.fault), end: at(60)}}
			if row.again > 0 {
				b.impaired = []faultPeriod{{node: labAddress(1), start: at(row.fault), end: at(row.again)}, {node: labAddress(1), start: at(row.again), end: at(60)}}
			}
			v := b.addRouterLog("recorder", true)
			for _, second := range row.updates {
				h := routers.Heard{At: at(max(second, -second)), From: labAddress(1), Key: key}
				if second < 0 {
					h.Kind = routers.Withdrawn
				}
				v.record(h)
			}
			s := b.evaluate(at(100))
			got := [3]int{map[bool]int{true: s.OntoLink, false: s.Stale}[byLink], s.NamedUpdates, s.Unnamed}
			if got != row.want || s.Good() != (got[0]+got[2] == 0) {
				t.Errorf("%s, ended by a link: %t: counts of forbidden advertisements, unavoidable advertisements and unnamed carriers = %v, want %v; findings: %q", name, byLink, got, row.want, s.Findings)
			}
		}
	}
}
