package node

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestSignInLinkOpensWebSession checks that a link from CreateLink signs the operator in to the
// node's web UI.
func TestSignInLinkOpensWebSession(t *testing.T) {
	cfg := singleNodeConfig(t)
	cfg.Desk.Listen = "127.0.0.1:0"
	at, stop := startNode(t, cfg)
	getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK)
	keys, _, _, err := auth.ClientTLS(auth.FilesIn(cfg.OwnPKIDirs().Operator))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient("passthrough:///"+at.API, api.DialOptions(keys)...)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	link, err := pb.NewDeskServiceClient(conn).CreateLink(t.Context(), &pb.CreateLinkRequest{})
	if err != nil {
		t.Fatal(err)
	}
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := http.Client{Jar: jar, Transport: &http.Transport{TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: keys.RootCAs}}}
	defer browser.CloseIdleConnections()
	slash := strings.LastIndex(link.GetUrl(), "/") + 1
	page, err := browser.PostForm(link.GetUrl()[:slash], url.Values{"link": {link.GetUrl()[slash:]}})
	if err != nil {
		t.Fatal(err)
	}
	defer page.Body.Close()
	text, err := io.ReadAll(page.Body)
	if err != nil || page.StatusCode != http.StatusOK || page.Request.URL.Path != "/" || !strings.Contains(string(text), "operator") {
		t.Errorf("sign-in ended at %s with status %s, error %v; want / with 200 and a page that names the operator:\n%s", page.Request.URL, page.Status, err, text)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// TestReadFallbackURL checks that desk.fallback_url is parsed, and refused unless it is a URL.
func TestReadFallbackURL(t *testing.T) {
	const head = "node: solo\ndata_dir: /d\nbgp: {asn: 65001, router_id: 192.0.2.1}\ndesk:\n  fallback_url: "
	if got, err := ParseConfig("node.yaml", "/", []byte(head+"https://n2.test")); err != nil || got.Desk.FallbackURL != "https://n2.test" {
		t.Errorf("Desk.FallbackURL = %q, %v; want https://n2.test and no error", got.Desk.FallbackURL, err)
	}
	if _, err := ParseConfig("node.yaml", "/", []byte(head+"n2")); err == nil || !strings.Contains(err.Error(), "desk.fallback_url") {
		t.Errorf("fallback_url n2: error = %v, want one that names desk.fallback_url", err)
	}
}

// TestReadOIDC checks that desk.oidc is parsed, that errors name the invalid keys, and that they
// never repeat a secret.
func TestReadOIDC(t *testing.T) {
	const head = "node: solo\ndata_dir: /d\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {oidc: /s}\ndesk: {oidc: "
	whole := `issuer: "https://login.test", client_id: desk, scopes: [profile], name: email, groups: teams, roles: {noc: operator, /all: viewer}`
	got, err := ParseConfig("node.yaml", "/", []byte(head+"{secret: oidc, customer: org, customers: {uni-a.example: uni-a}, "+whole+"}}\n"))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(&OIDC{SecretName: "oidc", Provider: signin.Provider{
		Issuer: "https://login.test", ClientID: "desk", Scopes: []string{"profile"}, Name: "email", Groups: "teams",
		Roles: map[string]auth.Role{"noc": auth.Operator, "/all": auth.Viewer}, Customer: "org", Customers: map[string]string{"uni-a.example": "uni-a"},
	}}, got.Desk.OIDC); diff != "" {
		t.Errorf("Desk.OIDC (-want +got):\n%s", diff)
	}
	for text, want := range map[string][]string{
		"{}": {"desk.oidc.issuer", "desk.oidc.client_id", "desk.oidc.roles"},
		strings.Replace("{"+whole+"}", "https", "http", 1):      {"desk.oidc.issuer"},
		strings.Replace("{"+whole+"}", "operator", "member", 1): {"desk.oidc.roles.noc"},
		"{secret: hush, " + whole + "}":                         {"desk.oidc.secret"},
		"{customers: {a: b}, " + whole + "}":                    {"desk.oidc.customer"},
		"{customer: org, customers: {a: b/c}, " + whole + "}":   {"desk.oidc.customers.a"},
		"{other: x, " + whole + "}":                             {"desk.oidc.other"},
	} {
		_, err := ParseConfig("node.yaml", "/", []byte(head+text+"}\n"))
		if err == nil || strings.Contains(err.Error(), "hush") || strings.Count(err.Error(), "desk.oidc") != len(want) {
			t.Errorf("ParseConfig(oidc: %s) error = %v, want one problem for each of %q and no secret", text, err, want)
			continue
		}
		for _, key := range want {
			if !strings.Contains(err.Error(), key+": ") {
				t.Errorf("ParseConfig(oidc: %s) error = %v, want it to name %s", text, err, key)
			}
		}
	}
}
