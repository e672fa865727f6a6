package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiclient "github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/testing/docstest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// monitoring is the directory of the shipped alert rules and dashboard.
const monitoring = "../cmd/packaging/monitoring/"

// alert is a Prometheus alerting rule.
type alert struct {
	Alert, Expr         string
	Labels, Annotations map[string]string
}

func alerts(t *testing.T) []alert {
	t.Helper()
	text, err := os.ReadFile(monitoring + "tidegate.rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Groups []struct{ Rules []alert } }
	if err := yaml.Unmarshal(text, &file); err != nil || len(file.Groups) != 1 {
		t.Fatalf("tidegate.rules.yml has %d groups (error %v), want 1", len(file.Groups), err)
	}
	return file.Groups[0].Rules
}

// promtool runs Prometheus's promtool and reports an error if it fails.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		routers.Missing(t, "promtool, of the Debian package prometheus")
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// TestEveryPrometheusAlertCanFire checks that each shipped alert fires in one of the scenarios of
// testdata/alerts.yml. None may fire in the first, healthy scenario, which must contain every
// metric that the alerts use. Each alert must also have a valid severity and a summary.
func TestEveryPrometheusAlertCanFire(t *testing.T) {
	t.Parallel()
	promtool(t, "check", "rules", monitoring+"tidegate.rules.yml")
	promtool(t, "test", "rules", "testdata/alerts.yml")
	states, err := os.ReadFile("testdata/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	// The healthy scenario ends with its expectation that no alert fires.
	healthy, others, _ := strings.Cut(string(states), "exp_samples: []")
	for _, a := range alerts(t) {
		if !strings.Contains(others, fmt.Sprintf("alertname=%q", a.Alert)) {
			t.Errorf("%s fires in no scenario of testdata/alerts.yml, want at least one", a.Alert)
		}
		for _, m := range metricNames.FindAllString(a.Expr, -1) {
			if !strings.Contains(healthy, m+"{") {
				t.Errorf("%s uses %s, which is missing from the healthy scenario", a.Alert, m)
			}
		}
		if s := a.Labels["severity"]; s != "page" && s != "warning" {
			t.Errorf("%s has severity %q, want page or warning", a.Alert, s)
		}
		if a.Annotations["summary"] == "" {
			t.Errorf("%s has no summary annotation, want one", a.Alert)
		}
	}
}

// TestPrometheusAlertsInDocs checks that each alert links to a section of the manual, that paging
// alerts link to the guide, and that the manual's table of alerts is current. TestLinksToDocs
// checks that the link targets exist.
func TestPrometheusAlertsInDocs(t *testing.T) {
	t.Parallel()
	var rows [][]string
	for _, a := range alerts(t) {
		section, ours := strings.CutPrefix(a.Annotations["runbook_url"], "https://github.com/tidegate/tidegate/blob/main/docs/")
		if !ours || !strings.Contains(section, ".md#") {
			t.Errorf("%s has the runbook URL %q, want a section of the manual", a.Alert, section)
		}
		if a.Labels["severity"] == "page" && !strings.HasPrefix(section, "guide/") {
			t.Errorf("%s has severity page and links to %q, want a section in guide/", a.Alert, section)
		}
		fallback := "no"
		if strings.Contains(a.Expr, "tidegate_alerts_delivered") {
			fallback = "yes"
		}
		rows = append(rows, []string{fmt.Sprintf("[`%s`](../%s)", a.Alert, section), a.Labels["severity"], fallback})
	}
	docstest.CheckTable(t, "reference/alerts.md", "Prometheus alerts", []string{"Alert", "Severity", "Only if the nodes cannot reach Alertmanager"}, rows)
}

// TestNodeExportsAllMonitoredMetrics checks that a node exports every metric, label and state that
// the alerts and the Grafana dashboard use, and that the manual lists those metrics. It also checks
// that Prometheus can parse the dashboard's expressions.
func TestNodeExportsAllMonitoredMetrics(t *testing.T) {
	t.Parallel()
	type panel struct {
		Title   string
		Targets []struct{ Expr, LegendFormat string }
	}
	var dashboard struct{ Panels []panel }
	text, err := os.ReadFile(monitoring + "grafana.json")
	if err == nil {
		err = json.Unmarshal(text, &dashboard)
	}
	if err != nil {
		t.Fatal(err)
	}
	asked := map[string]string{} // expressions, by the alert or panel that uses them
	for _, a := range alerts(t) {
		asked[a.Alert] = a.Expr + strings.Join(regexp.MustCompile(`\$labels\.\w+`).FindAllString(a.Annotations["summary"], -1), " ")
	}
	var records strings.Builder
	records.WriteString("groups:\n- name: dashboard\n  rules:\n")
	for _, p := range dashboard.Panels {
		for i, target := range p.Targets {
			asked[fmt.Sprintf("panel %q, target %d", p.Title, i)] = target.Expr + target.LegendFormat
			fmt.Fprintf(&records, "  - {record: 'panel%d', expr: %q}\n", len(asked), strings.ReplaceAll(target.Expr, "$__rate_interval", "1m"))
		}
	}
	if len(dashboard.Panels) < 10 {
		t.Errorf("the dashboard has %d panels, want at least 10", len(dashboard.Panels))
	}

	// The polled router has no document, so its poll fails before any packet is sent.
	s := startSingleWith(t, func(s *single) string {
		writeFile(t, s.lab, "community", "a-community")
		return "secrets: {snmp: community}\nsnmp: {community_secret: snmp}\ncounters: {routers: [{name: polled, reader: junos-snmp, address: 127.0.0.1}]}\n"
	})
	// Give the node a mitigation, a token, an upstream and (below) a collector, so that it exports
	// the metrics about them.
	s.as("detector").signal("send", "--attack", "a", "--target", "203.0.113.10", "--vector", "dns_amplification")
	s.as("admin").mustRun("token", "create", "portal", "--role", "viewer", "--lifetime", "24h", "--out", filepath.Join(s.lab.Dir(), "portal"), "--reason", "test")
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "upstream.yaml", transitDocuments))
	s.as("admin").mustRun("upstream", "load", "transit-a", "40Gbps")
	promtool(t, "check", "rules", writeFile(t, s.lab, "dashboard.yml", records.String()))
	collector, err := apiclient.New(apiclient.Config{Servers: []string{s.api}, TLSDir: s.as("detector").tlsDir})
	if err != nil {
		t.Fatal(err)
	}
	defer collector.Close()
	eventually(t, "the node exports all metrics", func(ctx context.Context) error {
		state := &pb.Collector{Name: "c", Started: timestamppb.Now(), Exporters: []*pb.Exporter{{Address: "192.0.2.11"}}}
		if _, err := collector.ReportCollector(ctx, &pb.ReportCollectorRequest{Collector: state, SentAt: timestamppb.Now()}); err != nil {
			return err
		}
		has, err := s.series(ctx)
		if err != nil {
			return err
		}
		for who, expr := range asked {
			if err := checkExpression(has, expr); err != nil {
				return fmt.Errorf("%s: %w", who, err)
			}
		}
		return nil
	})
	page := docsPage(t, "reference/metrics.md")
	for who, expr := range asked {
		for _, m := range metricNames.FindAllString(expr, -1) {
			if !strings.Contains(page, "`"+strings.TrimSuffix(m, "_bucket")+"`") {
				t.Errorf("%s: %s is not in docs/reference/metrics.md", who, m)
			}
		}
	}
}

