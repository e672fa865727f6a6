package api_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// startGateway starts the REST gateway of a node and returns its URL.
func (l *lab) startGateway(name string, cfg rest.Config) string {
	l.t.Helper()
	return l.startGatewayWithWebhooks(name, cfg, nil)
}

// startGatewayWithWebhooks is like startGateway, but also serves webhooks.
func (l *lab) startGatewayWithWebhooks(name string, cfg rest.Config, webhooks http.Handler) string {
	l.t.Helper()
	g, err := rest.New(cfg, rest.Deps{Inside: l.nodes[name].server.Inside(), Logger: slog.New(slog.NewTextHandler(l.logs, nil)), Webhooks: webhooks})
	if err != nil {
		l.t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	serverTLS, err := auth.GatewayTLS(l.issue(auth.Member, name, "127.0.0.1"), testCluster)
	if err != nil {
		l.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- g.Serve(ctx, ln, serverTLS) }()
	l.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			l.t.Errorf("Serve() = %v, want nil", err)
		}
	})
	return "https://" + ln.Addr().String()
}

// httpClient returns an HTTP client with the certificate of role/name, or without a certificate if
// role is empty.
func (l *lab) httpClient(role auth.Role, name string) *http.Client {
	l.t.Helper()
	issue := role
	if role == "" {
		issue = auth.Viewer
	}
	var hosts []string
	if role == auth.Member {
		hosts = []string{"127.0.0.1"}
	}
	cfg, _, _, err := auth.ClientTLS(l.issue(issue, name, hosts...))
	if err != nil {
		l.t.Fatal(err)
	}
	if role == "" {
		cfg.Certificates = nil
	}
	tr := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: true}
	l.t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr}
}

// httpResult is an HTTP response whose body has been read.
type httpResult struct {
	code   int
	header http.Header
	body   string
}

// field returns the value at a dot-separated path in the JSON body.
func (a httpResult) field(t *testing.T, path string) any {
	t.Helper()
	var v any
	if err := json.Unmarshal([]byte(a.body), &v); err != nil {
		t.Fatalf("invalid JSON: %v; body: %q", err, a.body)
	}
	for part := range strings.SplitSeq(path, ".") {
		if list, ok := v.([]any); ok {
			var i int
			if _, err := fmt.Sscan(part, &i); err != nil || i >= len(list) {
				t.Fatalf("path %s not found in %s", path, a.body)
			}
			v = list[i]
			continue
		}
		m, ok := v.(map[string]any)
		if !ok {
			t.Fatalf("path %s not found in %s", path, a.body)
		}
		v = m[part]
	}
	return v
}

func doRequest(t *testing.T, c *http.Client, method, url, body string, headers ...string) httpResult {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return httpResult{resp.StatusCode, resp.Header, string(data)}
}

// route is the HTTP method and path of an RPC.
type route struct{ method, path string }

// restRoutes reads rest.yaml and returns the route of each RPC, keyed by its full method name.
func restRoutes(t *testing.T) map[string]route {
	t.Helper()
	data, err := os.ReadFile("../proto/tidegate/v1/rest.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var doc struct {
		HTTP struct {
			Rules []struct{ Selector, Get, Post, Body string }
		} `yaml:"http"`
	}
	if err := yaml.Load(data, &doc); err != nil {
		t.Fatal(err)
	}
	out := map[string]route{}
	for _, r := range doc.HTTP.Rules {
		at := strings.LastIndexByte(r.Selector, '.')
		m := "/" + r.Selector[:at] + "/" + r.Selector[at+1:]
		out[m] = route{http.MethodGet, r.Get}
		if r.Post != "" {
			out[m] = route{http.MethodPost, r.Post}
			if r.Body != "*" {
				t.Errorf("%s: body mapping = %q, want \"*\"", m, r.Body)
			}
		}
	}
	return out
}

