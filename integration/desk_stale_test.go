//go:build slow

package integration_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// waitStaleWarning waits until the page's warning that it is out of date becomes visible. The
// element always exists, so the function checks its visibility.
func (b *browserTab) waitStaleWarning() {
	b.t.Helper()
	eventually(b.t, "the page warns that it is out of date", func(context.Context) error {
		if seen := browserResult(b, chromedp.Evaluate[string](`getComputedStyle(document.querySelector(".late")).visibility`)); seen != "visible" {
			return errors.New(seen)
		}
		return nil
	})
}

// waitNextEvent waits until a server-sent event changes the time that the page shows.
func (b *browserTab) waitNextEvent() {
	b.t.Helper()
	b.run(chromedp.WaitVisible(chromedp.Search(fmt.Sprintf(`//*[@id="pulse"]//time[. != %q]`, b.text("#pulse time")))))
}

// signInBehindProxy signs the browser in through a reverse proxy to the web UI whose URL is the
// argument at. The proxy first passes each request for path to the function answer, and forwards
// the request unless that function returns true.
func (b *browserTab) signInBehindProxy(s *single, at, path string, answer func(http.ResponseWriter, *http.Request) bool) {
	b.t.Helper()
	node, err := url.Parse(at)
	if err != nil {
		b.t.Fatal(err)
	}
	pass := httputil.NewSingleHostReverseProxy(node)
	pass.Transport = &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	proxy := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != path || !answer(w, r) {
			pass.ServeHTTP(w, r)
		}
	}))
	b.t.Cleanup(func() {
		// Otherwise the page reconnects, and Close waits for that request.
		b.run(chromedp.Navigate("about:blank"))
		proxy.CloseClientConnections()
		proxy.Close()
	})
	link := strings.Fields(s.as("admin").mustRun("desk"))
	b.run(chromedp.Navigate(strings.Replace(link[len(link)-1], at, proxy.URL, 1)), chromedp.Click(chromedp.CSS("main button")), chromedp.WaitVisible(chromedp.CSS("#pulse")))
}

