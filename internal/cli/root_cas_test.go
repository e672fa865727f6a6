package cli

import (
	"crypto/x509"
	"os"
	"os/exec"
	"testing"
)

// TestInstallFallbackRootCAs checks that InstallFallbackRootCAs provides root CAs on a system that
// has none. A process loads the system's roots only once, so the test runs itself in a subprocess.
func TestInstallFallbackRootCAs(t *testing.T) {
	if os.Getenv("SSL_CERT_FILE") != os.DevNull {
		c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestInstallFallbackRootCAs$")
		c.Env = append(os.Environ(), "SSL_CERT_FILE="+os.DevNull, "SSL_CERT_DIR="+t.TempDir())
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("subprocess failed: %v\n%s", err, out)
		}
		return
	}
	InstallFallbackRootCAs()
	pool, err := x509.SystemCertPool()
	if err != nil || pool.Equal(x509.NewCertPool()) {
		t.Fatalf("SystemCertPool() is empty or failed (error: %v), want the fallback CAs", err)
	}
}
