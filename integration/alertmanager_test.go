package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// TestAlertmanagerWebhookStartsAndEndsRules runs a real Prometheus and two real Alertmanagers with
// the configuration files from docs/reference/webhooks.md, but with shorter intervals. One
// Alertmanager authenticates with a token, the other with a certificate. The router must get rules
// when alerts fire, and lose them when the alerts resolve.
func TestAlertmanagerWebhookStartsAndEndsRules(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"prometheus", "prometheus-alertmanager"} {
		if _, err := exec.LookPath(program); err != nil {
			routers.Missing(t, "the Debian package "+program)
		}
	}
	r := startREST(t)
	blocks := regexp.MustCompile("(?ms)^```yml\n(.*?)^```$").FindAllStringSubmatch(docsPage(t, "reference/webhooks.md"), -1)
	if len(blocks) != 4 {
		t.Fatalf("docs/reference/webhooks.md has %d yml blocks, want 4", len(blocks))
	}
	withToken, certificate, prometheus, rules := blocks[0][1], blocks[1][1], blocks[2][1], blocks[3][1]

	var metrics atomic.Value
	metrics.Store("")
	exporter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, metrics.Load().(string))
	}))
	t.Cleanup(exporter.Close)
	// attacked makes the exporter that Prometheus scrapes report attacks on exactly these targets.
	attacked := func(targets ...string) {
		var lines strings.Builder
		for _, target := range targets {
			fmt.Fprintf(&lines, "attack_bits_per_second{target=%q,vector=\"dns_amplification\"} 4.2e9\n", target)
		}
		metrics.Store(lines.String())
	}

	r.as("admin").mustRun("pki", "issue", "detector/prometheus", "--dir", filepath.Join(r.lab.Dir(), "n1", "pki", "authority"), "--out", filepath.Join(r.lab.Dir(), "tidegate"))
	operator := filepath.Join(r.lab.Dir(), "n1", "pki", "operator")
	withToken = mustReplace(t, withToken, "https://n1.example.net:7480", r.url, "group_interval: 5s", "group_interval: 1s",
		"/etc/alertmanager/tidegate-token", filepath.Join(r.lab.Dir(), "secrets", "alertmanager"), "/etc/alertmanager/tidegate-ca.pem", filepath.Join(operator, "ca.pem"))
	head, _, _ := strings.Cut(withToken, "        http_config:\n")
	withCertificate := mustReplace(t, head+certificate, "/webhooks/alertmanager", "/webhooks/alertmanager-certificate", "/etc/alertmanager/tidegate/", filepath.Join(r.lab.Dir(), "tidegate")+"/")
	ports := []string{freePort(t), freePort(t)}
	for i, file := range []string{withToken, withCertificate} {
		name := fmt.Sprintf("alertmanager%d", i)
		r.startProcess(name, "prometheus-alertmanager", "--config.file="+writeFile(t, r.lab, name+".yml", file), "--storage.path="+filepath.Join(r.lab.Dir(), name),
			"--web.listen-address="+ports[i], "--cluster.listen-address=")
	}
	writeFile(t, r.lab, "attacks.rules.yml", rules)
	prometheus = mustReplace(t, prometheus, "scrape_interval: 5s, evaluation_interval: 5s", "scrape_interval: 1s, evaluation_interval: 1s",
		"127.0.0.1:9100", strings.TrimPrefix(exporter.URL, "http://"), `"127.0.0.1:9093"`, fmt.Sprintf("%q, %q", ports[0], ports[1]))
	r.startProcess("prometheus", "prometheus", "--config.file="+writeFile(t, r.lab, "prometheus.yml", prometheus), "--storage.tsdb.path="+filepath.Join(r.lab.Dir(), "prometheus"),
		"--web.listen-address="+freePort(t))

	attacked("203.0.113.10")
	r.waitTable(dnsRules("203.0.113.10")...)
	attacked("203.0.113.10", "203.0.113.11")
	r.waitTable(append(dnsRules("203.0.113.10"), dnsRules("203.0.113.11")...)...)
	attacked()
	r.waitTable()
	eventually(t, "both webhooks have received requests and answered all with status 200", r.checkWebhookMetrics)
}

// mustReplace applies pairs of old and new strings to text. It fails the test if an old string does
// not occur.
func mustReplace(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for i := 0; i+1 < len(pairs); i += 2 {
		if !strings.Contains(text, pairs[i]) {
			t.Fatalf("cannot replace %q: it does not occur in:\n%s", pairs[i], text)
		}
		text = strings.ReplaceAll(text, pairs[i], pairs[i+1])
	}
	return text
}

// startProcess starts a program in the node's lab.
func (r *restNode) startProcess(name string, argv ...string) {
	r.t.Helper()
	if _, err := r.lab.Start(name, argv...); err != nil {
		r.t.Fatal(err)
	}
}

// checkWebhookMetrics returns an error unless the node's metrics show that both Alertmanager
// webhooks received requests, and that every response had status 200.
func (r *restNode) checkWebhookMetrics(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.http+"/metrics", nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	good := map[string]bool{}
	for _, m := range regexp.MustCompile(`tidegate_webhook_requests_total\{status="(\d+)",webhook="([^"]+)"\}`).FindAllStringSubmatch(string(text), -1) {
		if m[1] != "200" {
			return fmt.Errorf("webhook %s responded with status %s, want 200", m[2], m[1])
		}
		good[m[2]] = true
	}
	if !good["alertmanager"] || !good["alertmanager-certificate"] {
		return errors.New("one of the two webhooks has received no request")
	}
	return nil
}
