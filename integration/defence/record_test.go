package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestRecordCoversEndsOfIncidents checks that the committed record has an incident for each way in
// which an attack can end, so that an update of the record cannot lose one unnoticed.
func TestRecordCoversEndsOfIncidents(t *testing.T) {
	files, err := filepath.Glob("testdata/record/*/*.incidents")
	if err != nil {
		t.Fatal(err)
	}
	lastStatus := regexp.MustCompile(`(?s).* status=(\w+)`)
	covered := map[string]bool{}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text := string(data)
		if status := lastStatus.FindStringSubmatch(text); status != nil && !strings.Contains(text, " i2 ") {
			covered[fmt.Sprintf("%s, paged: %t", status[1], strings.Contains(text, "alert + page"))] = true
		}
	}
	for _, want := range []string{
		"protected, paged: false", "protected, paged: true", "needs_you, paged: true", "over, paged: false", "over, paged: true",
	} {
		if !covered[want] {
			t.Errorf("no scenario with a single incident ends as %q; the record has %v", want, covered)
		}
	}
}
