package api_test

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// protectedBlockDocs returns a ProtectedBlock document for the given comma-separated prefixes.
func protectedBlockDocs(t *testing.T, link string) []*pb.Document {
	t.Helper()
	docs, err := manifest.Parse("more.yaml", []byte("kind: ProtectedBlock\nname: late\npurpose: infrastructure\nprefixes: ["+link+"]\n"))
	if err != nil {
		t.Fatal(err)
	}
	return manifest.Protos(docs)
}

// TestNewlyProtectedAddressWarnsOfNodeWithStaleRules checks that Apply, Plan and Lookup name a node
// that may still announce rules for a newly protected address, until that node's speaker reports
// that it has caught up.
func TestNewlyProtectedAddressWarnsOfNodeWithStaleRules(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, detail string
		fail         func(*lab)
	}{
		{"the controller is dead", "does not answer", func(l *lab) { l.nodes["n3"].stop() }},
		{"it does not apply the log", "has not applied", func(l *lab) { l.nodes["n3"].ctrl.Applied.Store(l.fake.State()) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			l := newLabWithStatusTimeout(t, 2*time.Second, "n1", "n2", "n3")
			l.loadSample()
			startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.77")
			tt.fail(l)
			client := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
			// The function check expects a warning that n3 may still announce rules to both
			// routers.
			check := func(what string, got []*pb.Carrier, err error) {
				t.Helper()
				if err != nil {
					t.Fatalf("%s: %v", what, err)
				}
				if len(got) != 1 || got[0].GetNode() != "n3" || !slices.Equal(got[0].GetRouters(), []string{"edge1", "edge2"}) ||
					!strings.HasPrefix(got[0].GetDetail(), tt.detail) || got[0].GetUntil() == nil {
					t.Errorf("%s: still_carried = %v, want n3 with edge1, edge2, a deadline and the detail %q", what, got, tt.detail)
				}
			}
			applied, err := client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "a", Reason: "a link", Documents: protectedBlockDocs(t, "203.0.113.77/32")})
			check("apply", applied.GetStillCarried(), err)
			startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.78")
			planned, err := client.Plan(t.Context(), &pb.PlanRequest{Documents: protectedBlockDocs(t, "203.0.113.76/30")})
			check("plan", planned.GetStillCarried(), err)
			found, err := client.Lookup(t.Context(), &pb.LookupRequest{Address: "203.0.113.77"})
			check("lookup", found.GetStillCarried(), err)
			if !strings.Contains(found.GetText(), "may still be announced by n3") {
				t.Errorf("Lookup() text = %q, want it to contain \"may still be announced by n3\"", found.GetText())
			}

			// The speaker of n3 fetches the desired routes, and then reports the revision that it
			// has reached.
			member := pb.NewMemberServiceClient(l.dial("n1", auth.Member, "n3"))
			answer, err := member.WantedRoutes(t.Context(), &pb.WantedRoutesRequest{Revision: 1, WithRoutes: true})
			if err != nil || answer.GetRevision() != uint64(l.fake.State().Index()) || len(answer.GetRoutes()) != 1 {
				t.Errorf("WantedRoutes() = %v, %v; want the current revision and the one route of 203.0.113.78", answer, err)
			}
			if _, err := member.WantedRoutes(t.Context(), &pb.WantedRoutesRequest{Revision: answer.GetRevision() + 1}); err != nil {
				t.Fatal(err)
			}
			if found, err = client.Lookup(t.Context(), &pb.LookupRequest{Address: "203.0.113.77"}); err != nil || len(found.GetStillCarried()) != 0 {
				t.Errorf("Lookup() after the speaker caught up = %v, %v; want no still_carried", found, err)
			}
			applied, err = client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "b", Reason: "a link", Documents: protectedBlockDocs(t, "203.0.113.76/30")})
			if err != nil || len(applied.GetPlan().GetEnded()) != 1 || len(applied.GetStillCarried()) != 0 {
				t.Errorf("Apply() after the speaker caught up = %v, %v; want 1 ended mitigation and no still_carried", applied, err)
			}
		})
	}
}

