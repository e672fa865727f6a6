//go:build slow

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
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// TestDemoKeep checks that "demo --keep" passes its own checks, and that its sign-in URL leads to a
// full circuit which the printed command frees. The home page must then show the other attacks, and
// no files may remain after SIGTERM. `make screenshot` runs it to create the guide's screenshots.
func TestDemoKeep(t *testing.T) {
	l, dir := newLab(t, routers.NewLocal), t.TempDir()
	demo, err := l.Start("demo", binary, "demo", "--keep", "--dir", dir)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 15*waitTimeout, errors.New("the demo takes too long"))
	defer cancel()
	var kept []string
	// The submatches are the sign-in URL (1), the servers (2), the certificate directory (3), the
	// command that frees the circuit (4) and the file that its output goes to (5).
	instructions := regexp.MustCompile(`(?s)checks passed.*(https://\S+).*TIDEGATE_SERVER=(\S+).*TIDEGATE_TLS_DIR=(\S+).*tidegate (upstream request [^>]+)> (\S+).*Ctrl-C`)
	for kept == nil {
		printed := strings.Join(demo.Tail(200), "\n")
		if err := errors.Join(demo.Check(), sleep.For(ctx, pollInterval)); err != nil {
			t.Fatalf("waiting for the demo: %v\n%s", err, printed)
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
	// The pages follow the demo's traffic in real time, and a circuit's page ends only 90 seconds after
	// it was last full.
	waitForPage := func(words ...string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(ctx, 3*waitTimeout)
		defer cancel()
		err := routers.Until(ctx, time.Second, func(context.Context) error {
			page := b.text("main")
			for _, want := range words {
				if !strings.Contains(page, want) {
					return fmt.Errorf("%s is missing: %s", want, page)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	waitForPage("transit-b carries", "Request for transit-b", "School B", "access list")
	b.run(chromedp.Click(chromedp.CSS(`main a[href^="/circuits/"]`)), chromedp.WaitVisible(chromedp.CSS("#given")))
	waitForPage("Transit circuit transit-b", "Needs you", "CLDAP amplification on link addresses of college-d", "rules at transit-b-flowspec")
	b.press("Request for transit-b", chromedp.WaitVisible(chromedp.CSS("pre.letter")))
	b.wantText("pre.letter", "198.51.100.7", "389")
	runAdvisedCommands(t, admin)
	// Run the printed command, which frees the circuit.
	if err := os.WriteFile(kept[5], []byte(admin.mustRun(strings.Fields(kept[4])...)), 0o600); err != nil {
		t.Fatal(err)
	}
	home, _, _ := strings.Cut(kept[1], "/sign-in/")
	// The attack on the clinic has a prepared rule.
	b.run(chromedp.Navigate(home + "/incidents?customer=clinic-e"))
	waitForPage("Clinic E")
	b.run(chromedp.Click(chromedp.CSS(`main td a[href^="/incidents/"]`)), chromedp.WaitVisible(chromedp.CSS("#remedy")))
	b.press("Start the prepared rule", chromedp.WaitVisible(chromedp.CSS("#outcome")))
	b.run(chromedp.Navigate(home))
	waitForPage("University A", "Laboratory C", "School B needs you", "access list", "Protected", "estimate", "kpps", "Incident: protected")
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

// runAdvisedCommands runs the next step of each current attack and circuit, and checks that it
// succeeds and prints an answer.
func runAdvisedCommands(t *testing.T, admin *cli) {
	t.Helper()
	type assessed struct {
		Assessment struct{ Advice, Command string }
	}
	var list struct{ Attacks, Circuits []assessed }
	admin.readJSON(&list, "attack", "list")
	done := map[string]bool{}
	for _, one := range append(list.Attacks, list.Circuits...) {
		a := one.Assessment
		if a.Advice == "" || done[a.Advice] {
			continue
		}
		done[a.Advice] = true
		if a.Command == "" || !strings.HasSuffix(a.Advice, a.Command) {
			t.Errorf("advice %q has the command %q, want it to end with one", a.Advice, a.Command)
		} else if admin.mustRun(strings.Fields(a.Command)[1:]...) == "" {
			t.Errorf("%s printed nothing, want an answer", a.Command)
		}
	}
	if len(done) < 2 {
		t.Errorf("advice = %v, want some for the circuit and for the attacked link", done)
	}
}
