package integration_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/signing"
)

// docsPage returns the text of a page in the docs directory.
func docsPage(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// docsExample returns the first fenced code block of language lang in a page of the manual, without
// its indentation.
func docsExample(t *testing.T, name, lang string) string {
	t.Helper()
	m := regexp.MustCompile("(?ms)^( *)```" + lang + "\n(.*?)^ *```$").FindStringSubmatch(docsPage(t, name))
	if m == nil {
		t.Fatalf("docs/%s has no example in %s", name, lang)
	}
	return strings.ReplaceAll("\n"+m[2], "\n"+m[1], "\n")[1:]
}

// restNode is a single node that serves the REST API and the webhooks configured in
// docs/reference/webhooks.md.
type restNode struct {
	*single
	url string
}

// startREST starts a single node with the webhook configuration and the secrets of the manual's
// examples.
func startREST(t *testing.T) *restNode {
	t.Helper()
	r := &restNode{}
	r.single = startSingleWith(t, func(s *single) string {
		if err := os.Mkdir(filepath.Join(s.lab.Dir(), "secrets"), 0o700); err != nil {
			t.Fatal(err)
		}
		writeFile(t, s.lab, "secrets/alertmanager", "token-of-the-alertmanager\n")
		writeFile(t, s.lab, "secrets/scrubber", "correct-horse-battery\n")
		listen := freePort(t)
		r.url = "https://" + listen
		file := docsExample(t, "reference/webhooks.md", "yaml")
		return strings.Replace(file[strings.Index(file, "secrets:"):], "127.0.0.1:7480", listen, 1)
	})
	return r
}

// client returns an HTTPS client with the certificate that the node created for role. If role is
// empty, the client presents no certificate.
func (r *restNode) client(role string) *http.Client {
	r.t.Helper()
	files := auth.FilesIn(filepath.Join(r.lab.Dir(), "n1", "pki", "operator"))
	if role != "" {
		files = auth.FilesIn(filepath.Join(r.lab.Dir(), "n1", "pki", role))
	}
	cfg, _, _, err := auth.ClientTLS(files)
	if err != nil {
		r.t.Fatal(err)
	}
	if role == "" {
		cfg.Certificates = nil
	}
	tr := &http.Transport{TLSClientConfig: cfg}
	r.t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr}
}

// request sends an HTTP request with the certificate of the given role, checks that the response
// has the status code in the argument code, and returns the decoded JSON body. The argument headers
// holds alternating names and values.
func (r *restNode) request(role, method, path, body string, code int, headers ...string) map[string]any {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), waitTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, r.url+path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := r.client(role).Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	var out map[string]any
	if err == nil {
		err = json.Unmarshal(data, &out)
	}
	if err != nil || resp.StatusCode != code {
		r.t.Errorf("%s %s as %q: got status %d, body %s, error %v; want status %d and a JSON body", method, path, role, resp.StatusCode, data, err, code)
	}
	return out
}

// TestHTTPWebhooksAndFastNetMonAnnounceRules checks that each interface other than gRPC can start
// and end rules on the router: the REST API, the Alertmanager webhook, a signed webhook and the
// FastNetMon script. It uses the examples from the manual.
func TestHTTPWebhooksAndFastNetMonAnnounceRules(t *testing.T) {
	t.Parallel()
	r := startREST(t)
	t.Run("HTTP", func(t *testing.T) { r.testRESTAPI() })
	t.Run("Alertmanager", func(t *testing.T) { r.testAlertmanagerWebhook() })
	t.Run("a signed webhook", func(t *testing.T) { r.testSignedWebhook(t) })
	t.Run("FastNetMon", func(t *testing.T) { r.testFastNetMonScript(t) })
}

// testRESTAPI checks that the REST API rejects callers without a certificate or with the wrong
// role, and that an operator can start and withdraw the manual's example mitigation.
func (r *restNode) testRESTAPI() {
	r.t.Helper()
	r.request("", http.MethodGet, "/v1/cluster", "", http.StatusUnauthorized)
	r.request("", http.MethodGet, "/openapi.json", "", http.StatusOK)
	start := docsExample(r.t, "reference/cli.md", "json")
	r.request("detector", http.MethodPost, "/v1/mitigations", start, http.StatusForbidden)
	started := r.request("operator", http.MethodPost, "/v1/mitigations", start, http.StatusOK)
	m, _ := started["mitigation"].(map[string]any)
	r.waitTable("dst 203.0.113.10/32 proto udp sport 53 => rate 10Mbps")
	r.request("operator", http.MethodPost, fmt.Sprintf("/v1/mitigations/%s:withdraw", m["id"]), `{"request_id":"w","reason":"over"}`, http.StatusOK)
	r.waitTable()
}

// dnsRules returns the rules that mitigate DNS amplification toward address.
func dnsRules(address string) []string {
	return []string{
		"dst " + address + "/32 proto udp sport 53 => discard",
		"dst " + address + "/32 proto udp frag any:is-fragment => discard",
	}
}

// testAlertmanagerWebhook checks that a firing alert starts rules only if it carries the right
// token, and that the resolved alert ends them.
func (r *restNode) testAlertmanagerWebhook() {
	r.t.Helper()
	now := time.Now().UTC()
	post := func(status string, ends time.Time, token string, code int) {
		r.t.Helper()
		body := fmt.Sprintf(`{"version":"4","status":%[1]q,"alerts":[{"status":%[1]q,"labels":{"alertname":"DDoS","target":"203.0.113.11","vector":"dns_amplification"},
			"annotations":{"bits_per_second":"4e9"},"startsAt":%[2]q,"endsAt":%[3]q,"fingerprint":"c0ffee"}]}`,
			status, now.Format(time.RFC3339Nano), ends.Format(time.RFC3339Nano))
		r.request("", http.MethodPost, "/v1/webhooks/alertmanager", body, code, "Authorization", "Bearer "+token)
	}
	post("firing", time.Time{}, "token-of-somebody-else", http.StatusUnauthorized)
	post("firing", time.Time{}, "token-of-the-alertmanager", http.StatusOK)
	r.waitTable(dnsRules("203.0.113.11")...)
	post("firing", time.Time{}, "token-of-the-alertmanager", http.StatusOK)
	post("resolved", now.Add(time.Minute), "token-of-the-alertmanager", http.StatusOK)
	r.waitTable()
}

