package webhook_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/credentials"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/api/webhook"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lib/signing"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const inventory = `
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, 2001:db8:a::/48]
links: [{prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1}]
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65010
group: edge
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 1000
---
kind: Policy
name: dns
vectors: [dns_amplification]
action: {discard: true}
lifetime: 10m
`

const (
	token = "0123456789abcdef-token"
	key   = "0123456789abcdef-key"
)

var startTime = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// lab is the API of one node, with webhooks in front of it.
type lab struct {
	t       *testing.T
	ca      *pki.CA
	fake    *apitest.Cluster
	handler *webhook.Handler

	mu      sync.Mutex // guards the fields below
	now     time.Time
	refused map[string]int
}

// hooks returns the webhook configurations that the tests use.
func hooks() []webhook.Hook {
	sum := sha256.Sum256([]byte(token))
	flat := map[string]string{
		"attack_id": "body.id", "targets": "body.ips", "vector": "body.?kind.orValue('dns_amplification')", "seq": "body.?seq",
		"kind": "body.state", "bits_per_second": "body.?bps", "destination_ports": "body.?ports", "protocols": "body.?protocols", "drill": "body.?drill",
		"detected_at": "body.?at", "source_prefixes": "body.?from", "confidence": "body.?sure",
	}
	unnumbered := map[string]string{"attack_id": "item.id", "targets": "item.ip", "vector": "'dns_amplification'"}
	return []webhook.Hook{
		{Name: "am", Kind: webhook.Alertmanager, Source: "prometheus", Proof: webhook.Bearer, Secret: "sha256:" + hex.EncodeToString(sum[:]), PerSecond: 100},
		{Name: "flat", Kind: webhook.JSON, Source: "scrubber", Proof: webhook.Bearer, Secret: token, Map: flat, PerSecond: 100},
		{Name: "signed", Kind: webhook.JSON, Source: "signer", Proof: webhook.HMAC, Secret: key, Each: "body.events.filter(e, e.severity > 3)", Map: unnumbered, PerSecond: 100},
		{Name: "callback", Kind: webhook.JSON, Source: "fastnetmon", Proof: webhook.Bearer, Secret: token, PerSecond: 100, Map: map[string]string{
			"attack_id": "item.attack_details.attack_uuid", "targets": "item.ip", "vector": "'dns_amplification'", "kind": "item.action == 'unban' ? 'end' : 'start'",
			"bits_per_second": "item.attack_details.total_incoming_traffic * 8", "packets_per_second": "item.attack_details.total_incoming_pps",
		}},
		{Name: "cert", Kind: webhook.JSON, Source: "flowmon", Proof: webhook.Certificate, Map: flat, PerSecond: 100},
		{Name: "slow", Kind: webhook.JSON, Source: "slow", Proof: webhook.Bearer, Secret: token, Map: flat, PerSecond: 1},
	}
}

func newLab(t *testing.T) *lab {
	t.Helper()
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{t: t, ca: ca, now: startTime, refused: map[string]int{}}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.fake = apitest.NewCluster(startTime, controller.Member{ID: "n1", APIAddress: ln.Addr().String()})
	server, err := api.New(api.Config{Cluster: "lab", ListenEvery: time.Hour}, api.Deps{Controller: l.fake.Node("n1"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ca.Issue(auth.Member, "n1", "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "tls")
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(dir), "lab")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- server.Serve(ctx, ln, cfg) }()
	l.handler, err = webhook.New(webhook.Config{Cluster: "lab", Hooks: hooks()}, webhook.Deps{
		Inside: server.Inside(), Logger: slog.New(slog.DiscardHandler), Now: l.clock, Refused: l.recordRefusal,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		l.handler.Close()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	l.load(server.Inside())
	return l
}

// load applies the inventory through the API.
func (l *lab) load(inside *auth.Inside) {
	l.t.Helper()
	docs, err := manifest.Parse("inventory.yaml", []byte(inventory))
	if err != nil {
		l.t.Fatal(err)
	}
	conn, err := inside.Dial(credentials.TLSInfo{State: *l.verifiedTLSState(auth.Admin, "root")})
	if err != nil {
		l.t.Fatal(err)
	}
	defer conn.Close()
	_, err = pb.NewInventoryServiceClient(conn).Apply(l.t.Context(), &pb.ApplyRequest{RequestId: "load", Reason: "test", Documents: manifest.Protos(docs)})
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) clock() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now
}

func (l *lab) recordRefusal(by, code string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refused[by+" "+code]++
}

func (l *lab) advance(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = l.now.Add(d)
}

// response is the handler's HTTP response.
type response struct {
	code   int
	header http.Header
	body   string
}

// verdict returns the kind and code of the i-th verdict.
func (a response) verdict(t *testing.T, i int) string {
	t.Helper()
	var v struct {
		Verdicts []struct{ Kind, Code string }
	}
	if err := json.Unmarshal([]byte(a.body), &v); err != nil || i >= len(v.Verdicts) {
		t.Fatalf("want a verdict at index %d, got %d %s (error %v)", i, a.code, a.body, err)
	}
	return strings.ToLower(strings.TrimPrefix(v.Verdicts[i].Kind, "VERDICT_KIND_")) + " " + v.Verdicts[i].Code
}

// post sends a body to a webhook with a bearer token, or with a signature for the webhook "signed".
// The argument headers holds alternating header names and values, which are added to these headers
// or replace them.
func (l *lab) post(name, body string, headers ...string) response {
	l.t.Helper()
	h := map[string]string{"Authorization": "Bearer " + token}
	if name == "signed" {
		stamp := fmt.Sprintf("%d.%09d", l.clock().Unix(), l.clock().Nanosecond())
		h = map[string]string{signing.TimestampHeader: stamp, signing.SignatureHeader: signing.Sign([]byte(key), stamp, []byte(body))}
	}
	for i := 0; i+1 < len(headers); i += 2 {
		h[headers[i]] = headers[i+1]
	}
	return l.send(http.MethodPost, name, body, h, nil)
}

func (l *lab) send(method, name, body string, headers map[string]string, state *tls.ConnectionState) response {
	l.t.Helper()
	r := httptest.NewRequestWithContext(l.t.Context(), method, "/v1/webhooks/"+name, strings.NewReader(body))
	for k, v := range headers {
		if v != "" {
			r.Header.Set(k, v)
		}
	}
	r.TLS = state
	w := httptest.NewRecorder()
	l.handler.ServeHTTP(w, r)
	return response{w.Code, w.Header(), w.Body.String()}
}

// verifiedTLSState returns the TLS state of a client with a verified certificate for the role and
// name.
func (l *lab) verifiedTLSState(role auth.Role, name string) *tls.ConnectionState {
	l.t.Helper()
	b, err := l.ca.Issue(role, name)
	if err != nil {
		l.t.Fatal(err)
	}
	dir := filepath.Join(l.t.TempDir(), "tls")
	if err := b.Write(dir, false); err != nil {
		l.t.Fatal(err)
	}
	cert, _, _, _, err := auth.FilesIn(dir).Load()
	if err != nil {
		l.t.Fatal(err)
	}
	return &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{cert.Leaf}}}
}

const flat = `{"id":"a1","seq":"7","state":"start","ips":["203.0.113.20"]}`

// TestWebhookRejectsInvalidCredentials checks webhook authentication. Credentials that are missing,
// wrong, expired, replayed or another identity's must be rejected with an HTTP status and an
// explanation.
func TestWebhookRejectsInvalidCredentials(t *testing.T) {
	l := newLab(t)
	stamp := strconv.FormatInt(startTime.Unix(), 10)
	signed := `{"events":[{"severity":5,"id":"s1","ip":"203.0.113.30"}]}`
	sign := func(stamp, body string) map[string]string {
		return map[string]string{signing.TimestampHeader: stamp, signing.SignatureHeader: signing.Sign([]byte(key), stamp, []byte(body))}
	}
	seconds := func(d time.Duration) string { return strconv.FormatInt(startTime.Add(d).Unix(), 10) }
	bearer := func(s string) map[string]string { return map[string]string{"Authorization": s} }
	// The webhooks "flat" and "am" require a bearer token, of which "am" stores only the digest.
	// The webhook "signed" requires an HMAC, and "cert" the certificate of detector flowmon. The
	// rows run in order, so that "sent again" replays the row before it.
	rows := []struct {
		name, hook, body string
		headers          map[string]string
		state            *tls.ConnectionState
		code             int
		says             string
	}{
		{"no token", "flat", flat, nil, nil, 401, "bearer token is missing or wrong"},
		{"a wrong token", "flat", flat, bearer("Bearer 0123456789abcdef-tokem"), nil, 401, "bearer token"},
		{"the digest is not the token", "am", "{}", bearer("Bearer " + hooks()[0].Secret), nil, 401, "bearer token"},
		{"basic", "flat", flat, bearer("Basic " + token), nil, 401, "bearer token"},
		{"a certificate instead of a token", "flat", flat, nil, l.verifiedTLSState(auth.Detector, "scrubber"), 401, "bearer token"},
		{"a token instead of a certificate", "cert", flat, bearer("Bearer " + token), nil, 401, "requires a client certificate of detector/flowmon"},
		{"an unverified certificate", "cert", flat, nil, &tls.ConnectionState{}, 401, "requires a client certificate"},
		{"another detector's certificate", "cert", flat, nil, l.verifiedTLSState(auth.Detector, "other"), 403, "detector/other may not post"},
		{"an operator of the same name", "cert", flat, nil, l.verifiedTLSState(auth.Operator, "flowmon"), 403, "operator/flowmon may not post"},
		{"an admin", "cert", flat, nil, l.verifiedTLSState(auth.Admin, "root"), 403, "admin/root may not post"},
		{"no signature", "signed", signed, nil, nil, 401, "needs one Tidegate-Timestamp"},
		{"a malformed signature", "signed", signed, map[string]string{signing.TimestampHeader: stamp, signing.SignatureHeader: "sha256=zz"}, nil, 401, "64 hexadecimal digits"},
		{"a malformed timestamp", "signed", signed, sign("now", signed), nil, 401, "seconds since 1970"},
		{"a time with too many decimals", "signed", signed, sign(stamp+".1234567890", signed), nil, 401, "seconds since 1970"},
		{"of another body", "signed", signed, sign(stamp, flat), nil, 401, "the signature is wrong"},
		{"of another time", "signed", signed, map[string]string{signing.TimestampHeader: seconds(time.Second), signing.SignatureHeader: signing.Sign([]byte(key), stamp, []byte(signed))}, nil, 401, "the signature is wrong"},
		{"too old", "signed", signed, sign(seconds(-webhook.Window-time.Second), signed), nil, 401, "5m1s from this node's clock"},
		{"from the future", "signed", signed, sign(seconds(webhook.Window+time.Second), signed), nil, 401, "5m1s from this node's clock"},
		{"no such webhook", "nobody", flat, nil, nil, 404, "no such webhook"},
		{"too long", "flat", strings.Repeat(" ", webhook.MaxBody+1), bearer("Bearer " + token), nil, 413, "longer than 4194304 bytes"},
		{"too long and signed", "signed", strings.Repeat(" ", webhook.MaxSigned+1), sign(stamp, signed), nil, 413, "longer than 1048576 bytes"},
		{"a stranger's long body", "flat", strings.Repeat(" ", webhook.MaxBody+1), nil, nil, 401, "bearer token"},
		{"signed", "signed", signed, sign(stamp, signed), nil, 200, "MITIGATED"},
		{"sent again", "signed", signed, sign(stamp, signed), nil, 401, "sent before"},
		{"signed again", "signed", signed, sign(stamp+".5", signed), nil, 200, "MERGED"},
		{"as old as may be", "signed", `{"events":[]}`, sign(seconds(-webhook.Window), `{"events":[]}`), nil, 200, `"verdicts":[]`},
		{"with a token", "flat", flat, bearer("bearer " + token), nil, 200, "MITIGATED"},
		{"with a certificate", "cert", flat, nil, l.verifiedTLSState(auth.Detector, "flowmon"), 200, "MERGED"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			a := l.send(http.MethodPost, r.hook, r.body, r.headers, r.state)
			if a.code != r.code || !strings.Contains(a.body, r.says) || a.header.Get("Content-Type") != "application/json" {
				t.Errorf("POST to webhook %q = %d %s with Content-Type %q, want %d and %q as application/json", r.hook, a.code, a.body, a.header.Get("Content-Type"), r.code, r.says)
			}
		})
	}
	for source, id := range map[string]string{"scrubber": "a1", "flowmon": "a1", "signer": "s1"} {
		if _, known := l.fake.State().Attack(source, id); !known {
			t.Errorf("attack %s of %s is missing from the state, want it stored", id, source)
		}
	}
	if a := l.send(http.MethodGet, "flat", "", nil, nil); a.code != http.StatusNotImplemented {
		t.Errorf("GET: got %d %s, want 501", a.code, a.body)
	}
	// Only the rows with status 401 and 403 count as refusals.
	want := map[string]int{
		"webhook/am Unauthenticated": 1, "webhook/flat Unauthenticated": 5, "webhook/signed Unauthenticated": 9,
		"webhook/cert Unauthenticated": 2, "webhook/cert PermissionDenied": 3,
	}
	if diff := cmp.Diff(want, l.refused); diff != "" {
		t.Errorf("number of calls to Deps.Refused, by webhook and status code (-want +got):\n%s", diff)
	}
}

// TestWebhookRateLimitAppliesPerSource checks that each source has its own rate limit, which
// unauthenticated requests do not consume. Requests over the limit get status 503, because
// Alertmanager retries after 503 but not after 429.
func TestWebhookRateLimitAppliesPerSource(t *testing.T) {
	l := newLab(t)
	// The webhook "slow" allows one request per second, with a burst of two.
	for range 10 {
		l.post("slow", flat, "Authorization", "Bearer wrong")
	}
	for i, want := range []int{200, 200, 503, 503} {
		a := l.post("slow", flat)
		if a.code != want || want == 503 && a.header.Get("Retry-After") != "1" {
			t.Errorf("request %d: got %d, Retry-After %q, %s; want %d, and Retry-After 1 with a 503", i, a.code, a.header.Get("Retry-After"), a.body, want)
		}
	}
	if a := l.post("flat", flat); a.code != http.StatusOK {
		t.Errorf("another source: got %d %s, want 200", a.code, a.body)
	}
	l.advance(time.Second)
	if a := l.post("slow", flat); a.code != http.StatusOK {
		t.Errorf("a second later: got %d %s, want 200", a.code, a.body)
	}
}

// TestJSONWebhookNamesBadFieldsAndEvaluatesTheRest checks that the response names any required
// field that is missing or invalid, and that the readable signals and fields are still evaluated.
func TestJSONWebhookNamesBadFieldsAndEvaluatesTheRest(t *testing.T) {
	l := newLab(t)
	// The webhook "flat" maps id to the attack ID, state to the kind of signal, ips to the targets
	// and kind to the vector. A verdict is written as its kind and its code.
	rows := []struct {
		name, body string
		code       int
		verdict    string // empty if no verdict is checked
		says       string
	}{
		{"not JSON", `{"id":`, 400, "", "it is not JSON"},
		{"two objects", flat + flat, 400, "", "unexpected data after the first JSON value"},
		{"too deep", strings.Repeat("[", 100_000), 400, "", "nested too deeply"},
		{"no target", `{"id":"a","state":"start"}`, 400, "refused malformed", "no such key: ips"},
		{"no id", `{"state":"start","ips":"203.0.113.20"}`, 400, "refused malformed", "no such key: id"},
		{"an id that is an object", `{"id":{"a":1},"state":"start","ips":"203.0.113.20"}`, 400, "refused malformed", "not a string"},
		{"not an address", `{"id":"a","state":"start","ips":["example.net"]}`, 400, "refused malformed", "targets"},
		{"targets of another type", `{"id":"a","state":"start","ips":[{"a":1}]}`, 400, "refused malformed", "list of strings"},
		{"no vector", `{"id":"a","state":"start","ips":"203.0.113.20","kind":""}`, 400, "refused malformed", "vector"},
		{"an unknown state", `{"id":"a","state":"over","ips":"203.0.113.20"}`, 400, "refused malformed", "start, update or end"},
		{"a drill that is neither", `{"id":"a","state":"start","ips":"203.0.113.20","drill":"perhaps"}`, 400, "refused malformed", "true or false"},
		{
			"all packets, since the protocol cannot be read", `{"id":"a","state":"start","ips":"203.0.113.20","kind":"carpet_bombing","protocols":"several"}`,
			400, "refused malformed", "protocols",
		},
		{"a link", `{"id":"l","seq":1,"state":"start","ips":"203.0.113.5"}`, 200, "refused target_protected", "203.0.113.4/30"},
		{"not a customer's address", `{"id":"n","seq":1,"state":"start","ips":"198.51.100.1"}`, 200, "refused target_not_official", "198.51.100.1"},
		{"an exercise", `{"id":"d","seq":1,"state":"start","ips":"203.0.113.20","drill":true}`, 200, "observed drill", ""},
		{"an unknown vector", `{"id":"v","seq":1,"state":"start","ips":"203.0.113.20","kind":"magic"}`, 400, "refused malformed", "magic"},
		{
			"all that can be said", `{"id":9,"seq":18446744073709551614,"state":"start","ips":["203.0.113.40","203.0.113.41"],"bps":"4e9","ports":[80,"1024-65535"],"protocols":17,"at":"2026-03-01T02:59:00Z","from":[],"sure":0.9}`,
			200, "mitigated mitigated", "M1",
		},
		{"its end", `{"id":9,"seq":"18446744073709551615","state":"end"}`, 200, "ended attack_over", "M1"},
		{"a rate that is none", `{"id":"r","seq":1,"state":"start","ips":"203.0.113.42","bps":"many"}`, 200, "mitigated mitigated", `evaluated despite invalid values; bits_per_second: \"many\" is not a rate`},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			a := l.post("flat", r.body)
			if a.code != r.code || !strings.Contains(a.body, r.says) {
				t.Errorf("webhook response = %d %s, want %d and %q", a.code, a.body, r.code, r.says)
			}
			if r.verdict != "" {
				if got := a.verdict(t, 0); got != r.verdict {
					t.Errorf("verdict %q, want %q", got, r.verdict)
				}
			}
		})
	}
	// The webhook "signed" makes a signal of each event with a severity above 3.
	t.Run("one valid, one filtered and one malformed event", func(t *testing.T) {
		a := l.post("signed", `{"events":[{"severity":5,"id":"x","ip":"203.0.113.50"},{"severity":1},{"severity":4,"id":"y"}]}`)
		if a.code != http.StatusBadRequest || a.verdict(t, 0) != "mitigated mitigated" || a.verdict(t, 1) != "refused malformed" {
			t.Errorf("webhook response = %d %s, want 400 with the verdicts mitigated and malformed", a.code, a.body)
		}
	})
	t.Run("a string where the mapping needs a number", func(t *testing.T) {
		a := l.post("signed", `{"events":[{"severity":"high","id":"x","ip":"203.0.113.50"}]}`)
		if a.code != http.StatusBadRequest || !strings.Contains(a.body, "a string instead of a number") {
			t.Errorf("webhook response = %d %s, want 400 and \"a string instead of a number\"", a.code, a.body)
		}
	})
	t.Run("more signals than one API batch", func(t *testing.T) {
		var events []string
		for i := range api.MaxBatch + 1 {
			events = append(events, fmt.Sprintf(`{"severity":9,"id":"m%d","ip":"198.51.100.1"}`, i))
		}
		a := l.post("signed", `{"events":[`+strings.Join(events, ",")+`]}`)
		if a.code != http.StatusOK || a.verdict(t, api.MaxBatch) != "refused target_not_official" {
			t.Errorf("webhook response = %d, want 200 with target_not_official as the last verdict; body ends with %s", a.code, a.body[max(0, len(a.body)-300):])
		}
	})
	t.Run("more signals than the limit", func(t *testing.T) {
		a := l.post("signed", `{"events":[`+strings.Repeat(`{"severity":9},`, 20_000)+`{"severity":9}]}`)
		if a.code != http.StatusBadRequest || !strings.Contains(a.body, "more than 20000 signals") {
			t.Errorf("webhook response = %d %s, want 400 and \"more than 20000 signals\"", a.code, a.body)
		}
	})
	t.Run("overload", func(t *testing.T) {
		l.fake.Overload(true)
		defer l.fake.Overload(false)
		a := l.post("flat", `{"id":"z","seq":1,"state":"start","ips":"203.0.113.60"}`)
		if a.code != http.StatusServiceUnavailable || a.header.Get("Retry-After") != "1" || a.verdict(t, 0) != "retry overloaded" {
			t.Errorf("webhook response = %d %s, want 503 with Retry-After 1 and the verdict \"retry overloaded\"", a.code, a.body)
		}
	})
}

