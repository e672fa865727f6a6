//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The attacked addresses of walkDocuments.
const (
	trialHost  = "198.18.1.10"
	surveyHost = "198.18.2.10"
	labHost    = "198.18.3.10"
	shopHost   = "198.18.4.10"
	schoolLink = "198.51.100.1"
)

// walkDocuments defines five customers and puts the detector in observe mode. Its policy does not
// start the rules that the detector proposes, but leaves them for an operator to start.
const walkDocuments = `{kind: Customer, id: trial, name: "<b>Trial</b> College", official: [198.18.1.0/24], capacity: 1Gbps, detection: {mode: observe}}
---
{kind: Customer, id: survey, name: Survey Institute, official: [198.18.2.0/24], capacity: 1Gbps}
---
{kind: Customer, id: lab, name: Laboratory, official: [198.18.3.0/24], capacity: 1Gbps}
---
{kind: Customer, id: shop, name: Shop, official: [198.18.4.0/24], capacity: 200Mbps}
---
{kind: Customer, id: school, name: School, official: [198.18.5.0/24], capacity: 1Gbps, links: [{prefix: 198.51.100.0/31}]}
---
{kind: Policy, name: default-proposal, priority: -35, require: proposal, mode: observe}
---
{kind: Detector, name: test, detection: {mode: observe}}
`

// amplificationFlood returns about 1.1 Gbps of UDP traffic from amplifiers with the given source
// port.
func amplificationFlood(port int) sim.Stream {
	return sim.Stream{PPS: 100e3, Protocol: 17, From: sim.Values{{port}}, Size: sim.Values{{1400}}, Crowd: uint64(port), Sources: 900}
}

// operatorSession is an operator's command line and browser on a watchedNetwork. The browser uses
// the web UI of the member in the field node.
type operatorSession struct {
	*watchedNetwork
	b         *browserTab
	node      *member
	axeScript string
}

// TestOperatorWalkthroughByCLIAndBrowser checks observe mode, detection settings, false alarms,
// prepared rules and an attacked link, both on the command line and in a browser. It runs three
// nodes with three collectors, and kills the leader and its collector halfway through. At the end,
// it kills the other two collectors.
func TestOperatorWalkthroughByCLIAndBrowser(t *testing.T) {
	w := &operatorSession{axeScript: axeScript(t), b: openBrowser(t), watchedNetwork: startWatchedNetwork(t, walkDocuments)}
	leader := w.leader()
	w.node = w.members[(slices.Index(w.members, leader)+1)%len(w.members)]
	w.b.setDisplay(1440, "light")
	w.b.signInAs(w.on(w.node, "operator"))
	w.waitPage("/detection", "No collector has reported")

	for _, target := range []string{trialHost, surveyHost, labHost, shopHost} {
		w.send(target, target, sim.OfficeTraffic()...)
	}
	w.send(schoolLink, schoolLink, sim.Stream{PPS: 10e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Sources: 60, Flows: 90})
	w.startCollectors()
	w.waitDetection("all customers are watched", func(d *pb.GetDetectionResponse) bool {
		return d.GetSummary().GetCollectorsWorking() == 3 && d.GetSummary().GetObserve() && d.GetWatched() == 5
	})

	w.checkObserveMode()
	w.checkFalseAlarm()
	w.checkAttackedLink()
	leader.process.Kill()
	w.hosts[leader].collector.Kill()
	w.checkExceptionAfterFailover()
	w.checkPreparedRules()
	w.checkEndedAttack()
	w.checkDeadCollectors()
	w.b.checkConsoleErrors()
}

