package api_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addUpstreams adds two providers behind one edge router.
func (l *lab) addUpstreams() {
	l.t.Helper()
	one := func(name, tag string, capacity flowspec.BytesPerSecond) *inventory.Upstream {
		return &inventory.Upstream{
			Name: name, ASN: 64510, Capacity: capacity, MaxRoutes: 50, Tag: tag, Communities: []string{"65535:666"},
			Routers: []inventory.UpstreamRouter{{Router: "edge1-transit"}},
		}
	}
	if err := l.fake.Put(
		&policy.PutDocument{Document: &inventory.Router{
			Name: "edge1-transit", Address: netip.MustParseAddr("192.0.2.31"), ASN: 65010, Group: "edge1-transit", Carries: wanted.Upstream, Profile: "gobgp", MaxPrefix: 100,
			DiscardIPv4: netip.MustParseAddr("192.0.2.1"),
		}},
		&policy.PutDocument{Document: one("transit-a", "65001:9001", 100e9/8)},
		&policy.PutDocument{Document: one("transit-b", "65001:9002", 0)},
	); err != nil {
		l.t.Fatal(err)
	}
}

// TestReportLoadValidatesAndReachesLeader checks that a load report sent to a follower reaches the
// leader, unless its detector is quarantined, and that invalid or implausible reports are rejected
// with a helpful message.
func TestReportLoadValidatesAndReachesLeader(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	l.addUpstreams()
	if _, err := pb.NewClusterServiceClient(l.dial("n1", auth.Operator, "alice")).QuarantineDetector(t.Context(), &pb.QuarantineDetectorRequest{
		RequestId: "q", Reason: "it is wrong", Detector: "mad",
	}); err != nil {
		t.Fatal(err)
	}
	// The capacity of transit-a is 100 Gbit/s, and transit-b has none. The field over is the
	// averaging time of the report, and text is part of the response or the error.
	for _, row := range []struct {
		name     string
		role     auth.Role
		who      string
		upstream string
		rate     string
		over     time.Duration
		code     codes.Code
		text     string
		known    bool // whether the leader stores the report
	}{
		{"full", auth.Detector, "flowmon", "transit-a", "97Gbps", 0, codes.OK, "the transit circuits to transit-a are full: 97Gbps arrives, and their capacity is 100Gbps", true},
		{"not full, by a router", auth.Router, "edge1", "transit-a", "40 Gbit/s", 10 * time.Second, codes.OK, "the transit circuits to transit-a are not full: 40Gbps arrives, and their capacity is 100Gbps", true},
		{"nothing, by an operator", auth.Operator, "alice", "transit-a", "0bps", 0, codes.OK, "the transit circuits to transit-a are not full: nothing arrives", true},
		{"no capacity", auth.Detector, "other", "transit-b", "97Gbps", 0, codes.OK, "its document has no capacity", true},
		{"a quarantined detector", auth.Detector, "mad", "transit-a", "97Gbps", 0, codes.OK, "mad is quarantined, so its report was ignored", false},
		{"an unknown upstream", auth.Detector, "x", "transit", "97Gbps", 0, codes.NotFound, `there is no upstream "transit"; known upstreams: transit-a, transit-b`, false},
		{"no unit", auth.Detector, "x", "transit-a", "97", 0, codes.InvalidArgument, `"97" has no unit; write 97bps for bits`, false},
		{"negative", auth.Detector, "x", "transit-a", "-1Gbps", 0, codes.InvalidArgument, "is negative; write a rate such as", false},
		{"packets", auth.Detector, "x", "transit-a", "5Mpps", 0, codes.InvalidArgument, "is a packet rate; write a bit rate such as 97Gbps", false},
		{"bytes for bits", auth.Detector, "x", "transit-a", "97GBps", 0, codes.InvalidArgument, "is more than twice the capacity of transit-a, which is 100Gbps; write the inbound bit rate", false},
		{"nothing at all", auth.Detector, "x", "transit-a", "", 0, codes.InvalidArgument, "rate: ", false},
		{"over an hour", auth.Detector, "x", "transit-a", "97Gbps", time.Hour, codes.InvalidArgument, "over: 1h is not a valid averaging time; write at most 5m, or leave it out", false},
		{"over less than nothing", auth.Detector, "x", "transit-a", "97Gbps", -time.Second, codes.InvalidArgument, "over: ", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			req := &pb.ReportLoadRequest{Upstream: row.upstream, Rate: row.rate}
			if row.over != 0 {
				req.Over = durationpb.New(row.over)
			}
			resp, err := pb.NewUpstreamServiceClient(l.dial("n2", row.role, row.who)).ReportLoad(t.Context(), req)
			if got := resp.GetText() + status.Convert(err).Message(); status.Code(err) != row.code || !strings.Contains(got, row.text) {
				t.Errorf("ReportLoad() = code %v with text %q, want code %v with %q", status.Code(err), got, row.code, row.text)
			}
			known := false
			for _, load := range l.fake.Node("n1").Loads() {
				known = known || load.Source == string(row.role)+"/"+row.who && load.Upstream == row.upstream && load.Over == row.over
			}
			if known != row.known {
				t.Errorf("leader has the report = %v, want %v", known, row.known)
			}
		})
	}
}

