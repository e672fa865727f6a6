package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// onCall is a real Alertmanager with the shipped configuration, and local servers in place of
// Slack, Teams and PagerDuty.
type onCall struct {
	address string

	mu       sync.Mutex          // guards messages
	messages map[string][]string // decoded JSON, by receiver
}

// startOnCall starts Alertmanager with the shipped configuration, whose URLs it points at a local
// server. The argument replace holds further pairs of old and new text for the configuration.
func startOnCall(t *testing.T, lab *routers.Lab, replace ...string) *onCall {
	t.Helper()
	version, err := exec.CommandContext(t.Context(), "prometheus-alertmanager", "--version").CombinedOutput()
	if err != nil {
		routers.Missing(t, "the Debian package prometheus-alertmanager")
	}
	o := &onCall{address: freePort(t), messages: map[string][]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			t.Error(err)
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.messages[r.URL.Path[1:]] = append(o.messages[r.URL.Path[1:]], fmt.Sprint(body))
		fmt.Fprint(w, "ok")
	}))
	t.Cleanup(server.Close)
	if regexp.MustCompile(`version 0\.2[0-7]\.`).Match(version) {
		// These versions have no Teams receiver, so a second Slack receiver gets that text.
		replace = append(replace, "#msteamsv2_configs:", "", "webhook_url:", "api_url:")
	}
	replace = append(replace,
		"#msteamsv2", "msteamsv2", "#  ", "  ",
		"https://hooks.slack.com/services/REPLACE", server.URL+"/slack",
		"https://teams.invalid/REPLACE", server.URL+"/teams",
		"https://events.pagerduty.com/v2/enqueue", server.URL+"/pagerduty",
	)
	config, errConfig := os.ReadFile(monitoring + "alertmanager.yml")
	templates, errTemplates := os.ReadFile(monitoring + "tidegate.tmpl")
	local := strings.NewReplacer(replace...).Replace(string(config))
	if err := errors.Join(errConfig, errTemplates, checkWords(local, "!https://", server.URL+"/pagerduty")); err != nil {
		t.Fatal(err)
	}
	writeFile(t, lab, "tidegate.tmpl", string(templates))
	_, err = lab.Start("alertmanager", "prometheus-alertmanager", "--config.file="+writeFile(t, lab, "alertmanager.yml", local),
		"--storage.path="+filepath.Join(lab.Dir(), "alertmanager"), "--web.listen-address="+o.address, "--cluster.listen-address=")
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// matching returns the messages to receiver that pass checkWords with the given words.
func (o *onCall) matching(receiver string, words ...string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(o.messages[receiver]), func(m string) bool { return checkWords(m, words...) != nil })
}

// checkReceived returns an error unless receiver has a message that passes checkWords with the
// given words.
func (o *onCall) checkReceived(receiver string, words ...string) error {
	if len(o.matching(receiver, words...)) == 0 {
		return fmt.Errorf("no message to %s matches %q; got %q", receiver, words, o.matching(receiver))
	}
	return nil
}

// TestAlertsReachChatAndPagerDuty checks that, with the shipped Alertmanager configuration, Slack,
// Teams and PagerDuty get a readable message about an attacked link. Markup in the customer's name
// must be escaped for chat, and the test alert, which is not a page, must not trigger PagerDuty.
func TestAlertsReachChatAndPagerDuty(t *testing.T) {
	t.Parallel()
	var o *onCall
	s := startSingleWith(t, func(s *single) string {
		o = startOnCall(t, s.lab, "group_wait: 15s", "group_wait: 200ms", "group_interval: 1m", "group_interval: 500ms")
		return fmt.Sprintf("alerts: {alertmanager: [%q]}\ndesk: {listen: %q, url: \"https://desk.example\", fallback_url: \"https://n2.example\"}\n",
			"http://"+o.address, freePort(t))
	})
	const customer = `{kind: Customer, id: odd, name: "R&D <!here> [a](b)", official: [198.18.7.0/24], links: [{prefix: 198.18.8.0/31}]}`
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "odd.yaml", customer))
	s.as("detector").run("signal", "send", "--attack", "a", "--target", "198.18.8.1", "--vector", "udp_flood", "--bps", "2G")
	const attacked = ": its link 198.18.8.0/31 is under attack, UDP flood 2Gbps. Filter it on the routers."
	eventually(t, "all receivers have the attack", func(context.Context) error {
		// One message to the receiver must contain all the given texts. A text with the prefix "!"
		// must instead be absent.
		return errors.Join(
			o.checkReceived("slack", "ACTION NEEDED: R&amp;D &lt;!here&gt; [a](b)"+attacked, "<https://desk.example/incidents/I", "peak 2Gbps", "!<!here>"),
			o.checkReceived("slack", "Action needed: customer odd", "title_link:https://desk.example/incidents/I", "<https://n2.example/incidents/I"),
			o.checkReceived("teams", "[Other node](https://n2.example/incidents/I"),
			o.checkReceived("pagerduty", "https://n2.example/incidents/I"),
			o.checkReceived("teams", `R&D \<!here\> \[a\](b)`+attacked, "[Open](https://desk.example/incidents/I"),
			o.checkReceived("pagerduty", "summary:R&D <!here> [a](b)"+attacked, "severity:critical", "client_url:https://desk.example/incidents/I"),
		)
	})
	s.as("admin").mustRun("cluster", "test-alert")
	s.as("detector").mustRun("signal", "end", "--attack", "a", "--seq", "2")
	eventually(t, "the test alert and the resolution arrive", func(context.Context) error {
		return errors.Join(o.checkReceived("slack", ": Test alert", "!: cluster "), o.checkReceived("slack", "Resolved: R&amp;D"), o.checkReceived("pagerduty", "event_action:resolve"))
	})
	if pages := o.matching("pagerduty", "event_action:trigger"); len(pages) != 1 {
		t.Errorf("PagerDuty was triggered by %q, want exactly one trigger", pages)
	}
}

// TestLostRouterSessionAlertsOnCallOnlyOnce checks that the shipped Alertmanager configuration
// suppresses Prometheus's page about a router without a session if the leader has already paged
// about it (edge1), but not otherwise (edge2).
func TestLostRouterSessionAlertsOnCallOnlyOnce(t *testing.T) {
	t.Parallel()
	lab := newLab(t, routers.NewLocal)
	o := startOnCall(t, lab, "group_wait: 15s", "group_wait: 2s")
	alert := func(sender, router, label string) string {
		const text = `{"labels": {"alertname": "TidegateRouterWithoutSession", "severity": "page", "router": %q, %s}, "annotations": {"summary": %q}}`
		return fmt.Sprintf(text, router, label, sender+" misses "+router)
	}
	body := fmt.Sprintf("[%s, %s, %s]", alert("leader", "edge1", `"thread": "routers"`),
		alert("Prometheus", "edge1", `"job": "tidegate"`), alert("Prometheus", "edge2", `"job": "tidegate"`))
	eventually(t, "the pages arrive", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+o.address+"/api/v2/alerts", strings.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		r, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		return errors.Join(r.Body.Close(), o.checkReceived("pagerduty", "leader misses edge1"), o.checkReceived("pagerduty", "Prometheus misses edge2"))
	})
	if again := o.matching("pagerduty", "Prometheus misses edge1"); len(again) > 0 {
		t.Errorf("PagerDuty got Prometheus's page for edge1 %q, want only the leader's", again)
	}
}
