package encodingtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

type Header struct{ Version uint8 }

type record struct {
	Header
	Tagged  *time.Time `json:"at,omitempty"`
	Omitted [2]bool    `json:"-"`
	Rates   map[string][]float64
	Next    *record
	_       int
}

// TestGobFieldPathsAndTypesAreListed checks that GobFields lists the path and type of each exported
// field under its Go name, and does not descend into a recursive type.
func TestGobFieldPathsAndTypesAreListed(t *testing.T) {
	want := []string{
		"r.Header.Version: uint8",
		"r.Tagged: time.Time",
		"r.Omitted[2]: bool",
		"r.Rates[key]: string",
		"r.Rates[value][]: float64",
		"r.Next: recursive",
	}
	if diff := cmp.Diff(want, GobFields[record]("r")); diff != "" {
		t.Errorf("GobFields[record] (-want +got):\n%s", diff)
	}
}

// TestJSONFieldPathsAndTypesAreListed checks that JSONFields follows the JSON tags and flattens an
// embedded struct.
func TestJSONFieldPathsAndTypesAreListed(t *testing.T) {
	want := []string{
		"r.Version: uint8",
		"r.at: time.Time",
		"r.Rates[key]: string",
		"r.Rates[value][]: float64",
		"r.Next: recursive",
	}
	if diff := cmp.Diff(want, JSONFields[record]("r")); diff != "" {
		t.Errorf("JSONFields[record] (-want +got):\n%s", diff)
	}
}

// errorRecorder collects the errors of a test instead of failing it.
type errorRecorder struct {
	testing.TB
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

// TestCheckFieldsRejectsRenamedOrRetypedFields checks that CheckFields names a pinned field in an
// error if the field is renamed or changes its type, but not if another field is added.
func TestCheckFieldsRejectsRenamedOrRetypedFields(t *testing.T) {
	t.Setenv("TIDEGATE_PIN_FIELDS", "")
	const pinned = "r.Version: uint8"
	file := filepath.Join(t.TempDir(), "fields.txt")
	if err := os.WriteFile(file, []byte(pinned+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name      string
		fields    []string
		wantError bool
	}{
		{"unchanged", GobFields[Header]("r"), false},
		{"field added", GobFields[struct{ Version, Size uint8 }]("r"), false},
		{"field renamed", GobFields[struct{ Revision uint8 }]("r"), true},
		{"type changed", GobFields[struct{ Version string }]("r"), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := &errorRecorder{TB: t}
			CheckFields(r, file, tt.fields)
			if got := strings.Contains(strings.Join(r.errors, "\n"), pinned); got != tt.wantError {
				t.Errorf("CheckFields(%q) reported %q, want an error about %q: %t", tt.fields, r.errors, pinned, tt.wantError)
			}
		})
	}
}
