package integration_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	cdplog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/chromedp"

	"github.com/tidegate/tidegate/integration/routers"
)

// browserTab is a tab in a real browser.
type browserTab struct {
	t   *testing.T
	ctx context.Context

	mu sync.Mutex // guards consoleErrors
	// Errors that the browser logged about scripts, styles or the content security policy.
	consoleErrors []string
}

// openBrowser starts a headless Chromium and returns its tab.
func openBrowser(t *testing.T) *browserTab {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		routers.Missing(t, "the Debian package chromium")
	}
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), chromedp.ExecPath(path), chromedp.Headless, chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.IgnoreCertErrors, chromedp.UserDataDir(t.TempDir()),
		chromedp.Flag("disable-background-networking", true), chromedp.Flag("disable-component-update", true),
		chromedp.DisableGPU, chromedp.NoFirstRun, chromedp.Flag("disable-quic", true), chromedp.Flag("disable-sync", true))
	t.Cleanup(cancel)
	b := &browserTab{t: t}
	b.ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(b.ctx, chromedp.Navigate("about:blank")); err != nil {
		t.Fatal(err)
	}
	if err := chromedp.Listen(b.ctx, func(event any) {
		if e, ok := event.(*cdplog.EventEntryAdded); ok && e.Entry.Level == cdplog.EntryLevelError {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.consoleErrors = append(b.consoleErrors, e.Entry.Text+" "+e.Entry.URL)
		}
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(b.ctx, cdplog.Enable, cdp.Empty{}); err != nil {
		t.Fatal(err)
	}
	return b
}

// run performs actions in the browser, and fails the test if they fail or exceed waitTimeout.
func (b *browserTab) run(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		b.screenshot("failed")
		b.checkConsoleErrors()
		b.t.Fatalf("browser action failed: %v\npage text: %s", err, b.text("body"))
	}
}

// browserResult performs one browser action and returns its result.
func browserResult[T any](b *browserTab, a chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	out, err := chromedp.Run(ctx, a)
	if err != nil {
		b.t.Fatal(err)
	}
	return out
}

// text returns the text of the first element that matches selector, with white space collapsed.
func (b *browserTab) text(selector string) string {
	b.t.Helper()
	return strings.Join(strings.Fields(browserResult(b, chromedp.Text(chromedp.CSS(selector)))), " ")
}

// unfold opens the folded details of the page, whose text the browser otherwise omits.
func (b *browserTab) unfold() {
	b.t.Helper()
	browserResult(b, chromedp.Evaluate[bool](`document.querySelectorAll(".fold").forEach(e => e.open = true), true`))
}

// setDisplay sets the viewport width and the preferred colour scheme.
func (b *browserTab) setDisplay(width int64, scheme string) {
	b.t.Helper()
	b.run(chromedp.EmulateViewport(width, 900))
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
		b.t.Fatal(err)
	}
}

// startDesk starts a node with the web UI (the "desk") and a browser that is signed in as role. It
// also returns the URL of the web UI.
func startDesk(t *testing.T, role string) (*single, *browserTab, string) {
	t.Helper()
	at := freePort(t)
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("desk: {listen: %q}\n", at) })
	b := openBrowser(t)
	b.setDisplay(1440, "light")
	b.signIn(s, role)
	return s, b, "https://" + at
}

// signIn signs the browser in as role, using the link that "tidegate desk" prints.
func (b *browserTab) signIn(s *single, role string) {
	b.t.Helper()
	b.signInAs(s.as(role))
}

// signInAs signs the browser in with the identity of user, at its first server.
func (b *browserTab) signInAs(user *cli) {
	b.t.Helper()
	link := strings.Fields(user.mustRun("desk"))
	b.run(chromedp.Navigate(link[len(link)-1]), chromedp.Click(chromedp.CSS("main button")), chromedp.WaitVisible(chromedp.CSS("#pulse")))
}

// press clicks the link or button whose text begins with the given words, and then performs the
// given actions.
func (b *browserTab) press(words string, then ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	b.run(chromedp.Click(chromedp.Search(fmt.Sprintf(`//main//*[(self::a or self::button) and starts-with(normalize-space(), %q)]`, words))))
	b.run(then...)
}

// wantText checks that the text of the element that matches selector contains all the given words.
func (b *browserTab) wantText(selector string, words ...string) {
	b.t.Helper()
	got := b.text(selector)
	for _, w := range words {
		if !strings.Contains(got, w) {
			b.t.Errorf("text of %s = %q, want it to contain %q", selector, got, w)
		}
	}
}

// checkConsoleErrors fails the test if the browser has logged an error, such as a blocked script or
// style.
func (b *browserTab) checkConsoleErrors() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range b.consoleErrors {
		b.t.Errorf("unexpected error in the browser's console: %s", w)
	}
}

// issue issues a certificate for an identity, such as "approver/carol", that a single node does not
// create by default. Afterwards s.as(role) uses that certificate.
func (s *single) issue(who, role string) {
	s.t.Helper()
	pki := filepath.Join(s.lab.Dir(), "n1", "pki")
	s.as("admin").mustRun("pki", "issue", who, "--dir", filepath.Join(pki, "authority"), "--out", filepath.Join(pki, role))
}

