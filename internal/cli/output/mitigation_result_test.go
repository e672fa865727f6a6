package output

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// renderTable returns the output of show on p, in table format and at the fixed time now.
func renderTable(t *testing.T, p Printer, show func(*Printer) error) string {
	t.Helper()
	var b strings.Builder
	p.W, p.Now, p.Format = &b, now, Table
	if err := show(&p); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// startResponse returns the response to the start of M1, which discards traffic to 203.0.113.0/24
// for a year, with the given rule and notes.
func startResponse(rule string, notes ...string) *pb.StartResponse {
	return &pb.StartResponse{
		Verdict: &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED, Text: "M1: 1 rule (1 destination × 1 match) for customer uni-a"},
		Mitigation: &pb.Mitigation{
			Id: "M1", Customer: "uni-a", Phase: "active", Targets: []string{"203.0.113.0/24"}, Action: &pb.Action{Discard: true}, Rules: []string{rule},
			Routers: []string{"edge1"}, Reason: "ticket 4711", Expires: stamp(365 * 24 * time.Hour), Notes: notes,
		},
		Write: &pb.WriteInfo{Index: 7},
	}
}

// TestMitigationStartPrintsBriefSummary checks that Started prints the outcome first, then the most
// serious consequence, and then only the rules, the end time and the reason.
func TestMitigationStartPrintsBriefSummary(t *testing.T) {
	r := startResponse("dst 203.0.113.0/24 => discard", "every packet to the destinations is taken, whatever its protocol")
	r.Mitigation.Offline = []string{"203.0.113.0/24"}
	want := `M1 started: discard for 203.0.113.0/24 (uni-a), 1 rule on edge1.
Caution: ALL traffic to 203.0.113.0/24 is discarded, legitimate traffic too.
rules        dst 203.0.113.0/24 => discard
ends         2027-11-23 03:04:05 UTC (in 365d)
why          ticket 4711
`
	if diff := cmp.Diff(want, renderTable(t, Printer{}, func(p *Printer) error { return p.Started(r) })); diff != "" {
		t.Errorf("Started() output (-want +got):\n%s", diff)
	}
}

// TestMitigationStartPrintsEachWarningOnce checks that Started prints each urgent warning once,
// above the rules, and does not omit ordinary notes.
func TestMitigationStartPrintsEachWarningOnce(t *testing.T) {
	// Two of the warnings appear both in the notes and in the verdict. Only "any note" is not
	// urgent.
	r := startResponse("dst 203.0.113.0/24 proto tcp => discard", "cuts connections", "any note", "caution: only partly enforced", "takes the place of M0")
	r.Verdict.Caution = "cuts connections"
	r.Verdict.Text += "; it takes the place of M0"
	r.Mitigation.Unprotected = []string{"203.0.113.128/25"}
	r.StillCarried = []*pb.Carrier{{Node: "n3", Detail: "does not answer", Routers: []string{"edge1"}, Until: stamp(time.Minute)}}
	for _, wide := range []bool{false, true} {
		got := renderTable(t, Printer{Wide: wide, Unreached: func() string { return "no router receives it" }}, func(p *Printer) error { return p.Started(r) })
		above, _, _ := strings.Cut(got, "\nrules ")
		for _, want := range []string{"place of M0", "cuts connections", "only partly enforced", "no router receives it", "n3 does not answer", "203.0.113.128/25"} {
			if strings.Count(got, want) != 1 || !strings.Contains(above, want) {
				t.Errorf("want %q exactly once, above the rules; got:\n%s", want, got)
			}
		}
		if !strings.Contains(got, "any note") || strings.Contains(got, "ALL traffic") {
			t.Errorf("wide=%v: want the ordinary note and no caution about ALL traffic; got:\n%s", wide, got)
		}
	}
}

// TestApplyApprovalShowsPlanInsteadOfVerdict checks the output for a "tidegate apply" request that
// needs approval, before and after it is approved. The output must list the document changes, and
// must not contain the word "mitigated", although that is the kind of the verdict.
func TestApplyApprovalShowsPlanInsteadOfVerdict(t *testing.T) {
	v := &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED, Text: "1 document removed"}
	plan := &pb.Plan{Removed: []*pb.DocumentRef{{Kind: "Policy", Name: "floods"}}}
	got := renderTable(t, Printer{}, func(p *Printer) error {
		if err := p.Approval(&pb.GetApprovalResponse{Approval: &pb.Approval{Id: "A1", Kind: "apply", Status: "pending"}, Verdict: v, Plan: plan}); err != nil {
			return err
		}
		return p.Approved(&pb.ApproveResponse{Verdict: v, Plan: plan})
	})
	if strings.Contains(got, "mitigated") || strings.Count(got, "remove Policy floods") != 2 {
		t.Errorf("want the removal of Policy floods twice, and not the word mitigated; got:\n%s", got)
	}
}

