//go:build slow

package compat

import (
	"os"
	"strings"
	"testing"
)

// TestUpgradeNotesListMovedNames checks that the upgrade notes mention each exported declaration
// and package of commit de3fddbd that has since been moved or removed.
func TestUpgradeNotesListMovedNames(t *testing.T) {
	const notes = "../../docs/upgrade-notes.md"
	text, err := os.ReadFile(notes)
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range breakingChanges(loadModule(t, sourceOf(t, Level4)), loadModule(t, "../..")) {
		subject, removed := strings.CutSuffix(change, ": removed")
		name := subject[strings.LastIndex(subject, ".")+1:]
		if path, isPackage := strings.CutPrefix(subject, "package "+modulePath+"/"); isPackage {
			name = path
		}
		if removed && !strings.Contains(string(text), name+"`") {
			t.Errorf("%s; want %s to mention the name and its new location", change, notes)
		}
	}
}