// TestRESTEnforcesSameRolesAsGRPC calls every RPC as every role through the gateway, and checks
// that each role has the same permissions as over gRPC. It also fails if an RPC of a public service
// has no path, or a path has no RPC.
func TestRESTEnforcesSameRolesAsGRPC(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.9")
	url := l.startGateway("n1", rest.Config{})
	routes := restRoutes(t)
	var want, got []string
	info := l.nodes["n1"].server.GRPC(&tls.Config{MinVersion: tls.VersionTLS13}).GetServiceInfo()
	streams := map[string]bool{}
	for service, s := range info {
		betweenNodes := service == pb.MemberService_ServiceDesc.ServiceName || service == pb.HistoryService_ServiceDesc.ServiceName
		if betweenNodes || !strings.HasPrefix(service, "tidegate.") {
			continue
		}
		for _, m := range s.Methods {
			if "/"+service+"/"+m.Name == pb.DetectionService_OfferQueries_FullMethodName {
				continue // It carries a private protocol between collectors and nodes.
			}
			want = append(want, "/"+service+"/"+m.Name)
			streams["/"+service+"/"+m.Name] = m.IsServerStream
		}
	}
	for m := range routes {
		got = append(got, m)
	}
	slices.Sort(want)
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("RPCs and paths in rest.yaml (-want +got):\n%s", diff)
	}
	// The requests are empty, so any status other than 401 and 403 counts as allowed.
	for _, role := range auth.AllRoles() {
		client := l.httpClient(role, callerName(role))
		for _, method := range want {
			t.Run(string(role)+method, func(t *testing.T) {
				r := routes[method]
				path := strings.NewReplacer("{id}", "M99", "{name}", "nobody", "{ref.kind}", "Customer", "{ref.name}", "nobody").Replace(r.path)
				code, text := doEmptyRequest(t, client, r.method, url+path, streams[method])
				if allowed := isListed(method, role); (code != http.StatusForbidden && code != http.StatusUnauthorized) != allowed {
					t.Errorf("%s: %s %s = %d (%s), want allowed = %v", role, r.method, path, code, text, allowed)
				}
				if code == http.StatusForbidden && !strings.Contains(text, string(role)+"/"+callerName(role)+" may not call "+strings.TrimSuffix(method, "Parts")) {
					t.Errorf("403 body = %s, want it to name the caller and the method", text)
				}
				if code == http.StatusNotImplemented || code == http.StatusInternalServerError {
					t.Errorf("%s %s = %d %s, want neither 500 nor 501", r.method, path, code, text)
				}
			})
		}
	}
	t.Run("no certificate", func(t *testing.T) {
		client := l.httpClient("", "x")
		for _, method := range want {
			r := routes[method]
			if code, text := doEmptyRequest(t, client, r.method, url+r.path, streams[method]); code != http.StatusUnauthorized || !strings.Contains(text, "no verified client certificate") {
				t.Errorf("%s without a certificate = %d %s, want 401 with \"no verified client certificate\"", method, code, text)
			}
		}
	})
}

// doEmptyRequest sends a request with an empty body and returns the response's status and body. It
// does not read the body of a successful stream, which might never end.
func doEmptyRequest(t *testing.T, c *http.Client, method, url string, stream bool) (int, string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if stream && resp.StatusCode == http.StatusOK {
		return resp.StatusCode, ""
	}
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(data)
}

