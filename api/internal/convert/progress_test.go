package convert

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// progressCluster is a state to which a test applies requests at a fixed time.
type progressCluster struct {
	t     *testing.T
	state *policy.State
	now   time.Time
}

func newProgressCluster(t *testing.T, now time.Time) *progressCluster {
	c := &progressCluster{t, policy.NewState(), now}
	c.write(&decide.FinalizeRequest{Level: policy.LevelMax})
	return c
}

func (c *progressCluster) write(r decide.Request) decide.Decision {
	c.t.Helper()
	e := policy.Entry{Index: c.state.Index() + 1, At: c.now, By: "admin/alice", Reason: "test"}
	d := decide.Decide(c.state, r, e)
	next, err := c.state.Apply(e, d.Changes)
	if err != nil || d.Verdict.Kind == record.Refused {
		c.t.Fatalf("%T: %s, %v", r, d.Verdict.Reason.Text, err)
	}
	c.state = next
	return d
}

func (c *progressCluster) apply(docs ...*pb.Document) decide.Decision {
	c.t.Helper()
	documents, violations := DocumentsFromProto(docs)
	r := &decide.ApplyRequest{Documents: documents}
	if violations = append(violations, AddProgress(r, docs)...); len(violations) > 0 {
		c.t.Fatal(violations)
	}
	if _, err := decide.RequestDigest(r); err != nil {
		c.t.Fatal(err)
	}
	return c.write(r)
}

func customerWithMode(mode string) *pb.Document {
	return &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{
		Id: "a", Official: []string{"203.0.113.0/24"}, Detection: &pb.DetectionSettings{Mode: mode},
	}}}
}

// TestExportRebuildsModesAndLinkDates applies an export to an empty cluster a year later, when its
// dates have passed. The same export must then undo no command.
func TestExportRebuildsModesAndLinkDates(t *testing.T) {
	start := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	docs := []*pb.Document{customerWithMode(""), {Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{
		Name: "links-1", Purpose: "link-block", Prefixes: []string{"198.51.100.0/24"},
	}}}}
	old := newProgressCluster(t, start)
	old.apply(docs...)
	if d := ProgressProto(old.state); d != nil {
		t.Errorf("before any command: ProgressProto() = %v, want nil", d)
	}
	pool := []netip.Prefix{netip.MustParsePrefix("203.0.113.64/28")}
	old.write(&decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true})
	old.write(&decide.SetModeRequest{Mode: inventory.DetectionMitigate, Customers: []string{"a"}})
	old.write(&decide.PlanLinksRequest{Plan: links.Plan{Customer: "a", Deadline: links.DayOf(start) + 30, MovesTo: pool}})
	old.write(&decide.PlanLinksRequest{Block: "links-1", Due: links.DayOf(start) + 60})
	old.write(&decide.FilterLinksRequest{Block: "links-1", Filter: links.Counting})
	docs = append(docs, ProgressProto(old.state))

	rebuilt := newProgressCluster(t, start.AddDate(1, 0, 0))
	rebuilt.apply(docs...)
	want := &pb.Progress{
		Name: "default", Mode: "observe", LiveCustomers: []string{"a"},
		LinkPlans: []*pb.LinkPlan{{Customer: "a", Deadline: "2027-02-03", MovesTo: []string{"203.0.113.64/28"}}},
		LinkBlocks: []*pb.LinkBlockProgress{{
			Name: "links-1", Due: "2027-03-05", Filter: "counting", FilterSince: "2027-01-04", FilterPrefixes: []string{"198.51.100.0/24"},
		}},
	}
	if diff := cmp.Diff(want, ProgressProto(rebuilt.state).GetProgress(), protocmp.Transform()); diff != "" {
		t.Errorf("the rebuilt cluster (-want +got):\n%s", diff)
	}
	if d := rebuilt.apply(docs...); len(d.Changes) > 0 || len(d.Plan.Cautions) > 0 {
		t.Errorf("the second apply has the changes %v and cautions %q, want none", d.Changes, d.Plan.Cautions)
	}

	rebuilt.write(&decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true})
	rebuilt.write(&decide.FilterLinksRequest{Block: "links-1", Filter: links.NoFilter})
	d := rebuilt.apply(docs...)
	if cautions := strings.Join(d.Plan.Cautions, " "); len(d.Changes) > 0 || !strings.Contains(cautions, "the detection modes, block links-1") {
		t.Errorf("after commands, the apply has the changes %v and cautions %q, want none and both commands named", d.Changes, cautions)
	}
}

func TestProgressDoesNotReviveModeThatDocumentEnded(t *testing.T) {
	c := newProgressCluster(t, time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC))
	c.apply(customerWithMode(""))
	c.write(&decide.SetModeRequest{Mode: inventory.DetectionMitigate, Customers: []string{"a"}})
	progress := ProgressProto(c.state)
	for range 2 {
		c.apply(customerWithMode("observe"), progress)
		if customer, _ := c.state.Customer("a"); c.state.CustomerMode(customer) != inventory.DetectionObserve {
			t.Fatalf("mode = %q, want the document's observe", c.state.CustomerMode(customer))
		}
	}
}

// TestProgressKeepsObserveModeIfDocumentsCameFirst rebuilds a cluster in two applies.
func TestProgressKeepsObserveModeIfDocumentsCameFirst(t *testing.T) {
	now := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	old, rebuilt := newProgressCluster(t, now), newProgressCluster(t, now)
	old.apply(customerWithMode("mitigate"))
	old.write(&decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true})
	rebuilt.apply(customerWithMode("mitigate"))
	rebuilt.apply(customerWithMode("mitigate"), ProgressProto(old.state))
	if customer, _ := rebuilt.state.Customer("a"); rebuilt.state.CustomerMode(customer) != inventory.DetectionObserve {
		t.Errorf("mode = %q, want the exported observe", rebuilt.state.CustomerMode(customer))
	}
}

func TestProgressDoesNotReviveRemovedLinkPlan(t *testing.T) {
	now := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	c := newProgressCluster(t, now)
	c.apply(customerWithMode(""), &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "b", Official: []string{"192.0.2.0/24"}}}})
	for _, id := range []string{"a", "b"} {
		c.write(&decide.PlanLinksRequest{Plan: links.Plan{Customer: id, Deadline: links.DayOf(now) + 30}})
	}
	progress := ProgressProto(c.state)
	c.write(&decide.PlanLinksRequest{Plan: links.Plan{Customer: "a"}})
	c.apply(progress)
	if plan := c.state.LinkPlan("a"); !plan.Empty() {
		t.Errorf("plan = %+v, want it still removed", plan)
	}
}
