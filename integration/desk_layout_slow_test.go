//go:build slow

package integration_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tidegate/tidegate/integration/routers"
)

// longName is a very long customer name with HTML markup, which pages must show as text.
var longName = "<script>alert(1)</script> " + strings.Repeat("Landesinstitutsverwaltung für Sonderaufgaben ", 3) + strings.Repeat("x", 36)

// busyDocuments adds a customer named longName, and a policy and safeguards that make some
// mitigations wait for approval.
var busyDocuments = fmt.Sprintf(`---
kind: Customer
id: institute
name: %q
official: [192.0.3.0/24]
contacts: [night@institute.example, "+49 30 1234567"]
links:
  - {prefix: 198.51.100.6/31, pe: pe2, interface: xe-0/0/9, state: in-use}
---
kind: Policy
name: asks
priority: 30
vectors: [memcached_amplification]
action: {discard: true}
mode: approve
---
kind: Safeguards
name: default
approval_addresses: 64
`, longName)

// startSampleAttacks gives the pages something to show: attacks on several customers and on a link,
// active mitigations, requests that wait for approval, and a withdrawn mitigation. M1 is the
// withdrawn one, M2 is for a DNS attack on 40 addresses, and M3 waits for approval.
func startSampleAttacks(t *testing.T, s *single) {
	t.Helper()
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "many.yaml", busyDocuments))
	detector, operator := s.as("detector"), s.as("operator")
	detector.mustRun("signal", "send", "--attack", "over", "--target", "203.0.113.9", "--vector", "ntp_amplification", "--bps", "900M")
	operator.mustRun("mitigation", "withdraw", "M1", "--reason", "a false alarm, says their network team")
	var many []string
	for i := range 40 {
		many = append(many, fmt.Sprintf("203.0.113.%d", 130+2*i))
	}
	detector.mustRun("signal", "send", "--attack", "dns", "--target", strings.Join(many, ","), "--vector", "dns_amplification", "--bps", "42G", "--pps", "4M")
	detector.run("signal", "send", "--attack", "asks", "--target", "192.0.3.77", "--vector", "memcached_amplification", "--bps", "18.4G")
	detector.run("signal", "send", "--attack", "link", "--target", "198.51.100.4", "--vector", "udp_flood", "--bps", "2G")
	detector.run("signal", "send", "--attack", "syn", "--target", "203.0.113.70", "--vector", "syn_flood", "--bps", "600M")
	operator.run("mitigation", "start", "--target", "203.0.113.0/24", "--match", "proto udp sport 123", "--discard", "--reason", "ticket 4711")
	operator.mustRun("mitigation", "start", "--target", "203.0.113.20", "--rate", "60Mbps", "--lifetime", "5m", "--reason", "ticket 4712")
}

// TestDeskLayoutAndAccessibility opens each page of the web UI during several attacks. It checks
// the layout and the accessibility at several widths, in the dark and the light colour scheme.
func TestDeskLayoutAndAccessibility(t *testing.T) {
	checker := axeScript(t)
	s, b, at := startDesk(t, "admin")
	b.checkAccessibility(checker, "home page without attacks")
	startSampleAttacks(t, s)
	for _, p := range []struct{ name, path string }{
		{"now", "/"},
		{"attack", "/attacks/M2"},
		{"incidents", "/incidents"},
		{"reports", "/reports"},
		{"unmitigated", "/attack?target=192.0.3.77"},
		{"pending", "/attacks/M3"},
		{"over", "/attacks/M1"},
		{"story", "/attacks/M2/story"},
		{"start", "/start?target=203.0.113.0/24&match=proto+udp+sport+123"},
		{"refused", "/start?target=198.51.100.4&do=discard"},
		{"blank", "/start"},
		{"approvals", "/approvals"},
		{"customers", "/customers"},
		{"whose", "/customers?q=203.0.113.70"},
		{"customer", "/customers/institute"},
		{"links", "/links"},
		{"link", "/links/198.51.100.4"},
		{"letters", "/letters?customer=uni-a"},
		{"routers", "/routers"},
		{"audit", "/audit"},
		{"policies", "/policies"},
		{"attacks", "/attacks"},
		{"detection", "/detection"},
		{"exceptions", "/exceptions"},
		{"mitigations", "/mitigations"},
		{"change", "/attacks/M2/change?do=rate"},
		{"missing", "/attacks/M99"},
		{"sign-in", "/sign-in/"},
	} {
		b.checkLayout(checker, p.name, at+p.path)
		b.setDisplay(2560, "light")
		b.checkNoOverflow(p.path + " at 2560 px")
	}
	b.run(chromedp.Navigate(at + "/attack?mitigation=M2"))
	b.unfold()
	b.wantText("main", "no flow store")
	b.run(chromedp.Navigate(at + "/detection"))
	b.wantText("h1", "No collector has reported")
}