// TestSpeakerOfRemovedNodeGetsNoRoutes checks that the speaker of a removed node learns of the
// removal, but gets no routes and cannot call other methods. Status and ListRules list the node
// until it has withdrawn all its routes.
func TestSpeakerOfRemovedNodeGetsNoRoutes(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	root := l.dial("n1", auth.Admin, "root")
	cluster, rules := pb.NewClusterServiceClient(root), pb.NewRuleServiceClient(root)
	l.nodes["n3"].ctrl.Joining.Store(true)
	if _, err := cluster.Join(t.Context(), &pb.JoinRequest{RequestId: "j", Reason: "a new machine", Name: "n3", ApiAddress: l.nodes["n3"].addr}); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Remove(t.Context(), &pb.RemoveRequest{RequestId: "r", Reason: "its machine is sold", Name: "n3"}); err != nil {
		t.Fatal(err)
	}
	// The function shown checks how many nodes Status and ListRules list as still announcing rules.
	shown := func(want int) {
		t.Helper()
		st, err := cluster.Status(t.Context(), &pb.StatusRequest{})
		if err != nil || len(st.GetStillCarried()) != want {
			t.Errorf("Status() still_carried = %v, %v; want %d entries", st.GetStillCarried(), err, want)
		}
		list, err := rules.ListRules(t.Context(), &pb.ListRulesRequest{})
		if err != nil || len(list.GetStillCarried()) != want {
			t.Errorf("ListRules() still_carried = %v, %v; want %d entries", list.GetStillCarried(), err, want)
		}
	}
	shown(1)
	conn := l.dial("n1", auth.Member, "n3")
	member := pb.NewMemberServiceClient(conn)
	// The speaker learns of the removal while it still announces two routes.
	answer, err := member.WantedRoutes(t.Context(), &pb.WantedRoutesRequest{Revision: 1, WithRoutes: true, Announced: 2})
	if err != nil || !answer.GetRemoved() || len(answer.GetRoutes()) != 0 {
		t.Errorf("WantedRoutes() = %v, %v; want removed and no routes", answer, err)
	}
	shown(1)
	// The speaker reports that it has caught up and announces no routes.
	if _, err := member.WantedRoutes(t.Context(), &pb.WantedRoutesRequest{Revision: answer.GetRevision()}); err != nil {
		t.Fatal(err)
	}
	shown(0)
	if _, err := member.LocalStatus(t.Context(), &pb.LocalStatusRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("LocalStatus() as a removed member: error = %v, want Unauthenticated", err)
	}
}

// TestSpeakerReceivesRulesAndTheirExcludedRouters checks that a speaker gets each rule as
// parseable text with its remaining lifetime, and with the routers from which it is withheld.
func TestSpeakerReceivesRulesAndTheirExcludedRouters(t *testing.T) {
	// During a canary trial, only edge1 gets the rule.
	for _, tt := range []struct {
		name               string
		canary, quarantine bool
		wantWithheld       []string
	}{
		{name: "nothing is withheld"},
		{name: "canary trial", canary: true, wantWithheld: []string{"edge2: canary"}},
		{name: "quarantined at a router", quarantine: true, wantWithheld: []string{"edge1: quarantined"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := newLab(t, "n1", "n2")
			l.loadSample()
			order := canaryStartRequest("s1", "203.0.113.77", !tt.canary)
			if _, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice")).Start(t.Context(), order); err != nil {
				t.Fatal(err)
			}
			member := pb.NewMemberServiceClient(l.dial("n1", auth.Member, "n2"))
			for k := range l.fake.State().Routes() {
				if !tt.quarantine {
					break
				}
				said := &pb.ConvictRuleRequest{Router: "edge1", Key: hex.EncodeToString([]byte(k)), Said: "code 3(update message error)"}
				if _, err := member.ConvictRule(t.Context(), said); err != nil {
					t.Fatal(err)
				}
			}
			answer, err := member.WantedRoutes(t.Context(), &pb.WantedRoutesRequest{Revision: 1, WithRoutes: true, WithRules: true, WithWithheld: true})
			if err != nil || len(answer.GetRoutes()) != 1 {
				t.Fatalf("WantedRoutes() = %v, %v; want 1 route", answer, err)
			}
			got := answer.GetRoutes()[0]
			var off []string
			for _, k := range got.GetWithheld() {
				off = append(off, k.GetRouter()+": "+k.GetCode())
			}
			if !slices.Equal(off, tt.wantWithheld) {
				t.Errorf("routers from which the rule is withheld = %q, want %q", off, tt.wantWithheld)
			}
			want, ok := l.fake.State().Route(flowspec.Key(got.GetKey()))
			if !ok {
				t.Fatalf("route = %v, want a key that exists in the state", got)
			}
			rule, err := flowspec.ParseRule(got.GetRule())
			if err != nil || !rule.Equal(want.Rule) || got.GetMed() == 0 || len(got.GetGroups()) == 0 || got.GetRemaining().AsDuration() != 10*time.Minute {
				t.Errorf("route = %v, parse error %v; want rule %s with a MED, groups and 10 minutes remaining", got, err, want.Rule)
			}
		})
	}
}