// testSignedWebhook checks that correctly signed requests start and end rules, and that old or
// replayed requests are rejected.
func (r *restNode) testSignedWebhook(t *testing.T) {
	t.Helper()
	key := []byte("correct-horse-battery")
	// The signature in the manual's example was computed with openssl. Sign must produce the same.
	text := regexp.MustCompile(`(?s)Tidegate-Timestamp: (\S+)\nTidegate-Signature: (\S+)\n\n(.*?)\n` + "```").FindStringSubmatch(docsPage(t, "reference/webhooks.md"))
	if text == nil {
		t.Fatal("docs/reference/webhooks.md has no example of a signed request")
	}
	body := text[3]
	if got := signing.Sign(key, text[1], []byte(body)); got != text[2] {
		t.Errorf("the signature in the page is %s, want %s", text[2], got)
	}
	// The example request is rejected, because its timestamp is too old.
	r.request("", http.MethodPost, "/v1/webhooks/scrubber", body, http.StatusUnauthorized, signing.TimestampHeader, text[1], signing.SignatureHeader, text[2])
	stamp := func() string {
		now := time.Now()
		return fmt.Sprintf("%d.%09d", now.Unix(), now.Nanosecond())
	}
	first := stamp()
	r.request("", http.MethodPost, "/v1/webhooks/scrubber", body, http.StatusOK, signing.TimestampHeader, first, signing.SignatureHeader, signing.Sign(key, first, []byte(body)))
	r.waitTable(dnsRules("203.0.113.30")...)
	// A replayed request is rejected.
	r.request("", http.MethodPost, "/v1/webhooks/scrubber", body, http.StatusUnauthorized, signing.TimestampHeader, first, signing.SignatureHeader, signing.Sign(key, first, []byte(body)))
	over := func() {
		t.Helper()
		end, last := `{"events":[{"id":"e-17","state":"end"}]}`, stamp()
		r.request("", http.MethodPost, "/v1/webhooks/scrubber", end, http.StatusOK, signing.TimestampHeader, last, signing.SignatureHeader, signing.Sign(key, last, []byte(end)))
		r.waitTable()
	}
	over()
	r.runCurlExample(t, "reference/webhooks.md")
	r.waitTable(dnsRules("203.0.113.30")...)
	over()
	// A client certificate does not suffice if its detector is not the webhook's source, flowmon.
	r.request("detector", http.MethodPost, "/v1/webhooks/flowmon", `{"event":"x","targets":"203.0.113.40"}`, http.StatusForbidden)
}

// runCurlExample runs the first shell example of a page, with its curl commands directed at this
// node.
func (r *restNode) runCurlExample(t *testing.T, page string) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out"))
	defer cancel()
	text := strings.ReplaceAll(docsExample(t, page, "sh"), "https://127.0.0.1:7480", r.url)
	cmd := exec.CommandContext(ctx, "sh", "-ec", strings.ReplaceAll(text, "curl ", "curl --silent --show-error --fail-with-body "))
	cmd.Dir = filepath.Join(r.lab.Dir(), "n1", "pki", "operator")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s\n%s", page, err, text, out)
	}
}

// testFastNetMonScript runs the manual's notify script as FastNetMon does: through a shell, with a
// recorded attack report on standard input.
func (r *restNode) testFastNetMonScript(t *testing.T) {
	t.Helper()
	script := docsExample(t, "guide/flows.md", "bash")
	for old, now := range map[string]string{
		"exec tidegate ": "exec " + binary + " ", "/var/lib/tidegate-fastnetmon": filepath.Join(r.lab.Dir(), "fastnetmon"),
		"192.0.2.1:7400,192.0.2.2:7400,192.0.2.3:7400": r.api, "/etc/tidegate/fastnetmon": filepath.Join(r.lab.Dir(), "n1", "pki", "detector"),
	} {
		if !strings.Contains(script, old) {
			t.Fatalf("the manual's script does not contain %q:\n%s", old, script)
		}
		script = strings.ReplaceAll(script, old, now)
	}
	path := writeFile(t, r.lab, "notify_about_attack.sh", script)
	if err := os.Chmod(path, 0o700); err != nil {
		t.Fatal(err)
	}
	// call runs the script with the arguments args. text names the recorded report, and is empty
	// for none.
	call := func(text, args string) {
		t.Helper()
		ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out"))
		defer cancel()
		cmd := exec.CommandContext(ctx, "sh", "-c", path+" "+args)
		if text != "" {
			data, err := os.ReadFile("../internal/detect/fastnetmon/testdata/" + text + ".txt")
			if err != nil {
				t.Fatal(err)
			}
			cmd.Stdin = bytes.NewReader(data)
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("notify script with arguments %q failed: %v\n%s", args, err, out)
		}
	}
	call("dns-ban", "203.0.113.10 incoming 430 ban")
	r.waitTable(dnsRules("203.0.113.10")...)
	call("dns-attack_details", "203.0.113.10 incoming 430 attack_details")
	call("", "203.0.113.10 incoming 430 unban")
	r.waitTable()
}