// alert returns an Alertmanager notification with one alert.
func alert(status, fingerprint, starts, ends, labels, annotations string) string {
	return fmt.Sprintf(`{"version":"4","groupKey":"{}:{}","truncatedAlerts":0,"status":%[1]q,"receiver":"tidegate","groupLabels":{},"commonLabels":{},
	"commonAnnotations":{},"externalURL":"http://am","alerts":[{"status":%[1]q,"labels":{%[5]s},"annotations":{%[6]s},"startsAt":%[3]q,"endsAt":%[4]q,
	"generatorURL":"http://prometheus/graph","fingerprint":%[2]q}]}`, status, fingerprint, starts, ends, labels, annotations)
}

const (
	labels = `"alertname":"DDoS","target":"203.0.113.20","vector":"dns_amplification"`
	never  = "0001-01-01T00:00:00Z"
)

// TestAlertmanagerAlertLifecycle checks the verdicts for the notifications that Alertmanager sends
// during the life of an alert: repeated, changed, resolved, resolved twice and late.
func TestAlertmanagerAlertLifecycle(t *testing.T) {
	l := newLab(t)
	firing := func(starts, annotations string) string {
		return alert("firing", "f00d", starts, never, labels, annotations)
	}
	resolved := func(starts, ends string) string { return alert("resolved", "f00d", starts, ends, labels, "") }
	// The rows run in order, and each first advances the clock by after. The field want is the kind
	// and the code of the verdict, if it is checked, and active is the number of mitigations.
	rows := []struct {
		name, body string
		after      time.Duration
		want       string
		active     int
	}{
		{"firing", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"4e9"`), 0, "mitigated mitigated", 1},
		{"the same again", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"4e9"`), time.Minute, "merged repetition", 1},
		{"with another rate", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"5e9"`), time.Minute, "merged repetition", 1},
		{"and another", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"6e9"`), time.Minute, "merged repetition", 1},
		{"the first one once more", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"4e9"`), time.Minute, "merged repetition", 1},
		// The clock of Prometheus is minutes behind the node's. The end must not count as stale.
		{"resolved", resolved("2026-03-01T02:59:00.123Z", "2026-03-01T02:59:15Z"), time.Minute, "ended attack_over", 0},
		{"resolved, from a second instance", resolved("2026-03-01T02:59:00.123Z", "2026-03-01T02:59:15Z"), time.Second, "", 0},
		// Alertmanager had received nothing from Prometheus, and resolved the alert by itself.
		{"firing again with its old start", firing("2026-03-01T02:59:00.123Z", `"bits_per_second":"4e9"`), time.Second, "mitigated mitigated", 1},
		{"firing with an earlier start", firing("2026-03-01T02:58:57Z", `"bits_per_second":"4e9"`), time.Second, "merged repetition", 1},
		{"resolved, older than what fires", resolved("2026-03-01T02:59:00.123Z", "2026-03-01T02:59:15Z"), time.Second, "observed stale", 1},
		{"resolved again", resolved("2026-03-01T02:58:57Z", "2026-03-01T03:00:00Z"), time.Second, "ended attack_over", 0},
		{"firing again", firing("2026-03-01T03:01:00Z", ""), time.Minute, "mitigated mitigated", 1},
		{"resolved, too late", resolved("2026-03-01T02:59:00.123Z", "2026-03-01T02:59:15Z"), time.Second, "observed stale", 1},
		{"resolved at once", resolved("2026-03-01T03:01:00Z", "2026-03-01T03:01:00Z"), time.Second, "ended attack_over", 0},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			l.advance(r.after)
			a := l.post("am", r.body)
			if a.code != http.StatusOK {
				t.Fatalf("webhook response = %d %s, want 200", a.code, a.body)
			}
			if got := a.verdict(t, 0); r.want != "" && got != r.want {
				t.Errorf("verdict %q, want %q: %s", got, r.want, a.body)
			}
			if got := l.fake.State().ActiveCount(); got != r.active {
				t.Errorf("%d mitigations are active, want %d", got, r.active)
			}
		})
	}
}

// TestMalformedAlertmanagerBodiesAreRejected checks that a body with an unsupported version, or
// with missing or invalid alert fields, gets status 400 with an explanation and starts no
// mitigation.
func TestMalformedAlertmanagerBodiesAreRejected(t *testing.T) {
	l := newLab(t)
	const at = "2026-03-01T02:59:00Z"
	rows := []struct{ name, body, says string }{
		{"version 3", `{"version":"3","alerts":[]}`, `version \"3\"`},
		{"no version", `{"alerts":[]}`, "it is missing"},
		{"no alerts", `{"version":"4"}`, "it is not a list"},
		{"an alert that is none", `{"version":"4","alerts":[7]}`, "not a JSON object"},
		{"no fingerprint and no labels", alert("firing", "", at, never, "", ""), "fingerprint"},
		{"an unknown status", alert("suppressed", "f", at, never, labels, ""), "not firing or resolved"},
		{"no target", alert("firing", "f", at, never, `"vector":"dns_amplification"`, ""), "no such key: target"},
		{"no vector", alert("firing", "f", at, never, `"target":"203.0.113.1"`, ""), "no such key: vector"},
		{"an id without end", alert("firing", strings.Repeat("f", 10_000), at, never, labels, ""), "attack_id"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			a := l.post("am", r.body)
			if a.code != http.StatusBadRequest || !strings.Contains(a.body, r.says) {
				t.Errorf("webhook response = %d %s, want 400 and %q", a.code, a.body, r.says)
			}
		})
	}
	if n := l.fake.State().ActiveCount(); n != 0 {
		t.Errorf("%d mitigations are active, want 0", n)
	}
}

