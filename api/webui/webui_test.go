package webui

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// headerSignIn is a fake SignIn that takes the user's identity from the From header.
type headerSignIn struct{ http.Handler }

func (headerSignIn) User(r *http.Request) (signin.User, bool) {
	id, err := auth.ParseIdentity(r.Header.Get("From"))
	if err != nil {
		return signin.User{}, false
	}
	proof, err := auth.VouchFor(id)
	return signin.User{Identity: id, Proof: proof}, err == nil
}

// site is a web UI in front of a real API server, whose controller is a fake leader without raft.
type site struct {
	t       testing.TB
	cluster *apitest.Cluster
	desk    *Desk
	api     *API // calls the API as an admin
	attacks *incident.Store

	collectors *collectorhealth.Registry
}

// scriptMarkup is user input that pages must escape.
const scriptMarkup = `<script>alert("x")</script>`

// newSite returns a site with the router edge1 and the customer uni-a, but no policy. The
// customer's name is scriptMarkup. It owns 203.0.113.0/24, has the link 203.0.113.4/30 on pe1, and
// may start and withdraw mitigations itself.
func newSite(t testing.TB) *site {
	t.Helper()
	return newSiteWithFlows(t, nil)
}

func newSiteWithFlows(t testing.TB, flows flow.Store) *site {
	t.Helper()
	cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1", APIAddress: "n1"})
	cluster.Lead("n1")
	log := slog.New(slog.DiscardHandler)
	texts, err := mail.LoadTemplates("", "")
	if err != nil {
		t.Fatal(err)
	}
	attacks := incident.New(incident.Config{})
	collectors := collectorhealth.New(time.Now)
	limits := api.Limits{Customers: 1000} // A fast machine requests more than 20 pages a second.
	server, err := api.New(api.Config{Cluster: "lab", Limits: limits}, api.Deps{Controller: cluster.Node("n1"), Logger: log, Traffic: attacks, Collectors: collectors, Letters: texts, Flows: flows})
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(append(server.Options(), grpc.Creds(auth.Credentials(insecure.NewCredentials())))...)
	server.Register(g)
	go func() { _ = g.Serve(server.Inside()) }() // returns when g is stopped
	t.Cleanup(g.Stop)
	s := &site{t: t, cluster: cluster, attacks: attacks, collectors: collectors}
	s.desk, err = New(Config{Cluster: "lab", Node: "n1"}, Deps{Inside: server.Inside(), SignIn: headerSignIn{http.NotFoundHandler()}, Logger: log, Changes: func() uint64 { return 0 }, Links: func() bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.desk.conns.close)
	admin := auth.Identity{Role: auth.Admin, Name: "root"}
	proof, err := auth.VouchFor(admin)
	if err != nil {
		t.Fatal(err)
	}
	if s.api, err = s.desk.conns.apiFor(signin.User{Identity: admin, Proof: proof}); err != nil {
		t.Fatal(err)
	}
	customer := &pb.Customer{Id: "uni-a", Name: scriptMarkup, Official: []string{"203.0.113.0/24"}, Links: []*pb.Link{{Prefix: "203.0.113.4/30", Pe: "pe1"}}, Contacts: []string{"+49 30 1234", "noc@uni-a.example"}, SelfService: []string{"start", "withdraw"}}
	if _, err := s.api.Inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "a", Reason: "test", Documents: []*pb.Document{
		{Document: &pb.Document_Customer{Customer: customer}},
		{Document: &pb.Document_Router{Router: &pb.Router{Name: "edge1", Address: "192.0.2.1", Asn: 65001, Group: "edge", Validation: "ibgp-9117", Profile: "generic", AcceptUntested: true, MaxPrefix: 1000}}},
	}}); err != nil {
		t.Fatal(err)
	}
	return s
}

// do sends a request as the given user, and returns the response's status, body and Location
// header.
func (s *site) do(who, method, path string, fields url.Values) (code int, body, to string) {
	s.t.Helper()
	r := httptest.NewRequestWithContext(s.t.Context(), method, path, strings.NewReader(fields.Encode()))
	r.Header.Set("From", who)
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	w := httptest.NewRecorder()
	s.desk.ServeHTTP(w, r)
	if s.desk.cfg.BasePath == "" && strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") {
		// Every page that any test renders must also work below a base path.
		checkURLsBelowBase(s.t, path, string(addBasePath(w.Body.Bytes(), testBasePath)))
	}
	return w.Code, w.Body.String(), w.Header().Get("Location")
}

