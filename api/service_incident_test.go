package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// incidentLab returns a lab with two incidents, and their IDs by customer. The incident of uni-a
// has two vectors on one host, and that of lab-b has one. Only the leader n1 knows them.
func incidentLab(t *testing.T, followers ...string) (*lab, map[string]string) {
	l := newLab(t, append([]string{"n1"}, followers...)...)
	l.loadSample()
	var signals []*pb.Signal
	for i, one := range [][2]string{{"203.0.113.50", "dns_amplification"}, {"203.0.113.50", "gre_flood"}, {"203.0.113.130", "gre_flood"}} {
		signals = append(signals, &pb.Signal{
			AttackId: fmt.Sprint(i), Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: one[:1], Vector: one[1],
			BitsPerSecond: float64(1+i) * 1e9,
		})
	}
	detector := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	if _, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: signals}); err != nil {
		t.Fatal(err)
	}
	l.nodes["n1"].attacks.Tick(l.fake.State(), true, labStart)

	ids := map[string]string{}
	client := pb.NewIncidentServiceClient(l.dial("n1", auth.Viewer, "v"))
	req := &pb.ListIncidentsRequest{Limit: 1}
	for range 2 {
		page, err := client.ListIncidents(t.Context(), req)
		if err != nil || len(page.GetIncidents()) != 1 {
			t.Fatalf("ListIncidents(limit 1) = %v, %v; want 1 incident", page, err)
		}
		ids[page.GetIncidents()[0].GetCustomer()] = page.GetIncidents()[0].GetId()
		req.PageToken = page.GetNextPageToken()
	}
	if len(ids) != 2 || req.GetPageToken() != "" {
		t.Fatalf("after two pages: incidents %v, next token %q; want 2 customers and no token", ids, req.GetPageToken())
	}
	return l, ids
}

// TestGetAttackByMitigation checks that GetAttack, given a mitigation ID, returns that mitigation's
// attack and the incident that contains it.
func TestGetAttackByMitigation(t *testing.T) {
	// The incident of uni-a consists of DNS amplification at 1 Gbit/s, which M1 mitigates, and a
	// GRE flood at 2 Gbit/s.
	l, ids := incidentLab(t)
	r, err := pb.NewTrafficServiceClient(l.dial("n1", auth.Viewer, "v")).GetAttack(t.Context(), &pb.GetAttackRequest{Mitigation: "M1"})
	a := r.GetSummary().GetAttack()
	if a.GetVector() != "dns_amplification" || a.GetPeakBitsPerSecond() != 1e9 || a.GetIncident() != ids["uni-a"] || r.GetIncident().GetPeakBitsPerSecond() != 3e9 {
		t.Errorf("GetAttack(M1) = %v, %v; want dns_amplification with peak 1e9 in incident %s with peak 3e9", r, err, ids["uni-a"])
	}
}

// TestFollowerGetsNewIncidentFromLeader checks that a follower returns an ongoing incident of which
// it has not heard yet, but not to another customer.
func TestFollowerGetsNewIncidentFromLeader(t *testing.T) {
	l, ids := incidentLab(t, "n2")
	tests := []struct {
		role auth.Role
		name string
		id   string
		want codes.Code
	}{
		{auth.Viewer, "v", ids["uni-a"], codes.OK},
		{auth.Viewer, "v", "I20200101-000000-00000000", codes.NotFound},
		{auth.Customer, "uni-a/bob", ids["uni-a"], codes.OK},
		{auth.Customer, "uni-a/bob", ids["lab-b"], codes.NotFound},
	}
	for _, tt := range tests {
		client := pb.NewIncidentServiceClient(l.dial("n2", tt.role, tt.name))
		got, err := client.GetIncident(t.Context(), &pb.GetIncidentRequest{Id: tt.id})
		if status.Code(err) != tt.want || err == nil && got.GetIncident().GetId() != tt.id {
			t.Errorf("GetIncident(%s) as %s = %v, %v; want code %v", tt.id, tt.name, got, err, tt.want)
		}
		if tt.role == auth.Customer && strings.Contains(got.String(), "fnm") {
			t.Errorf("GetIncident(%s) as a customer names the detector: %v", tt.id, got)
		}
	}
}