// TestRESTIdentityIsTheCertificate checks that no request header lets a client assume another
// identity.
func TestRESTIdentityIsTheCertificate(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{})
	start := `{"request_id":"r","reason":"x","targets":["203.0.113.9"],"match":"proto udp","action":{"discard":true}}`
	// None of these roles may start a mitigation. The empty role has no certificate.
	for _, role := range []auth.Role{auth.Viewer, auth.Detector, auth.Member, ""} {
		for _, headers := range [][]string{
			{"Grpc-Metadata-" + auth.OnBehalfOf, "operator/alice", "Grpc-Metadata-" + auth.Hop, "1"},
			{auth.OnBehalfOf, "operator/alice", auth.Hop, "1"},
			{"Authorization", "Bearer operator/alice"},
			{"X-Forwarded-Client-Cert", "URI=tidegate://lab/operator/alice"},
			{"X-HTTP-Method-Override", "GET"},
			{"Grpcgateway-Authorization", "operator/alice"},
		} {
			t.Run(string(role)+" "+headers[0], func(t *testing.T) {
				a := doRequest(t, l.httpClient(role, "eve"), http.MethodPost, url+"/v1/mitigations", start, headers...)
				want := http.StatusForbidden
				if role == "" || headers[0] == "Authorization" {
					// A token is not accepted together with a certificate.
					want = http.StatusUnauthorized
				}
				if a.code != want {
					t.Errorf("POST /v1/mitigations = %d %s, want status %d", a.code, a.body, want)
				}
			})
		}
	}
	if n := l.fake.State().ActiveCount(); n != 0 {
		t.Errorf("got %d active mitigations, want 0", n)
	}
}

// TestRESTMitigationLifecycle starts, reads, extends and withdraws a mitigation over HTTP. REST
// calls pass through the same interceptors as gRPC calls, so they produce the same responses and
// log lines.
func TestRESTMitigationLifecycle(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	url := l.startGateway("n2", rest.Config{}) // a follower, which forwards writes
	c := l.httpClient(auth.Operator, "alice")
	start := `{"request_id":"r1","reason":"flood","targets":["203.0.113.9"],"match":"proto udp sport 53","action":{"rate":"8Mbps"},"lifetime":"600s"}`
	a := doRequest(t, c, http.MethodPost, url+"/v1/mitigations", start)
	if a.code != http.StatusOK || a.field(t, "mitigation.id") != "M1" || a.field(t, "mitigation.by") != "operator/alice" || a.field(t, "mitigation.rate_per_rule") != "8Mbps" {
		t.Fatalf("start = %d %s, want 200 with M1 by operator/alice at 8Mbps per rule", a.code, a.body)
	}
	if a = doRequest(t, c, http.MethodPost, url+"/v1/mitigations", start); a.field(t, "write.repeated_request") != true {
		t.Errorf("repeated start = %s, want write.repeated_request = true", a.body)
	}
	for _, want := range []string{"method=tidegate.v1.MitigationService/Start", "by=operator/alice", "via=n2", "request_id=r1"} {
		if !strings.Contains(l.logs.String(), want) {
			t.Errorf("log does not contain %q:\n%s", want, l.logs.String())
		}
	}
	for _, get := range []struct{ path, field, want string }{
		{"/v1/mitigations/M1", "mitigation.id", "M1"},
		{"/v1/mitigations?customer=uni-a&limit=5", "mitigations.0.id", "M1"},
		{"/v1/documents/Customer/uni-a", "document.customer.name", "University A"},
		{"/v1/documents?kind=Policy", "documents.0.policy.name", "dns"},
		{"/v1/lookup?address=2001:db8:a::1", "customer", "uni-a"},
		{"/v1/rules?mitigation=M1", "rules.0.mitigations.0", "M1"},
		{"/v1/peers", "peers.0.router", "edge1"},
		{"/v1/cluster", "cluster", testCluster},
	} {
		if a := doRequest(t, c, http.MethodGet, url+get.path, ""); a.code != http.StatusOK || a.field(t, get.field) != get.want {
			t.Errorf("GET %s: %d %s, want %s = %s", get.path, a.code, a.body, get.field, get.want)
		}
	}
	if a = doRequest(t, c, http.MethodPost, url+"/v1/mitigations/M1:extend", `{"request_id":"r2","reason":"goes on","lifetime":"1200s"}`); a.code != http.StatusOK {
		t.Errorf("extend = %d %s, want 200", a.code, a.body)
	}
	if a = doRequest(t, c, http.MethodPost, url+"/v1/mitigations/M1:withdraw", `{"request_id":"r3","reason":"over"}`); a.code != http.StatusOK || a.field(t, "mitigation.end") != "withdrawn" {
		t.Errorf("withdraw = %d %s, want 200 with end = withdrawn", a.code, a.body)
	}
	if a = doRequest(t, c, http.MethodPost, url+"/v1/mitigations:withdraw_all", `{"request_id":"r4","reason":"over"}`); a.code != http.StatusOK {
		t.Errorf("withdraw_all = %d %s, want 200", a.code, a.body)
	}
	if n := l.fake.State().ActiveCount(); n != 0 {
		t.Errorf("got %d active mitigations, want 0", n)
	}
}