// checkObserveMode checks that an attack in observe mode is listed once, with its prepared rules.
// Every node must show it, its customer must see it without the router's name, and other customers
// must not see it.
func (w *operatorSession) checkObserveMode() {
	w.send("ntp", trialHost, amplificationFlood(123))
	a := w.waitAttack(trialHost, func(a *pb.Attack) bool { return a.GetObserveMode() && a.GetPrepared() != nil })
	if e := a.GetSignatureEffect(); e.GetAttackShare() < 0.9 || e.LegitimateShare == nil || e.GetLegitimateShare() > 0.05 {
		w.t.Errorf("estimated effect of the prepared rules = %v, want an attack share of at least 0.9 and a legitimate share of at most 0.05", e)
	}
	w.waitOutput(w.on(w.node, "viewer"), "attack list -o wide", "sport 123", "Estimate")
	for _, m := range w.members {
		w.waitOutput(w.on(m, "viewer"), "attack show -o wide "+trialHost, "sport 123", watchedRouter, "tcp/587")
	}
	for _, path := range []string{"/audit", "/customers", "/attacks"} {
		w.waitPage(path, "Observe mode.")
	}
	w.waitPage("/attacks", "1 current attack", "<b>Trial</b> College", "sport 123", "Estimate")
	w.waitPage("/attack?target="+trialHost, "Source network", watchedRouter, "Start the prepared rule")
	w.b.waitNextEvent()
	w.checkLayout("observed", "/attack?target="+trialHost)
	w.checkLayout("observed-now", "/")

	w.mustRun("pki", "issue", "customer/trial/bob", "--dir", "authority", "--out", "bob")
	w.mustRun("pki", "issue", "customer/lab/eve", "--dir", "authority", "--out", "eve")
	w.waitOutput(w.on(w.node, "bob"), "attack show -o wide "+trialHost, "Source port", "!"+watchedRouter)
	// In the API and in the web UI, a viewer sees the router's name, the attacked customer (bob)
	// sees the attack without it, and another customer (eve) does not find the attack.
	for _, row := range []struct {
		who  string
		code int
		word string
	}{{"viewer", http.StatusOK, watchedRouter}, {"bob", http.StatusOK, "!" + watchedRouter}, {"eve", http.StatusNotFound, "!source_port"}} {
		for _, address := range []string{w.hosts[w.node].rest + "/v1/attack", w.hosts[w.node].desk + "/attack"} {
			code, body := w.get(row.who, address+"?target="+trialHost)
			if err := checkWords(body, row.word); code != row.code || err != nil {
				w.t.Errorf("GET %s as %s: status %d, body error %v; want status %d and no error", address, row.who, code, err, row.code)
			}
		}
	}

	// The detector leaves observe mode without a restart. The customer "trial" stays in observe
	// mode.
	w.as("admin").mustRun("apply", "-f", w.write("mitigate.yaml", "{kind: Detector, name: test, detection: {mode: mitigate}}"))
	w.waitDetection("observe mode ends", func(d *pb.GetDetectionResponse) bool {
		return !slices.ContainsFunc(d.GetCollectors(), (*pb.Collector).GetObserve)
	})
	w.waitPage("/audit", "!Observe mode.")
}

// checkFalseAlarm checks that the false alarm button withdraws the rules and stores an exception.
// It also checks that the customer in observe mode has no rules.
func (w *operatorSession) checkFalseAlarm() {
	w.send("survey", surveyHost, amplificationFlood(123))
	w.waitRules(surveyHost, "sport 123")
	w.waitRules(trialHost)
	w.send("ntp", trialHost)
	id := w.waitAttack(surveyHost, func(a *pb.Attack) bool { return a.GetMitigation() != "" }).GetMitigation()
	w.waitPage("/attack?mitigation="+id, "With our rules", "tcp/587", "Withdraw "+id)
	w.checkLayout("mitigated", "/attack?mitigation="+id)
	w.b.run(chromedp.Click(chromedp.CSS("#ask-mark summary")))
	w.b.fill("#what", "a survey")
	w.b.screenshot("not-an-attack")
	w.b.press("Withdraw as a false alarm", chromedp.WaitVisible(chromedp.Search(`//b[contains(., "false alarm")]`)))
	w.waitRules(surveyHost)
	w.waitPage("/exceptions", "1 exception", "sport 123", "operator/test")
	w.checkLayout("exceptions", "/exceptions")
	w.checkLayout("story", "/attacks/"+id+"/story")
	w.waitOutput(w.as("viewer"), "report "+id, "false alarm", "Source port")
}

// checkAttackedLink checks that an attack on a link address is shown with its signature, the
// legitimate traffic and a suggested access list.
func (w *operatorSession) checkAttackedLink() {
	w.send("link", schoolLink, amplificationFlood(123))
	w.waitAttack(schoolLink, func(a *pb.Attack) bool { return a.GetLink() != "" })
	w.waitOutput(w.on(w.node, "operator"), "mitigation suggest "+schoolLink, "sport 123", "tcp/443")
	w.waitOutput(w.on(w.node, "operator"), "mitigation suggest --format junos "+schoolLink, "source-port", "123", "discard")
	w.waitPage("/attack?target="+schoolLink, "Source port", "Needs you")
	w.b.press("Signature and access list", chromedp.WaitVisible(chromedp.CSS("#suggested")))
	w.b.wantText("main", "sport 123", "tcp/443", "Access list for")
	w.checkLayout("link", "/suggest?target="+schoolLink)
}