// TestAlertIsMitigatedDespiteMissingOrBadMetadata checks that an alert is mitigated despite a
// missing fingerprint, implausible times or a changed target, and that its end is still recognized.
// None of these may count as contradictory signals, for which a detector would be quarantined.
func TestAlertIsMitigatedDespiteMissingOrBadMetadata(t *testing.T) {
	const at, ahead = "2026-03-01T02:59:00Z", "2027-03-01T05:00:00Z"
	for _, row := range []struct{ name, fingerprint, starts, ends, says string }{
		{"no fingerprint", "", at, "2026-03-01T02:59:30Z", ""},
		{"no start", "f", "", "2026-03-01T02:59:30Z", "startsAt"},
		{"a start before there were times", "f", never, "2026-03-01T02:59:30Z", "in the future or before 1970"},
		{"a start far ahead", "f", ahead, ahead, "in the future or before 1970"},
		{"an end far ahead", "f", at, ahead, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			l := newLab(t)
			// The alert fires, is repeated, and then changes its target from .20 to .21.
			for i, want := range []string{"mitigated mitigated", "merged repetition", "mitigated mitigated"} {
				target := []string{"20", "20", "21"}[i]
				a := l.post("am", alert("firing", row.fingerprint, row.starts, never, `"alertname":"DDoS","vector":"dns_amplification","target":"203.0.113.`+target+`"`, ""))
				if row.fingerprint == "" && i == 2 {
					break // Without a fingerprint, different labels identify a different attack.
				}
				if a.code != http.StatusOK || a.verdict(t, 0) != want || !strings.Contains(a.body, row.says) {
					t.Errorf("notification %d: got %d %s, want 200 with verdict %q and text %q", i+1, a.code, a.body, want, row.says)
				}
				l.advance(time.Second)
			}
			if row.fingerprint == "" {
				return
			}
			a := l.post("am", alert("resolved", row.fingerprint, row.starts, row.ends, labels, ""))
			if a.code != http.StatusOK || a.verdict(t, 0) != "ended attack_over" || l.fake.State().ActiveCount() != 0 {
				t.Errorf("resolved: got %d %s, want 200 with \"ended attack_over\" and no active mitigation", a.code, a.body)
			}
		})
	}
}

