package integration_test

import (
	"os"
	"path/filepath"

	"github.com/chromedp/chromedp"
)

// screenshot saves a picture of the page in the directory $TIDEGATE_SHOTS, if that is set. `make
// screenshot` uses it for the guide.
func (b *browserTab) screenshot(name string) {
	b.t.Helper()
	dir := os.Getenv("TIDEGATE_SHOTS")
	if dir == "" {
		return
	}
	if err := os.WriteFile(filepath.Join(dir, name+".png"), browserResult(b, chromedp.FullScreenshot(100)), 0o600); err != nil {
		b.t.Fatal(err)
	}
}
