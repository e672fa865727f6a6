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

// TestWebhookWithUnreadablePortsGetsNoRuleAndPages sends the same attack with unreadable ports for
// one address, and with readable ones for another. The first must page, and only the second may
// reach the router.
func TestWebhookWithUnreadablePortsGetsNoRuleAndPages(t *testing.T) {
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
      map: {attack_id: body.ip, targets: body.ip, vector: "'dns_amplification'", source_ports: body.ports, bits_per_second: "4e9"}
`, writeFile(t, s.lab, "hook", token), alertmanager.URL, listen)
	})
	post := func(target, ports string, code int) string {
		body := fmt.Sprintf(`{"ip": %q, "ports": %q}`, target, ports)
		return fmt.Sprint(r.request("", http.MethodPost, "/v1/webhooks/hook", body, code, "Authorization", "Bearer "+token))
	}
	if got := post(unreadable, "fifty-three", http.StatusBadRequest); !strings.Contains(got, "malformed") {
		t.Errorf("the response is %s, want the verdict malformed", got)
	}
	post(readable, "53", http.StatusOK)
	eventually(t, "a page about "+unreadable, func(context.Context) error {
		if !paged.Load() {
			return errors.New("none has arrived")
		}
		return nil
	})
	r.waitTable(dnsRules(readable)...)
}
