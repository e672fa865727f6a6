package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// serviceUser identifies the non-root user who runs the node: the owner of the data directory or,
// on a new machine, of the private key. It returns false if there is no such user.
func serviceUser(cfg Config) (owner *syscall.Stat_t, ok bool) {
	for _, path := range []string{cfg.DataDir, cfg.TLS.Key} {
		info, err := os.Stat(path)
		if err != nil {
			continue
		}
		if stat, known := info.Sys().(*syscall.Stat_t); known && stat.Uid != 0 {
			return stat, true
		}
	}
	return nil, false
}

// restoreDataDirOwner changes the owner of root-owned files in the data directory to the node's
// user, who could otherwise not start the node. It does nothing unless this process runs as root.
func restoreDataDirOwner(cfg Config) error {
	owner, ok := serviceUser(cfg)
	if os.Geteuid() != 0 || !ok {
		return nil
	}
	root, err := os.OpenRoot(cfg.DataDir) // Symbolic links cannot lead out of an os.Root.
	if err != nil {
		return err
	}
	err = fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := root.Lstat(path)
		if err != nil {
			return err
		}
		if stat, known := info.Sys().(*syscall.Stat_t); !known || stat.Uid != 0 {
			return nil
		}
		return root.Lchown(path, int(owner.Uid), int(owner.Gid))
	})
	if err != nil {
		err = fmt.Errorf("cannot change the owner of %q to user %d, who runs the node; use chown -R: %w", cfg.DataDir, owner.Uid, err)
	}
	return errors.Join(err, root.Close())
}