// TestDeskReportsStalePagesAndDeniedActions checks that the web UI does not act on an outdated
// page, and explains why. It also checks that a page warns when it gets no updates, and that it
// names the role that the user lacks.
func TestDeskReportsStalePagesAndDeniedActions(t *testing.T) {
	s, b, at := startDesk(t, "admin")
	// With this threshold, the mitigations below need a second person's approval.
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "safeguards.yaml", "kind: Safeguards\nname: default\napproval_addresses: 1\n"))

	t.Run("another approver was faster", func(t *testing.T) {
		b.t = t
		s.as("operator").run("mitigation", "start", "--target", "203.0.113.20", "--discard", "--reason", "ticket 4711")
		b.run(chromedp.Navigate(at+"/approvals"), chromedp.WaitVisible(chromedp.CSS("#yes-M1")))
		// Disable live updates, which would otherwise remove the button at once.
		browserResult(b, chromedp.Evaluate[bool](`document.querySelector("#main").id = "", true`))
		s.issue("approver/carol", "approver")
		s.as("approver").mustRun("approval", "approve", "M1", "--reason", "seen")
		b.press("Approve:", chromedp.WaitVisible(chromedp.CSS("#outcome")))
		b.wantText("#outcome", "The request was refused", "approver/carol approved it")
	})
	t.Run("the preview is out of date", func(t *testing.T) {
		b.t = t
		b.run(chromedp.Navigate(at+"/start?target=203.0.113.32/28&do=discard&reason=ticket"), chromedp.WaitVisible(chromedp.CSS("#go")))
		// While the preview is open, a new link takes 4 of the 16 addresses of its target.
		link := strings.Replace(strings.Split(inventory, "---")[0], "links:", "links:\n  - {prefix: 203.0.113.36/30, pe: pe1, interface: xe-0/0/3, state: in-use}", 1)
		s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "link.yaml", link))
		b.press("Ask for approval", chromedp.WaitVisible(chromedp.CSS("#would .diff")))
		b.wantText("#would", "Nothing was started", "dst 203.0.113.32/28 => discard + dst 203.0.113.32/30 => discard + dst 203.0.113.40/29 => discard", "12 addresses")
		if got := s.as("admin").mustRun("mitigation", "list"); strings.Contains(got, "M2") {
			t.Errorf("mitigation list contains M2, want no mitigation from an outdated preview:\n%s", got)
		}
	})
	t.Run("a proxy buffers the event stream", func(t *testing.T) {
		b.t = t
		b.signInBehindProxy(s, at, "/live", func(_ http.ResponseWriter, r *http.Request) bool {
			<-r.Context().Done() // the proxy's buffer never fills, so it forwards nothing
			return true
		})
		b.waitStaleWarning()
		b.wantText(".late", "no update for 20 seconds")
	})
	t.Run("a link is opened without sign-in or the required role", func(t *testing.T) {
		b.t = t
		// The button in the footer signs the user out.
		b.run(chromedp.Navigate(at), chromedp.Click(chromedp.CSS("footer button")), chromedp.WaitNotPresent(chromedp.CSS("#pulse")))
		b.run(chromedp.Navigate(at + "/attacks/M1"))
		b.wantText("main", "Sign in")
		s.issue("viewer/eve", "viewer")
		b.signIn(s, "viewer")
		b.run(chromedp.Navigate(at + "/start?target=203.0.113.10"))
		b.wantText("#would", "Starting this mitigation requires role admin or operator.")
		s.issue("customer/uni-a/bob", "customer")
		b.signIn(s, "customer")
		b.run(chromedp.Navigate(at + "/audit"))
		b.wantText("main", "Permission denied", "You have role customer. This action requires role admin or operator or viewer or approver.")
	})
	t.Run("the node is killed", func(t *testing.T) {
		b.t = t
		b.run(chromedp.Navigate(at), chromedp.WaitVisible(chromedp.CSS("#pulse")))
		s.process.Kill()
		b.waitStaleWarning()
	})
}

// TestDeskRetriesFailedEventStream checks that a page whose first requests for the event stream
// fail retries without a reload, and then opens exactly one stream.
func TestDeskRetriesFailedEventStream(t *testing.T) {
	s, b, at := startDesk(t, "admin")
	var asked atomic.Int32
	began := time.Now()
	b.signInBehindProxy(s, at, "/live", func(w http.ResponseWriter, _ *http.Request) bool {
		if time.Since(began) < 3*time.Second {
			// Abort for a while, because the browser itself retries an aborted request.
			panic(http.ErrAbortHandler)
		}
		if asked.Add(1) > 1 {
			return false
		}
		http.Error(w, "try later", http.StatusServiceUnavailable)
		return true
	})
	for range 3 {
		// Events arrive at the page's retry interval, so a further request would be noticed.
		b.waitNextEvent()
	}
	if got := asked.Load(); got != 2 {
		t.Errorf("the proxy got %d requests for the event stream, want 2: one that fails and one that succeeds", got)
	}
}

// TestDeskGetsEventsInAnyScriptLoadOrder checks that a page receives events regardless of which of
// its two scripts loads last.
func TestDeskGetsEventsInAnyScriptLoadOrder(t *testing.T) {
	for _, script := range []string{"htmx.min.js", "hx-sse.min.js"} {
		t.Run(script, func(t *testing.T) {
			s, b, at := startDesk(t, "admin")
			var held atomic.Bool
			b.signInBehindProxy(s, at, "/static/"+script, func(http.ResponseWriter, *http.Request) bool {
				held.Store(true)
				time.Sleep(time.Second) // the other script loads first and has time to start
				return false
			})
			b.waitNextEvent()
			if !held.Load() {
				t.Error("the page did not request this script, so it was never delayed")
			}
		})
	}
}
