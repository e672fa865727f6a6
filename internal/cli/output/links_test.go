package output

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// sampleLinks returns links in four different states. One customer name is a spreadsheet formula.
func sampleLinks() []*pb.LinkRecord {
	return []*pb.LinkRecord{
		{
			Prefix: "198.51.100.48/31", Customer: "lab-c", CustomerName: "Laboratory C", Pe: "pe2", Interface: "xe-0/0/8", Block: "links-4", Due: "2026-11-23",
			Use: pb.LinkUse_LINK_USE_SENDING, Since: "2026-10-02", LastSent: "2026-11-22", BitsPerSecond: 412e6, Services: []string{"tcp/443", "udp/53", "from udp/4500"},
			Letters: 3, LastLetter: stamp(-72 * time.Hour), Owner: "ann",
		},
		{
			Prefix: "203.0.113.4/30", Customer: "uni-a", CustomerName: `=HYPERLINK("http://x.example","Universität A")`, Pe: "pe1", Interface: "1/1/1", Block: "links-7",
			Due: "2027-01-31", Use: pb.LinkUse_LINK_USE_AGREED, Since: "2026-11-02", LastSent: "2026-11-22", BitsPerSecond: 3.1e6, Services: []string{"udp/53"},
			Agreed: "2027-01-15", Letters: 1, LastLetter: stamp(-19 * 24 * time.Hour),
		},
		{Prefix: "2001:db8:f2::2/127", Customer: "school-b", Use: pb.LinkUse_LINK_USE_CLEAN, Since: "2026-11-12", CleanDays: 11},
		{Prefix: "198.51.100.98/31", Use: pb.LinkUse_LINK_USE_UNKNOWN, Note: "exporter_silent"},
	}
}

// linkGoldenCases returns the golden cases of the link printers.
func linkGoldenCases() map[string]func(p *Printer) error {
	read := &pb.ReadInfo{Index: 21, Node: "n1"}
	links := sampleLinks()
	blocks := []*pb.LinkBlock{
		{Name: "links-4", Due: "2026-11-23", Links: &pb.LinkCounts{Sending: 1, Agreed: 1, Clean: 5}, HeldBackBy: []string{"lab-c", "uni-a", "school-b", "school-c"}, HeldBack: 12},
		{Name: "links-7", Due: "2027-01-31", Links: &pb.LinkCounts{Agreed: 1, Clean: 4}, HeldBackBy: []string{"uni-a"}, HeldBack: 1},
		{Name: "links-3", Links: &pb.LinkCounts{Filtered: 8}, CleanSince: "2026-10-01", Filter: "denying", FilterSince: "2026-11-01"},
		{Name: "links-8", Links: &pb.LinkCounts{Filtered: 8}, HeldBackBy: []string{"lab-c"}, HeldBack: 1, Filter: "denying", FilterSince: "2026-11-01"},
		{Name: "links-5", Links: &pb.LinkCounts{Clean: 8}, CleanSince: "2026-10-01", Filter: "counting", FilterSince: "2026-11-20"},
		{Name: "links-6", Links: &pb.LinkCounts{Clean: 5, Unknown: 3}, Filter: "counting", FilterSince: "2026-11-20"},
	}
	letter := &pb.LinkLetter{Customer: "lab-c", Kind: "reminder", To: []string{"noc@lab-c.example"}, Subject: "Reminder", Text: "Your network sends.\n"}
	return map[string]func(p *Printer) error{
		"links-status": func(p *Printer) error {
			return p.LinkSummary(&pb.GetLinkSummaryResponse{Links: &pb.LinkCounts{Unknown: 3, Sending: 1, Agreed: 2, Clean: 9, Filtered: 8}, Blocks: blocks, Judged: "2026-11-22", Read: read})
		},
		"links-status-none": func(p *Printer) error {
			return p.LinkSummary(&pb.GetLinkSummaryResponse{Links: &pb.LinkCounts{Unknown: 3}, Problem: "no flow store is configured", Read: read})
		},
		"links": func(p *Printer) error {
			return p.Links(singlePage(&pb.ListLinksResponse{Links: links, Total: 4, Read: read}))
		},
		"link": func(p *Printer) error {
			return p.LinkRecord(&pb.GetLinkResponse{
				Link: links[0], Read: read, Plan: &pb.LinkPlan{Customer: "lab-c", Owner: "ann", Deadline: "2027-01-31", MovesTo: []string{"203.0.113.64/28"}, Notes: "new firewall in January"},
				Days:   []*pb.LinkDay{{Day: "2026-11-20", Bytes: 4.4e12}, {Day: "2026-11-21", Unknown: "exporter_silent"}, {Day: "2026-11-22"}},
				Events: []*pb.LinkEvent{{At: timestamppb.New(now.Truncate(24 * time.Hour)), By: "flows", Text: "it sends"}, {At: stamp(-time.Hour), By: "operator/ann", Text: "plan recorded"}},
			})
		},
		"links-letters": func(p *Printer) error {
			return p.LinkEmails(&pb.NotifyLinksResponse{Letters: []*pb.LinkLetter{letter}, Without: []string{"school-b has no mail address"}}, true)
		},
		"links-letters-sent": func(p *Printer) error {
			return p.LinkEmails(&pb.NotifyLinksResponse{Letters: []*pb.LinkLetter{letter}, Write: &pb.WriteInfo{Index: 22}}, false)
		},
	}
}

