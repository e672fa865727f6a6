package client

import (
	"crypto/tls"
	"strings"
	"testing"
)

// TestPeerRejectionMatchesAuth fails if package auth rewords its rejection of a certificate.
func TestPeerRejectionMatchesAuth(t *testing.T) {
	_, dir := lab(t)
	cfg, _, err := loadTLS(dir)
	if err != nil {
		t.Fatal(err)
	}
	err = cfg.VerifyConnection(tls.ConnectionState{})
	const want = "its certificate is not that of a member of this cluster ("
	if got := describeCertificateError(err); !strings.HasPrefix(got, want) {
		t.Errorf("describeCertificateError(%q) = %q, want prefix %q", err, got, want)
	}
}
