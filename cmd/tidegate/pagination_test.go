package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli"
)

// TestListsSpanningPagesAreComplete checks that a list longer than one page is printed completely,
// both as YAML and as a table with a single header.
func TestListsSpanningPagesAreComplete(t *testing.T) {
	s := newShell(t)
	admin := s.pki.Admin
	var b strings.Builder
	const customers = cli.ListPageSize + 100
	for i := range customers {
		fmt.Fprintf(&b, "---\nkind: Customer\nid: uni-%04d\nname: University %d\nofficial: [20.%d.%d.0/24]\ncontacts: [noc@uni.example]\n", i, i, i>>8, i&255)
	}
	if code, _, stderr := s.run(admin, b.String(), "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply: exit code %d, want 0: %s", code, stderr)
	}
	_, copied, _ := s.run(admin, "", "document", "list", "-o", "yaml")
	if code, stdout, stderr := s.run(admin, copied, "plan", "-f", "-", "--prune"); code != 0 || !strings.Contains(stdout, fmt.Sprintf("0 removed, %d unchanged", customers)) {
		t.Errorf("plan of the exported list: exit code %d, want 0 and %d unchanged documents: %.300s%s", code, customers, stdout, stderr)
	}
	for _, args := range [][]string{{"document", "list", "--kind", "Customer"}, {"customer", "list"}} {
		if _, stdout, _ := s.run(admin, "", args...); strings.Count(stdout, "\n") != 1+customers || strings.Count(stdout, "NAME") != 1 {
			t.Errorf("%s: got %d lines and %d headers, want %d and 1", strings.Join(args, " "), strings.Count(stdout, "\n"), strings.Count(stdout, "NAME"), 1+customers)
		}
	}
}

// TestLargePlanRaisesDefaultTimeout checks that plan raises the timeout to api.PartsTimeout for
// large documents, unless --timeout is given.
func TestLargePlanRaisesDefaultTimeout(t *testing.T) {
	file := filepath.Join(t.TempDir(), "long.yaml")
	text := "kind: ProtectedBlock\nname: b\npurpose: infrastructure\nprefixes: [192.0.2.0/24]\nnote: " + strings.Repeat("x", 600<<10)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		args []string
		want time.Duration
	}{
		{nil, api.PartsTimeout},
		{[]string{"--timeout", "20s"}, 20 * time.Second},
	} {
		var out bytes.Buffer
		a := &cli.App{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, Env: func(string) string { return "" }, Now: time.Now, Location: time.UTC}
		// Plan reads the file before it fails for lack of a server.
		run(t.Context(), a, append([]string{"plan", "-f", file}, row.args...))
		if a.Timeout != row.want {
			t.Errorf("plan %v: timeout = %s, want %s\n%.300s", row.args, a.Timeout, row.want, out.String())
		}
	}
}