// TestDesk checks that three clicks in the web UI lead from an alarm to an approved mitigation. The
// operator and the approver both start on the home page, and the effect of each button is shown
// before it is clicked. The pages must update without a reload.
func TestDesk(t *testing.T) {
	s, b, at := startDesk(t, "operator")
	s.issue("approver/carol", "approver")
	// With this threshold, the mitigation needs a second person's approval.
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "safeguards.yaml", "kind: Safeguards\nname: default\napproval_addresses: 1\n"))
	b.wantText("h1", "All quiet")
	// No policy of the inventory covers SYN floods, so the attack raises an alarm.
	s.as("detector").run("signal", "send", "--attack", "syn", "--target", "203.0.113.10,203.0.113.11", "--vector", "syn_flood", "--bps", "2G")
	b.run(chromedp.WaitVisible(chromedp.CSS(".alarm"))) // without a reload
	b.wantText("h1", "University A needs you")
	b.screenshot("alarm")

	// The operator previews a mitigation and requests it, in two clicks.
	b.press("Preview a mitigation", chromedp.WaitVisible(chromedp.CSS("#go")))
	b.wantText("#would", "This would act on 2 addresses of University A")
	b.press("Ask for approval", chromedp.WaitVisible(chromedp.CSS("#M1")))
	b.wantText("#M1", "You made this request", "University A needs you", "dst 203.0.113.10/31 proto tcp")
	// The approver sees the request on the approvals page and on the home page, and approves it
	// there with the third click.
	b.signIn(s, "approver")
	b.run(chromedp.Navigate(at+"/approvals#M1"), chromedp.WaitVisible(chromedp.CSS("#M1")))
	b.wantText("#M1", "University A needs you", "dst 203.0.113.10/31 proto tcp")
	b.screenshot("approve")
	b.run(chromedp.Navigate(at), chromedp.WaitVisible(chromedp.CSS("#yes-M1")))
	b.wantText(".alarm", "University A needs you")
	b.wantText("#todo-M1", "dst 203.0.113.10/31 proto tcp")
	b.press("Approve:", chromedp.WaitVisible(chromedp.CSS(".works")))
	if got := s.as("admin").mustRun("mitigation", "show", "M1"); !strings.Contains(got, "approver/carol") {
		t.Errorf("after the approval: mitigation show M1 printed %q, want it to name approver/carol", got)
	}

	s.as("operator").mustRun("mitigation", "withdraw", "M1", "--reason", "test")
	b.run(chromedp.WaitVisible(chromedp.Search(`//p[contains(., "This mitigation has ended")]`))) // without a reload
	b.checkConsoleErrors()
}

// fill replaces the text of a form field and fires an input event, as typing would.
func (b *browserTab) fill(selector, text string) {
	b.t.Helper()
	browserResult(b, chromedp.Evaluate[bool](fmt.Sprintf(`(e => (e.value = %q, e.dispatchEvent(new Event("input", {bubbles: true}))))(document.querySelector(%q))`, text, selector)))
}

// waitSubmitButton returns an action that waits until the preview's submit button contains words.
func waitSubmitButton(words string) chromedp.Action[chromedp.Void] {
	return chromedp.WaitVisible(chromedp.Search(fmt.Sprintf(`//*[@id="go"]/button[contains(., %q)]`, words)))
}

// TestDeskStartsAndChangesMitigation starts a rate limit with the form, finds it by its ID, and
// changes it to discard.
func TestDeskStartsAndChangesMitigation(t *testing.T) {
	s, b, at := startDesk(t, "operator")
	b.run(chromedp.Navigate(at + "/start"))
	b.fill("#target", "203.0.113.10")
	b.fill("#vector", "ntp_amplification")
	b.fill("[name=rate]", "50Mbps")
	b.run(waitSubmitButton("Limit to rate 50Mbps"))
	b.fill("#reason", "ticket 4711") // The required reason must survive the next preview.
	b.fill("#life", "95m")
	b.run(waitSubmitButton("Limit to rate 50Mbps, vector ntp_amplification to 203.0.113.10 for 1 h 35 min"))
	b.press("Limit to", chromedp.WaitVisible(chromedp.CSS(".works")))

	b.run(chromedp.SendKeys(chromedp.CSS(".find input"), "m1\r"), chromedp.WaitVisible(chromedp.CSS("#mit")))
	b.press("M1,", chromedp.WaitVisible(chromedp.CSS(".works")))
	b.press("Change M1", chromedp.WaitVisible(chromedp.CSS("#order")), chromedp.Click(chromedp.CSS("[value=discard]")), waitSubmitButton("Change M1: discard"))
	b.wantText("#would .diff", "rate 50Mbps", "sport 123 => discard")
	b.fill("#reason", "the limit is not enough")
	b.press("Change M1:", chromedp.WaitVisible(chromedp.CSS(".works")))
	b.wantText(".rule h2", "M2", "discard for 203.0.113.10")
	if got := s.as("admin").mustRun("mitigation", "show", "M2", "-o", "json"); !strings.Contains(got, "sport 123") || !strings.Contains(got, "the limit is not enough") {
		t.Errorf("after the change: mitigation show M2 printed %s, want the match \"sport 123\" and the reason \"the limit is not enough\"", got)
	}
	b.checkConsoleErrors()
}

// checkNoOverflow checks that the page, its main sections and its table cells are each wide enough
// for their content.
func (b *browserTab) checkNoOverflow(what string) {
	b.t.Helper()
	const overflowing = `[...document.querySelectorAll("html, main > *, td")].filter(e => e.scrollWidth > e.clientWidth + 1)
		.map(e => (e.scrollWidth - e.clientWidth) + " px in " + e.outerHTML.slice(0, 120))`
	for _, found := range browserResult(b, chromedp.Evaluate[[]string](overflowing)) {
		b.t.Errorf("%s overflows by %s", what, found)
	}
}