// TestListUpstreamsShowsRoutesSessionsAndLoad checks that a follower shows each upstream's routes,
// sessions and load, which it gets from the leader. It adds a caution if the load report has
// expired or there is no leader.
func TestListUpstreamsShowsRoutesSessionsAndLoad(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	// The upstream transit-a has a capacity of 100 Gbit/s and accepts 50 routes. The capacity of
	// transit-b is not configured.
	l.addUpstreams()
	p := netip.MustParsePrefix("203.0.113.9/32")
	if err := l.fake.Put(&policy.PutMitigation{Mitigation: &record.Mitigation{
		ID: 7, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}},
		Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}},
		Action: attack.AskUpstream("transit-a"), Lifetime: time.Hour, Expires: labStart.Add(time.Hour),
	}}); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewUpstreamServiceClient(l.dial("n1", auth.Detector, "flowmon")).ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: "transit-a", Rate: "97Gbps"}); err != nil {
		t.Fatal(err)
	}
	list := func() (a, b *pb.UpstreamStatus) {
		t.Helper()
		r, err := pb.NewUpstreamServiceClient(l.dial("n2", auth.Viewer, "v")).ListUpstreams(t.Context(), &pb.ListUpstreamsRequest{})
		if err != nil || len(r.GetUpstreams()) != 2 || r.GetRead().GetNode() == "" {
			t.Fatalf("ListUpstreams() = %v, %v; want 2 upstreams and read info", r, err)
		}
		return r.GetUpstreams()[0], r.GetUpstreams()[1]
	}
	a, b := list()
	if !a.GetFull() || a.GetBitsPerSecond() != 97e9 || a.GetCapacityBitsPerSecond() != 100e9 || a.GetSource() != "detector/flowmon" || !a.GetReported().AsTime().Equal(labStart) ||
		a.GetEffect() != "full" || a.GetMaxRoutes() != 50 || a.GetRoutes() != 1 || a.GetCaution() != "" {
		t.Errorf("transit-a = %v, want full at 97 of 100 Gbit/s as reported by detector/flowmon, 1 of 50 routes and no caution", a)
	}
	if r := a.GetAsked(); len(r) != 1 || r[0].GetPrefix() != "203.0.113.9/32" || r[0].GetCustomer() != "uni-a" || r[0].GetMitigations()[0] != "M7" ||
		!r[0].GetUntil().AsTime().Equal(labStart.Add(time.Hour)) {
		t.Errorf("routes of transit-a = %v, want 203.0.113.9/32 of uni-a for M7, for 1h", r)
	}
	if s := a.GetSessions(); len(s) != 1 || s[0].GetRouter() != "edge1-transit" || len(s[0].GetNodes()) != 2 {
		t.Errorf("sessions of transit-a = %v, want edge1-transit with 2 nodes", s)
	}
	if b.BitsPerSecond != nil || b.GetFull() || b.GetRoutes() != 0 || !strings.Contains(b.GetCaution(), "no capacity") {
		t.Errorf("transit-b = %v, want no load, no routes and a \"no capacity\" caution", b)
	}

	l.wallOffset.Add(int64(3 * time.Minute))
	if a, _ = list(); a.BitsPerSecond != nil || !strings.Contains(a.GetCaution(), "the load of its transit circuits is not reported") {
		t.Errorf("transit-a 3 minutes later = %v, want no load and a caution that it is not reported", a)
	}
	l.fake.Lead("")
	if a, _ = list(); a.GetRoutes() != 1 || !strings.Contains(a.GetCaution(), "only the leader has it") {
		t.Errorf("transit-a without a leader = %v, want 1 route and the caution \"only the leader has it\"", a)
	}
}

