//go:build slow

package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestDeskLongNamesDoNotOverflow checks that long customer names overflow no element at the widths
// of a phone, a small laptop and a desktop.
func TestDeskLongNamesDoNotOverflow(t *testing.T) {
	s, b, at := startDesk(t, "admin")
	startSampleAttacks(t, s)
	s.as("detector").mustRun("signal", "send", "--attack", "long", "--target", "192.0.3.78", "--vector", "ntp_amplification", "--bps", "11G")
	for _, path := range []string{
		"/", "/attacks", "/attacks/M2", "/attacks/M2/change?do=rate", "/start?target=192.0.3.0/24&vector=syn_flood&do=discard", "/approvals",
		"/customers", "/customers/institute", "/routers", "/policies", "/audit",
	} {
		b.run(chromedp.Navigate(at+path), chromedp.WaitVisible(chromedp.CSS("#pulse")))
		for _, width := range []int64{360, 1024, 1440} {
			b.run(chromedp.EmulateViewport(width, 900))
			b.checkNoOverflow(fmt.Sprintf("%s at %d px", path, width))
			b.screenshot(fmt.Sprintf("fits%s-%d", strings.ReplaceAll(strings.Split(path, "?")[0], "/", "-"), width))
		}
	}
}
