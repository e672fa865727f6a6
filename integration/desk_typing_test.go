package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// typingPause is long enough for the web UI to request a preview, which it does 300 ms after the
// last key.
const typingPause = 400 * time.Millisecond

// wantedRule holds the values that a person means to enter when starting or changing a mitigation.
type wantedRule struct {
	target, match, life, reason string
	rate                        string // empty for a discard
}

// String returns the rule as the router must get it.
func (w wantedRule) String() string {
	action := "discard"
	if w.rate != "" {
		action = "rate " + w.rate
	}
	return strings.TrimSpace("dst "+w.target+"/32 "+w.match) + " => " + action
}

// typist fills in forms key by key, with random pauses and mistakes.
type typist struct {
	*browserTab
	rand *rand.Rand
	node *single
}

func (p *typist) pick(choices ...string) string { return choices[p.rand.IntN(len(choices))] }

func (p *typist) randomRule() wantedRule {
	return wantedRule{
		target: fmt.Sprint("192.0.2.", 10+p.rand.IntN(100)),
		match:  p.pick("proto udp sport 123", "proto udp sport 53", "proto tcp dport 8080"),
		rate:   p.pick("", "", "5Mbps", "50Mbps", "200Mbps"),
		life:   p.pick("45m", "3h", "12h"),
		reason: fmt.Sprint("ticket ", p.rand.IntN(1000)),
	}
}

// pause waits, and then checks that the focus is still in the given field.
func (p *typist) pause(field string) {
	p.t.Helper()
	p.run(chromedp.Sleep(typingPause))
	if got := browserResult(p.browserTab, chromedp.Evaluate[string](`document.activeElement.name ?? ""`)); got != field {
		p.t.Errorf("after a pause in the field %q, the focus is in %q", field, got)
		p.run(chromedp.Focus(chromedp.CSS("main [name=" + field + "]")))
	}
}

// enter replaces the text of a field. It may pause at one place, and may mistype a key there.
func (p *typist) enter(field, text string) {
	p.t.Helper()
	p.t.Logf("typing %q into %s", text, field)
	selector := "main [name=" + field + "]"
	p.run(chromedp.WaitVisible(chromedp.CSS(selector)))
	// Moving to a field with Tab also selects its text.
	browserResult(p.browserTab, chromedp.Evaluate[bool](fmt.Sprintf(`(e => (e.focus(), e.select(), true))(document.querySelector(%q))`, selector)))
	cut := 1 + p.rand.IntN(len(text))
	p.run(chromedp.KeyEvent(text[:cut]))
	switch p.rand.IntN(4) {
	case 0:
		p.pause(field)
	case 1:
		p.run(chromedp.KeyEvent("1"))
		p.pause(field)
		p.run(chromedp.KeyEvent(kb.Backspace))
	}
	p.run(chromedp.KeyEvent(text[cut:]))
	if p.rand.IntN(3) == 0 {
		p.pause(field)
	}
}

// chooseAction selects a rate limit and enters it, or selects a discard if rate is empty.
func (p *typist) chooseAction(rate string) {
	p.t.Helper()
	if rate == "" {
		p.run(chromedp.Focus(chromedp.CSS("[name=do][value=discard]")), chromedp.KeyEvent(" "))
		return
	}
	p.run(chromedp.Focus(chromedp.CSS("[name=do][value=rate]")), chromedp.KeyEvent(" "))
	p.enter("rate", rate)
}

// edits returns one step for each field of the form.
func (p *typist) edits(w wantedRule) []func() {
	return []func(){
		func() { p.enter("target", w.target) },
		func() { p.enter("match", w.match) },
		func() { p.chooseAction(w.rate) },
		func() { p.enter("life", w.life) },
		func() { p.enter("reason", w.reason) },
	}
}

