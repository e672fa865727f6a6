package webui

import (
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/links"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// reportLinkTraffic records that a link sent traffic from its own address yesterday.
func (s *site) reportLinkTraffic(link string) {
	s.t.Helper()
	r := links.Report{Day: links.DayOf(time.Now()) - 1, Over: true, Sending: []links.Use{{Prefix: netip.MustParsePrefix(link), Bytes: 1e12, Services: []string{"tcp/443"}}}}
	if _, err := s.cluster.Node("n1").Write(s.t.Context(), controller.Command{By: "member/n1", Reason: "flows", Request: &decide.ReportLinksRequest{Report: r}}); err != nil {
		s.t.Fatal(err)
	}
}

// TestCustomerEmailIsPreviewedAndQueuedOnce checks that the link pages show a link that still sends
// traffic, and that an operator can preview an email to its customer. Submitting the form twice
// queues one email.
func TestCustomerEmailIsPreviewedAndQueuedOnce(t *testing.T) {
	s := newSite(t)
	if code, body, _ := s.do("operator/olga", http.MethodGet, "/links", nil); code != http.StatusOK || !strings.Contains(body, "Use of link addresses is unknown") {
		t.Errorf("GET /links before any flow data = %d, want 200 and a note that the senders are not known; body:\n%s", code, body)
	}
	// The link sends 1e12 bytes to tcp/443 in a day, which is 92.6 Mbit/s on average.
	s.reportLinkTraffic("203.0.113.4/30")
	for _, row := range []struct{ who, path, want string }{
		{"operator/olga", "/links", "1 link still sends from its own address"},
		{"operator/olga", "/links", `href="/letters?customer=uni-a"`},
		{"viewer/vera", "/links", "92.6Mbps"},
		{"viewer/vera", "/links/203.0.113.5", "203.0.113.4/30 still sends traffic from its link address"},
		{"customer/uni-a/carl", "/links/203.0.113.5", "203.0.113.4/30 still sends traffic from its link address"},
		{"operator/olga", "/letters?customer=uni-a", "Connections to:  tcp/443"},
		{"viewer/vera", "/letters?customer=uni-a", "Not found"},
		{"operator/olga", "/links/192.0.2.1", "Not found"},
	} {
		if _, body, _ := s.do(row.who, http.MethodGet, row.path, nil); !strings.Contains(body, row.want) {
			t.Errorf("GET %s as %s lacks %q; body:\n%s", row.path, row.who, row.want, body)
		}
	}
	form := url.Values{"customer": {"uni-a"}, "reason": {"first batch"}, "state": {"once"}}
	for _, press := range []string{"the first press", "the second press"} {
		if code, body, to := s.do("operator/olga", http.MethodPost, "/letters", form); code != http.StatusSeeOther || to != "/links" {
			t.Errorf("%s: got %d to %s, want 303 to /links; body:\n%.500s", press, code, to, body)
		}
	}
	waiting := 0
	for range s.cluster.State().QueuedLetters() {
		waiting++
	}
	if waiting != 1 {
		t.Errorf("got %d queued emails, want 1", waiting)
	}
	s.checkPage("operator/olga", "/links", "queued", "not sent", "!none yet")
	s.checkPage("operator/olga", "/customers/uni-a", "sending")
	if _, body, _ := s.do("operator/olga", http.MethodGet, "/letters?customer=uni-a&again=yes", nil); !strings.Contains(body, "an email is already queued") {
		t.Errorf("after sending: page lacks \"an email is already queued\":\n%s", body)
	}
}

// TestLinksPageWarnsOfFilteredSender checks that the links page names a customer that still sends
// from a block whose edge filter already denies traffic.
func TestLinksPageWarnsOfFilteredSender(t *testing.T) {
	s := newSite(t)
	block := &pb.ProtectedBlock{Name: "links-4", Purpose: "link-block", Prefixes: []string{"203.0.113.0/29"}}
	if _, err := s.api.Inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "b", Reason: "test", Documents: []*pb.Document{{Document: &pb.Document_ProtectedBlock{ProtectedBlock: block}}}}); err != nil {
		t.Fatal(err)
	}
	s.reportLinkTraffic("203.0.113.4/30")
	if _, err := s.api.Links.FilterLinks(t.Context(), &pb.FilterLinksRequest{RequestId: "c", Reason: "too early", Block: "links-4", Filter: "denying"}); err != nil {
		t.Fatal(err)
	}
	_, body, _ := s.do("operator/olga", http.MethodGet, "/links", nil)
	for _, want := range []string{"A filter cuts customers off", "The filter for links-4 cuts off uni-a, who still sends from a link address in that block.", "1 block is not free yet"} {
		if !strings.Contains(body, want) {
			t.Errorf("GET /links lacks %q; body:\n%s", want, body)
		}
	}
}

// TestDailyRateCurve checks the curve of a link's daily mean bit rate. A day that is missing from
// the list has a rate of zero, a day without flow data is a gap (NaN), and a single day yields no
// curve.
func TestDailyRateCurve(t *testing.T) {
	// 86,400 bytes in a day are 8 bit/s, and 10,800 bytes are 1 bit/s.
	c := dailyRateCurve([]*pb.LinkDay{{Day: "2026-12-01", Bytes: 86400}, {Day: "2026-12-03", Unknown: "exporter_silent"}, {Day: "2026-12-04", Bytes: 10800}})
	if len(c.Arrives) != 4 || c.Arrives[0] != 8 || c.Arrives[1] != 0 || !math.IsNaN(c.Arrives[2]) || c.Arrives[3] != 1 {
		t.Errorf("dailyRateCurve() = %v, want [8 0 NaN 1]", c.Arrives)
	}
	if one := dailyRateCurve([]*pb.LinkDay{{Day: "2026-12-01", Bytes: 1}}); one.Arrives != nil {
		t.Errorf("dailyRateCurve(one day) = %v, want nil", one.Arrives)
	}
}

// TestLinksPageListsAllSenders checks that the senders are split into pages, and that a date at the
// start of the evaluation is not given as the day on which a link began to send.
func TestLinksPageListsAllSenders(t *testing.T) {
	s := newSite(t)
	customer := &pb.Customer{Id: "many", Official: []string{"198.18.0.0/24"}}
	report := links.Report{Day: links.DayOf(time.Now()) - 1, Over: true}
	for i := range pageSize + 1 {
		prefix := fmt.Sprintf("198.51.100.%d/31", 2*i)
		customer.Links = append(customer.Links, &pb.Link{Prefix: prefix})
		report.Sending = append(report.Sending, links.Use{Prefix: netip.MustParsePrefix(prefix), Bytes: 1e9})
	}
	s.apply(&pb.Document{Document: &pb.Document_Customer{Customer: customer}})
	if _, err := s.cluster.Node("n1").Write(t.Context(), controller.Command{By: "member/n1", Reason: "flows", Request: &decide.ReportLinksRequest{Report: report}}); err != nil {
		t.Fatal(err)
	}
	s.checkPage("viewer/vera", "/links", "198.51.100.98/31", "!198.51.100.100/31", "Next page", report.Day.String()+" or earlier")
	s.checkPage("viewer/vera", "/links?page=2", "!198.51.100.98/31", "198.51.100.100/31", "!Next page")
}
