// Package docstest lets tests check that the generated tables in the manual match the code. `make
// docs` runs these tests with TIDEGATE_WRITE_DOCS set, which makes them rewrite the tables instead.
package docstest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
)

const endMark = "<!-- end -->"

// CheckTable checks that the table after the marker "generated: NAME" in page, a path relative to docs,
// has the given head and rows.
func CheckTable(t *testing.T, page, name string, head []string, rows [][]string) {
	t.Helper()
	if len(rows) == 0 {
		t.Fatalf("the code has no %s", name)
	}
	path := filepath.Join(moduleRoot(t), "docs", page)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	startMark := "<!-- generated: " + name + " -->\n"
	before, rest, _ := strings.Cut(string(text), startMark)
	got, after, found := strings.Cut(rest, endMark)
	if !found {
		t.Fatalf("docs/%s has no table of %s", page, name)
	}
	want := "\n" + tableRow(head) + strings.Repeat("|---", len(head)) + "|\n"
	for _, cells := range rows {
		want += tableRow(cells)
	}
	want += "\n"
	if os.Getenv("TIDEGATE_WRITE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(before+startMark+want+endMark+after), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the %s in docs/%s are outdated; run make docs (-code +page):\n%s", name, page, diff)
	}
}

func tableRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func moduleRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("cannot find go.mod")
	return ""
}

// CheckMetricsTable checks the named table in the metrics reference against the metrics of collectors.
func CheckMetricsTable(t *testing.T, name string, collectors ...prometheus.Collector) {
	t.Helper()
	CheckTable(t, "reference/metrics.md", name, []string{"Metric", "Labels", "Description"}, MetricRows(collectors...))
}

// MetricRows returns the name, labels and help text of tidegate's own metrics, including those that
// have no value yet.
func MetricRows(collectors ...prometheus.Collector) [][]string {
	descriptions := make(chan *prometheus.Desc)
	go func() {
		for _, c := range collectors {
			c.Describe(descriptions)
		}
		close(descriptions)
	}()
	form := regexp.MustCompile(`fqName: "(tidegate_\w+)", help: "(.*?)", .*variableLabels: {([^}]*)}`)
	var rows [][]string
	for d := range descriptions {
		if m := form.FindStringSubmatch(d.String()); m != nil {
			rows = append(rows, []string{"`" + m[1] + "`", strings.ReplaceAll(m[3], ",", ", "), m[2]})
		}
	}
	slices.SortFunc(rows, slices.Compare)
	return rows
}