// checkExceptionAfterFailover checks that the exception stored by checkFalseAlarm survives the
// leader's death and covers no other attack vector. It then checks that "mitigation withdraw
// --legitimate" also stores an exception, and that the flood is mitigated again once that exception
// is removed.
func (w *operatorSession) checkExceptionAfterFailover() {
	operator := w.on(w.node, "operator")
	w.send("memcached", surveyHost, amplificationFlood(11211))
	w.waitRules(surveyHost, "sport 11211", "!123")
	var list pb.ListResponse
	// The leader announces a rule shortly before a follower lists its mitigation.
	w.await("the mitigation is listed", func() error {
		w.getProto(&list, "/v1/mitigations")
		if len(list.GetMitigations()) != 1 {
			return fmt.Errorf("got the mitigations %v, want exactly one", &list)
		}
		return nil
	})
	id := list.GetMitigations()[0].GetId()
	operator.mustRun("mitigation", "withdraw", id, "--legitimate", "--reason", "<i>a load test</i>")
	w.waitRules(surveyHost)
	w.waitPage("/exceptions", "2 exceptions", "<i>a load test</i>")
	w.await("the collectors end both attacks", func() error {
		_, body := w.get("viewer", w.hosts[w.node].rest+"/v1/attacks")
		// The traffic overloads the customer's line, so the check for overloaded lines may still
		// list it as an attack with another ID.
		return checkWords(body, "!flows-"+surveyHost)
	})
	w.b.press("Remove exception "+id, chromedp.WaitNotPresent(chromedp.CSS("#exception-"+id)))
	w.waitPage("/exceptions", "1 exception", "!11211")
	err := w.pollSlowly(waitTimeout, func() error { return checkWords(strings.Join(w.rulesTo(surveyHost), "\n"), "sport 11211", "!123") })
	if err != nil {
		w.t.Errorf("after removing the exception: the flood was not mitigated again: %v", err)
	}
	w.send("survey", surveyHost)
	w.send("memcached", surveyHost)
}

// checkPreparedRules starts one prepared rule by command and one by button. Both must get the same
// lifetime, and the button must start the rules that its preview showed.
func (w *operatorSession) checkPreparedRules() {
	// Two floods that get no automatic rule: the detector must classify the first as doubtful, and
	// the second resembles the shop's normal traffic.
	w.send("new", labHost, sim.Stream{PPS: 25e3, Protocol: 17, To: sim.Values{{4500}}, Size: sim.Values{{1400}}, Sources: 1000, Flows: 1000})
	mail := sim.OfficeTraffic()[0]
	w.send("imitation", shopHost, mail.LookalikeFlood(200e3))
	doubtful := w.waitAttack(labHost, func(a *pb.Attack) bool { return a.GetDoubtful() && a.GetPrepared() != nil })
	w.waitAttack(shopHost, func(a *pb.Attack) bool { return a.GetHit() && a.GetPrepared() != nil })
	w.waitOutput(w.on(w.node, "viewer"), "attack show -o wide "+labHost, "prepared rule", "4500", "Source port")
	w.waitPage("/attack?target="+labHost, "Prepared rule", "Source port")
	w.checkLayout("doubtful", "/attack?target="+labHost)
	w.checkLayout("alarms", "/")
	w.checkLayout("list", "/attacks")

	w.on(w.node, "operator").mustRun("mitigation", "start", "--prepared", doubtful.GetAttackId(), "--reason", "prepared rule", "--at-once")
	w.waitRules(labHost, "4500")
	w.waitPage("/attack?target="+shopHost, "Prepared rule", "Details, or edit the rule")
	w.b.screenshot("prepared")
	w.b.wantText("#cost", "Estimate")
	shown := w.b.confirmPreparedRule()
	w.waitRules(shopHost, "dst "+shopHost)

	var list pb.ListResponse
	w.getProto(&list, "/v1/mitigations")
	manual := slices.DeleteFunc(list.GetMitigations(), func(m *pb.Mitigation) bool { return m.GetPolicy() != "" })
	if len(manual) != 2 || !proto.Equal(manual[0].GetLifetime(), manual[1].GetLifetime()) {
		w.t.Fatalf("got the manual mitigations %v, want two with the same lifetime", manual)
	}
	if m := manual[0]; len(m.GetRules()) != strings.Count(shown, "\n")+1 || !strings.Contains(shown, m.GetAction().GetRate()) {
		w.t.Errorf("the preview showed %s, but the button started %v; want the same rate and number of rules", shown, m)
	}
	for _, target := range []string{labHost, shopHost} {
		w.waitAttack(target, func(a *pb.Attack) bool { return a.GetMitigation() != "" && a.GetPrepared() == nil })
	}
	w.waitRules(schoolLink)
}

