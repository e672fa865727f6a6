package pki

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/tidegate/tidegate/api/auth"
)

// CAKeyFile is the name of the authority's key in its own directory; the certificate beside it is auth.CAFile.
const CAKeyFile = "ca-key.pem"

// ErrExists is returned instead of overwriting.
var ErrExists = errors.New("file exists already")

// Write puts the bundle into dir as ca.pem, cert.pem and key.pem, making dir (0700) if it is missing. Keys are
// readable by their owner only. Unless overwrite is set nothing is written when one of the files exists, and the
// error wraps ErrExists. Each file appears whole or not at all; the certificate comes last. A replaced file keeps its owner,
// group and mode.
func (b *Bundle) Write(dir string, overwrite bool) error {
	return write(dir, overwrite, []file{{auth.CAFile, b.CA, 0o644}, {auth.KeyFile, b.Key, 0o600}, {auth.CertFile, b.Cert, 0o644}})
}

// Write puts the authority into dir as ca.pem and ca-key.pem, in the manner of (*Bundle).Write.
func (ca *CA) Write(dir string, overwrite bool) error {
	cert, key, err := ca.PEM()
	if err != nil {
		return err
	}
	return write(dir, overwrite, []file{{CAKeyFile, key, 0o600}, {auth.CAFile, cert, 0o644}})
}

// ReadCA reads the authority that (*CA).Write has put into dir.
func ReadCA(dir string) (*CA, error) {
	cert, err := os.ReadFile(filepath.Join(dir, auth.CAFile))
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA: %w", err)
	}
	key, err := os.ReadFile(filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA's key: %w", err)
	}
	return ParseCA(cert, key)
}

type file struct {
	name string
	data []byte
	mode fs.FileMode
}

func write(dir string, overwrite bool, files []file) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("cannot make directory %q: %w", dir, err)
	}
	if !overwrite {
		for _, f := range files {
			if _, err := os.Lstat(filepath.Join(dir, f.name)); err == nil {
				return fmt.Errorf("cannot write %q: %w", filepath.Join(dir, f.name), ErrExists)
			} else if !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("cannot look for %q: %w", filepath.Join(dir, f.name), err)
			}
		}
	}
	// All files are staged first, so that a full disk or a refused chown leaves no new key beside an old certificate.
	var staged, paths []string
	defer func() {
		for _, name := range staged {
			_ = os.Remove(name) // gone already after a rename
		}
	}()
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, f.data) {
			continue
		}
		tmp, err := os.CreateTemp(filepath.Dir(path), "."+f.name+"-*") // 0600
		if err != nil {
			return fmt.Errorf("cannot write %q: %w", path, err)
		}
		staged = append(staged, tmp.Name())
		paths = append(paths, path)
		if err := errors.Join(f.stage(tmp, path), tmp.Close()); err != nil {
			return fmt.Errorf("cannot write %q: %w", path, err)
		}
	}
	place := os.Link // fails if somebody else was quicker
	if overwrite {
		place = os.Rename
	}
	for i, path := range paths {
		if err := place(staged[i], path); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("cannot write %q: %w", path, ErrExists)
		} else if err != nil {
			return fmt.Errorf("cannot write %q: %w", path, err)
		}
	}
	return nil
}

// stage writes f to tmp, with the owner and mode of the file at path if there is one.
func (f file) stage(tmp *os.File, path string) error {
	if old, err := os.Stat(path); err == nil {
		f.mode = old.Mode().Perm()
		if owner, ok := old.Sys().(*syscall.Stat_t); ok {
			if err := tmp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
				return fmt.Errorf("cannot keep its owner and group; run this as root: %w", err)
			}
		}
	}
	_, err := tmp.Write(f.data)
	return errors.Join(err, tmp.Chmod(f.mode), tmp.Sync())
}