// fillInAnyOrder fills in the fields in random order. Some first get the value of another rule,
// and are corrected later.
func (p *typist) fillInAnyOrder(w wantedRule) {
	p.t.Helper()
	for _, steps := range [][]func(){p.shuffled(p.edits(p.randomRule()))[:2], p.shuffled(p.edits(w))} {
		for _, step := range steps {
			step()
		}
	}
}

func (p *typist) shuffled(steps []func()) []func() {
	p.rand.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	return steps
}

// send presses Enter on the element that matches selector, and waits for the next page.
func (p *typist) send(selector string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	if _, err := chromedp.RunResponse(ctx, chromedp.Focus(chromedp.CSS(selector)), chromedp.KeyEvent(kb.Enter)); err != nil {
		p.t.Fatalf("pressing Enter on %s: %v\npage text: %s", selector, err, p.text("body"))
	}
}

// submit sends the form from the given element. If the form comes back, the router must still have
// the rules in the argument before, and the form is sent again from its new preview. In the end, the
// router must have exactly the wanted rule. The result is the ID of its mitigation.
func (p *typist) submit(from string, w wantedRule, before ...string) string {
	p.t.Helper()
	p.send(from)
	if browserResult(p.browserTab, chromedp.Evaluate[bool](`document.querySelector("#would") !== null`)) {
		p.t.Log("the form came back with a new preview")
		p.wantText("#would", "Nothing was", w.target)
		p.node.waitTable(before...)
		p.send("#go button")
	}
	var list struct {
		Mitigations []struct{ ID, Lifetime, Reason string }
	}
	p.node.as("operator").readJSON(&list, "mitigation", "list")
	if len(list.Mitigations) != 1 {
		p.t.Fatalf("got the mitigations %v, want one with the rule %q", list.Mitigations, w)
	}
	m := list.Mitigations[0]
	if m.Lifetime != w.life || !strings.Contains(m.Reason, w.reason) {
		p.t.Errorf("got the mitigation %+v, want the lifetime %s and the reason %q", m, w.life, w.reason)
	}
	p.node.waitTable(w.String())
	return m.ID
}

// TestDeskAnnouncesWhatWasTyped fills in the forms that start and change a mitigation as people do,
// and compares the rule at the router with the fields. The seed decides the values, the order of
// the fields, the pauses and the corrections. Every second seed runs without JavaScript.
func TestDeskAnnouncesWhatWasTyped(t *testing.T) {
	s, b, at := startDesk(t, "operator")
	// try runs one attempt from an empty start form, and withdraws its mitigations afterwards.
	try := func(name string, seed uint64, script bool, do func(*typist)) {
		t.Run(name, func(t *testing.T) {
			b.t = t
			defer s.as("operator").mustRun("mitigation", "withdraw-all", "--reason", "next attempt")
			if _, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: !script}); err != nil {
				t.Fatal(err)
			}
			b.run(chromedp.Navigate(at + "/start"))
			do(&typist{browserTab: b, rand: rand.New(rand.NewPCG(seed, 0)), node: s})
		})
		b.t = t
	}
	try("match after the first preview", 0, true, func(p *typist) {
		w := wantedRule{target: "192.0.2.46", match: "proto udp sport 123", life: "3h", reason: "ticket 4711"}
		p.chooseAction("")
		p.fill("#target", w.target) // pasted from an alert
		p.run(waitSubmitButton("every packet to " + w.target))
		p.enter("match", w.match)
		p.enter("life", w.life)
		p.enter("reason", w.reason)
		p.submit("#reason", w)
	})
	seeds := uint64(10)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		script := seed%2 == 0
		try(fmt.Sprintf("seed %d script %t", seed, script), seed, script, func(p *typist) {
			first, second := p.randomRule(), p.randomRule()
			p.fillInAnyOrder(first)
			id := p.submit("#go button", first)
			p.run(chromedp.Navigate(at + "/attacks/" + id + "/change"))
			p.fillInAnyOrder(second)
			p.submit("#go button", second, first.String())
		})
	}
	b.checkConsoleErrors()
}