// checkLayout opens the page at address and checks it at the widths of a phone and a desktop, in
// both colour schemes. The argument checker is the source code of axe-core, and name labels
// failures and screenshots.
func (b *browserTab) checkLayout(checker, name, address string) {
	b.t.Helper()
	b.run(chromedp.Navigate(address), chromedp.WaitVisible(chromedp.CSS("#main h1, #main h2")))
	for _, width := range []int64{360, 1440} {
		for _, scheme := range []string{"dark", "light"} {
			what := fmt.Sprintf("%s-%d-%s", name, width, scheme)
			b.setDisplay(width, scheme)
			b.checkNoOverflow(what)
			b.checkAccessibility(checker, what)
			b.screenshot(what)
		}
	}
	b.checkAlarmsAreBrief(name)
	b.checkStatusFitsPhone(name)
	b.unfold()
	b.setDisplay(360, "light")
	b.checkNoOverflow(name + " unfolded")
	b.checkAccessibility(checker, name+" unfolded")
	b.setDisplay(1440, "light")
	if rate := regexp.MustCompile(`\b(\d\.\d{3,}|\d\d\.\d\d+|\d{3}\.\d+)[kMGT]?[bp]ps`).FindString(b.text("body")); rate != "" {
		b.t.Errorf("%s shows the rate %s, want at most three significant digits", name, rate)
	}
}

// checkStatusFitsPhone checks that an incident's customer, status, summary and button are visible
// above the menu of a small phone without scrolling.
func (b *browserTab) checkStatusFitsPhone(what string) {
	b.t.Helper()
	const hidden = `scrollTo(0, 0), [...document.querySelectorAll("#status :is(h1, .s, .lead, .b, #started)")]
		.filter(e => e.getBoundingClientRect().bottom > document.querySelector("#tabs").getBoundingClientRect().top).map(e => e.innerText)`
	b.run(chromedp.EmulateViewport(360, 640))
	for _, text := range browserResult(b, chromedp.Evaluate[[]string](hidden)) {
		b.t.Errorf("%s: %q is not visible without scrolling at 360x640", what, text)
	}
	b.setDisplay(1440, "light")
}

// checkAlarmsAreBrief checks that each alarm takes at most three lines and names no command line
// flag.
func (b *browserTab) checkAlarmsAreBrief(what string) {
	b.t.Helper()
	const long = `[...document.querySelectorAll(".alarm .brief, .alarm .many p:not(.acts), .band")].filter(e => {
		const style = getComputedStyle(e), height = e.clientHeight - parseFloat(style.paddingTop) - parseFloat(style.paddingBottom)
		return Math.round(height / parseFloat(style.lineHeight)) > 3 || / --[a-z]/.test(e.innerText)
	}).map(e => e.innerText)`
	for _, text := range browserResult(b, chromedp.Evaluate[[]string](long)) {
		b.t.Errorf("%s has the alarm %q, want at most three lines and no command line flag", what, text)
	}
}

// axeScript returns the source of axe-core, an accessibility checker for web pages.
func axeScript(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	packed, err := os.Open(filepath.Join(cache, "tidegate", "axe-core-4.14.2.tgz"))
	if errors.Is(err, fs.ErrNotExist) {
		routers.Missing(t, "axe-core (make axe)")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	z, err := gzip.NewReader(packed)
	if err != nil {
		t.Fatal(err)
	}
	for files := tar.NewReader(z); ; {
		f, err := files.Next()
		if err != nil {
			t.Fatalf("no script in axe-core: %v", err)
		}
		if f.Name == "package/axe.min.js" {
			text, err := io.ReadAll(files)
			if err != nil {
				t.Fatal(err)
			}
			return string(text)
		}
	}
}

// checkAccessibility runs the accessibility checker axe-core on the current page and reports each
// violation. The argument checker is the source code of axe-core.
func (b *browserTab) checkAccessibility(checker, what string) {
	b.t.Helper()
	if !browserResult(b, chromedp.Evaluate[bool](`"axe" in window`)) {
		browserResult(b, chromedp.Evaluate[bool](checker+"; true"))
	}
	const run = `axe.run(document, {resultTypes: ["violations"]}).then(r => r.violations.map(v => v.id + ", " + v.help + ": " + v.nodes.slice(0, 3).map(n => n.html.slice(0, 200) + " " + n.failureSummary).join("\n")))`
	for _, found := range browserResult(b, chromedp.Evaluate[[]string](run, chromedp.EvalAwaitPromise)) {
		b.t.Errorf("%s: accessibility violation: %s", what, found)
	}
}
