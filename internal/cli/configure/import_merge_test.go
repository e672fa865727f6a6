package configure

import (
	"os"
	"path/filepath"
	"testing"
)

// TestImportWritesPrivateFiles checks the mode of a new file, and of one that was readable by all.
func TestImportWritesPrivateFiles(t *testing.T) {
	name := filepath.Join(t.TempDir(), "uni.yaml")
	for range 2 {
		if err := writeDocumentFile(name, []byte("kind: Customer\n")); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("Stat() = %v, %v; want mode 0600", info, err)
		}
		if err := os.Chmod(name, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestImportTimerWithoutTLSIsReported checks which settings of the timer "tidegate check" names.
func TestImportTimerWithoutTLSIsReported(t *testing.T) {
	dir := t.TempDir()
	for settings, want := range map[string]int{
		"SOURCE=netbox http://netbox.example.net\nNETBOX_TOKEN=x\n":                   1,
		"SOURCE=\"netbox --token-file t \\\nhttp://netbox.example.net\"\n":            1,
		"SOURCE=netbox http://netbox.example.net --allow-plaintext\nNETBOX_TOKEN=x\n": 0,
		"SOURCE=netbox https://netbox.example.net\nNETBOX_TOKEN=x\n":                  0,
		"SOURCE=netbox http://netbox.example.net\n":                                   0,
	} {
		if err := os.WriteFile(filepath.Join(dir, "import.env"), []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := CheckImportTimer(filepath.Join(dir, "node.yaml")); len(got) != want {
			t.Errorf("checkImportTimer() with %q = %v, want %d findings", settings, got, want)
		}
	}
}
