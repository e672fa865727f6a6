package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestClusterProfileSavesNewFile checks that a profile of the requested kind is saved, that a refusal
// leaves no file, and that an existing file is kept.
func TestClusterProfileSavesNewFile(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	for _, tt := range []struct {
		name, tlsDir, kind, file string
		says                     string
		sampleType               string // in the file afterwards, or empty for no file
	}{
		{"heap", s.pki.Admin, "heap", "a", "contains the heap profile of", "inuse_space"},
		{"goroutines", s.pki.Admin, "goroutine", "b", "contains the goroutine profile of", "goroutine"},
		{"existing file", s.pki.Admin, "goroutine", "a", "file exists", "inuse_space"},
		{"unknown kind", s.pki.Admin, "disk", "c", "heap, cpu or goroutine", ""},
		{"operator", s.pki.Operator, "heap", "d", "may not", ""},
	} {
		path := filepath.Join(dir, tt.file)
		_, out, errs := s.run(tt.tlsDir, "", "cluster", "profile", path, "--kind", tt.kind)
		if text := strings.Join(strings.Fields(out+errs), " "); !strings.Contains(text, tt.says) {
			t.Errorf("%s: output = %q, want it to contain %q", tt.name, text, tt.says)
		}
		saved, err := os.ReadFile(path)
		if tt.sampleType == "" {
			if err == nil {
				t.Errorf("%s: a file of %d bytes was left, want none", tt.name, len(saved))
			}
			continue
		}
		unpacked, err := gzip.NewReader(bytes.NewReader(saved))
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		if profile, err := io.ReadAll(unpacked); err != nil || !bytes.Contains(profile, []byte(tt.sampleType)) {
			t.Errorf("%s: the profile has no samples of type %s; error %v", tt.name, tt.sampleType, err)
		}
	}
}
