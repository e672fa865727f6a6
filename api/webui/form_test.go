package webui

import (
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// outcomeOf submits a form, follows the redirects as a browser does, and returns the confirmation
// on the page that they lead to.
func (s *site) outcomeOf(who, action string, fields url.Values) string {
	s.t.Helper()
	r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPost, action, strings.NewReader(fields.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	var cookies []*http.Cookie
	for {
		r.Header.Set("From", who)
		w := httptest.NewRecorder()
		s.desk.ServeHTTP(w, r)
		if w.Code == http.StatusOK {
			return elementText(w.Body.String(), "outcome")
		}
		if w.Code != http.StatusSeeOther {
			s.t.Fatalf("%s %s = %d, want 200 or 303; text: %s", r.Method, r.URL, w.Code, pageText(w.Body.String()))
		}
		cookies = append(cookies, w.Result().Cookies()...)
		next, _, _ := strings.Cut(w.Header().Get("Location"), "#")
		r = httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, next, nil)
		for _, c := range cookies {
			r.AddCookie(c)
		}
	}
}

// elementText returns the text of the paragraph with the given ID, or "" if there is none.
func elementText(body, id string) string {
	found := regexp.MustCompile(`<p id="` + id + `"[^>]*>([^<]*)</p>`).FindStringSubmatch(body)
	if found == nil {
		return ""
	}
	return html.UnescapeString(found[1])
}

// TestRefusedFormKeepsValuesAndMarksField checks that a form with a mistake comes back with all its
// values, and with a message at the wrong field that does not name the API's field.
func TestRefusedFormKeepsValuesAndMarksField(t *testing.T) {
	const (
		operator  = "operator/olga"
		start     = "target=203.0.113.46&match=proto+udp&do=rate&rate=5Mbps&life=3h&reason=flood"
		exception = "target=203.0.113.10&source=198.18.0.0/28&match=proto+udp&rate=8Gbps&start=&end=6h&reason=backup"
	)
	s := newSiteAtNewestLevel(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	for _, tc := range []struct{ action, valid, field, value, errorID string }{
		{"/start", start, "target", "203.0.113.460", ""},
		{"/start", start, "target", "198.18.0.1", ""},
		{"/start", start, "target", "203.0.113.5", ""},
		{"/start", start, "match", "proto upd", ""},
		{"/start", start, "rate", "fast", ""},
		{"/start", start, "life", "soon", ""},
		{"/start", start, "life", "400d", ""},
		{"/start", start, "groups", "nowhere", ""},
		{"/start", start, "reason", "", ""},
		{"/attacks/M1/change", start, "rate", "", ""},
		{"/exceptions", exception, "target", "203.0.113", ""},
		{"/exceptions", exception, "source", "nobody", ""},
		{"/exceptions", exception, "match", "proto upd", ""},
		{"/exceptions", exception, "rate", "fast", ""},
		{"/exceptions", exception, "start", "later", ""},
		{"/exceptions", exception, "end", "400d", ""},
		{"/attacks/M1/withdraw", "", "reason", "two\tcolumns", "M1-why"},
		{"/withdraw-all", "", "reason", " ", "wa"},
		{"/stop-policies", "", "reason", " ", "fz"},
	} {
		t.Run(tc.action+" "+tc.field+"="+tc.value, func(t *testing.T) {
			fields, err := url.ParseQuery(tc.valid)
			if err != nil {
				t.Fatal(err)
			}
			fields.Set(tc.field, tc.value)
			code, body, _ := s.do(operator, http.MethodPost, tc.action, fields)
			id := tc.field
			if tc.errorID != "" {
				id = tc.errorID
			}
			message := elementText(body, id+"-error")
			if code != http.StatusConflict || message == "" || strings.Contains(pageText(body), "[0]") {
				t.Fatalf("got status %d and the message %q, want 409 and a message without an index; text: %s", code, message, pageText(body))
			}
			t.Log(message)
			if !regexp.MustCompile(`<input id="` + id + `"[^>]* aria-invalid="true" autofocus`).MatchString(body) {
				t.Errorf("the field %s is not marked and focused", id)
			}
			kept := formIn(t, body, tc.action)
			for name := range fields {
				if kept.Get(name) != fields.Get(name) {
					t.Errorf("field %s = %q, want %q", name, kept.Get(name), fields.Get(name))
				}
			}
		})
	}
}

// TestWritesAreConfirmedWithTheirOwnReason checks that each form confirms its result, and that the
// audit log has no reason that the user did not give.
func TestWritesAreConfirmedWithTheirOwnReason(t *testing.T) {
	const operator, approver = "operator/olga", "approver/amir"
	const wide = "/start?match=proto+udp&do=discard&target="
	s := newSiteAtNewestLevel(t)
	s.apply(&pb.Document{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: new(uint32(4))}}})
	// The steps run in order.
	for _, step := range []struct{ who, page, action, want string }{
		{operator, "/start?target=203.0.113.9&do=discard", "/start", "M1 is accepted: discard for 203.0.113.9, until"},
		{operator, "/attacks/M1", "/attacks/M1/extend", "M1 is extended until"},
		{operator, "/attacks/M1/change?life=3h", "/attacks/M1/change", "M1 is changed"},
		{operator, "/attacks/M1/change?do=rate&rate=5Mbps", "/attacks/M1/change", "M2 replaces M1: rate 5Mbps"},
		{operator, "/attacks/M2", "/attacks/M2/withdraw", "M2 is withdrawn"},
		{operator, wide + "203.0.113.32/28", "/start", "M3 awaits approval"},
		{approver, "/approvals", "/approvals/M3/approve", "You approved the request for M3"},
		{operator, wide + "203.0.113.48/28", "/start", "M4 awaits approval"},
		{approver, "/approvals", "/approvals/M4/reject", "You rejected the request for M4"},
		{operator, wide + "203.0.113.64/28", "/start", "M5 awaits approval"},
		{operator, "/approvals", "/approvals/M5/cancel", "You cancelled the request for M5"},
		{operator, wide + "203.0.113.80/28", "/start", "M6 awaits approval"},
		{operator, "/approvals", "/approvals/M6/break-glass", "took effect without approval"},
		{operator, "/routers", "/stop-policies", "Policies are frozen for 2 h"},
		{operator, "/routers", "/let-policies", "can start mitigations again"},
		{operator, "/routers", "/withdraw-all", "2 mitigations are withdrawn"},
	} {
		fields := s.loadForm(step.who, step.page, step.action)
		if fields.Has("reason") {
			fields.Set("reason", "ticket 4711")
		}
		if got := s.outcomeOf(step.who, step.action, fields); !strings.Contains(got, step.want) {
			t.Fatalf("POST %s from %s is confirmed by %q, want %q", step.action, step.page, got, step.want)
		}
	}
	s.checkPage(operator, "/audit", "ticket 4711", noReason, "!the attack goes on", "!web page")
}