// TestRESTErrorsHaveHTTPStatusAndNameInvalidField checks that invalid requests return the right
// HTTP status and a google.rpc.Status body that names the invalid field, if there is one. It also
// checks that the OpenAPI document needs no authentication.
func TestRESTErrorsHaveHTTPStatusAndNameInvalidField(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{})
	operator := l.httpClient(auth.Operator, "alice")
	huge := `{"reason":"` + strings.Repeat("x", rest.MaxBody) + `"}`
	for _, row := range []struct {
		name, method, path, body string
		code                     int
		grpc                     codes.Code
		says                     string
		field                    string
	}{
		{"bad JSON", "POST", "/v1/mitigations", `{"request_id":`, 400, codes.InvalidArgument, "unexpected EOF", ""},
		{"not an object", "POST", "/v1/mitigations", `[]`, 400, codes.InvalidArgument, "unexpected token [", ""},
		{"two objects", "POST", "/v1/mitigations", `{} {}`, 400, codes.InvalidArgument, "unexpected token {", ""},
		{"an unknown field", "POST", "/v1/mitigations", `{"targts":["203.0.113.9"]}`, 400, codes.InvalidArgument, "unknown field", "targts"},
		{"a field twice", "POST", "/v1/mitigations", `{"reason":"a","reason":"b"}`, 400, codes.InvalidArgument, "duplicate field", "reason"},
		{"a wrong type", "POST", "/v1/mitigations", `{"targets":["203.0.113.9"],"reason":["a"]}`, 400, codes.InvalidArgument, "must be a single value", "reason"},
		{"a duration without a unit", "POST", "/v1/mitigations", `{"targets":["203.0.113.9"],"lifetime":"90"}`, 400, codes.InvalidArgument, "has no unit; write 90s for seconds", "lifetime"},
		{"an unknown query", "GET", "/v1/mitigations?custmer=a", "", 400, codes.InvalidArgument, "unknown field", "custmer"},
		{"a query that is no number", "GET", "/v1/mitigations?limit=many", "", 400, codes.InvalidArgument, `"limit: \"many\" is not a valid value`, "limit"},
		{"a query with too large a number", "GET", "/v1/mitigations?limit=4294967296", "", 400, codes.InvalidArgument, `"limit: \"4294967296\" is not a valid value`, "limit"},
		{"a query with an unknown enum number", "GET", "/v1/links?uses=99", "", 400, codes.InvalidArgument, `\"99\" is not a valid value`, "uses"},
		{"a query with a body", "POST", "/v1/mitigations:withdraw_all?customer=uni-a", `{"request_id":"x","reason":"y"}`, 400, codes.InvalidArgument, "in the body", "query"},
		{"no target", "POST", "/v1/mitigations", `{"request_id":"x","reason":"y","action":{"discard":true}}`, 400, codes.InvalidArgument, "targets", "targets"},
		{"host bits", "POST", "/v1/mitigations", `{"request_id":"x","reason":"y","targets":["203.0.113.9/24"],"action":{"discard":true}}`, 400, codes.InvalidArgument, "host bits", "targets[0]"},
		{"a protected target", "POST", "/v1/mitigations", `{"request_id":"x","reason":"y","targets":["203.0.113.5"],"action":{"discard":true}}`, 400, codes.FailedPrecondition, "203.0.113.4/30", ""},
		{"the same, spelled as in a file", "POST", "/v1/mitigations", `{"request_id":"z","reason":"y","targets":["203.0.113.5"],"action":{"rate":"10 Mbit/s"},"lifetime":"30 min"}`, 400, codes.FailedPrecondition, "203.0.113.4/30", ""},
		{"too long", "POST", "/v1/mitigations", huge, 413, codes.InvalidArgument, "longer than", ""},
		{"no such mitigation", "GET", "/v1/mitigations/M99", "", 404, codes.NotFound, "no mitigation M99", ""},
		{"no such path", "GET", "/v2/mitigations", "", 404, codes.NotFound, "/v2/mitigations", ""},
		{"no such method", "DELETE", "/v1/mitigations/M1", "", 501, codes.Unimplemented, "DELETE", ""},
		{"a member's RPC", "POST", "/tidegate.v1.MemberService/LocalStatus", "{}", 404, codes.NotFound, "not found; /openapi.json lists the valid paths", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			a := doRequest(t, operator, row.method, url+row.path, row.body)
			if a.code != row.code || a.field(t, "code") != float64(row.grpc) || !strings.Contains(a.body, row.says) || a.header.Get("Content-Type") != "application/json" {
				t.Errorf("response = %d %s, want status %d, gRPC code %d and the text %q", a.code, a.body, row.code, row.grpc, row.says)
			}
			if row.field != "" && a.field(t, "details.0.field_violations.0.field") != row.field {
				t.Errorf("response body = %s, want a violation of the field %q", a.body, row.field)
			}
		})
	}
	t.Run("cross-site request", func(t *testing.T) {
		a := doRequest(t, operator, http.MethodPost, url+"/v1/mitigations:withdraw_all", `{"request_id":"x","reason":"y"}`, "Sec-Fetch-Site", "cross-site", "Origin", "https://evil.example")
		if a.code != http.StatusForbidden {
			t.Errorf("cross-site POST /v1/mitigations:withdraw_all = %d %s, want 403", a.code, a.body)
		}
	})
	t.Run("no leader", func(t *testing.T) {
		l.fake.Lead("")
		defer l.fake.Lead("n1")
		a := doRequest(t, operator, http.MethodPost, url+"/v1/mitigations:withdraw_all", `{"request_id":"x","reason":"y"}`)
		if a.code != http.StatusServiceUnavailable || a.header.Get("Retry-After") != "1" {
			t.Errorf("POST /v1/mitigations:withdraw_all without a leader = %d, Retry-After %q, body %s; want 503, Retry-After \"1\"", a.code, a.header.Get("Retry-After"), a.body)
		}
	})
	t.Run("OpenAPI document", func(t *testing.T) {
		a := doRequest(t, l.httpClient("", "x"), http.MethodGet, url+rest.OpenAPIPath, "")
		if a.code != http.StatusOK || a.field(t, "swagger") != "2.0" || a.body != string(rest.OpenAPI) {
			t.Errorf("GET %s = %d with %d bytes, want 200 with the %d bytes of rest.OpenAPI", rest.OpenAPIPath, a.code, len(a.body), len(rest.OpenAPI))
		}
	})
}

