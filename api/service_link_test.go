package api_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	ledger "github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLinkServiceShowsUsagePlansAndFilters records link traffic, a renumbering plan, a block's due
// date and an edge filter, and checks how GetLinkSummary, ListLinks and GetLink on a follower show
// them. It also checks that the summary reports outdated flow data.
func TestLinkServiceShowsUsagePlansAndFilters(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	today := ledger.DayOf(labStart)
	// Customer uni-a has two links. On each of the last 8 days, 198.51.100.0/31 sent 1000 bytes per
	// second (8000 bit/s), and 203.0.113.4/30 sent nothing.
	for d := today - 8; d < today; d++ {
		r := ledger.Report{Day: d, Over: true, Sending: []ledger.Use{{Prefix: netip.MustParsePrefix("198.51.100.0/31"), Bytes: 86400 * 1000, Services: []string{"tcp/443"}}}}
		_, err := l.nodes["n1"].ctrl.Write(t.Context(), controller.Command{By: "member/n1", Reason: "flows", Request: &decide.ReportLinksRequest{Report: r}})
		if err != nil {
			t.Fatal(err)
		}
	}
	links := pb.NewLinkServiceClient(l.dial("n2", auth.Operator, "alice"))
	plan := &pb.LinkPlan{Customer: "uni-a", Owner: "Kim", Deadline: (today + 10).String(), MovesTo: []string{"203.0.113.9"}}
	said, err := links.PlanLinks(t.Context(), &pb.PlanLinksRequest{RequestId: "a", Reason: "called", Plan: plan})
	if err != nil || !strings.Contains(said.GetText(), "moves to 203.0.113.9") {
		t.Fatalf("PlanLinks() = %v, %v; want a text with \"moves to 203.0.113.9\"", said, err)
	}
	if _, err := links.PlanLinks(t.Context(), &pb.PlanLinksRequest{RequestId: "b", Reason: "plan", Block: "links-1", Due: (today + 20).String()}); err != nil {
		t.Fatal(err)
	}
	if _, err := links.FilterLinks(t.Context(), &pb.FilterLinksRequest{RequestId: "c", Reason: "ticket 7", Block: "links-1", Filter: "counting"}); err != nil {
		t.Fatal(err)
	}
	sum, err := links.GetLinkSummary(t.Context(), &pb.GetLinkSummaryRequest{})
	if err != nil {
		t.Fatal(err)
	}
	sum.Read = nil
	list, err := links.ListLinks(t.Context(), &pb.ListLinksRequest{PageSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	next, err := links.ListLinks(t.Context(), &pb.ListLinksRequest{PageToken: list.GetNextPageToken()})
	if err != nil {
		t.Fatal(err)
	}
	one, err := links.GetLink(t.Context(), &pb.GetLinkRequest{Link: "198.51.100.1"})
	if err != nil {
		t.Fatal(err)
	}
	var events []string
	for _, e := range one.GetEvents() {
		events = append(events, e.GetBy()+" "+e.GetText())
	}
	got := []string{protoText(sum), protoText(list.GetLinks()[0]), protoText(next.GetLinks()[0]), protoText(one.GetPlan()), fmt.Sprint(list.GetTotal(), len(next.GetLinks()), len(one.GetDays())), strings.Join(events, "; ")}
	want := []string{
		`links:{agreed:1 clean:1} blocks:{name:"links-1" prefixes:"198.51.100.0/24" due:"` + (today + 20).String() + `" links:{agreed:1} held_back_by:"uni-a" held_back:1 filter:"counting" filter_since:"` +
			today.String() + `"} judged:"` + (today - 1).String() + `"`,
		`prefix:"198.51.100.0/31" customer:"uni-a" customer_name:"University A" pe:"pe1" interface:"xe-0/0/2" block:"links-1" use:LINK_USE_AGREED since:"` + (today - 8).String() +
			`" last_sent:"` + (today - 1).String() + `" bits_per_second:8000 services:"tcp/443" agreed:"` + plan.GetDeadline() + `" owner:"Kim" due:"` + (today + 20).String() + `" since_or_earlier:true`,
		`prefix:"203.0.113.4/30" customer:"uni-a" customer_name:"University A" pe:"pe1" interface:"xe-0/0/1" use:LINK_USE_CLEAN since:"` + (today - 8).String() + `" agreed:"` +
			plan.GetDeadline() + `" clean_days:8 owner:"Kim" since_or_earlier:true`,
		`customer:"uni-a" owner:"Kim" deadline:"` + plan.GetDeadline() + `" moves_to:"203.0.113.9/32"`,
		// These are the total of links, the links on the second page, and the days of history.
		"2 1 8",
		"flows the link is sending traffic: this may have begun earlier; operator/alice the plan was recorded: called; operator/alice block links-1 is due on " + (today + 20).String() + ": plan; operator/alice block links-1 has a counting filter at the edge: ticket 7",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("summary, links, plan, counts and events (-want +got):\n%s", diff)
	}
	// Four days pass without a report. The write carries the new time into the state.
	l.fake.Advance(4 * 24 * time.Hour)
	if err := l.fake.Put(&policy.PutLease{}); err != nil {
		t.Fatal(err)
	}
	if sum, err = links.GetLinkSummary(t.Context(), &pb.GetLinkSummaryRequest{}); sum.GetProblem() != "no flows have been evaluated since "+(today-1).String() {
		t.Errorf("4 days later: problem = %q, %v; want \"no flows have been evaluated since %s\"", sum.GetProblem(), err, (today - 1).String())
	}
}

// TestLinkPrefixIsInUseWhileUnlistedAddressSends checks that an address that still sends traffic is
// listed as keeping its block of link addresses in use, even if it belongs to no link in the
// inventory.
func TestLinkPrefixIsInUseWhileUnlistedAddressSends(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	r := ledger.Report{Day: ledger.DayOf(labStart) - 1, Over: true, Strays: []netip.Prefix{netip.MustParsePrefix("198.51.100.9/32")}}
	if _, err := l.nodes["n1"].ctrl.Write(t.Context(), controller.Command{By: "member/n1", Reason: "flows", Request: &decide.ReportLinksRequest{Report: r}}); err != nil {
		t.Fatal(err)
	}
	sum, err := pb.NewLinkServiceClient(l.dial("n1", auth.Operator, "alice")).GetLinkSummary(t.Context(), &pb.GetLinkSummaryRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"198.51.100.9 (not in any link)"}, sum.GetBlocks()[0].GetHeldBackBy()); diff != "" {
		t.Errorf("held_back_by (-want +got):\n%s", diff)
	}
}

// TestLinkServiceRejectsInvalidRequests checks the errors for malformed input and for unknown
// customers, blocks and links.
func TestLinkServiceRejectsInvalidRequests(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	links := pb.NewLinkServiceClient(l.dial("n1", auth.Operator, "alice"))
	planned := func(p *pb.LinkPlan) error {
		_, err := links.PlanLinks(t.Context(), &pb.PlanLinksRequest{RequestId: "a", Reason: "r", Plan: p})
		return err
	}
	listed := func(r *pb.ListLinksRequest) error {
		_, err := links.ListLinks(t.Context(), r)
		return err
	}
	filtered := func(block, filter string) error {
		_, err := links.FilterLinks(t.Context(), &pb.FilterLinksRequest{RequestId: "a", Reason: "r", Block: block, Filter: filter})
		return err
	}
	_, noLink := links.GetLink(t.Context(), &pb.GetLinkRequest{Link: "203.0.113.9"})
	_, noAddress := links.GetLink(t.Context(), &pb.GetLinkRequest{Link: "pe1"})
	for _, row := range []struct {
		name string
		err  error
		code codes.Code
		why  string
	}{
		{"invalid deadline", planned(&pb.LinkPlan{Customer: "uni-a", Deadline: "soon"}), codes.InvalidArgument, ""},
		{"invalid moves_to", planned(&pb.LinkPlan{Customer: "uni-a", MovesTo: []string{"nat"}}), codes.InvalidArgument, ""},
		{"plan for an unknown customer", planned(&pb.LinkPlan{Customer: "x"}), codes.NotFound, string(reason.UnknownCustomer)},
		{"links of an unknown customer", listed(&pb.ListLinksRequest{Customer: "x"}), codes.NotFound, string(reason.UnknownCustomer)},
		{"links of an unknown block", listed(&pb.ListLinksRequest{Block: "x"}), codes.NotFound, string(reason.UnknownBlock)},
		{"invalid page token", listed(&pb.ListLinksRequest{PageToken: "x"}), codes.InvalidArgument, ""},
		{"empty filter", filtered("links-1", ""), codes.InvalidArgument, ""},
		{"unknown filter", filtered("links-1", "open"), codes.InvalidArgument, ""},
		{"filter for an unknown block", filtered("x", "none"), codes.NotFound, string(reason.UnknownBlock)},
		{"address in no link", noLink, codes.NotFound, apierror.ReasonNotFound},
		{"invalid link address", noAddress, codes.InvalidArgument, ""},
	} {
		if status.Code(row.err) != row.code || apierror.ErrorReason(row.err) != row.why {
			t.Errorf("%s: got code %v with reason %q (error %v), want code %v with reason %q", row.name, status.Code(row.err), apierror.ErrorReason(row.err), row.err, row.code, row.why)
		}
	}
}