// TestPagesRenderAndEscapeForEachRole checks that each page renders for every role that may see it,
// that customers are denied the operator pages, and that user input is escaped.
func TestPagesRenderAndEscapeForEachRole(t *testing.T) {
	s := newSite(t)
	s.reportLinkTraffic("203.0.113.4/30")
	if _, err := s.api.Mitigations.Start(t.Context(), &pb.StartRequest{RequestId: "m", Reason: scriptMarkup, Targets: []string{"203.0.113.9"}, Match: "proto udp", Action: &pb.Action{Discard: true}}); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{
		"/", "/attacks/M1", "/attacks/M1/story", "/start", "/start?target=203.0.113.0/24", "/start?target=203.0.113.5", "/start?target=nonsense",
		"/approvals", "/customers", "/customers?q=203.0.113.5", "/customers?q=uni", "/customers/uni-a", "/links", "/links/203.0.113.5", "/routers", "/audit", "/policies", "/attacks", "/mitigations", "/attacks/M1/change", "/attacks/M1/report", "/report?days=1",
	} {
		for _, who := range []string{"admin/root", "operator/olga", "viewer/vera", "approver/amir", "customer/uni-a/carl"} {
			// A customer gets 403 for /audit and /policies, and 404 for /routers and /links.
			want := http.StatusOK
			if strings.HasPrefix(who, "customer/") && (path == "/routers" || path == "/audit" || path == "/links" || path == "/policies") {
				if want = http.StatusForbidden; path == "/routers" || path == "/links" {
					want = http.StatusNotFound
				}
			}
			code, body, _ := s.do(who, http.MethodGet, path, nil)
			if code != want || !strings.Contains(body, "<h1") {
				t.Errorf("GET %s as %s = %d, want %d and a heading; body:\n%.300s", path, who, code, want, body)
			}
			if strings.Contains(body, scriptMarkup) {
				t.Errorf("GET %s contains the unescaped user input %q", path, scriptMarkup)
			}
		}
	}
}

// TestAlarmNotHiddenByLargerAttacks checks that the alarm banner reports an attacked customer even
// if many larger attacks target addresses that belong to no customer.
func TestAlarmNotHiddenByLargerAttacks(t *testing.T) {
	s := newSite(t)
	refused := record.Verdict{Kind: record.Refused}
	// The first attack is a small one on uni-a. The others are larger, and too many for the short
	// list of attacks.
	for i := range 2 * shortAttackLimit {
		sig := &attack.Signal{Source: "fnm", AttackID: strconv.Itoa(i), BitsPerSecond: 1e9, Targets: []netip.Prefix{netip.MustParsePrefix("198.51.100.1/32")}}
		if i == 0 {
			sig.BitsPerSecond, sig.Targets = 1e6, []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}
		}
		s.attacks.Add(s.cluster.State(), sig, refused, time.Now(), incident.Facts{})
	}
	if _, body, _ := s.do("viewer/vera", http.MethodGet, "/routers", nil); !strings.Contains(body, "needs you.") {
		t.Errorf("page lacks the alarm \"needs you.\":\n%s", body)
	}
}

// TestButtonsDependOnRole checks that pages show a button only to roles that may use it.
func TestButtonsDependOnRole(t *testing.T) {
	s := newSite(t)
	if _, err := s.api.Mitigations.Start(t.Context(), &pb.StartRequest{RequestId: "m", Reason: "test", Targets: []string{"203.0.113.9"}, Match: "proto udp", Action: &pb.Action{Discard: true}}); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		who, page, button string
		offered           bool
	}{
		{"operator/olga", "/", `href="/start"`, true},
		{"viewer/vera", "/", `href="/start"`, false},
		{"approver/amir", "/", `href="/start"`, false},
		{"customer/uni-a/carl", "/", `href="/start"`, true},
		{"operator/olga", "/attacks/M1", `action="/attacks/M1/withdraw"`, true},
		{"viewer/vera", "/attacks/M1", `action="/attacks/M1/`, false},
		{"operator/olga", "/attacks/M1", `/M1/change"`, true},
		{"viewer/vera", "/attacks/M1", `/M1/change"`, false},
		// A customer may not change or withdraw M1, because an admin started it.
		{"customer/uni-a/carl", "/attacks/M1", `action="/attacks/M1/`, false},
	} {
		if _, body, _ := s.do(row.who, http.MethodGet, row.page, nil); strings.Contains(body, row.button) != row.offered {
			t.Errorf("GET %s as %s: has %s = %v, want %v", row.page, row.who, row.button, !row.offered, row.offered)
		}
	}
}