// TestRESTSignalStreamIsBidirectional checks that verdicts arrive while the request is still being
// sent, over HTTP/1 and HTTP/2, and that an invalid line ends the stream with an error that
// describes it.
func TestRESTSignalStreamIsBidirectional(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{})
	for _, version := range []int{1, 2} {
		t.Run(fmt.Sprintf("HTTP %d", version), func(t *testing.T) {
			c := l.httpClient(auth.Detector, fmt.Sprintf("fnm%d", version))
			if tr := c.Transport.(*http.Transport); version == 1 {
				tr.ForceAttemptHTTP2 = false
				tr.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
				tr.TLSClientConfig.NextProtos = []string{"http/1.1"}
			}
			in, out := io.Pipe()
			defer out.Close()
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/signals:stream", in)
			if err != nil {
				t.Fatal(err)
			}
			send := func(line string) {
				if _, err := io.WriteString(out, line+"\n"); err != nil {
					t.Error(err)
				}
			}
			go send(`{"batch_id":1,"signals":[{"attack_id":"a","seq":1,"kind":"SIGNAL_KIND_START","targets":["203.0.113.20"],"vector":"dns_amplification"}]}`)
			resp, err := c.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.ProtoMajor != version || resp.Header.Get("Content-Type") != "application/x-ndjson" {
				t.Errorf("got HTTP/%d with Content-Type %q, want HTTP/%d with application/x-ndjson", resp.ProtoMajor, resp.Header.Get("Content-Type"), version)
			}
			lines := bufio.NewScanner(resp.Body)
			// The function next reads one response line and checks that it contains all given
			// texts.
			next := func(want ...string) {
				t.Helper()
				if !lines.Scan() {
					t.Fatalf("stream ended with error %v, want another line", lines.Err())
				}
				for _, w := range want {
					if !strings.Contains(lines.Text(), w) {
						t.Errorf("line = %s, want it to contain %s", lines.Text(), w)
					}
				}
			}
			// The prefix matches MITIGATED in the first subtest and MERGED in the second.
			next(`"batch_id":"1"`, `VERDICT_KIND_M`)
			// Attack b has no kind. That is reported in its verdict and does not end the stream.
			send(`{"batch_id":2,"signals":[{"attack_id":"a","seq":2,"kind":"SIGNAL_KIND_END"},{"attack_id":"b","seq":1}]}`)
			next(`"batch_id":"2"`, `VERDICT_KIND_ENDED`, `"field":"kind"`)
			// An unknown field ends the stream with code 3, InvalidArgument.
			send(`{"batch_id":3,"sgnals":[]}`)
			next(`{"error":{"code":3`, `unknown field`, `sgnals`)
			if lines.Scan() {
				t.Errorf("got line %s after the error, want the end of the stream", lines.Text())
			}
		})
	}
	t.Run("line too long", func(t *testing.T) {
		c := l.httpClient(auth.Detector, "fnm3")
		body := `{"batch_id":1,"signals":[]}` + "\n" + strings.Repeat(" ", rest.MaxBody) + "{}\n"
		a := doRequest(t, c, http.MethodPost, url+"/v1/signals:stream", body)
		if !strings.Contains(a.body, "a line is longer than") {
			t.Errorf("POST /v1/signals:stream with an oversized line = %d %s, want \"a line is longer than\" in the body", a.code, a.body)
		}
	})
	t.Run("invalid first line", func(t *testing.T) {
		a := doRequest(t, l.httpClient(auth.Detector, "fnm4"), http.MethodPost, url+"/v1/signals:stream", "{\n")
		if a.code != http.StatusBadRequest || a.field(t, "code") != float64(codes.InvalidArgument) {
			t.Errorf("POST /v1/signals:stream with invalid JSON = %d %s, want 400 with code InvalidArgument", a.code, a.body)
		}
	})
}

