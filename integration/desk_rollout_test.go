//go:build slow

package integration_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestDeskSwitchesCustomerToLiveAndBack uses a browser to switch a customer from observe mode to
// live mitigation and back. It also checks the layout and accessibility of the pages.
func TestDeskSwitchesCustomerToLiveAndBack(t *testing.T) {
	checker := axeScript(t)
	s, b, at := startDesk(t, "operator")
	b.checkLayout(checker, "go-live-empty", at+"/go-live")
	// This Detector document has the name of the collector below, instead of the name in its
	// certificate. The detection page must point out that it applies to no collector.
	misnamed := "---\n{kind: Detector, name: north, detection: {mode: observe}}\n"
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "more.yaml", busyDocuments+misnamed))
	_, err := s.lab.Start("flows", binary, "flows", "--detect", "--observe", "--until-live", "--name", "north", "--server", s.api,
		"--tls-dir", s.as("detector").tlsDir, "--data", s.lab.Dir()+"/flows", "--listen", freePort(t), "--answer", freePort(t))
	if err != nil {
		t.Fatal(err)
	}
	awaitLive := func(count string) {
		t.Helper()
		eventually(t, count+" customers are live", func(context.Context) error {
			if out := s.as("operator").mustRun("detector", "status"); !strings.Contains(out, "working, "+count+" of ") {
				return errors.New(out)
			}
			return nil
		})
	}
	awaitLive("0")
	b.checkLayout(checker, "detection-observing", at+"/detection")
	b.wantText("main", "Detector/north apply to no collector")
	b.press("Go live", chromedp.WaitVisible(chromedp.CSS("#reason")))
	b.wantText("main", "no receiver for alerts", "without a capacity", "not qualified")
	b.fill("#reason", "pilot")
	b.run(chromedp.Click(chromedp.CSS("input[value=uni-a]")))
	b.press("Take the selected customers live", chromedp.WaitVisible(chromedp.CSS("td .s:not(.no)")))
	awaitLive("1")
	b.checkLayout(checker, "now-partly-live", at+"/")
	b.wantText("#band", "1 of ")
	b.checkLayout(checker, "go-live", at+"/go-live")
	b.fill("#reason", "end of the pilot")
	b.press("Only observe all")
	awaitLive("0")
}