// TestStartRequiresPreviewDigest checks that the start form starts a mitigation only with the
// digest of the current preview, and only once if it is submitted twice. It also checks that an
// operator can withdraw the mitigation and a viewer cannot.
func TestStartRequiresPreviewDigest(t *testing.T) {
	s := newSite(t)
	order := url.Values{"target": {"203.0.113.9"}, "match": {"proto udp"}, "do": {"discard"}, "life": {"30m"}, "reason": {"flood"}, "state": {"once"}}
	if code, _, to := s.do("operator/olga", http.MethodPost, "/start", order); code != http.StatusSeeOther || !strings.HasPrefix(to, "/start?") {
		t.Errorf("POST /start without a digest = %d to %s, want 303 back to the form", code, to)
	}
	// The error is ignored, because parsing a start form makes no API call.
	o, _ := parseMitigationForm(t.Context(), s.api, "", order)
	p, err := o.preview(t.Context(), s.api, false)
	if err != nil {
		t.Fatal(err)
	}
	order.Set("digest", o.previewDigest(p))
	for _, press := range []string{"the first press", "the second press"} {
		if code, body, to := s.do("operator/olga", http.MethodPost, "/start", order); code != http.StatusSeeOther || to != "/attacks/M1" {
			t.Errorf("%s: got %d to %s, want 303 to /attacks/M1; body:\n%.200s", press, code, to, body)
		}
	}
	if code, _, _ := s.do("viewer/vera", http.MethodPost, "/attacks/M1/withdraw", url.Values{"reason": {"x"}}); code != http.StatusForbidden {
		t.Errorf("withdraw as a viewer = %d, want 403", code)
	}
	if code, _, to := s.do("operator/olga", http.MethodPost, "/attacks/M1/withdraw", url.Values{"reason": {"x"}}); code != http.StatusSeeOther || to != "/attacks/M1" {
		t.Errorf("withdraw as an operator = %d to %s, want 303 to /attacks/M1", code, to)
	}
}

// TestWithdrawAllFormFreezesOnlyOnRequest checks that the withdraw-all form ends every mitigation,
// and freezes the policies only if the operator chooses that.
func TestWithdrawAllFormFreezesOnlyOnRequest(t *testing.T) {
	for _, button := range []string{"", "yes"} {
		s := newSite(t)
		if _, err := s.api.Mitigations.Start(t.Context(), &pb.StartRequest{RequestId: "m", Reason: "test", Targets: []string{"203.0.113.9/32"}, Action: &pb.Action{Discard: true}}); err != nil {
			t.Fatal(err)
		}
		if _, body, _ := s.do("operator/olga", http.MethodGet, "/routers", nil); !strings.Contains(body, `name="freeze" value="yes"`) {
			t.Errorf("page lacks the freeze button:\n%s", body)
		}
		if code, body, to := s.do("operator/olga", http.MethodPost, "/withdraw-all", url.Values{"reason": {"x"}, "freeze": {button}}); code != http.StatusSeeOther || to != "/" {
			t.Errorf("POST /withdraw-all with freeze=%q = %d to %s, want 303 to /; body:\n%.200s", button, code, to, body)
		}
		if _, frozen := s.cluster.State().Frozen(); frozen != (button != "") || s.cluster.State().ActiveCount() != 0 {
			t.Errorf("freeze=%q: got %d active mitigations, frozen = %t; want 0, %t", button, s.cluster.State().ActiveCount(), frozen, button != "")
		}
	}
}

// TestAnonymousUserIsRedirectedAndCrossSitePostFails checks that an unauthenticated user is
// redirected to the sign-in page with a return path, and that cross-site form posts are rejected.
func TestAnonymousUserIsRedirectedAndCrossSitePostFails(t *testing.T) {
	s := newSite(t)
	if code, _, to := s.do("", http.MethodGet, "/attacks/M1", nil); code != http.StatusSeeOther || to != signin.Path+"?next=%2Fattacks%2FM1" {
		t.Errorf("GET /attacks/M1 without a user = %d to %s, want 303 to the sign-in page with next=/attacks/M1", code, to)
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/withdraw-all", nil)
	r.Header.Set("From", "operator/olga")
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	w := httptest.NewRecorder()
	if s.desk.ServeHTTP(w, r); w.Code != http.StatusForbidden {
		t.Errorf("cross-site POST = %d, want 403", w.Code)
	}
}

// TestReadDrillSummary checks that a drill's time, result and scenarios are read from its
// directory.
func TestReadDrillSummary(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "20261221T202650Z")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"report.md": "# Drill: 1 scenario, 1 passed, score 100 of 100\n\nmore", "20261221T202703Z-dns-amplification.record.json": "{}",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := drillSummary{Name: "20261221T202650Z", When: "2026-12-21 20:26", Result: "1 scenario, 1 passed, score 100 of 100", Played: []string{"dns-amplification"}}
	if diff := cmp.Diff(want, readDrillSummary(dir)); diff != "" {
		t.Errorf("readDrillSummary() (-want +got):\n%s", diff)
	}
}