// TestSignedRequestMayBeResentOnlyAfter503 checks that a signature is consumed only by a request
// that was processed, so a sender can retry the same request after status 503.
func TestSignedRequestMayBeResentOnlyAfter503(t *testing.T) {
	l := newLab(t)
	const body = `{"events":[{"severity":5,"id":"s1","ip":"203.0.113.30"}]}`
	l.fake.Overload(true)
	// The clock stands still, so all attempts have the same signature. The last one is a replay.
	for i, want := range []int{503, 503, 200, 401} {
		l.fake.Overload(want == 503)
		if a := l.post("signed", body); a.code != want {
			t.Errorf("attempt %d: got %d %s, want %d", i+1, a.code, a.body, want)
		}
	}
}

// TestMalformedAlertDoesNotFailItsGroup checks that a group with one malformed alert still gets
// status 200. Alertmanager reports the end of the other alerts only if the group got that status.
func TestMalformedAlertDoesNotFailItsGroup(t *testing.T) {
	l := newLab(t)
	// The second alert of the group lacks the label vector. Seven further alerts were truncated.
	group := func(status string) string {
		one := `{"status":%q,"labels":{"alertname":"DDoS","target":"203.0.113.%d"%s},"annotations":{},"startsAt":"2026-03-01T02:59:00Z","endsAt":%q,"fingerprint":"f%d"}`
		ends := map[string]string{"firing": never, "resolved": "2026-03-01T02:59:30Z"}[status]
		return fmt.Sprintf(`{"version":"4","status":%q,"truncatedAlerts":7,"alerts":[`+one+`,`+one+`]}`,
			status, status, 20, `,"vector":"dns_amplification"`, ends, 1, status, 21, "", ends, 2)
	}
	a := l.post("am", group("firing"))
	if a.code != http.StatusOK || a.verdict(t, 0) != "mitigated mitigated" || a.verdict(t, 1) != "refused malformed" || !strings.Contains(a.body, "7 more alerts") {
		t.Errorf("firing: got %d %s, want 200 with the verdicts mitigated and malformed, and \"7 more alerts\"", a.code, a.body)
	}
	if a = l.post("am", group("resolved")); a.code != http.StatusOK || a.verdict(t, 0) != "ended attack_over" {
		t.Errorf("resolved: got %d %s, want 200 with \"ended attack_over\"", a.code, a.body)
	}
}