// TestDoubleClickConfirmsOnce checks that a form that is sent twice gets the same confirmation.
func TestDoubleClickConfirmsOnce(t *testing.T) {
	s := newSite(t)
	for _, step := range []struct{ page, action string }{
		{"/start?target=203.0.113.9&do=discard&life=1h&reason=flood", "/start"},
		{"/attacks/M1/change?do=rate&reason=flood", "/attacks/M1/change"},
	} {
		fields := s.loadForm("operator/olga", step.page, step.action)
		first := s.outcomeOf("operator/olga", step.action, fields)
		if second := s.outcomeOf("operator/olga", step.action, fields); first == "" || second != first {
			t.Errorf("POST %s is confirmed by %q and then by %q, want the same text twice", step.action, first, second)
		}
	}
}

// TestCustomerSeesPendingRequest checks that a customer whose rule needs approval is shown the
// request.
func TestCustomerSeesPendingRequest(t *testing.T) {
	const customer = "customer/uni-a/carl"
	s := newSite(t)
	s.apply(&pb.Document{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: new(uint32(1))}}})
	fields := s.loadForm(customer, "/start?target=203.0.113.32/28&do=discard&reason=flood", "/start")
	checkText(t, s.outcomeOf(customer, "/start", fields), "M1 awaits approval")
	s.checkPage(customer, "/attacks/M1", "Awaits approval")
	s.checkPage(customer, "/customers/uni-a", "Awaits approval")
}

// TestCopyOfRunningRuleOffersExtension checks that the start form names the mitigation that already
// has its rule, and extends it, but never shortens it.
func TestCopyOfRunningRuleOffersExtension(t *testing.T) {
	const operator, order = "operator/olga", "/start?target=203.0.113.9&match=proto+udp&do=discard&reason=flood"
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	s.checkPage(operator, order, "M1 already does exactly this", "enter a lifetime that ends later")
	s.submitForm(operator, order+"&life=12h", "/start", "already does exactly this", "Extend M1 to end in 12 h")
	s.do(operator, http.MethodPost, "/start", s.loadForm(operator, order+"&life=1h", "/start"))
	if left := time.Until(utcTime(s.mitigation("M1").GetExpires())); left < 11*time.Hour || s.cluster.State().ActiveCount() != 1 {
		t.Errorf("M1 ends in %s, want 12h and no other mitigation", left)
	}
}

// TestEndedSessionLosesNothing checks that after the session has ended, the preview asks the user to
// sign in, and a submitted form can be sent again.
func TestEndedSessionLosesNothing(t *testing.T) {
	s := newSite(t)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/start?target=203.0.113.9", nil)
	r.Header.Set("Hx-Request", "true")
	w := httptest.NewRecorder()
	s.desk.ServeHTTP(w, r)
	checkText(t, w.Body.String(), `hx-target="#would"`, "Your session has ended", `href="`+signin.Path+`"`)

	fields := s.loadForm("operator/olga", "/start?target=203.0.113.9&do=discard&reason=flood", "/start")
	_, body, _ := s.do("", http.MethodPost, "/start", fields)
	checkText(t, pageText(body), "Your session has ended", "Nothing was done")
	checkText(t, s.outcomeOf("operator/olga", "/start", formIn(t, body, "/start")), "M1 is accepted")
}

// TestPageWithFieldsIsNotReloaded checks that a browser without JavaScript reloads a live page only
// if there is nothing to type on it.
func TestPageWithFieldsIsNotReloaded(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	for path, want := range map[string]bool{"/": true, "/attacks/M1": false, "/routers": false, "/approvals": false} {
		if _, body, _ := s.do("operator/olga", http.MethodGet, path, nil); strings.Contains(body, `http-equiv="refresh"`) != want {
			t.Errorf("GET %s reloads itself = %t, want %t", path, !want, want)
		}
	}
}
