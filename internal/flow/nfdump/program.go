package nfdump

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Check decodes the newest file of each router. If the nfdump program is installed, Check also
// verifies that it counts the same number of flows.
func (s *Store) Check(ctx context.Context, now time.Time) error {
	for _, dir := range s.cfg.Directories {
		files, err := listFiles(dir, s.cfg.Zone, now, now)
		if err != nil {
			return err
		}
		if len(files) == 0 {
			return fmt.Errorf("%q contains no nfcapd files", dir)
		}
		newest, flows := files[len(files)-1].path, 0
		if err := s.readFile(ctx, newest, func(*record, bool) { flows++ }); err != nil {
			return err
		}
		switch out, err := s.runNfdump(ctx, "-r", newest, "-N", "-A", "proto", "ipv4 or ipv6"); {
		case errors.Is(err, exec.ErrNotFound):
		case err != nil:
			return fmt.Errorf("cannot verify %q: %w", newest, err)
		case !strings.Contains(out, fmt.Sprintf("passed: %d,", flows)):
			return fmt.Errorf("nfdump's flow count differs from the %d flows decoded from %q; versions 1.7.1 to 1.7.8 are supported", flows, newest)
		}
	}
	return nil
}

// convertOldFile runs nfdump to convert a file of version 1.6 into a temporary file of version 1.7.
// The caller must call the returned function to delete that file.
func (s *Store) convertOldFile(ctx context.Context, path string) (converted string, remove func(), err error) {
	dir, err := os.MkdirTemp("", "tidegate-nfdump-")
	if err == nil {
		// Cleanup is best effort.
		converted, remove = filepath.Join(dir, "flows"), func() { _ = os.RemoveAll(dir) }
		if _, err = s.runNfdump(ctx, "-r", path, "-w", converted); err == nil {
			return converted, remove, nil
		}
		remove()
	}
	return "", nil, fmt.Errorf("cannot convert %q from the nfdump 1.6 format (nfdump 1.7 must be installed): %w", path, err)
}

func (s *Store) runNfdump(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, s.cfg.Program, append([]string{"-C", "none", "-G", "none"}, args...)...)
	cmd.Env, cmd.WaitDelay = []string{"TZ=UTC", "LC_ALL=C", "PATH=" + os.Getenv("PATH")}, time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("nfdump failed: %w: %.300q", err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}