// addEscalatedMitigation adds a mitigation that has escalated from a discard rule to a blackhole at
// transit-a.
func (l *lab) addEscalatedMitigation(id record.MitigationID) {
	l.t.Helper()
	host := []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(id)}), 32)}
	all := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(host[0])}}
	discard, err := flowspec.ParseRule(fmt.Sprintf("dst %s proto udp => discard", host[0]))
	if err == nil {
		err = l.fake.Put(&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: id, Origin: record.FromPolicy, Phase: record.Active, Customer: "uni-a", Targets: host, Cut: record.Cut{Pieces: host},
			Action: attack.AskUpstream("transit-a"), Edges: []string{"edge1-transit"}, Rules: []flowspec.Rule{{Match: all}},
			Created: labStart, Expires: labStart.Add(time.Hour), Lifetime: time.Hour,
			Kept: []record.KeptStep{{Action: attack.Action{Kind: attack.Discard}, Pieces: host, Rules: []flowspec.Rule{discard}}},
		}})
	}
	if err != nil {
		l.t.Fatal(err)
	}
}

// TestListUpstreamsWarnsOfStoppedEscalation checks that a caution names the blackholes that did not
// relieve a transit circuit, but only while the circuit is full.
func TestListUpstreamsWarnsOfStoppedEscalation(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	l.addUpstreams()
	// M7 and M8 have escalated to blackholes at transit-a, whose capacity is 100 Gbit/s.
	l.addEscalatedMitigation(7)
	l.addEscalatedMitigation(8)
	client := pb.NewUpstreamServiceClient(l.dial("n1", auth.Operator, "alice"))
	for _, rate := range []string{"97Gbps", "40Gbps"} {
		if _, err := client.ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: "transit-a", Rate: rate}); err != nil {
			t.Fatal(err)
		}
		r, err := client.ListUpstreams(t.Context(), &pb.ListUpstreamsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.GetUpstreams()[0].GetCaution(); strings.Contains(got, "M7, M8 did not relieve") != (rate == "97Gbps") {
			t.Errorf("caution at %s = %q, want \"M7, M8 did not relieve\" at 97Gbps only", rate, got)
		}
	}
}

// TestMissingLoadDuringIncidentDoesNotAdviseSetup checks that a leader which lacks the load of a
// congested circuit, as after a failover, does not advise configuring its measurement.
func TestMissingLoadDuringIncidentDoesNotAdviseSetup(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	l.addUpstreams()
	s := l.fake.Node("n1").State()
	u, _ := s.Upstream("transit-a")
	// The incident store has seen the circuit full, but the controller has no load report.
	full := incident.CircuitReading{Upstream: u, Load: record.LinkLoad{Upstream: u.Name, Rate: u.Capacity, At: labStart}}
	l.nodes["n1"].attacks.ObserveCircuits(s, []incident.CircuitReading{full}, labStart)
	r, err := pb.NewUpstreamServiceClient(l.dial("n1", auth.Viewer, "v")).ListUpstreams(t.Context(), &pb.ListUpstreamsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	const want = "it was measured earlier in this incident"
	if got := r.GetUpstreams()[0].GetCaution(); !strings.Contains(got, want) || strings.Contains(got, "snmp") {
		t.Errorf("caution = %q, want %q and no advice to configure snmp", got, want)
	}
}
