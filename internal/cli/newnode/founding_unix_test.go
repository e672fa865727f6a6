//go:build unix

package newnode

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestFailedOverwriteKeepsOldContent checks that a file that cannot grow, as on a full disk, keeps
// its content.
func TestFailedOverwriteKeepsOldContent(t *testing.T) {
	const old = "name: n1\n"
	path := filepath.Join(t.TempDir(), "node.yaml")
	var limit syscall.Rlimit
	if err := errors.Join(os.WriteFile(path, []byte(old), 0o600), syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit)); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: uint64(len(old) + 2), Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	writeErr := overwriteFile(path, []byte("join: true\n"+old))
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); writeErr == nil || string(got) != old {
		t.Errorf("overwriteFile() = %v, and left %q (%v); want an error and %q", writeErr, got, err, old)
	}
}
