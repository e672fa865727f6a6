package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

// TestWebhookWithUnreadableFieldGetsNoRuleAndPages sends the same attack with an unreadable field for
// one address, and with readable ones for another. The first must page, and only the second may
// reach the router.
func TestWebhookWithUnreadableFieldGetsNoRuleAndPages(t *testing.T) {
	t.Parallel()
	t.Run("ports", func(t *testing.T) { testUnreadableWebhook(t, "dns_amplification", "fifty-three") })
	t.Run("vector", func(t *testing.T) { testUnreadableWebhook(t, "DNS reflection attack", "53") })
}

func testUnreadableWebhook(t *testing.T, vector, ports string) {
	t.Parallel()
	const unreadable, readable, token = "203.0.113.40", "203.0.113.41", "token-of-the-detector"
	var paged atomic.Bool
	alertmanager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		var alerts []struct{ Labels, Annotations map[string]string }
		if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
			return // The node is stopping.
		}
		for _, alert := range alerts {
			if alert.Labels["severity"] == "page" && strings.Contains(fmt.Sprint(alert), unreadable) {
				paged.Store(true)
			}
		}
	}))
	t.Cleanup(alertmanager.Close)
	r := &restNode{}
	r.single = startSingleWith(t, func(s *single) string {
		listen := freePort(t)
		r.url = "https://" + listen
		return fmt.Sprintf(`secrets: {hook: %q}
alerts: {alertmanager: [%q]}
rest:
  listen: %s
  webhooks:
    - name: hook
      kind: json
      source: hook
      auth: bearer
      secret: hook
      map: {attack_id: body.ip, targets: body.ip, vector: body.vector, source_ports: body.ports, bits_per_second: "4e9"}
`, writeFile(t, s.lab, "hook", token), alertmanager.URL, listen)
	})
	post := func(target, vector, ports string, code int) string {
		body := fmt.Sprintf(`{"ip": %q, "vector": %q, "ports": %q}`, target, vector, ports)
		return fmt.Sprint(r.request("", http.MethodPost, "/v1/webhooks/hook", body, code, "Authorization", "Bearer "+token))
	}
	if got := post(unreadable, vector, ports, http.StatusBadRequest); !strings.Contains(got, "malformed") {
		t.Errorf("the response is %s, want the verdict malformed", got)
	}
	post(readable, "dns_amplification", "53", http.StatusOK)
	eventually(t, "a page about "+unreadable, func(context.Context) error {
		if !paged.Load() {
			return errors.New("none has arrived")
		}
		return nil
	})
	r.waitTable(dnsRules(readable)...)
}
