package admin

import (
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/cli"
)

// TestReadCAFallsBackToLocalNode checks that readCA uses the CA of the local node if no directory
// is given and there is no ./pki.
func TestReadCAFallsBackToLocalNode(t *testing.T) {
	a, dir := &cli.App{SystemNodeDir: t.TempDir()}, ""
	want := filepath.Join(a.SystemNodeDir, "pki")
	err := pki.Provide(want, "lab")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := readCA(a, &dir); err != nil || dir != want {
		t.Errorf("readCA() = %v with directory %q, want nil and %q", err, dir, want)
	}
}
