package atomicfile_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// wantOnly checks that path is the only file in its directory, has mode 0600 and has the given
// content.
func wantOnly(t *testing.T, path, content string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != content {
		t.Fatalf("ReadFile() = %q, %v; want %q", got, err, content)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat() = %v, %v; want mode 0600", info, err)
	}
	if files, err := os.ReadDir(filepath.Dir(path)); err != nil || len(files) != 1 {
		t.Errorf("files in the directory = %v, %v; want one", files, err)
	}
}

// TestStreamKeepsOldContentAfterFailedWrite checks that a failed write keeps the old content and
// leaves no temporary file, and that a temporary file from a crash does not prevent the next write.
func TestStreamKeepsOldContentAfterFailedWrite(t *testing.T) {
	for _, durability := range []atomicfile.Durability{atomicfile.Sync, atomicfile.NoSync} {
		path := filepath.Join(t.TempDir(), "state")
		if err := atomicfile.Write(path, []byte("old")); err != nil {
			t.Fatal(err)
		}
		wantOnly(t, path, "old")

		full := errors.New("disk full")
		err := atomicfile.Stream(path, durability, func(w io.Writer) error {
			_, err := io.WriteString(w, "half")
			return errors.Join(err, full)
		})
		if !errors.Is(err, full) {
			t.Errorf("Stream() with a failing writer (sync: %t) = %v, want %v", durability == atomicfile.Sync, err, full)
		}
		wantOnly(t, path, "old")

		// This is the name of the temporary file that Stream uses.
		if err := os.WriteFile(path+".new", []byte("left by a crash"), 0o600); err != nil {
			t.Fatal(err)
		}
		err = atomicfile.Stream(path, durability, func(w io.Writer) error {
			_, err := io.WriteString(w, "new")
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		wantOnly(t, path, "new")
	}
}

func TestWriteFailsIfDirectoryIsMissing(t *testing.T) {
	if err := atomicfile.Write(filepath.Join(t.TempDir(), "absent", "state"), nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error %v, want fs.ErrNotExist", err)
	}
}
