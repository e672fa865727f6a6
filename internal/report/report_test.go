package report

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// sourcesWithInternalNames returns one mitigation whose records name operators, a detector, routers
// and another customer. These names are in upper case.
func sourcesWithInternalNames() []Source {
	at := func(minute int) *timestamppb.Timestamp {
		return timestamppb.New(time.Date(2026, 12, 1, 3, minute, 0, 0, time.UTC))
	}
	return []Source{{
		Customer: "University <script>|A",
		Mitigation: &pb.Mitigation{
			Id: "M17", Customer: "uni-a", Vector: "dns_amplification", Targets: []string{"203.0.113.0/28", "100.64.0.2/32"}, Phase: "over", End: "withdrawn", EndNote: "asked by ZOE",
			Created: at(2), EndedAt: at(30), ApprovedBy: "operator/BOB", Notes: []string{"as SCHOOL does"}, Rules: []string{"dst 203.0.113.0/30 => discard"},
			Exempt: []*pb.Exemption{{Prefix: "203.0.113.4/30", Kind: "link", Name: "uni-a"}, {Prefix: "203.0.113.12/30", Kind: "nested-customer", Name: "SCHOOL"}, {Prefix: "203.0.113.8/31", Kind: "link", Name: "SCHOOL"}},
			History: []*pb.Event{
				{At: at(2), What: "started", By: "detector/FLOWMON", Text: "FLOWMON reports it"},
				{At: at(3), What: "approved", By: "operator/BOB"},
				{At: at(30), What: "ended", By: "operator/ZOE"},
			},
		},
		Evidence: []*pb.RuleOnRouters{{Routers: []*pb.RouterEvidence{
			{Router: "EDGE1", Reported: at(29), Packets: 10, Bytes: 15_000_000, DiscardedPackets: 10, DiscardedBytes: 15_000_000},
			{Router: "EDGE2", Reported: at(29), Packets: 5, Bytes: 5_000_000},
			{Router: "EDGE3"},
			{Router: "EDGE3", Reported: at(29), State: pb.EvidenceState_EVIDENCE_STATE_UNKNOWN},
		}}},
		Audit: []*pb.AuditRecord{{Seq: 4711, At: at(2), By: "detector/FLOWMON", Hash: "c0ffee"}},
	}}
}

// TestCustomerReportHidesInternalNames checks that the operator's report has all names, audit
// records and prefixes, while a customer's report has only that customer's own data. Names must be
// escaped in HTML and Markdown.
func TestCustomerReportHidesInternalNames(t *testing.T) {
	t.Parallel()
	made := time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC)
	names := []string{"ZOE", "BOB", "SCHOOL", "FLOWMON", "EDGE1", "EDGE2", "4711", "c0ffee", "100.64.0.2", "203.0.113.8/31"}
	own := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	for _, version := range []struct {
		name  string
		made  *Report
		has   []string
		lacks []string
	}{
		{"the operator's", New("backbone", made, sourcesWithInternalNames()), append([]string{"M17", "2026-12-01", "203.0.113.4/30"}, names...), []string{"EDGE3"}},
		{"the customer's", ForCustomer("backbone", Customer{ID: "uni-a", Name: "University <script>|A", Official: own}, made, sourcesWithInternalNames()), []string{"M17", "203.0.113.4/30 (your link)", "The mitigation ended", "15"}, names},
		{"another customer's", ForCustomer("backbone", Customer{ID: "uni-b", Name: "University B", Official: own}, made, sourcesWithInternalNames()), []string{"University B"}, append([]string{"M17", "203.0.113"}, names...)},
	} {
		for _, f := range []Format{HTML, Markdown, JSON} {
			t.Run(version.name+" as "+string(f), func(t *testing.T) {
				t.Parallel()
				var b strings.Builder
				if err := version.made.Write(&b, f); err != nil {
					t.Fatal(err)
				}
				got := b.String()
				for _, text := range version.has {
					if !strings.Contains(got, text) {
						t.Errorf("report lacks %q:\n%s", text, got)
					}
				}
				for _, text := range version.lacks {
					if strings.Contains(got, text) {
						t.Errorf("report contains %q, want it omitted:\n%s", text, got)
					}
				}
				if f != JSON && strings.Contains(got, "<script>") {
					t.Errorf("report contains \"<script>\", want it escaped:\n%s", got)
				}
				if f == JSON && !json.Valid([]byte(got)) {
					t.Errorf("report is not valid JSON:\n%s", got)
				}
			})
		}
	}
}

// TestCustomerReportNamesUpstreamProvider checks that a customer's report names the providers that
// discard its traffic and, for a full blackhole, states that nothing reaches the targets.
func TestCustomerReportNamesUpstreamProvider(t *testing.T) {
	t.Parallel()
	m := &pb.Mitigation{
		Customer: "uni-a", Phase: "active", Action: &pb.Action{Upstream: "transit-a,transit-b/ntp"},
		Rules: []string{"dst 203.0.113.9/32 => upstream transit-a"}, Offline: []string{"203.0.113.9/32"},
	}
	r := ForCustomer("backbone", Customer{ID: "uni-a"}, time.Time{}, []Source{{Mitigation: m}})
	for _, f := range []Format{HTML, Markdown} {
		checkInOrder(t, r, f, "blackhole at transit-a, and discard at transit-b/ntp, so nothing reaches the targets")
	}
}

// TestUnapprovedMitigationIsNotReportedAsApplied checks that a customer's report shows no action
// and no timeline for a rejected or pending mitigation, unlike for an approved one.
func TestUnapprovedMitigationIsNotReportedAsApplied(t *testing.T) {
	t.Parallel()
	at := timestamppb.New(time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC))
	event := func(what string) *pb.Event { return &pb.Event{At: at, What: what} }
	for _, row := range []struct {
		name string
		m    *pb.Mitigation
		done string
		told []string
	}{
		{"rejected", &pb.Mitigation{Phase: "over", End: "rejected", EndedAt: at, History: []*pb.Event{event("asked"), event("rejected"), event("ended")}}, "nothing", nil},
		{"awaits approval", &pb.Mitigation{Phase: "pending", History: []*pb.Event{event("asked")}}, "nothing", nil},
		{"approved", &pb.Mitigation{Phase: "active", History: []*pb.Event{event("asked"), event("approved"), event("escalated"), event("approved")}}, "discard", []string{
			"We started to mitigate the attack", "The attack continued, and we escalated",
		}},
	} {
		row.m.Customer, row.m.Policy, row.m.Rules = "uni-a", "floods", []string{"dst 203.0.113.0/30 => discard"}
		row.m.Action = &pb.Action{Discard: true}
		got := ForCustomer("backbone", Customer{ID: "uni-a"}, at.AsTime(), []Source{{Mitigation: row.m}}).Mitigations[0]
		var told []string
		for _, e := range got.Timeline {
			told = append(told, e.What)
		}
		if got.Done != row.done || !slices.Equal(told, row.told) {
			t.Errorf("%s: got Done %q and timeline %q, want %q and %q", row.name, got.Done, told, row.done, row.told)
		}
	}
}
