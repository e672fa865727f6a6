package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/sleep"
)

// TestDemoKeep checks that "demo --keep" passes its own checks, that its sign-in URL leads to a
// home page with the current attacks, and that it leaves no files behind after SIGTERM. `make
// screenshot` runs it to create the guide's screenshots.
//
//suite:slow
func TestDemoKeep(t *testing.T) {
	l, dir := newLab(t, routers.NewLocal), t.TempDir()
	demo, err := l.Start("demo", binary, "demo", "--keep", "--dir", dir)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 10*waitTimeout, errors.New("the demo takes too long"))
	defer cancel()
	var kept []string
	instructions := regexp.MustCompile(`(?s)checks passed.*(https://\S+).*TIDEGATE_SERVER=(\S+).*TIDEGATE_TLS_DIR=(\S+).*Ctrl-C`)
	for kept == nil {
		printed := strings.Join(demo.Tail(200), "\n")
		if err := errors.Join(demo.Check(), sleep.For(ctx, pollInterval)); err != nil {
			t.Fatalf("%v\n%s", err, printed)
		}
		kept = instructions.FindStringSubmatch(printed)
	}
	admin := &cli{t: t, lab: l, servers: strings.Split(kept[2], ","), tlsDir: kept[3]}
	if out := admin.mustRun("desk"); !strings.Contains(out, "https://127.0.0.") {
		t.Errorf("tidegate desk printed %q, want a URL on a loopback address", out)
	}

	b := openBrowser(t)
	b.setDisplay(1440, "light")
	b.run(chromedp.Navigate(kept[1]), chromedp.Click(chromedp.CSS("main button")), chromedp.WaitVisible(chromedp.CSS("#pulse")))
	eventually(t, "the home page shows the attacks", func(context.Context) error {
		page := b.text("main")
		for _, want := range []string{"University A", "Laboratory C", "School B needs you", "access list", "Protected", "estimate", "kpps"} {
			if !strings.Contains(page, want) {
				return fmt.Errorf("%s is missing: %s", want, page)
			}
		}
		return nil
	})
	if os.Getenv("TIDEGATE_SHOTS") != "" {
		const untilCurvesShow = 3 * time.Minute
		if err := sleep.For(ctx, untilCurvesShow); err != nil {
			t.Fatal(err)
		}
		b.screenshot("web-ui")
		b.run(chromedp.Click(chromedp.Search(`//a[contains(., "DNS amplification")]`)), chromedp.WaitVisible(chromedp.CSS("#ask-mark")))
		b.screenshot("incident")
		report := filepath.Join(l.Dir(), "report.html")
		admin.mustRun("report", "--since", "1h", "--overview", "-f", report)
		b.run(chromedp.Navigate("file://" + report))
		b.screenshot("report")
	}

	if code, err := demo.Stop(ctx); err != nil || code != 0 {
		t.Errorf("after SIGTERM: exit code %d, error %v; want 0 and no error", code, err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*")); err != nil || len(left) > 0 {
		t.Errorf("after SIGTERM: the demo's directory contains %v (error %v), want no files", left, err)
	}
}
