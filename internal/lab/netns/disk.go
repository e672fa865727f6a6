package netns

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// FillDisk writes to the file at path until its file system is full. The file system must be one
// that belongs to the lab.
func FillDisk(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("cannot fill the disk: %w", err)
	}
	for size := 1 << 20; size >= 512; {
		if _, err = f.Write(make([]byte, size)); errors.Is(err, syscall.ENOSPC) {
			size /= 2
			continue
		}
		if err != nil {
			return errors.Join(fmt.Errorf("cannot fill the disk: %w", err), f.Close())
		}
	}
	return f.Close()
}
