package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/upgrade"
)

// repositoryURL is the prefix with which alerts and the packaged manual link to a file of the
// repository.
const repositoryURL = "https://github.com/tidegate/tidegate/blob/main/"

// TestLinksToDocs checks that every page and heading of the manual that is cited anywhere in the
// repository exists, for example in alerts, errors, help texts, packaging and comments.
func TestLinksToDocs(t *testing.T) {
	t.Parallel()
	// The fixtures of earlier builds, and their recorder, cite the manuals of those builds.
	checkLinks(t, gitGrep(t, "--untracked", "docs/", "--", ":!integration/upgrade/testdata", ":!integration/upgrade/record_test.go"))
}

// TestLinksOfLastReleaseResolve checks the links to the manual in the last release's alert rules
// and emails, which stay installed or in mailboxes after an upgrade.
func TestLinksOfLastReleaseResolve(t *testing.T) {
	t.Parallel()
	checkLinks(t, gitGrep(t, "docs/", upgrade.Release, "--", "cmd/packaging/monitoring", "internal/notify", ":!*_test.go"))
}

// TestProgramDoesNotLinkToMainBranch checks that the program links to the manual of its own build,
// through manual.URL, because the main branch may describe another version.
func TestProgramDoesNotLinkToMainBranch(t *testing.T) {
	t.Parallel()
	for line := range strings.Lines(gitGrep(t, "--untracked", repositoryURL, "--", "*.go")) {
		if file, _, _ := strings.Cut(line, ":"); !strings.HasSuffix(file, "_test.go") {
			t.Errorf("found a link to the main branch, want manual.URL: %s", line)
		}
	}
}

// TestPackagedManual checks that relative links in the packaged manual stay inside it. The packages
// contain neither the source code nor the pages for contributors.
func TestPackagedManual(t *testing.T) {
	t.Parallel()
	packaged := func(path string) bool {
		return strings.HasPrefix(path, "../docs/") && !strings.HasPrefix(path, "../docs/contributing/")
	}
	relative := regexp.MustCompile(`\]\(([^):#]+)[#)]`)
	for page, text := range pages(t) {
		for _, m := range relative.FindAllStringSubmatch(text, -1) {
			if packaged(page) && !packaged(filepath.Join(filepath.Dir(page), m[1])) {
				t.Errorf("%s links to %s, which is not in the package: use %s", page, m[1], repositoryURL)
			}
		}
	}
}

func gitGrep(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "git", append([]string{"-C", "..", "grep", "-nIF"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("git grep %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// checkLinks checks that each path below the docs directory that occurs in lines, the output of git
// grep, exists together with its anchor. It ignores such paths in the URLs of other projects.
func checkLinks(t *testing.T, lines string) {
	t.Helper()
	link := regexp.MustCompile(`(?:[^/\w]|\.\./|` + regexp.QuoteMeta(repositoryURL) + `)(docs/[\w/.-]*\w)(?:#([\w-]+))?`)
	all := pages(t)
	found := 0
	for line := range strings.Lines(lines) {
		for _, m := range link.FindAllStringSubmatch(line, -1) {
			found++
			path := filepath.Join("..", m[1])
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s does not exist: %s", m[1], line)
			} else if m[2] != "" && !slices.Contains(anchorsOf(all[path]), m[2]) {
				t.Errorf("%s has no heading #%s: %s", m[1], m[2], line)
			}
		}
	}
	if found == 0 {
		t.Error("found no link to the manual, want at least one: the search is broken")
	}
}