// TestFollowerMarksNewIncidentOnLeader checks that a follower passes on the mark for an ongoing
// incident of which it has not heard yet, in the operator's name.
func TestFollowerMarksNewIncidentOnLeader(t *testing.T) {
	t.Parallel()
	l, ids := incidentLab(t, "n2")
	follower := pb.NewIncidentServiceClient(l.dial("n2", auth.Operator, "alice"))
	for id, want := range map[string]codes.Code{ids["uni-a"]: codes.OK, "I20200101-000000-00000000": codes.NotFound} {
		_, err := follower.MarkIncident(t.Context(), &pb.MarkIncidentRequest{Id: id, NotAnAttack: true, Reason: "a survey"})
		if status.Code(err) != want {
			t.Errorf("MarkIncident(%s) error = %v, want %v", id, err, want)
		}
	}
	leader := pb.NewIncidentServiceClient(l.dial("n1", auth.Viewer, "v"))
	got, err := leader.GetIncident(t.Context(), &pb.GetIncidentRequest{Id: ids["uni-a"]})
	if mark := got.GetIncident().GetMark(); !mark.GetNotAnAttack() || mark.GetBy() != "operator/alice" {
		t.Errorf("the leader's mark = %v, %v; want not_an_attack by operator/alice", mark, err)
	}
}

// TestMarkIncidentValidatesInputAndReplacesEarlierMark checks that MarkIncident rejects an invalid
// reason or incident ID, and that a second mark replaces the first even if the clock has not
// advanced.
func TestMarkIncidentValidatesInputAndReplacesEarlierMark(t *testing.T) {
	l, ids := incidentLab(t)
	client := pb.NewIncidentServiceClient(l.dial("n1", auth.Operator, "alice"))
	// The requests have no reason, a reason with a control character, a mitigation's ID and an
	// unknown incident ID.
	for req, want := range map[*pb.MarkIncidentRequest]codes.Code{
		{Id: ids["uni-a"]}:                             codes.InvalidArgument,
		{Id: ids["uni-a"], Reason: "a\x1b[2J"}:         codes.InvalidArgument,
		{Id: "M1", Reason: "a"}:                        codes.InvalidArgument,
		{Id: "I20200101-000000-00000000", Reason: "a"}: codes.NotFound,
	} {
		if _, err := client.MarkIncident(t.Context(), req); status.Code(err) != want {
			t.Errorf("MarkIncident(%v) error = %v, want %v", req, err, want)
		}
	}
	for _, marked := range []bool{true, false} {
		// The clock does not advance between the two marks.
		r, err := client.MarkIncident(t.Context(), &pb.MarkIncidentRequest{Id: ids["uni-a"], NotAnAttack: marked, Reason: "a survey"})
		if err != nil || !slices.Equal(r.GetAnnounced(), []string{"M1"}) {
			t.Fatalf("MarkIncident(NotAnAttack: %t) = %v, %v; want announced = [M1]", marked, r, err)
		}
		got, err := client.GetIncident(t.Context(), &pb.GetIncidentRequest{Id: ids["uni-a"]})
		if mark := got.GetIncident().GetMark(); mark.GetNotAnAttack() != marked || mark.GetBy() != "operator/alice" {
			t.Errorf("mark = %v, %v; want not_an_attack = %v by operator/alice", mark, err, marked)
		}
	}
}

// TestCustomerSeesOnlyOwnIncidents checks that a customer can list and get only its own incidents,
// and that they name neither the detector nor the policy.
func TestCustomerSeesOnlyOwnIncidents(t *testing.T) {
	l, ids := incidentLab(t)
	client := pb.NewIncidentServiceClient(l.dial("n1", auth.Customer, "uni-a/bob"))
	if _, err := client.GetIncident(t.Context(), &pb.GetIncidentRequest{Id: ids["lab-b"]}); status.Code(err) != codes.NotFound {
		t.Errorf("GetIncident(another customer's) error = %v, want NotFound", err)
	}
	list, err := client.ListIncidents(t.Context(), &pb.ListIncidentsRequest{})
	if err != nil || len(list.GetIncidents()) != 1 {
		t.Errorf("ListIncidents() = %v, %v; want 1 incident", list, err)
	}
	own, err := client.GetIncident(t.Context(), &pb.GetIncidentRequest{Id: ids["uni-a"]})
	if err != nil || len(own.GetIncident().GetTimeline()) == 0 {
		t.Fatalf("GetIncident(own) = %v, %v; want a timeline", own, err)
	}
	for _, secret := range []string{"fnm", "policy", ids["lab-b"]} {
		if strings.Contains(own.String(), secret) {
			t.Errorf("customer's incident contains %q, want it hidden: %v", secret, own)
		}
	}
}

