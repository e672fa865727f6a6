package upgrade

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestRestoreAsRootKeepsTheOwner checks that after root has restored a backup, all files in the
// data directory belong to the user who owns that directory.
func TestRestoreAsRootKeepsTheOwner(t *testing.T) {
	const serviceUser = 65532
	if os.Geteuid() != 0 {
		t.Skip("only root can give the data directory to another user")
	}
	now := currentBinary(t)
	n := startNode(t, now, t.TempDir(), "in-process")
	n.mustRunCLI(now, "admin", "cluster backup backup")
	n.stop()
	data := filepath.Join(n.dir, "data")
	if err := os.Chown(data, serviceUser, serviceUser); err != nil {
		t.Fatal(err)
	}
	n.mustRunCLI(now, "admin", "cluster restore backup --config node.yaml --replace --confirm n1")
	err := filepath.Walk(data, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); !ok || stat.Uid != serviceUser {
			t.Errorf("after the restore, %s has another owner, want UID %d", path, serviceUser)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
