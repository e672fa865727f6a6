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

// TestAlertsArrive: a real Alertmanager takes what a node tells it, with the route of docs/how-to/monitoring.md.
func TestAlertsArrive(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("prometheus-alertmanager"); err != nil {
		routers.Missing(t, "the Debian package prometheus-alertmanager")
	}
	manager := freePort(t)
	s := startSingleWith(t, func(s *single) string {
		_, route, _ := strings.Cut(docsPage(t, "how-to/monitoring.md"), "```yml\nroute:")
		route, _, _ = strings.Cut("route:"+route, "```")
		file := writeFile(t, s.lab, "alertmanager.yml", route+"receivers: [{name: team}, {name: on-call}, {name: dead-mans-switch}]\n")
		if _, err := s.lab.Start("alertmanager", "prometheus-alertmanager", "--config.file="+file, "--storage.path="+filepath.Join(s.lab.Dir(), "alertmanager"),
			"--web.listen-address="+manager, "--cluster.listen-address="); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("alerts: {alertmanager: [\"http://%s\"]}\n", manager)
	})
	s.as("detector").run("signal", "send", "--attack", "a", "--target", "198.51.100.0", "--vector", "udp_flood", "--bps", "2G")
	const want = "University A: its link 198.51.100.0/31 is attacked, UDP flood 2Gbps. Filter it on the routers."
	eventually(t, "Alertmanager has the alert", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+manager+"/api/v2/alerts?receiver=on-call", nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var alerts []struct{ Annotations map[string]string }
		if err := json.NewDecoder(resp.Body).Decode(&alerts); err != nil {
			return err
		}
		if len(alerts) != 1 || alerts[0].Annotations["summary"] != want {
			return fmt.Errorf("%+v", alerts)
		}
		return nil
	})
}