// TestRESTWatchStreamsUntilNodeDrains checks that Watch streams changes over HTTP and ends when the
// node stops.
func TestRESTWatchStreamsUntilNodeDrains(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	operator := l.dial("n1", auth.Operator, "alice")
	startMitigation(t, operator, "203.0.113.9")
	url := l.startGateway("n1", rest.Config{})
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v1/mitigations:watch?customer=uni-a", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := l.httpClient(auth.Viewer, "v").Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for _, id := range []string{"M1", "M2"} {
		if !lines.Scan() || !strings.Contains(lines.Text(), `"id":"`+id+`"`) {
			t.Fatalf("next line of the stream = %q, error %v; want mitigation %s", lines.Text(), lines.Err(), id)
		}
		if id == "M1" {
			startMitigation(t, operator, "203.0.113.10")
		}
	}
	l.nodes["n1"].server.Drain()
	if !lines.Scan() || !strings.Contains(lines.Text(), "stopping") {
		t.Errorf("line after Drain = %q, want it to contain \"stopping\"", lines.Text())
	}
	if lines.Scan() {
		t.Errorf("got line %q after the error, want the end of the stream", lines.Text())
	}
}

// TestRESTTimeoutReturns504 checks that a call that exceeds the gateway's timeout returns 504.
func TestRESTTimeoutReturns504(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	url := l.startGateway("n1", rest.Config{Timeout: time.Nanosecond})
	a := doRequest(t, l.httpClient(auth.Viewer, "v"), http.MethodGet, url+"/v1/cluster", "")
	if a.code != http.StatusGatewayTimeout {
		t.Errorf("GET /v1/cluster = %d %s, want 504", a.code, a.body)
	}
}