// confirmPreparedRule presses the button of the prepared rule, and again if the detector has revised
// the rule meanwhile. It returns the rules that the page showed at the last press.
func (b *browserTab) confirmPreparedRule() (shown string) {
	b.t.Helper()
	const press = `(rules => (document.querySelector("#go button").click(), rules))(document.querySelector("#go [name=rules]").value)`
	shown = browserResult(b, chromedp.Evaluate[string](press))
	b.run(chromedp.WaitVisible(chromedp.CSS("#started, #remedy [role=alert]")))
	if browserResult(b, chromedp.Evaluate[bool](`document.querySelector("#remedy [role=alert]") !== null`)) {
		b.checkStatusFitsPhone("revised")
		shown = browserResult(b, chromedp.Evaluate[string](press))
	}
	b.run(chromedp.WaitVisible(chromedp.CSS("#started.sent")))
	return shown
}

// checkEndedAttack checks that an attack that never had a mitigation remains in the list, on its
// page and in the report after it has ended.
func (w *operatorSession) checkEndedAttack() {
	var shown pb.GetAttackResponse
	w.await("the observed attack ends", func() error {
		w.getProto(&shown, "/v1/attack?target="+trialHost)
		if shown.GetSummary().GetEnded() == nil {
			return errors.New("the attack has not ended")
		}
		return nil
	})
	peak := format.Rate(shown.GetSummary().GetAttack().GetPeakBitsPerSecond())
	viewer := w.on(w.node, "viewer")
	w.waitOutput(viewer, "attack show -o wide "+trialHost, "Ended", "Source port", peak)
	w.waitOutput(viewer, "attack list --since 1h", trialHost, peak)
	w.waitOutput(viewer, "report --since 1h", trialHost, "sport 123", peak)
	w.waitOutput(w.on(w.node, "bob"), "report --since 1h", trialHost, "Source port", "!"+watchedRouter, "!"+surveyHost)
	w.waitPage("/attacks", "ended in the last 7 days", peak)
	w.checkLayout("past", "/attacks")
	incident := shown.GetIncident().GetId()
	w.waitOutput(viewer, "attack show -o wide "+incident, "Timeline", "observe mode", peak)
	w.waitPage("/incidents/"+incident, "<b>Trial</b> College", "Timeline", peak)
	w.checkLayout("incident", "/incidents/"+incident)
	w.checkLayout("incidents", "/incidents")
	w.waitPage("/attack?target="+trialHost, "Over", "sport 123", "Source port", "!Start the prepared rule")
	w.checkLayout("ended", "/attack?target="+trialHost)
}

// checkDeadCollectors kills the two remaining collectors in turn. Without its own collector, the
// browser's node must show the samples of the other node, which arrive with that node's next saved
// record. Without any collector, the pages and commands must report the failure, and still show
// the data that they already had.
func (w *operatorSession) checkDeadCollectors() {
	const failure = "collector may be down"
	var shown pb.GetAttackResponse

	w.hosts[w.node].collector.Kill()
	killed := time.Now()
	w.waitPage("/detection", "1 of 3 collectors working")
	w.checkLayout("detection", "/detection")
	w.await("the other node's samples are shown", func() error {
		w.getProto(&shown, "/v1/attack?target="+shopHost)
		if sampled := shown.GetSummary().GetSampled().AsTime(); !sampled.After(killed) {
			return fmt.Errorf("got samples from %v, want samples from after %v", sampled, killed)
		}
		return nil
	})

	for _, host := range w.hosts {
		host.collector.Kill()
	}
	w.await("the failure is reported", func() error {
		w.getProto(&shown, "/v1/attack?target="+shopHost)
		return checkWords(strings.Join(shown.GetSummary().GetMissing(), "\n"), failure)
	})
	w.waitPage("/attack?target="+shopHost, failure, "Source port")
	w.waitOutput(w.on(w.node, "viewer"), "attack show -o wide "+shopHost, failure, "Source port")
}

