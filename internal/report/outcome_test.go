package report

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// sampleCustomerReport returns a customer's report with two mitigations and an attack on a link. M1
// has traffic statistics, and a rate limit that is split over two rules. M2 is the customer's own
// rule, and has no statistics.
func sampleCustomerReport() *Report {
	at := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	r := ForCustomer("backbone", Customer{ID: "uni-a"}, at, []Source{{
		Customer: "=HYPERLINK(\"x\"),\nA",
		Mitigation: &pb.Mitigation{
			Id: "M1", Customer: "uni-a", Policy: "reflected", Vector: "dns_amplification", Phase: "active", Created: timestamppb.New(at),
			Pieces: []string{"203.0.113.0/25"}, Action: &pb.Action{Rate: "800Mbps"}, Matches: []string{"proto udp sport 53"},
			Rules: []string{"dst 203.0.113.0/25 proto udp sport 53 => rate 403.1496Mbps", "dst 203.0.113.128/26 proto udp sport 53 => rate 396.8504Mbps"},
		},
		Traffic: &pb.GetTrafficResponse{Effect: &pb.Effect{MatchedShare: new(0.995)}, Summary: &pb.TrafficSummary{
			PeakBitsPerSecond: new(42e9), PassedShare: new(0.07), Estimated: true, LegitimateLostShare: new(0.004), Service: "udp/53 replies",
			ServiceLostShare: new(0.98), Leaked: durationpb.New(time.Minute),
		}},
	}, {
		Mitigation: &pb.Mitigation{
			Id: "M2", Customer: "uni-a", By: "customer/uni-a", Phase: "active", Created: timestamppb.New(at), Expires: timestamppb.New(at.AddDate(1, 0, 0)),
			Pieces: []string{"203.0.113.9/32"}, Action: &pb.Action{Discard: true}, Rules: []string{"dst 203.0.113.9/32 => discard"},
			Offline: []string{"203.0.113.9/32"}, OnRequest: true,
			History: []*pb.Event{{At: timestamppb.New(at), What: "started"}},
		},
	}})
	r.LinkAttacks = []LinkAttack{{Customer: "uni-a", Link: "203.0.113.252/31", Vector: "udp flood", Began: at}}
	return r
}

func render(t *testing.T, r *Report, f Format) string {
	t.Helper()
	var b strings.Builder
	if err := r.Write(&b, f); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// TestOutcomeUsesLifetimeMatchedShare checks that a mitigation's outcome uses the matched share of
// its whole lifetime (40%) instead of the latest estimate (100%).
func TestOutcomeUsesLifetimeMatchedShare(t *testing.T) {
	traffic := &pb.GetTrafficResponse{Effect: &pb.Effect{MatchedShare: new(1.0)}, Summary: &pb.TrafficSummary{MatchedShare: new(0.4)}}
	if got := percentText(outcomeOf(Source{Traffic: traffic}, nil).Matched); got != "40 %" {
		t.Errorf("matched share = %q, want \"40 %%\" from the summary instead of the latest effect", got)
	}
}

// TestReportBeginsWithSummarySentences checks the sentences of Report.Summary, and that the HTML
// and Markdown reports begin with them. The reports must show the total rate limit instead of each
// rule's share, and must not show a small or unknown share as 0 %.
func TestReportBeginsWithSummarySentences(t *testing.T) {
	t.Parallel()
	want := []string{
		"2 mitigations, 2 still active.",
		"All traffic to the targets was discarded: M2.",
		"1 attack on link addresses, which are never mitigated automatically.",
		"Highest loss of legitimate traffic, by M1: under 1 %; 98 % of udp/53 replies (estimate).",
		"Too much attack traffic passed the rules at times (estimate): M1.",
		"Highest peak: 42Gbps (M1). Passed: 7 % (estimate).",
		"How much traffic passed is unknown: M2.",
	}
	if diff := cmp.Diff(want, sampleCustomerReport().Summary()); diff != "" {
		t.Errorf("Summary() (-want +got):\n%s", diff)
	}
	for _, f := range []Format{HTML, Markdown} {
		got := render(t, sampleCustomerReport(), f)
		// The section of M1 has the customer's name in its heading, and that name begins with "=".
		top, _, _ := strings.Cut(got, "M1: =")
		for _, text := range append(want, "203.0.113.252/31") {
			if !strings.Contains(top, text) {
				t.Errorf("%s report lacks %q before the section of M1:\n%s", f, text, got)
			}
		}
		for _, text := range []string{"rate 800Mbps", "proto udp sport 53", "over 99 % (estimate)", "2027-12-01 03:00:00"} {
			if !strings.Contains(got, text) {
				t.Errorf("%s report lacks %q:\n%s", f, text, got)
			}
		}
		for _, text := range []string{"403.1", " 0 %", ">0 %", "mitigate the attack"} {
			if strings.Contains(got, text) {
				t.Errorf("%s report contains %q, want it omitted:\n%s", f, text, got)
			}
		}
	}
}

// TestCSVReportHasRowPerMitigationAndLinkAttack checks that the CSV report has one row for each
// mitigation and link attack, and escapes a customer name that a spreadsheet would evaluate as a
// formula.
func TestCSVReportHasRowPerMitigationAndLinkAttack(t *testing.T) {
	t.Parallel()
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(render(t, sampleCustomerReport(), CSV), "\ufeff"))).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	const at = "2026-12-01 03:00:00"
	want := [][]string{
		{"M1", `'=HYPERLINK("x"), A`, "dns amplification", "203.0.113.0/25", "rate 800Mbps", at, "", "", "42000000000", "99", "7", "estimate", "1", "udp/53 replies", "98"},
		{"M2", "uni-a", "", "203.0.113.9/32", "discard", at, "", "", "", "", "", "", "", "", ""},
		{"", "uni-a", "udp flood", "203.0.113.252/31", "no rule: link address", at, "", "", "", "", "", "", "", "", ""},
	}
	if diff := cmp.Diff(want, rows[1:]); diff != "" {
		t.Errorf("CSV rows after the header (-want +got):\n%s", diff)
	}
}

// TestEventNamesAreTranslatedExceptInJSON checks that HTML and Markdown reports show readable
// titles for history events, while JSON keeps the stored names. It also checks that a pending
// mitigation is not shown as active.
func TestEventNamesAreTranslatedExceptInJSON(t *testing.T) {
	t.Parallel()
	r := New("backbone", time.Time{}, []Source{{Mitigation: &pb.Mitigation{
		Id: "M1", Phase: "pending", History: []*pb.Event{{What: "borne"}, {What: "told", Text: "begun: noc@uni-a.example"}},
	}}})
	for _, f := range []Format{HTML, Markdown, JSON} {
		got := render(t, r, f)
		for stored, shown := range map[string]string{"borne": "Canary passed", "begun: ": "Customer notified by mail (start)"} {
			if strings.Contains(got, stored) != (f == JSON) || strings.Contains(got, shown) == (f == JSON) {
				t.Errorf("%s report: want stored name %q present = %t and title %q present = %t, got:\n%s", f, stored, f == JSON, shown, f != JSON, got)
			}
		}
		if f != JSON && (!strings.Contains(got, "awaits approval") || strings.Count(got, "still active") != 1) {
			// The summary has "0 still active".
			t.Errorf("%s report: want \"awaits approval\", and \"still active\" exactly once, got:\n%s", f, got)
		}
	}
}