// TestListAttacksOmitsAttacksThatBeginAfterPeriod checks that ListAttacks returns recorded attacks
// only if they began before the end of the requested period.
func TestListAttacksOmitsAttacksThatBeginAfterPeriod(t *testing.T) {
	// The lab has three attacks, which all begin at labStart.
	l, _ := incidentLab(t)
	client := pb.NewTrafficServiceClient(l.dial("n1", auth.Viewer, "v"))
	for end, want := range map[time.Duration]int{-time.Minute: 0, time.Minute: 3} {
		req := &pb.ListAttacksRequest{Since: timestamppb.New(labStart.Add(-time.Hour)), Until: timestamppb.New(labStart.Add(end))}
		list, err := client.ListAttacks(t.Context(), req)
		if err != nil || len(list.GetRecorded()) != want {
			t.Errorf("ListAttacks(until start + %s) = %v, %v; want %d recorded attacks", end, list.GetRecorded(), err, want)
		}
	}
}

// TestListIncidentsRejectsUnknownCustomer checks that ListIncidents returns NotFound for an unknown
// customer, but accepts a deleted customer that still has incidents.
func TestListIncidentsRejectsUnknownCustomer(t *testing.T) {
	l, _ := incidentLab(t)
	deleted := &pb.Incident{Id: "I20200101-000000-00000000", Customer: "deleted", Ended: timestamppb.New(labStart)}
	l.nodes["n1"].attacks.MergeSavedEntry(incident.NewHistoryEntry(deleted), labStart)
	l.nodes["n1"].attacks.Tick(l.fake.State(), true, labStart)
	client := pb.NewIncidentServiceClient(l.dial("n1", auth.Viewer, "v"))
	for customer, want := range map[string]codes.Code{"uni-a": codes.OK, "deleted": codes.OK, "uni-x": codes.NotFound} {
		if _, err := client.ListIncidents(t.Context(), &pb.ListIncidentsRequest{Customer: customer}); status.Code(err) != want {
			t.Errorf("ListIncidents(%s) error = %v, want %v", customer, err, want)
		}
	}
}

// TestMarksAreAudited checks that setting and removing a mark on a follower each leave an audit
// record with the operator and the reason, which the incident's ID finds.
func TestMarksAreAudited(t *testing.T) {
	t.Parallel()
	l, ids := incidentLab(t, "n2")
	if err := l.fake.Put(&policy.BeginAudit{}); err != nil {
		t.Fatal(err)
	}
	follower := pb.NewIncidentServiceClient(l.dial("n2", auth.Operator, "alice"))
	for _, marked := range []bool{true, false} {
		if _, err := follower.MarkIncident(t.Context(), &pb.MarkIncidentRequest{Id: ids["uni-a"], NotAnAttack: marked, Reason: "a survey"}); err != nil {
			t.Fatal(err)
		}
	}
	object := "Incident/" + ids["uni-a"]
	list, err := pb.NewAuditServiceClient(l.dial("n1", auth.Viewer, "v")).List(t.Context(), &pb.AuditServiceListRequest{Object: object})
	var got []string
	for _, r := range list.GetRecords() {
		got = append(got, fmt.Sprint(r.GetBy(), ", ", r.GetReason(), ", ", r.GetDifferences()))
	}
	want := []string{
		"operator/alice, a survey, [" + object + ": marked as not an attack]",
		"operator/alice, a survey, [" + object + ": counts as an attack again]",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("audit records of %s = %q, %v; want %q", object, got, err, want)
	}
}

// TestAttackListsTheRevisionOfItsRules checks that the actions of an attack include a revision.
func TestAttackListsTheRevisionOfItsRules(t *testing.T) {
	l, _ := incidentLab(t)
	stored, _ := l.fake.State().Mitigation(1)
	m := *stored
	m.History = append(slices.Clone(m.History), record.Event{At: labStart, What: record.EventRevised})
	if err := l.fake.Put(&policy.PutMitigation{Mitigation: &m}); err != nil {
		t.Fatal(err)
	}
	r, err := pb.NewTrafficServiceClient(l.dial("n1", auth.Viewer, "v")).GetAttack(t.Context(), &pb.GetAttackRequest{Mitigation: "M1"})
	actions := r.GetSummary().GetActions()
	if !slices.ContainsFunc(actions, func(a *pb.AttackAction) bool { return a.GetWhat() == "revised" }) {
		t.Errorf("GetAttack(M1) has the actions %v and error %v, want a revision", actions, err)
	}
}
