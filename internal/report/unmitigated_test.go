package report

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeTrafficClient serves recorded attacks, each of which has a different target.
type fakeTrafficClient struct {
	pb.TrafficServiceClient
	all []*pb.AttackSummary
}

func (r fakeTrafficClient) ListAttacks(context.Context, *pb.ListAttacksRequest, ...grpc.CallOption) (*pb.ListAttacksResponse, error) {
	return &pb.ListAttacksResponse{Recorded: r.all}, nil
}

func (r fakeTrafficClient) GetAttack(_ context.Context, req *pb.GetAttackRequest, _ ...grpc.CallOption) (*pb.GetAttackResponse, error) {
	for _, s := range r.all {
		if s.GetAttack().GetTargets()[0] == req.GetTarget() {
			return &pb.GetAttackResponse{Summary: s}, nil
		}
	}
	return nil, nil
}

// TestUnmitigatedAttacksAreFilteredAndRedacted checks that addUnmitigated omits attacks that were
// mitigated, are already listed as link attacks, or fall under an exception. A customer's report
// must not show the policy, the routers or the signatures of the remaining attack.
func TestUnmitigatedAttacksAreFilteredAndRedacted(t *testing.T) {
	const hostile = "<script>x</script>"
	now := timestamppb.Now()
	observed := &pb.AttackSummary{
		Attack: &pb.Attack{
			Customer: "uni", CustomerName: hostile, Targets: []string{"203.0.113.9/32"}, FirstReported: now, PeakBitsPerSecond: 2e9,
			Why: "policy secret observes", Signatures: []string{"proto udp sport 123"},
		},
		Ended: now,
		Composition: []*pb.Breakdown{
			{Dimension: "source", Parts: []*pb.TrafficPart{{Value: "198.18.0.7", Share: 1}}},
			{Dimension: "router", Parts: []*pb.TrafficPart{{Value: "edge1", Share: 1}}},
		},
	}
	api := API{Traffic: fakeTrafficClient{all: []*pb.AttackSummary{
		{Attack: &pb.Attack{Customer: "uni", Targets: []string{"203.0.113.1/32"}, Mitigations: []string{"M1"}}},
		{Attack: &pb.Attack{Customer: "uni", Targets: []string{"203.0.113.2/32"}, Link: "203.0.113.2/31"}},
		{Attack: &pb.Attack{Customer: "uni", Targets: []string{"203.0.113.3/32"}, WhyCode: "excepted"}},
		observed,
	}}}
	uni := Customer{ID: "uni", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	for _, customer := range []string{"", "uni"} {
		collected := &Report{LinkAttacks: []LinkAttack{{Link: "203.0.113.2/31", Began: time.Unix(0, 0)}}}
		err := api.addUnmitigated(t.Context(), collected, Query{Customer: customer}, uni, 0)
		got := collected.Unmitigated
		if err != nil || len(got) != 1 || *got[0].Peak != 2e9 || got[0].Ended == nil {
			t.Fatalf("addUnmitigated(customer %q) = %+v, %v; want one ended attack with a peak of 2 Gbit/s", customer, got, err)
		}
		r := &Report{Made: time.Now(), Customer: customer, Unmitigated: got}
		for _, f := range []Format{HTML, Markdown, JSON, CSV} {
			var b strings.Builder
			if err := r.Write(&b, f); err != nil {
				t.Fatal(err)
			}
			for word, want := range map[string]bool{
				"203.0.113.9": true,
				"198.18.0.7":  f != CSV,
				"secret":      customer == "",
				"edge1":       customer == "" && f != CSV,
				"sport 123":   customer == "" && f != CSV,
				hostile:       f == JSON || f == CSV,
			} {
				if strings.Contains(b.String(), word) != want {
					t.Errorf("%s report for customer %q contains %q = %t, want %t:\n%s", f, customer, word, !want, want, &b)
				}
			}
		}
	}
}

// truncatingTrafficClient reports that its list of attacks is incomplete, and records the last
// request.
type truncatingTrafficClient struct {
	pb.TrafficServiceClient
	request *pb.ListAttacksRequest
}

func (c *truncatingTrafficClient) ListAttacks(_ context.Context, req *pb.ListAttacksRequest, _ ...grpc.CallOption) (*pb.ListAttacksResponse, error) {
	c.request = req
	return &pb.ListAttacksResponse{Missing: []string{"only the latest are listed"}}, nil
}

// TestUnmitigatedAttacksQueryUsesEndOfPeriod checks that addUnmitigated passes the end of the
// period to the node, and adds the node's note about an incomplete list to the overview.
func TestUnmitigatedAttacksQueryUsesEndOfPeriod(t *testing.T) {
	n := &truncatingTrafficClient{}
	r := &Report{Overview: &Overview{}}
	until := november(31, 0).AsTime()
	err := API{Traffic: n}.addUnmitigated(t.Context(), r, Query{Until: until}, Customer{}, 0)
	if err != nil || !n.request.GetUntil().AsTime().Equal(until) || len(r.Overview.Missing) != 1 {
		t.Errorf("got request %v, Missing %q and error %v; want Until %v, one note and no error", n.request, r.Overview.Missing, err, until)
	}
}
