package incident

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// TestStatusesInDocs checks that the status table in the on-call guide matches the comments of the
// status constants.
func TestStatusesInDocs(t *testing.T) {
	source, err := os.ReadFile("verdict.go")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile(`(?s)// The statuses of.*?const \(\n(.*?)\n\)`).FindStringSubmatch(string(source))
	if block == nil {
		t.Fatal("verdict.go has no const block under the comment 'The statuses of', want one")
	}
	constant := regexp.MustCompile(`= "(\w+)" +// (.+)`)
	var rows [][]string
	for declaration := range strings.Lines(block[1]) {
		m := constant.FindStringSubmatch(declaration)
		if m == nil {
			t.Fatalf("declaration %q does not match, want a status constant with a trailing comment", declaration)
		}
		rows = append(rows, []string{"`" + StatusText(m[1]) + "`", m[2]})
	}
	docstest.CheckTable(t, "guide/on-call.md", "statuses", []string{"Status", "Meaning"}, rows)
}
