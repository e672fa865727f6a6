//go:build slow

package integration_test

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// holds reports whether a JavaScript condition is true on the page.
func (b *browserTab) holds(format string, args ...any) bool {
	b.t.Helper()
	return browserResult(b, chromedp.Evaluate[bool](fmt.Sprintf(format, args...)))
}

// tabTo presses Tab until the element that matches selector has the focus, and then types keys.
func (p *typist) tabTo(selector, keys string) {
	p.t.Helper()
	const maxPresses = 80 // more than any page has controls
	for i := 0; !p.holds(`document.activeElement.matches(%q)`, selector); i++ {
		if i == maxPresses {
			p.t.Fatalf("Tab does not reach %s\npage text: %s", selector, p.text("body"))
		}
		p.run(chromedp.KeyEvent(kb.Tab))
	}
	p.run(chromedp.KeyEvent(keys))
}

// wantOnScreen checks that the element that matches selector has the given words, and can be read
// without scrolling. It then takes a screenshot.
func (p *typist) wantOnScreen(shot, selector string, words ...string) {
	p.t.Helper()
	p.wantText(selector, words...)
	p.run(chromedp.Sleep(typingPause)) // The browser applies autofocus when it renders the page.
	const isOnTop = `(e => (r => e.contains(document.elementFromPoint(r.x + 20, r.y + r.height / 2)))(e.getBoundingClientRect()))(document.querySelector(%q))`
	if !p.holds(isOnTop, selector) {
		p.t.Errorf("%s: %s is not on the screen", shot, selector)
	}
	p.checkNoOverflow(shot)
	p.screenshot(fmt.Sprint("form-", browserResult(p.browserTab, chromedp.Evaluate[int](`innerWidth`)), "-", shot))
}

// answer opens the folded form with the given ID, types a reason, and sends it with Enter.
func (p *typist) answer(form string) {
	p.t.Helper()
	p.tabTo("summary:has(+ #"+form+")", kb.Enter)
	p.tabTo("#"+form+" [name=reason]", "ticket 4711")
	p.send(":focus")
}

// TestDeskFormsWorkByKeyboard fills in the forms for mitigations, approvals, emergency stops and
// exceptions with the keyboard alone, on a phone and on a laptop. Each error and each confirmation
// must be on the screen.
func TestDeskFormsWorkByKeyboard(t *testing.T) {
	for _, width := range []int64{360, 1280} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			s, b, at := startDesk(t, "admin")
			b.run(chromedp.EmulateViewport(width, 740))
			p := &typist{browserTab: b, node: s}
			p.useMitigationForms(at)
			p.useApprovalForms(at)
			p.useEmergencyForms(at)
			p.useExceptionForms(at)
		})
	}
}