// TestInProcessListenerRequiresVerifiedCredentials checks that the in-process listener, which the
// gateway uses, takes the caller's identity from the AuthInfo passed to Dial, and rejects missing
// or unverified credentials.
func TestInProcessListenerRequiresVerifiedCredentials(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	dial := func(who credentials.AuthInfo) *grpc.ClientConn {
		conn, err := l.nodes["n1"].server.Inside().Dial(who)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	// Vouch returns the credentials of a detector that the node itself has authenticated.
	vouched, err := auth.Vouch("hook")
	if err != nil {
		t.Fatal(err)
	}
	report := func(conn *grpc.ClientConn) error {
		_, err := pb.NewSignalServiceClient(conn).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{
			{AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.20"}, Vector: "dns_amplification"},
		}})
		return err
	}
	if err := report(dial(vouched)); err != nil {
		t.Errorf("Report() as a vouched detector: error = %v, want nil", err)
	}
	if _, known := l.fake.State().Attack("hook", "a"); !known {
		t.Error("State.Attack(hook, a) found nothing, want the attack stored under the vouched name")
	}
	if _, err := pb.NewMitigationServiceClient(dial(vouched)).List(t.Context(), &pb.ListRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("List() as a vouched detector: error = %v, want PermissionDenied", err)
	}
	for name, who := range map[string]credentials.AuthInfo{
		"zero Vouched": auth.Vouched{}, "TLS without a certificate": credentials.TLSInfo{}, "nil AuthInfo": nil,
		"a certificate that was not verified": unverifiedTLSInfo(l.httpClient(auth.Detector, "x")),
	} {
		if err := report(dial(who)); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: Report() error = %v, want Unauthenticated", name, err)
		}
	}
	for _, name := range []string{"", "a/b", "../x", strings.Repeat("a", 65)} {
		if _, err := auth.Vouch(name); err == nil {
			t.Errorf("Vouch(%q) succeeded, want an error", name)
		}
	}
}

// unverifiedTLSInfo returns the TLS state of a connection on which the certificate of c was
// presented but not verified.
func unverifiedTLSInfo(c *http.Client) credentials.AuthInfo {
	cert := c.Transport.(*http.Transport).TLSClientConfig.Certificates[0]
	return credentials.TLSInfo{State: tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert.Leaf}}}
}

// TestOpenAPIMatchesRESTMapping checks that the OpenAPI document describes exactly the paths in
// rest.yaml.
func TestOpenAPIMatchesRESTMapping(t *testing.T) {
	var doc struct {
		Paths map[string]map[string]any `json:"paths"`
	}
	if err := json.NewDecoder(bytes.NewReader(rest.OpenAPI)).Decode(&doc); err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for _, r := range restRoutes(t) {
		want = append(want, strings.ToLower(r.method)+" "+r.path)
	}
	for path, methods := range doc.Paths {
		for m := range methods {
			got = append(got, m+" "+path)
		}
	}
	slices.Sort(want)
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("paths (-rest.yaml +OpenAPI):\n%s", diff)
	}
}
