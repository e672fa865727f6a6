package notify

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/display/manual"
	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestAlertsInDocs checks that each alert has a runbook section, and generates the table of alerts
// in the manual from the catalog. TestLinksInDocs in package integration verifies the table's
// links.
func TestAlertsInDocs(t *testing.T) {
	var rows [][]string
	for _, entry := range catalog() {
		if !strings.Contains(entry.runbook, ".md#") {
			t.Errorf("runbook of %s = %q, want a link to a section (containing \".md#\")", entry.name, entry.runbook)
		}
		rows = append(rows, []string{fmt.Sprintf("[`%s`](../guide/%s)", entry.name, entry.runbook), entry.severities, entry.meaning})
	}
	docstest.CheckTable(t, "reference/alerts.md", "node alerts", []string{"Alert", "Severity", "Meaning"}, rows)
}

// TestAlertCatalogListsEveryAlert checks that the catalog lists exactly the alert names that occur
// in the package's source files, with the severities that they have there.
func TestAlertCatalogListsEveryAlert(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	severities := map[string]string{}
	for _, entry := range catalog() {
		severities[entry.name] = entry.severities
	}
	use := regexp.MustCompile(`"(Tidegate[A-Z]\w+)"(?:, severity(Page|Warning|Info)\b)?`)
	sent := map[string]bool{}
	withSeverity := 0
	for _, file := range files {
		if file == "catalog.go" || strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range use.FindAllStringSubmatch(string(source), -1) {
			sent[m[1]] = true
			severity := strings.ToLower(m[2])
			if severity != "" {
				withSeverity++
			}
			if listed, ok := severities[m[1]]; !ok || !strings.Contains(listed, severity) {
				t.Errorf("%s contains the alert %s, want a matching entry in the catalog", file, m[0])
			}
		}
	}
	if withSeverity == 0 {
		t.Errorf("%s matches no alert with a severity, want at least one", use)
	}
	for name := range severities {
		if !sent[name] {
			t.Errorf("the catalog lists %s, but no source file contains that alert name", name)
		}
	}
}

// TestStaffMailLinksRunbookOnlyForPages checks that the email about an alert contains the runbook
// URL if the alert has severity "page", but not if it has severity "info".
func TestStaffMailLinksRunbookOnlyForPages(t *testing.T) {
	for _, severity := range []string{severityPage, severityInfo} {
		a := newAlert(alertLinkAttacked, severity, "link", "A link is attacked.", "")
		a.addRunbook()
		news := &threadChanges{firing: []Alert{a}}
		body := news.body(Config{}, nil, 0)
		if linked := strings.Contains(body, manual.URL("docs/guide/on-call.md#a-link-is-attacked")); linked != a.IsPage() {
			t.Errorf("severity %s: mail links to the runbook = %t, want %t; body:\n%s", severity, linked, a.IsPage(), body)
		}
	}
}
