package client

import (
	"crypto/tls"
	"strings"
	"testing"
)

// TestCertificateErrorFromPackageAuthIsRecognised checks that describeCertificateError recognises
// the error text with which package auth rejects a certificate. It fails if that text is reworded.
func TestCertificateErrorFromPackageAuthIsRecognised(t *testing.T) {
	_, dir := newCAAndClientDir(t)
	cfg, _, err := loadTLS(dir)
	if err != nil {
		t.Fatal(err)
	}
	err = cfg.VerifyConnection(tls.ConnectionState{})
	const want = "the server's certificate does not belong to a member of this cluster ("
	if got := describeCertificateError(err); !strings.HasPrefix(got, want) {
		t.Errorf("describeCertificateError(%q) = %q, want prefix %q", err, got, want)
	}
}