// getProto decodes the response to a REST API request on the browser's node into out.
func (w *operatorSession) getProto(out proto.Message, path string) {
	w.t.Helper()
	code, body := w.get("viewer", w.hosts[w.node].rest+path)
	if err := protojson.Unmarshal([]byte(body), out); err != nil || code != http.StatusOK {
		w.t.Fatalf("GET %s: status %d, decoding error %v; want status 200 and no error\n%s", path, code, err, body)
	}
}

// pollSlowly polls cond once a second until it returns nil or limit has passed. It is for
// conditions that start a process or render a page, where faster polling would take CPU time from
// the nodes.
func (w *operatorSession) pollSlowly(limit time.Duration, cond func() error) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	defer cancel()
	return routers.Until(ctx, time.Second, func(context.Context) error { return cond() })
}

// await polls cond until it returns nil, and fails the test after twice waitTimeout.
func (w *operatorSession) await(what string, cond func() error) {
	w.t.Helper()
	if err := w.pollSlowly(2*waitTimeout, cond); err != nil { // an attack ends 90 seconds after its last packets
		w.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// waitDetection waits until the detection status satisfies the predicate holds.
func (w *operatorSession) waitDetection(what string, holds func(*pb.GetDetectionResponse) bool) {
	w.t.Helper()
	w.await(what, func() error {
		var d pb.GetDetectionResponse
		w.getProto(&d, "/v1/detection")
		if !holds(&d) {
			return fmt.Errorf("detection status: %v", &d)
		}
		return nil
	})
}

// waitAttack waits until exactly one attack on target is listed and that attack satisfies the
// predicate holds. It returns the attack.
func (w *operatorSession) waitAttack(target string, holds func(*pb.Attack) bool) *pb.Attack {
	w.t.Helper()
	var found []*pb.Attack
	w.await("the expected attack is listed for "+target, func() error {
		var list pb.ListAttacksResponse
		w.getProto(&list, "/v1/attacks")
		found = slices.DeleteFunc(list.GetAttacks(), func(a *pb.Attack) bool { return !slices.Contains(a.GetTargets(), target+"/32") })
		if len(found) != 1 || !holds(found[0]) {
			return fmt.Errorf("got the attacks %v, want exactly one that meets the condition", found)
		}
		return nil
	})
	return found[0]
}

// waitOutput reruns a command until its output passes checkWords with the given words. It ignores
// where lines are wrapped.
func (w *operatorSession) waitOutput(user *cli, command string, words ...string) {
	w.t.Helper()
	err := w.pollSlowly(waitTimeout, func() error {
		r := user.run(strings.Fields(command)...)
		return checkWords(strings.Join(strings.Fields(r.Stdout+r.Stderr), " "), words...)
	})
	if err != nil {
		w.t.Errorf("tidegate %s: %v", command, err)
	}
}

// waitPage reloads a page until its text passes checkWords with the given words. The browser stays
// on that page.
func (w *operatorSession) waitPage(path string, words ...string) {
	w.t.Helper()
	err := w.pollSlowly(waitTimeout, func() error {
		w.b.run(chromedp.Navigate(w.hosts[w.node].desk + path))
		w.b.unfold()
		return checkWords(w.b.text("body"), words...)
	})
	if err != nil {
		w.t.Errorf("page %s: %v", path, err)
	}
}

func (w *operatorSession) checkLayout(name, path string) {
	w.t.Helper()
	w.b.checkLayout(w.axeScript, "walk-"+name, w.hosts[w.node].desk+path)
}

// get sends a GET request with a user's certificate. The argument who names the lab's subdirectory
// that holds the certificate.
func (w *operatorSession) get(who, address string) (code int, body string) {
	w.t.Helper()
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodGet, address, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	r, err := clientWith(w.t, filepath.Join(w.lab.Dir(), who)).Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		w.t.Fatal(err)
	}
	return r.StatusCode, string(text)
}
