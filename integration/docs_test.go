package integration

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/node"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// block is a fenced code block in a Markdown page.
type block struct {
	page, lang, text string
	line             int
}

// pages returns the text of the top-level Markdown files and of those in the docs directory, by
// path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	read := func(path string) {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		out[path] = string(data)
	}
	for _, name := range []string{"README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"} {
		read(filepath.Join("..", name))
	}
	err := filepath.WalkDir("../docs", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.HasSuffix(path, ".md") {
			read(path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// blocks returns the fenced code blocks in the text of a Markdown page.
func blocks(page, text string) []block {
	var out []block
	var open *block
	for i, line := range strings.Split(text, "\n") {
		fence, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence && open == nil:
			open = &block{page: page, lang: fence, line: i + 1}
		case isFence:
			out = append(out, *open)
			open = nil
		case open != nil:
			open.text += line + "\n"
		}
	}
	return out
}

// TestExamplesInDocs checks that every YAML example in the manual parses as a node configuration,
// as detection settings or as documents.
func TestExamplesInDocs(t *testing.T) {
	t.Parallel()
	files, documents := 0, 0
	for page, text := range pages(t) {
		for _, b := range blocks(page, text) {
			if b.lang == "yaml detect" {
				if _, err := detect.ParseSettings(page, []byte(b.text)); err != nil {
					t.Errorf("%s:%d: invalid detection settings: %v", page, b.line, err)
				}
			}
			if b.lang != "yaml" && b.lang != "yaml inventory" {
				continue
			}
			if regexp.MustCompile(`(?m)^kind:`).MatchString(b.text) {
				docs, err := manifest.Parse(page, []byte(b.text))
				if err != nil {
					t.Errorf("%s:%d: invalid documents: %v", page, b.line, err)
				}
				documents += len(docs)
				continue
			}
			if _, err := node.ParseConfig(page, t.TempDir(), []byte(b.text)); err != nil {
				t.Errorf("%s:%d: invalid node configuration: %v", page, b.line, err)
			}
			files++
		}
	}
	if files < 2 || documents < 7 {
		t.Errorf("found %d node configurations and %d documents in the manual, want at least 2 and 7", files, documents)
	}
}

// TestPolicyCasesInDocsPass runs the policy test cases in the manual's "yaml cases" blocks and
// checks that they have the stated results. The cases run on the sample inventory. If a "yaml
// inventory" block precedes them on the page, the documents of the last such block are added and
// replace those of the same name.
func TestPolicyCasesInDocsPass(t *testing.T) {
	t.Parallel()
	sample, _, err := manifest.Load("../internal/lab/demo/sample", nil)
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for page, text := range pages(t) {
		docs := sample
		for _, b := range blocks(page, text) {
			if b.lang == "yaml inventory" {
				docs = withDocuments(t, sample, page, b.text)
			}
			if b.lang != "yaml cases" {
				continue
			}
			cases, err := policycheck.Parse(page, []byte(b.text))
			if err != nil {
				t.Errorf("%s:%d: invalid cases: %v", page, b.line, err)
				continue
			}
			results, err := policycheck.Run(cases, func() (*api.Rehearsal, []*pb.FieldViolation, string) { return api.NewRehearsal(manifest.Protos(docs)) })
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range results {
				found++
				if len(r.Differences) > 0 {
					t.Errorf("%s:%d: case %q has an unexpected result: %s", page, b.line, r.Name, strings.Join(r.Differences, "; "))
				}
			}
		}
	}
	if found < 3 {
		t.Errorf("found %d cases in the manual, want at least 3", found)
	}
}

// withDocuments returns sample plus the documents in text, which replace those of the same name.
func withDocuments(t *testing.T, sample []*manifest.Document, page, text string) []*manifest.Document {
	t.Helper()
	added, err := manifest.Parse(page, []byte(text))
	if err != nil {
		t.Fatalf("%s: invalid documents: %v", page, err)
	}
	out := slices.Clone(added)
	for _, d := range sample {
		if !slices.ContainsFunc(added, func(a *manifest.Document) bool { return a.Ref() == d.Ref() }) {
			out = append(out, d)
		}
	}
	return out
}

// TestFailureModesAreTested checks that each row in docs/reference/failure-modes.md has all its
// columns filled in, and that docs/contributing/tests.md names a test for it.
func TestFailureModesAreTested(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile(filepath.Join("..", "docs", "reference", "failure-modes.md"))
	if err != nil {
		t.Fatal(err)
	}
	tests := pages(t)["../docs/contributing/tests.md"]
	rows := 0
	for line := range strings.SplitSeq(string(data), "\n") {
		cells := strings.Split(strings.Trim(line, "|"), "|")
		if !strings.HasPrefix(line, "|") || len(cells) != 3 || strings.HasPrefix(line, "|---") || strings.TrimSpace(cells[0]) == "Failure" {
			continue
		}
		rows++
		for i, c := range cells {
			if strings.TrimSpace(c) == "" {
				t.Errorf("column %d is empty: %s", i+1, line)
			}
		}
		if !strings.Contains(tests, "|"+cells[0]+"| `Test") {
			t.Errorf("docs/contributing/tests.md names no test for: %s", line)
		}
	}
	if rows < 20 {
		t.Errorf("found %d failure modes, want at least 20: the search is broken", rows)
	}
}

// TestTestsCitedInDocsExist checks that every test that the manual names exists.
func TestTestsCitedInDocsExist(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("git", "-C", "..", "ls-files", "--cached", "--others", "--exclude-standard", "*_test.go").Output()
	if err != nil {
		t.Fatal(err)
	}
	there := map[string]bool{}
	for file := range strings.FieldsSeq(string(out)) {
		data, err := os.ReadFile(filepath.Join("..", file))
		if err != nil {
			continue // deleted, not yet committed
		}
		for _, m := range regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w+)\(`).FindAllSubmatch(data, -1) {
			there[string(m[1])] = true
		}
	}
	named := 0
	for page, text := range pages(t) {
		for _, name := range regexp.MustCompile(`\b(?:Test|Fuzz|Benchmark)[A-Z]\w+`).FindAllString(text, -1) {
			named++
			if strings.HasPrefix(name, "TestProperty") && name == "TestProperty" {
				continue
			}
			if !there[name] {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
		}
	}
	if named == 0 {
		t.Error("found no test name in the manual, want at least one: the search is broken")
	}
}

// TestLinksInDocs checks that the target file and heading of every Markdown link within the
// repository exist.
func TestLinksInDocs(t *testing.T) {
	t.Parallel()
	all := pages(t)
	anchors := map[string][]string{}
	for page, text := range all {
		anchors[page] = anchorsOf(text)
	}
	links := 0
	for page, text := range all {
		for _, m := range regexp.MustCompile(`\]\(([^)#\s]*)#?([^)\s]*)\)`).FindAllStringSubmatch(text, -1) {
			file, ours := strings.CutPrefix(m[1], repositoryURL)
			if strings.Contains(file, "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			links++
			to := page
			if ours {
				to = filepath.Join("..", file)
			} else if m[1] != "" {
				to = filepath.Join(filepath.Dir(page), m[1])
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s links to %s, which does not exist", page, m[1])
			} else if _, ok := all[to]; ok && m[2] != "" && !slices.Contains(anchors[to], m[2]) {
				t.Errorf("%s links to %s#%s, and there is no such heading", page, m[1], m[2])
			}
		}
	}
	if links == 0 {
		t.Error("found no link in the manual, want at least one: the search is broken")
	}
}

// anchorsOf returns the anchors that GitHub derives from a page's headings, and the page's explicit
// HTML anchors.
func anchorsOf(text string) (out []string) {
	// A # comment in a code block is not a heading.
	text = regexp.MustCompile("(?s)```.*?```").ReplaceAllString(text, "")
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$|<a id="([^"]+)">`).FindAllStringSubmatch(text, -1) {
		slug := regexp.MustCompile(`[^\p{L}\p{N}_ -]`).ReplaceAllString(strings.ToLower(m[1]), "")
		out = append(out, strings.ReplaceAll(slug, " ", "-"), m[2])
	}
	return out
}
