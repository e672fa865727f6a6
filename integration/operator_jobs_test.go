//go:build slow

package integration_test

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The target addresses in jobDocuments.
const (
	campusHost = "198.18.1.10"
	clinicHost = "198.18.1.200"
	campusLink = "198.51.100.3"
)

// jobDocuments defines four customers, of which the clinic is nested in the campus.
const jobDocuments = `{kind: Customer, id: campus, name: "=Campus <b>North</b>", official: [198.18.1.0/24], capacity: 1Gbps, links: [{prefix: 198.51.100.2/31}]}
---
{kind: Customer, id: clinic, name: Clinic, official: [198.18.1.192/26], within: campus, capacity: 1Gbps}
---
{kind: Customer, id: lab, name: Laboratory, official: [198.18.3.0/24], capacity: 1Gbps}
---
{kind: Customer, id: school, name: School, official: [198.18.5.0/24], capacity: 1Gbps, links: [{prefix: 198.51.100.0/31}]}
`

// colleges is the number of additional customers that are attacked at the same time.
const colleges = 30

// operatorTasks is an operatorSession with a mailbox, chat and a pager.
type operatorTasks struct {
	*operatorSession
	onCall  *onCall
	mailbox string
}

// TestOperatorTasksAcrossLeaderReplacement performs an operator's routine tasks on three nodes with
// three collectors: adding an exception for a planned data transfer, diagnosing an overloaded
// customer line, handling many attacks and writing reports. During the attacks, a new node without
// data replaces the leader, and must then produce complete reports. The helpers waitPage and
// waitOutput wait until a page or a command's output contains the given texts, and none of the
// texts with the prefix "!".
func TestOperatorTasksAcrossLeaderReplacement(t *testing.T) {
	c := &cluster{t: t, lab: newLab(t, routers.NewLocal)}
	smtp := freePort(t)
	j := &operatorTasks{onCall: startOnCall(t, c.lab), mailbox: startMailServer(t, c.lab, smtp)}
	c.extraConfig = fmt.Sprintf("mail: {server: %q, from: noc@example.net}\nalerts: {alertmanager: [%q], mail: [soc@example.net]}\n", smtp, "http://"+j.onCall.address)
	documents := jobDocuments
	for i := range colleges {
		documents += fmt.Sprintf("---\n{kind: Customer, id: c%d, name: College %[1]d, official: [198.19.%[1]d.0/24], detection: {mode: observe}}\n", i)
	}
	j.operatorSession = &operatorSession{axeScript: axeScript(t), b: openBrowser(t), watchedNetwork: startWatchedCluster(c, documents)}
	j.node = j.members[(slices.Index(j.members, j.leader())+1)%len(j.members)]
	j.b.setDisplay(1440, "light")
	j.b.signInAs(j.on(j.node, "operator"))
	j.waitPage("/customers/campus", "Inbound traffic is unknown")
	j.waitOutput(j.on(j.node, "operator"), "cluster test-alert --severity page", "alertmanager", "soc@example.net", "!FAILED")

	for _, target := range []string{campusHost, labHost} {
		j.send(target, target, sim.OfficeTraffic()...)
	}
	for target, port := range map[string]int{clinicHost: 11112, schoolLink: 443, campusLink: 443} {
		j.send(target, target, sim.Stream{PPS: 10e3, Protocol: 6, To: sim.Values{{port}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Sources: 9, Flows: 20})
	}
	j.startCollectors()
	j.planTransfer()
	j.waitDetection("the customers are watched", func(d *pb.GetDetectionResponse) bool {
		return d.GetSummary().GetCollectorsWorking() == 3 && d.GetWatched() >= 4
	})
	j.checkFullLine()
	j.checkManyVictims()
	j.checkCombinedAccessList()
	j.replaceLeader()
	j.checkIncidentsResolved()
	j.checkReports()
	j.b.checkConsoleErrors()
}

// planTransfer adds two exceptions for planned data transfers: one in the web UI that starts now,
// and one on the command line that starts in an hour.
func (j *operatorTasks) planTransfer() {
	j.waitPage("/exceptions", "Plan a transfer")
	end := time.Now().UTC().Add(time.Hour).Format("2006-01-02T15:04")
	for field, text := range map[string]string{"#target": campusHost, "#match": "proto udp dport 33001", "#rate": "2Gbps", "#end": end, "#reason": "telescope"} {
		j.b.fill(field, text)
	}
	j.b.press("Add the exception", chromedp.WaitVisible(chromedp.CSS("#main table")))
	operator := j.on(j.node, "operator")
	operator.mustRun("mitigation", "exception", "add", "--target", labHost, "--match", "proto udp sport 123", "--max-rate", "9G",
		"--start", end+"Z", "--end", "2h", "--reason", "it has not started when the laboratory is attacked")
	j.waitOutput(operator, "mitigation exception list -o wide", "up to 2Gbps", "up to 9Gbps")
	j.checkLayout("exceptions", "/exceptions")
}

// checkFullLine overloads a line with the planned transfer. The transfer must get no rule, and the
// customer's page must show it as the cause. The campus must not see the traffic of other
// customers, including the nested clinic.
func (j *operatorTasks) checkFullLine() {
	j.send("transfer", campusHost, sim.Stream{PPS: 100e3, Protocol: 17, From: sim.Values{{40000}}, To: sim.Values{{33001}}, Size: sim.Values{{1400}}, Sources: 1})
	j.waitPage("/customers/campus", "The line is full", "udp/33001", campusHost, "<b>North</b>")
	j.checkLayout("slow", "/customers/campus")
	j.waitPage("/", "A line is full", "Clinic")
	j.checkLayout("lines", "/")
	j.waitPage("/customers?q="+clinicHost, "tcp/11112")
	j.checkLayout("address", "/customers?q="+clinicHost)
	j.waitOutput(j.on(j.node, "viewer"), "customer traffic", "campus", "clinic")

	j.mustRun("pki", "issue", "customer/campus/bob", "--dir", "authority", "--out", "bob")
	bob := j.on(j.node, "bob")
	for _, own := range []string{"campus", "198.18.1.0/24", "0.0.0.0/0"} {
		j.waitOutput(bob, "customer traffic "+own, "udp/33001", "!"+clinicHost, "!11112", "!"+labHost)
	}
	for _, foreign := range []string{"", "clinic", clinicHost} {
		j.waitOutput(bob, "customer traffic "+foreign, "tidegate:", "!bps", "!unavailable")
	}
	if rules := j.rulesTo(campusHost); len(rules) > 0 {
		j.t.Errorf("the planned transfer has the rules %q, want none", rules)
	}
	j.send("transfer", campusHost)
}

// mails returns the received emails that pass checkWords with the given words.
func (j *operatorTasks) mails(words ...string) []receivedMail {
	return slices.DeleteFunc(readMail(j.t, j.mailbox), func(l receivedMail) bool { return checkWords(l.text, words...) != nil })
}

func (j *operatorTasks) awaitMail(words ...string) receivedMail {
	j.t.Helper()
	// Allow for the attack's hold-down time and the pauses between emails.
	err := j.pollSlowly(5*waitTimeout, func() error {
		if len(j.mails(words...)) == 0 {
			return fmt.Errorf("no email matches %q; got %v", words, j.mails())
		}
		return nil
	})
	if err != nil {
		j.t.Fatal(err)
	}
	return j.mails(words...)[0]
}

// flood starts or ends the attacks on the colleges, the laboratory and two links.
func (j *operatorTasks) flood(on bool) {
	floods := map[string]sim.Stream{labHost: amplificationFlood(123), schoolLink: amplificationFlood(389), campusLink: amplificationFlood(11211)}
	for i := range colleges {
		small := amplificationFlood(1900)
		small.PPS /= 4
		floods[fmt.Sprintf("198.19.%d.1", i)] = small
	}
	for target, stream := range floods {
		if !on {
			stream.PPS = 0
		}
		j.send("flood "+target, target, stream)
	}
}

// checkManyVictims starts the attacks, and checks that one email and one chat message name the
// laboratory and all colleges. The attacks on the links must also reach the pager.
func (j *operatorTasks) checkManyVictims() {
	j.flood(true)
	j.waitRules(labHost, "sport 123")
	words := []string{"Laboratory: NTP amplification", "Rules were announced", "observe mode", "/incidents/I"}
	for i := range colleges {
		words = append(words, fmt.Sprintf("College %d: ", i))
	}
	j.awaitMail(words...)
	j.awaitMail("ACTION NEEDED", "198.51.100.0/31")
	j.awaitMail("ACTION NEEDED", "198.51.100.2/31")
	j.await("chat and pager have received the alerts", func() error {
		return errors.Join(j.onCall.checkReceived("slack", words...), j.onCall.checkReceived("pagerduty", "198.51.100.0/31", "198.51.100.2/31"), j.onCall.checkReceived("pagerduty", "Test alert"))
	})
}

// checkCombinedAccessList checks that one suggested access list can cover both attacked links, each
// with its own signature.
func (j *operatorTasks) checkCombinedAccessList() {
	both := []string{"deny udp any eq 389 " + schoolLink, "deny udp any eq 11211 " + campusLink, "!eq 389 " + campusLink}
	viewer := j.on(j.node, "viewer")
	j.waitOutput(viewer, "mitigation suggest --format iosxr "+schoolLink+" "+campusLink, both...)
	j.waitOutput(viewer, "attack show --format iosxr "+schoolLink, both...)
	j.waitOutput(viewer, "mitigation suggest --format iosxr "+schoolLink, "--all-links", "!"+campusLink)
	j.waitPage("/suggest?target="+schoolLink, "One access list for 2 links")
	j.checkLayout("links", "/suggest?target="+schoolLink)
}

// replaceLeader kills the leader, starts a new node n4 without data on the same addresses, and
// makes n4 the leader.
func (j *operatorTasks) replaceLeader() {
	m := j.leader()
	m.process.Kill()
	admin := j.as("admin")
	j.waitOutput(admin, "cluster remove "+m.id+" --reason broken", "!tidegate:")
	m.id = "n4"
	j.mustRun("pki", "issue", "member/n4", "--dir", "authority", "--host", m.address.String(), "--out", "n4/tls")
	j.configure(m, "in-process", []harness.Node{m.node()}, "join: true")
	j.start(m)
	j.waitOutput(admin, "cluster join n4 "+m.api+" --reason replacement", "!tidegate:")
	j.waitOutput(admin, "cluster transfer --to n4 --reason test", "!tidegate:")
	if leader := j.leader(); leader != m {
		j.t.Fatalf("after the transfer: the leader is %s, want n4", leader.id)
	}
	j.node = m
	j.b.signInAs(j.on(m, "operator"))
}

// checkIncidentsResolved ends the attacks. The third leader must resolve the email thread and the
// PagerDuty incident that the first leader opened, without creating duplicates.
func (j *operatorTasks) checkIncidentsResolved() {
	j.flood(false)
	end := j.awaitMail("RESOLVED", "Laboratory: NTP amplification", "It lasted")
	begun := j.mails("Laboratory: NTP amplification", "It began")
	if len(begun) != 1 || !strings.Contains(end.text, begun[0].id) {
		j.t.Errorf("got the emails %v, want exactly one about the start of the attack, and one about its end in the same thread", j.mails())
	}
	j.await("the page is resolved", func() error { return j.onCall.checkReceived("pagerduty", "event_action:resolve", "198.51.100.0/31") })
	keys := map[string]bool{}
	for _, page := range j.onCall.matching("pagerduty", "198.51.100.") {
		keys[regexp.MustCompile(`dedup_key:\w+`).FindString(page)] = true
	}
	if len(keys) != 1 {
		j.t.Errorf("PagerDuty got %q, want exactly one dedup_key for the attacked links", j.onCall.matching("pagerduty"))
	}
}

// checkReports checks the reports and the evidence exports, and that a customer sees only its own
// incidents in them.
func (j *operatorTasks) checkReports() {
	viewer := j.on(j.node, "viewer")
	j.waitOutput(viewer, "report --since 30d --overview", "Time to mitigate", "| SSDP amplification | 30 |", "2 on link addresses", "!in detail")
	j.waitOutput(viewer, "report --since 30d --until 1d", "Incidents: **0**", "!Laboratory")
	j.waitOutput(viewer, "report --since 365d --overview --format csv", "'=Campus", "link address")
	j.waitOutput(j.on(j.node, "bob"), "report --since 30d", "198.51.100.2/31", "!Laboratory", "!College")
	j.waitOutput(viewer, "attack evidence "+labHost, ",17,123,"+labHost, ",1000,", "reflector")
	j.waitOutput(viewer, "attack evidence --format json "+schoolLink, `"source_port": 389`, "spoofed")

	var list pb.ListIncidentsResponse
	j.getProto(&list, "/v1/incidents?customer=lab")
	if len(list.GetIncidents()) != 1 {
		j.t.Fatalf("got the incidents %v for customer lab, want exactly one", &list)
	}
	page := "/incidents/" + list.GetIncidents()[0].GetId()
	for who, want := range map[string]int{"viewer": http.StatusOK, "bob": http.StatusNotFound} {
		if code, _ := j.get(who, j.hosts[j.node].desk+page+"/evidence.csv"); code != want {
			j.t.Errorf("GET %s/evidence.csv as %s: status %d, want %d", page, who, code, want)
		}
	}
	j.checkLayout("incident", page)
	j.checkLayout("incidents", "/incidents?customer=lab")
	j.waitPage("/reports", "Report on a period")
	j.b.press("Generate the report", chromedp.WaitVisible(chromedp.CSS(".bars")))
	file := filepath.Join(j.lab.Dir(), "month.html") // the web UI serves reports in a sandbox, in which axe cannot run
	viewer.mustRun("report", "--since", "30d", "--overview", "-f", file)
	j.b.checkLayout(j.axeScript, "walk-report", "file://"+file)
}