// transitDocuments defines an upstream provider that accepts blackhole requests, and its router.
const transitDocuments = `kind: Router
name: edge1-transit
address: 127.0.0.2
asn: 65001
carries: upstream
profile: frr
max_prefix: 100
discard_ipv4: 192.0.2.1
---
kind: Upstream
name: transit-a
asn: 64510
routers: [{router: edge1-transit}]
capacity: 100Gbps
tag: "65001:9001"
communities: ["65535:666"]
`

var metricNames = regexp.MustCompile(`\btidegate_\w+`)

// series returns the label values of the node's metrics, by metric name and label name.
func (s *single) series(ctx context.Context) (map[string]map[string][]string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.http+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	out := map[string]map[string][]string{}
	for _, m := range regexp.MustCompile(`(?m)^(tidegate_\w+)(?:{(.*)})? `).FindAllStringSubmatch(string(text), -1) {
		if out[m[1]] == nil {
			// Prometheus adds these labels.
			out[m[1]] = map[string][]string{"job": nil, "instance": nil}
		}
		for _, l := range regexp.MustCompile(`(\w+)="([^"]*)"`).FindAllStringSubmatch(m[2], -1) {
			out[m[1]][l[1]] = append(out[m[1]][l[1]], l[2])
		}
	}
	return out, err
}

// checkExpression returns an error if the PromQL expression expr uses a metric, a label or a value
// of the label "state" that the node does not export. The argument has is the result of the method
// series.
func checkExpression(has map[string]map[string][]string, expr string) error {
	labels := []string{"job", "instance"}
	for _, name := range metricNames.FindAllString(expr, -1) {
		if has[name] == nil {
			return fmt.Errorf("the node does not export %s", name)
		}
		for l := range has[name] {
			labels = append(labels, l)
		}
	}
	for _, m := range regexp.MustCompile(`(tidegate_\w+){([^}]*)}`).FindAllStringSubmatch(expr, -1) {
		for _, l := range regexp.MustCompile(`(\w+)\s*[!=]~?\s*"([^"]*)"`).FindAllStringSubmatch(m[2], -1) {
			values, ok := has[m[1]][l[1]]
			if !ok {
				return fmt.Errorf("%s has no label %s", m[1], l[1])
			}
			for v := range strings.SplitSeq(l[2], "|") {
				if l[1] == "state" && !slices.Contains(values, v) {
					return fmt.Errorf("%s has no %s %q", m[1], l[1], v)
				}
			}
		}
	}
	for _, m := range regexp.MustCompile(`(?:by|on|without) \(([^)]*)\)|{{(\w+)}}|\$labels\.(\w+)`).FindAllStringSubmatch(expr, -1) {
		for l := range strings.SplitSeq(m[1]+m[2]+m[3], ", ") {
			if !slices.Contains(labels, l) {
				return fmt.Errorf("no metric has the label %q", l)
			}
		}
	}
	return nil
}
