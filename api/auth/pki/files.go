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
	"github.com/tidegate/tidegate/internal/config/strict"
)

// CAKeyFile is the name of the CA's private key file in the CA directory. The CA's certificate is
// stored next to it as auth.CAFile.
const CAKeyFile = "ca-key.pem"

// ErrExists is wrapped by the error that Write returns when it would have to overwrite a file.
var ErrExists = errors.New("file already exists")

// Write writes the bundle to dir as ca.pem, cert.pem and key.pem, and creates dir with mode 0700 if
// necessary. A new key file is readable only by its owner, and a replaced file keeps its owner,
// group and mode. Each file is written atomically, the certificate last.
//
// If overwrite is false and any of the files exists, Write writes nothing and returns an error that
// wraps ErrExists.
func (b *Bundle) Write(dir string, overwrite bool) error {
	return writeFiles(dir, overwrite, []pendingFile{{auth.CAFile, b.CA, 0o644}, {auth.KeyFile, b.Key, 0o600}, {auth.CertFile, b.Cert, 0o644}})
}

// Write writes the CA to dir as ca.pem and ca-key.pem, with the same guarantees as (*Bundle).Write.
func (ca *CA) Write(dir string, overwrite bool) error {
	cert, key, err := ca.PEM()
	if err != nil {
		return err
	}
	return writeFiles(dir, overwrite, []pendingFile{{CAKeyFile, key, 0o600}, {auth.CAFile, cert, 0o644}})
}

// ReadCA reads the CA that (*CA).Write has written to dir.
func ReadCA(dir string) (*CA, error) {
	cert, err := os.ReadFile(filepath.Join(dir, auth.CAFile))
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA: %w", err)
	}
	key, err := os.ReadFile(filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA's key: %w", err)
	}
	return ParseCA(strict.DecodeUnicode(cert), strict.DecodeUnicode(key))
}

type pendingFile struct {
	name string
	data []byte
	mode fs.FileMode
}

func writeFiles(dir string, overwrite bool, files []pendingFile) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("cannot create directory %q: %w", dir, err)
	}
	if !overwrite {
		for _, f := range files {
			if _, err := os.Lstat(filepath.Join(dir, f.name)); err == nil {
				return fmt.Errorf("cannot write %q: %w", filepath.Join(dir, f.name), ErrExists)
			} else if !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("cannot check whether %q exists: %w", filepath.Join(dir, f.name), err)
			}
		}
	}
	// Stage all files first, so that a full disk or a failed chown cannot leave a new key next to
	// an old certificate.
	var staged, paths []string
	defer func() {
		for _, name := range staged {
			_ = os.Remove(name) // The file no longer exists if it was renamed.
		}
	}()
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, f.data) {
			continue
		}
		// CreateTemp creates the file with mode 0600.
		tmp, err := os.CreateTemp(filepath.Dir(path), "."+f.name+"-*")
		if err != nil {
			return fmt.Errorf("cannot write %q: %w", path, err)
		}
		staged = append(staged, tmp.Name())
		paths = append(paths, path)
		if err := errors.Join(f.writeTemp(tmp, path), tmp.Close()); err != nil {
			return fmt.Errorf("cannot write %q: %w", path, err)
		}
	}
	place := os.Link // Link fails if another process has created the file in the meantime.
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

// writeTemp writes the contents of f to the temporary file tmp and syncs it. If a file exists at
// path, it gives tmp the owner and mode of that file.
func (f pendingFile) writeTemp(tmp *os.File, path string) error {
	if old, err := os.Stat(path); err == nil {
		f.mode = old.Mode().Perm()
		if owner, ok := old.Sys().(*syscall.Stat_t); ok {
			if err := tmp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
				return fmt.Errorf("cannot preserve the file's owner and group; run this as root: %w", err)
			}
		}
	}
	_, err := tmp.Write(f.data)
	return errors.Join(err, tmp.Chmod(f.mode), tmp.Sync())
}