// TestAuditPageRewordsNodeReasonsButNotUserReasons checks that the audit page rewords the reason of
// a record that a node wrote, but shows the same reason unchanged if a person wrote it. It also
// checks the display text of outcomes.
func TestAuditPageRewordsNodeReasonsButNotUserReasons(t *testing.T) {
	s := newSite(t)
	for i, by := range []record.Principal{"member/n1", "admin/root"} {
		docs := []inventory.Document{&inventory.Detector{Name: "d" + strconv.Itoa(i)}}
		if _, err := s.cluster.Node("n1").Write(t.Context(), controller.Command{By: by, Reason: "mail to customers", Request: &decide.ApplyRequest{Documents: docs}}); err != nil {
			t.Fatal(err)
		}
	}
	// A phrase with the prefix "!" must be absent from the page.
	s.checkPage("viewer/vera", "/audit?by=member", "customer notification status", "!mail to customers")
	s.checkPage("viewer/vera", "/audit?by=admin", "mail to customers", "!notification")
	checkText(t, outcomeText("reached told attack-over"), "Rules advertised to the first router; Customer notified by mail; The attack ended")
}

// TestContactsOf checks that a customer's contacts are sorted as phone number, email address and
// other text, and that the first two become tel: and mailto: links.
func TestContactsOf(t *testing.T) {
	got := contactsOf(&pb.Customer{Contacts: []string{"the porter", "noc@uni-a.example", "+49 (30) 1234-5"}})
	want := []contact{{"+49 (30) 1234-5", "tel:+493012345", true}, {"noc@uni-a.example", "mailto:noc@uni-a.example", false}, {"the porter", "", false}}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("contactsOf()[%d] = %+v, want %+v", i, got[i], want[i])
		}
	}
}

// TestPagesReportMissingLeader checks that pages report a missing leader, and that a form post then
// returns 503 with a warning that its outcome is unknown.
func TestPagesReportMissingLeader(t *testing.T) {
	s := newSite(t)
	s.cluster.Lead("")
	code, body, _ := s.do("operator/olga", http.MethodGet, "/", nil)
	if code != http.StatusOK || !strings.Contains(body, "n1 has no leader, data") || !strings.Contains(body, "The system has problems") {
		t.Errorf("GET / = %d, want 200 with \"n1 has no leader, data\" and \"The system has problems\"; body:\n%s", code, body)
	}
	code, body, _ = s.do("operator/olga", http.MethodPost, "/attacks/M1/withdraw", url.Values{"reason": {"x"}})
	if code != http.StatusServiceUnavailable || !strings.Contains(body, "The outcome is unknown") {
		t.Errorf("withdraw = %d, want 503 with \"The outcome is unknown\"; body:\n%s", code, body)
	}
}

// TestOversizedOrNonUTF8FormIsRejected checks that a posted form gets status 413 if it exceeds
// maxFormBytes, and 400 if it is not valid UTF-8.
func TestOversizedOrNonUTF8FormIsRejected(t *testing.T) {
	s := newSite(t)
	for text, want := range map[string]int{strings.Repeat("a", maxFormBytes): http.StatusRequestEntityTooLarge, "\xff": http.StatusBadRequest} {
		for _, path := range []string{"/stop-policies", "/start", "/sign-in/role"} {
			if code, body, _ := s.do("admin/root", http.MethodPost, path, url.Values{"reason": {text}}); code != want {
				t.Errorf("POST %s = %d, want %d; body: %s", path, code, want, body)
			}
		}
	}
}

// TestForbiddenPageNamesAllowedRoles checks that a customer who requests the audit page gets status
// 403, and a text that names the user's role and the roles that have access.
func TestForbiddenPageNamesAllowedRoles(t *testing.T) {
	code, body, _ := newSite(t).do("customer/uni-a/carl", http.MethodGet, "/audit", nil)
	if code != http.StatusForbidden {
		t.Errorf("GET /audit as a customer = %d, want %d", code, http.StatusForbidden)
	}
	const want = "You have role customer. This action requires role admin or operator or viewer or approver."
	checkText(t, pageText(body), want)
}
