package integration

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestArchitecturePageListsTheFolders checks the map of the folders on the architecture page. It
// must name every top-level folder with Go code. If it lists a folder's subfolders, it must name
// all that have Go code, and only those that exist.
func TestArchitecturePageListsTheFolders(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(pages(t)["../docs/contributing/README.md"], "\n## The folders\n")
	examples := blocks("README.md", section)
	if len(examples) == 0 {
		t.Fatal("the architecture page has no map of the folders, want one")
	}
	var listed []string
	expanded := map[string]bool{}
	parent := ""
	for line := range strings.Lines(examples[0].text) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(line, " ") {
			expanded[parent] = true
			listed = append(listed, parent+"/"+name)
		} else {
			parent = name
			listed = append(listed, name)
		}
	}
	slices.Sort(listed)

	// The packaging has no Go code.
	found := map[string]bool{"cmd/packaging": true}
	for file := range strings.Lines(gitGrep(t, "--untracked", "-l", "package ", "--", "*.go", ":!*/testdata/*")) {
		path := strings.Split(file, "/")
		if len(path) > 1 {
			found[path[0]] = true
		}
		if len(path) > 2 && expanded[path[0]] {
			found[path[0]+"/"+path[1]] = true
		}
	}
	if diff := cmp.Diff(slices.Sorted(maps.Keys(found)), listed); diff != "" {
		t.Errorf("the map in docs/contributing/README.md differs from the tree (-tree +page):\n%s", diff)
	}
}
