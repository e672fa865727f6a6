package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestPKICommandsIssueRevokeAndRenew issues, revokes and renews an operator's certificate, and
// checks the output of the pki commands at each step. Revoking the caller's own certificate or that
// of a running node must be refused.
func TestPKICommandsIssueRevokeAndRenew(t *testing.T) {
	s := newShell(t)
	dave := filepath.Join(t.TempDir(), "dave")
	for _, step := range []struct {
		// The field as is the directory of the caller's certificate, if any. In line, CA stands for
		// the authority's directory and DAVE for dave's. Exit code 2 is a usage error, 3 a refusal
		// and 6 denied access.
		as, line string
		code     int
		want     string
	}{
		{"", "pki issue operator/dave --dir CA --out DAVE --lifetime 0s", 2, "lifetime"},
		{"", "pki issue operator/dave --dir CA --out DAVE --lifetime 2d", 0, "expires"},
		{dave, "pki status", 0, "operator/dave expires soon"},
		{dave, "pki revoke DAVE --reason r", 6, "admin"},
		{s.pki.Admin, "pki revoke operator/dav --dir CA --reason r", 2, "no valid certificate"},
		{s.pki.Admin, "pki revoke dave --reason r", 2, "neither ROLE/NAME"},
		{s.pki.Admin, "pki revoke admin/admin --dir CA --reason r", 3, "you are calling with this certificate"},
		{s.pki.Admin, "pki revoke member/solo --dir CA --reason r", 3, "node solo uses this certificate"},
		// After a renewal, dave has two valid certificates, and revoking the name revokes both.
		{"", "pki renew DAVE --dir CA", 0, "was renewed"},
		{s.pki.Admin, "pki revoke operator/dave --dir CA --reason r", 0, "2 certificates of operator/dave"},
		{s.pki.Admin, "pki revoke DAVE --reason r", 0, "already revoked"},
		{dave, "pki status", 6, "revoked"},
		{s.pki.Admin, "pki list --dir CA", 0, "operator/dave revoked"},
		{s.pki.Admin, "pki list --dir CA -o json", 0, `"revoked": "`},
		// A new certificate is not affected by the earlier revocation.
		{"", "pki renew DAVE --dir CA --lifetime 90d", 0, "was renewed"},
		{dave, "pki status", 0, "operator/dave valid"},
		{dave, "pki list --dir CA", 0, "operator/dave valid"},
	} {
		args := strings.Fields(step.line)
		for i := range args {
			args[i] = strings.NewReplacer("CA", s.pki.Authority, "DAVE", dave).Replace(args[i])
		}
		code, out, errs := s.run(step.as, "", args...)
		if got := strings.Join(strings.Fields(out+errs), " "); code != step.code || !strings.Contains(got, step.want) {
			t.Errorf("%s: exit code %d, want %d and %q in: %s", step.line, code, step.code, step.want, got)
		}
	}
}
