// Package atomicfile replaces files atomically, so that a reader sees either the old or the new
// content, never a partial write. The files are readable only by their owner. The speaker, the
// detector, the node and other packages use it for their state files.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// Durability specifies whether a file must survive a power failure.
type Durability bool

const (
	// Sync makes a write return only after the content and the directory entry are on disk.
	Sync Durability = true
	// NoSync is for files that may be lost. Syncing them would delay the raft log on the same disk.
	NoSync Durability = false
)

// Write replaces the file at path with data, and syncs it. Several processes may write the same
// path at once.
func Write(path string, data []byte) error {
	temporary, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	return replace(path, temporary, Sync, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Stream replaces the file at path with the output of write; w is not buffered. It is meant for
// large files with a single writer: the temporary file is always path.new, so crashes leave at most
// one behind.
func Stream(path string, durability Durability, write func(w io.Writer) error) error {
	temporary, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	return replace(path, temporary, durability, write)
}

// replace fills temporary and renames it to path. If either fails, it removes temporary.
func replace(path string, temporary *os.File, durability Durability, write func(io.Writer) error) error {
	err := write(temporary)
	if err == nil && durability == Sync {
		err = temporary.Sync()
	}
	err = errors.Join(err, temporary.Close())
	if err == nil {
		err = os.Rename(temporary.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("cannot write %q: %w", path, err), os.Remove(temporary.Name()))
	}
	if durability == NoSync {
		return nil
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir syncs dir, so that the creation, renaming or removal of a file in it is durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err == nil {
		err = errors.Join(d.Sync(), d.Close())
	}
	if err != nil {
		return fmt.Errorf("cannot sync directory %q: %w", dir, err)
	}
	return nil
}