// TestLinksCSV checks the CSV export of links. A name that looks like a formula must be escaped, an
// empty list must still have a header, and a failed page must be an error.
func TestLinksCSV(t *testing.T) {
	t.Parallel()
	const head = "\ufefflink;customer;name;interface;block;due;state;since;last_sent;bits_per_second;services;agreed;owner;clean_days;letters;last_letter;note;since_or_earlier;unsent_letter\r\n"
	var b bytes.Buffer
	if err := (&Printer{W: &b}).LinksCSV(singlePage(&pb.ListLinksResponse{Links: sampleLinks()}), ';'); err != nil {
		t.Fatal(err)
	}
	want := head +
		"198.51.100.48/31;lab-c;Laboratory C;pe2 xe-0/0/8;links-4;2026-11-23;sending;2026-10-02;2026-11-22;412000000;tcp/443, udp/53, from udp/4500;;ann;0;3;2026-11-20;;false;\r\n" +
		`203.0.113.4/30;uni-a;"'=HYPERLINK(""http://x.example"",""Universität A"")";pe1 1/1/1;links-7;2027-01-31;agreed;2026-11-02;2026-11-22;3100000;udp/53;2027-01-15;;0;1;2026-11-04;;false;` + "\r\n" +
		"2001:db8:f2::2/127;school-b;;;;;clean;2026-11-12;;0;;;;11;0;;;false;\r\n" +
		"198.51.100.98/31;;;;;;unknown;;;0;;;;0;0;;exporter_silent;false;\r\n"
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Errorf("LinksCSV() (-want +got):\n%s", diff)
	}
	b.Reset()
	if err := (&Printer{W: &b}).LinksCSV(singlePage(&pb.ListLinksResponse{}), ';'); err != nil || b.String() != head {
		t.Errorf("LinksCSV() without links = %q, %v; want %q", b.String(), err, head)
	}
	broken := func(yield func(*pb.ListLinksResponse, error) bool) { yield(nil, errors.New("no answer")) }
	if err := (&Printer{W: &b}).LinksCSV(broken, ','); err == nil {
		t.Error("LinksCSV() with a failed page = nil, want an error")
	}
}

// TestSpreadsheetCellEscapesFormulas checks that text which a spreadsheet would run as a formula
// gets a leading apostrophe, and that line breaks are removed.
func TestSpreadsheetCellEscapesFormulas(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"": "", "University A": "University A", "=1+1": "'=1+1", "+49 30": "'+49 30", "-1": "'-1", "@SUM(A1)": "'@SUM(A1)", "\t=1": "'=1", "a\r\n=1": "a =1",
	} {
		if got := display.SpreadsheetCell(text); got != want {
			t.Errorf("SpreadsheetCell(%q) = %q, want %q", text, got, want)
		}
	}
}

// TestDescribeDueDate checks that a due date is shown with its distance from today, and that an
// invalid date is returned unchanged.
func TestDescribeDueDate(t *testing.T) {
	t.Parallel()
	p := &Printer{Now: time.Date(2026, 12, 21, 23, 0, 0, 0, time.UTC)}
	for day, want := range map[string]string{"2026-12-21": "today", "2026-12-22": "on 2026-12-22 (in 1 day)", "2026-12-19": "on 2026-12-19 (2 days late)", "soon": "soon"} {
		if got := p.describeDueDate(day); !strings.EqualFold(got, want) {
			t.Errorf("describeDueDate(%q) = %q, want %q", day, got, want)
		}
	}
}

// TestPreviewSaysThatEmailsCannotBeSent checks that a preview gives the problem instead of the
// advice to add --send.
func TestPreviewSaysThatEmailsCannotBeSent(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	r := &pb.NotifyLinksResponse{Letters: []*pb.LinkLetter{{Customer: "uni-a"}}, Problem: "no mail"}
	if err := (&Printer{W: &b, Format: Table}).LinkEmails(r, true); err != nil {
		t.Fatal(err)
	}
	if got := b.String(); !strings.Contains(got, "--send would fail: no mail") || strings.Contains(got, "add --send") {
		t.Errorf("LinkEmails() printed\n%s\nwant the problem, and no advice to send", got)
	}
}
