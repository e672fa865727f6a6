package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// TestLinkAttackRaisesPagingAlertUntilItEnds checks that an attack on a link address creates an
// alert of severity "page" (one that calls the on-call operator) in a real Alertmanager, and that
// the alert is resolved when the attack ends.
func TestLinkAttackRaisesPagingAlertUntilItEnds(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("prometheus-alertmanager"); err != nil {
		routers.Missing(t, "the Debian package prometheus-alertmanager")
	}
	at := freePort(t)
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("alerts: {alertmanager: [%q]}\n", "http://"+at) })
	file := writeFile(t, s.lab, "alertmanager.yml", "route: {receiver: phone}\nreceivers: [{name: phone}]\n")
	if _, err := s.lab.Start("alertmanager", "prometheus-alertmanager", "--config.file="+file, "--storage.path="+filepath.Join(s.lab.Dir(), "alertmanager"),
		"--web.listen-address="+at, "--cluster.listen-address="); err != nil {
		t.Fatal(err)
	}
	pages := func(ctx context.Context) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+"/api/v2/alerts?filter=severity%3Dpage", nil)
		if err != nil {
			return "", err
		}
		r, err := http.DefaultClient.Do(req)
		if err != nil {
			return "", err
		}
		defer r.Body.Close()
		var alerts []struct{ Labels, Annotations map[string]string }
		err = json.NewDecoder(r.Body).Decode(&alerts)
		return fmt.Sprint(alerts), err
	}
	// shows waits until the paging alerts contain text, or until there are none if text is empty.
	shows := func(what, text string) {
		t.Helper()
		eventually(t, what, func(ctx context.Context) error {
			got, err := pages(ctx)
			if err == nil && (text == "" && got != "[]" || !strings.Contains(got, text)) {
				err = fmt.Errorf("Alertmanager has the pages %s, want one that contains %q (none if that is empty)", got, text)
			}
			return err
		})
	}
	detector := s.as("detector")
	// 203.0.113.5 is a link address of University A. The signal is refused, so its exit code is
	// ignored.
	detector.run("signal", "send", "--attack", "a1", "--vector", "ntp_amplification", "--target", "203.0.113.5", "--bps", "42G")
	shows("Alertmanager has a page for the attacked customer", "University A")
	detector.mustRun("signal", "end", "--attack", "a1", "--seq", "2")
	shows("the page is resolved after the attack", "")
}