func (p *typist) useMitigationForms(at string) {
	p.run(chromedp.Navigate(at + "/start"))
	p.tabTo("#target", "192.0.2.460")
	p.run(chromedp.WaitVisible(chromedp.CSS("#target[aria-invalid]")))
	p.tabTo("#match", "proto udp sport 123")
	p.tabTo("[name=do]", kb.ArrowDown)
	p.tabTo("#reason", "ticket 4711")
	p.send(":focus")
	p.wantOnScreen("start-error", "#target-error", "192.0.2.460")
	p.tabTo("#target", kb.End+kb.Backspace)
	p.run(waitSubmitButton("Discard, proto udp sport 123 to 192.0.2.46"))
	p.send(":focus") // Enter in a field of the rule only previews it.
	p.wantOnScreen("start-preview", "#wh", "1 address")
	p.node.waitTable()
	p.tabTo("#apply", "")
	p.send(":focus")
	p.wantOnScreen("started", "#outcome", "M1 is accepted")
	p.node.waitTable("dst 192.0.2.46/32 proto udp sport 123 => discard")

	p.tabTo("#M1-extend button", "")
	p.send(":focus")
	p.wantOnScreen("extended", "#outcome", "M1 is extended")

	p.run(chromedp.Navigate(at + "/start?target=192.0.2.46&match=proto+udp+sport+123&do=discard"))
	p.tabTo("#life", "12h")
	p.run(waitSubmitButton("Extend M1"))
	p.tabTo("#reason", "ticket 4711")
	p.wantOnScreen("copy", "#reason")
	p.send(":focus")
	p.wantText("#outcome", "M1 is extended")

	p.run(chromedp.Navigate(at + "/attacks/M1/change"))
	p.tabTo("[name=do]", kb.ArrowDown)
	p.tabTo("#rate", "5Mbps")
	p.tabTo("#life", "3h")
	p.run(waitSubmitButton("rate 5Mbps, same packets to 192.0.2.46 for 3 h"))
	p.tabTo("#reason", "ticket 4711")
	p.wantOnScreen("change", "#reason")
	p.send(":focus")
	p.wantText("#outcome", "M2 replaces M1")
	p.node.waitTable("dst 192.0.2.46/32 proto udp sport 123 => rate 5Mbps")

	p.tabTo("summary:has(+ #M2-withdraw)", kb.Enter)
	p.tabTo("#M2-why", " ")
	p.send(":focus")
	p.waitNextEvent() // The error must outlast a live update.
	p.wantOnScreen("withdraw-error", "#M2-why-error", "reason")
	p.tabTo("#M2-why", "ticket 4711")
	p.send(":focus")
	p.wantOnScreen("withdrawn", "#outcome", "M2 is withdrawn")
}

func (p *typist) useApprovalForms(at string) {
	p.node.as("admin").mustRun("apply", "-f", writeFile(p.t, p.node.lab, "safeguards.yaml", "kind: Safeguards\nname: default\napproval_addresses: 1\n"))
	for _, target := range []string{"192.0.2.16/28", "192.0.2.32/28", "192.0.2.48/28"} {
		p.node.as("operator").run("mitigation", "start", "--target", target, "--match", "proto udp", "--discard", "--reason", "flood")
	}
	p.run(chromedp.Navigate(at + "/start?target=192.0.2.64/28&do=discard"))
	p.tabTo("#reason", "ticket 4711")
	p.send(":focus")
	p.wantOnScreen("pending", "#outcome", "M6 awaits approval")
	p.answer("cancel-M6")
	p.wantText("#outcome", "You cancelled")
	p.run(chromedp.Navigate(at + "/approvals"))
	p.tabTo("#yes-M3 button", "")
	p.send(":focus")
	p.wantOnScreen("approved", "#outcome", "You approved")
	for form, want := range map[string]string{"no-M4": "You rejected", "glass-M5": "without approval"} {
		p.run(chromedp.Navigate(at + "/approvals"))
		p.answer(form)
		p.wantText("#outcome", want)
	}
}

func (p *typist) useEmergencyForms(at string) {
	p.run(chromedp.Navigate(at + "/routers"))
	p.answer("fzf")
	p.wantOnScreen("frozen", "#outcome", "Policies are frozen")
	p.tabTo("#uf", "ticket 4711")
	p.send(":focus")
	p.wantText("#outcome", "can start mitigations again")
	p.answer("waf")
	p.wantOnScreen("withdrawn-all", "#outcome", "2 mitigations are withdrawn")
	p.node.waitTable()
}

func (p *typist) useExceptionForms(at string) {
	p.run(chromedp.Navigate(at + "/exceptions"))
	p.tabTo("#target", "192.0.2.9")
	p.tabTo("#match", "proto udp dport 33001")
	p.tabTo("#rate", "fast")
	p.tabTo("#end", "6h")
	p.tabTo("#reason", "telescope")
	p.send(":focus")
	p.wantOnScreen("exception-error", "#rate-error", "fast")
	p.tabTo("#end", "")
	p.tabTo("#rate", "2Gbps") // Tab selects the old text.
	p.send(":focus")
	p.wantOnScreen("exception", "#outcome", "The exception for 192.0.2.9 is added")
	p.wantText("main table", "dport 33001", "2Gbps", "telescope")
	p.tabTo("td button", "")
	p.send(":focus")
	p.wantText("#outcome", "is removed")
}