// TestMitigationRowsFit100Columns checks that long names and reasons do not make a row wrap or
// exceed 100 columns, and that an address is never truncated. The wide format must show them in
// full.
func TestMitigationRowsFit100Columns(t *testing.T) {
	m := withdrawnMitigation()
	m.Policy, m.Customer, m.Reason = "", strings.Repeat("université-", 5), "line\nbreak "+strings.Repeat("reason ", 30)+"END"
	m.Targets = []string{"2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff/128"}
	list := func(p *Printer) error {
		return p.Mitigations(singlePage(&pb.ListResponse{Mitigations: []*pb.Mitigation{m, sampleMitigation()}}))
	}
	lines := strings.Split(strings.TrimSpace(renderTable(t, Printer{}, list)), "\n")
	if len(lines) != 3 || !strings.Contains(lines[1], m.GetTargets()[0]) {
		t.Errorf("Mitigations() printed the lines %q, want 3 with the whole target in the second", lines)
	}
	for _, l := range lines {
		if n := utf8.RuneCountInString(l); n > 100 {
			t.Errorf("line has %d columns, want at most 100: %q", n, l)
		}
	}
	if got := renderTable(t, Printer{Wide: true}, list); !strings.Contains(got, m.GetCustomer()) || !strings.Contains(got, "END") || !strings.Contains(got, "operator/alice") {
		t.Errorf("wide format: want the whole customer, reason and requester; got:\n%s", got)
	}
}

// TestSuspendedMitigationIsFlagged checks that the list marks a mitigation as suspended while its
// scrubber is down, and that the details and the result of an extension show the caution once.
func TestSuspendedMitigationIsFlagged(t *testing.T) {
	const why = "suspended, no rules are advertised: scrubber dc1 is down (timeout)"
	m := startResponse("").GetMitigation()
	m.Action, m.Rules, m.ScrubberFallback = &pb.Action{Scrubber: "dc1"}, nil, why
	want := `ID  CUSTOMER  TARGET          ACTION                  RULES  LEFT            WHY
M1  uni-a     203.0.113.0/24  divert to scrubber dc1  0      365d suspended  ticket 4711
M1 is not in force: ` + why + ".\n"
	list := func(p *Printer) error {
		return p.Mitigations(singlePage(&pb.ListResponse{Mitigations: []*pb.Mitigation{m}}))
	}
	if diff := cmp.Diff(want, renderTable(t, Printer{}, list)); diff != "" {
		t.Errorf("Mitigations() output (-want +got):\n%s", diff)
	}
	for _, m.Notes = range [][]string{{"caution: " + why}, nil} { // a customer gets no notes
		for _, show := range []func(*Printer) error{
			func(p *Printer) error { return p.Mitigation(&pb.GetResponse{Mitigation: m}) },
			func(p *Printer) error { return p.Extended(&pb.ExtendResponse{Mitigation: m}) },
		} {
			if got := renderTable(t, Printer{}, show); strings.Count(got, "Caution: "+why) != 1 {
				t.Errorf("want the caution about the suspension exactly once; got:\n%s", got)
			}
		}
	}
}

// TestWarningThatUserConfirmedIsNotRepeated checks that Started omits the caution that the user has
// just confirmed, and still prints the other cautions.
func TestWarningThatUserConfirmedIsNotRepeated(t *testing.T) {
	r := startResponse("dst 203.0.113.0/24 proto tcp => discard", "cuts connections", "caution: only partly enforced")
	r.Verdict.Caution = "cuts connections"
	got := renderTable(t, Printer{Confirmed: "cuts connections"}, func(p *Printer) error { return p.Started(r) })
	if strings.Contains(got, "cuts connections") || !strings.Contains(got, "only partly enforced") {
		t.Errorf("want only the caution that was not confirmed (only partly enforced); got:\n%s", got)
	}
}
