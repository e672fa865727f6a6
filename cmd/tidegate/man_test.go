package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestManWritesManualPages checks that "tidegate man" writes manual pages that keep a command's
// flags, examples, cross-references and placeholders in angle brackets.
func TestManWritesManualPages(t *testing.T) {
	dir := t.TempDir()
	if code, _, errs := (&shell{t: t}).run("", "", "man", dir); code != 0 {
		t.Fatalf("man: exit code %d, want 0: %s", code, errs)
	}
	for name, wants := range map[string][]string{
		"tidegate-mitigation-start": {
			"\\fB--discard\\fP", "\\fB--match\\fP=", "\\fB--target\\fP=", "\\fB-o\\fP, \\fB--output\\fP=\"table\"",
			"\n.EX\n  tidegate mitigation start --target", // an example keeps its line breaks
			" \\\\\n      --discard",                      // and its line continuations
			"\\fBtidegate-mitigation(1)\\fP",
		},
		"tidegate-router-setup": {"<PASSWORD>"},
	} {
		page, err := os.ReadFile(filepath.Join(dir, name+".1"))
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range wants {
			if !strings.Contains(string(page), want) {
				t.Errorf("manual page %s does not contain %q:\n%s", name, want, page)
			}
		}
	}
}