// TestCheckNamesInvalidWebhookSettings checks that the function Check, which runs when the node's
// configuration is read, names the key of each invalid setting.
func TestCheckNamesInvalidWebhookSettings(t *testing.T) {
	good := hooks()
	rows := []struct {
		name   string
		of     int // index of the valid hook to modify
		change func(*webhook.Hook)
		want   []string
	}{
		{"alertmanager", 0, func(*webhook.Hook) {}, nil},
		{"json", 1, func(*webhook.Hook) {}, nil},
		{"a kind", 0, func(h *webhook.Hook) { h.Kind = "xml" }, []string{"kind"}},
		{"a proof", 0, func(h *webhook.Hook) { h.Proof = "basic" }, []string{"auth"}},
		{"a source", 0, func(h *webhook.Hook) { h.Source = "a/b" }, []string{"source"}},
		{"a rate", 0, func(h *webhook.Hook) { h.PerSecond = 1000 }, []string{"per_second"}},
		{"an alert's fingerprint", 0, func(h *webhook.Hook) { h.Map = map[string]string{"attack_id": "item.labels.id"} }, []string{"map.attack_id"}},
		{"each of alerts", 0, func(h *webhook.Hook) { h.Each = "body.alerts" }, []string{"each"}},
		{"an unknown field", 1, func(h *webhook.Hook) { h.Map = map[string]string{"attack": "body.id"} }, []string{"map.attack", "map.attack_id", "map.targets", "map.vector"}},
		{"no CEL", 1, func(h *webhook.Hook) {
			h.Map = map[string]string{"attack_id": "body.", "targets": "x", "vector": "1 + 'a'"}
		}, []string{"map.attack_id", "map.targets", "map.vector"}},
		{"too long", 1, func(h *webhook.Hook) { h.Each = "body" + strings.Repeat(".a", 2000) }, []string{"each"}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			h := good[r.of]
			r.change(&h)
			var got []string
			for _, p := range webhook.Check(h) {
				got = append(got, p.Key)
			}
			if diff := cmp.Diff(r.want, got); diff != "" {
				t.Errorf("keys of the problems that Check reports (-want +got):\n%s", diff)
			}
		})
	}
}

// TestNewRejectsInvalidHooks checks that New fails for a webhook with a missing or short secret, a
// malformed token hash, or a duplicate or invalid name.
func TestNewRejectsInvalidHooks(t *testing.T) {
	for name, change := range map[string]func(*webhook.Config){
		"a short secret":  func(c *webhook.Config) { c.Hooks[1].Secret = "short" },
		"a short digest":  func(c *webhook.Config) { c.Hooks[0].Secret = "sha256:00" },
		"no secret":       func(c *webhook.Config) { c.Hooks[2].Secret = "" },
		"two of one name": func(c *webhook.Config) { c.Hooks[1].Name = "am" },
		"a path":          func(c *webhook.Config) { c.Hooks[1].Name = "../x" },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := webhook.Config{Cluster: "lab", Hooks: hooks()}
			change(&cfg)
			if _, err := webhook.New(cfg, webhook.Deps{Inside: auth.NewInside(nil), Logger: slog.New(slog.DiscardHandler)}); err == nil {
				t.Error("New() succeeded, want an error")
			}
		})
	}
}
