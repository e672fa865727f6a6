package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestTokenCreateCanBeCorrectedAndRetried checks that a refusal leaves no directory behind, that a
// retry reuses the token, and that a token is not lost when the outcome is unknown.
func TestTokenCreateCanBeCorrectedAndRetried(t *testing.T) {
	s := newShell(t)
	dir := filepath.Join(t.TempDir(), "bot")
	for _, row := range []struct {
		name, args string
		code       int
		want       string
	}{
		// The rows run in order.
		{"a refusal", "bot --role chief --out DIR", 2, "role"},
		{"the corrected command", "bot --role viewer --out DIR --request-id r1", 0, "is valid until"},
		{"a retry", "bot --role viewer --out DIR --request-id r1", 0, "is valid until"},
		{"a refused retry", "bot --role chief --out DIR --request-id r2", 2, "role"},
		{"another token", "other --role viewer --out DIR --request-id r3", 2, "exists"},
		{"an unknown outcome", "late --role viewer --timeout 1ns", 5, "tdg~tidegate~late~"},
	} {
		args := strings.Fields("token create --lifetime 1h --reason test " + strings.ReplaceAll(row.args, "DIR", dir))
		code, stdout, stderr := s.run(s.pki.Admin, "", args...)
		if code != row.code || !strings.Contains(stdout+stderr, row.want) || strings.Contains(stderr, "add --request-id") {
			t.Errorf("%s: exit code %d and %q, want %d, %q and no advice to retry", row.name, code, stdout+stderr, row.code, row.want)
		}
	}
	if code, _, stderr := s.run(dir, "", "mitigation", "list"); code != 0 {
		t.Errorf("a call with the token: exit code %d, want 0: %s", code, stderr)
	}
}
