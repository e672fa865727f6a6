//go:build slow

package integration_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// pagedDocuments defines three customers whose attacks get no automatic rule. Customer "trial" is
// in observe mode, the attack on customer "lab" needs approval, and customer "school" is attacked
// on its link address.
const pagedDocuments = `{kind: Customer, id: trial, name: Trial College, official: [198.18.1.0/24], capacity: 500Mbps, detection: {mode: observe}}
---
{kind: Customer, id: lab, name: Laboratory, official: [198.18.3.0/24], capacity: 500Mbps}
---
{kind: Customer, id: school, name: School, official: [198.18.5.0/24], capacity: 500Mbps, links: [{prefix: 198.51.100.0/31}]}
---
{kind: Policy, name: asks, priority: 30, vectors: [memcached_amplification], action: {discard: true}, mode: approve}
`

// TestDeskAlertLinkLeadsToRemedy triggers three paging alerts and opens the URL of each in a
// browser. From that page of the web UI, the operator must be able to approve a mitigation, start a
// prepared rule, or view an access list. The browser has the size of a phone, and uses a follower
// in a cluster of three nodes.
func TestDeskAlertLinkLeadsToRemedy(t *testing.T) {
	var links sync.Map // the URL in the first paging alert, by customer
	pager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var alerts []struct {
			Labels map[string]string `json:"labels"`
			Link   string            `json:"generatorURL"`
		}
		// An error is harmless, because the node resends its alerts.
		_ = json.NewDecoder(r.Body).Decode(&alerts)
		for _, a := range alerts {
			if a.Labels["severity"] == "page" {
				links.LoadOrStore(a.Labels["customer"], a.Link)
			}
		}
	}))
	t.Cleanup(pager.Close)
	c := &cluster{t: t, lab: newLab(t, routers.NewLocal), extraConfig: fmt.Sprintf("alerts: {alertmanager: [%q]}\n", pager.URL)}
	w := &operatorSession{axeScript: axeScript(t), b: openBrowser(t), watchedNetwork: startWatchedCluster(c, pagedDocuments)}
	w.node = w.members[(slices.Index(w.members, w.leader())+1)%len(w.members)]
	w.b.signInAs(w.on(w.node, "admin"))
	// The floods come from the UDP ports of NTP, memcached and CLDAP.
	floods := map[string]int{trialHost: 123, labHost: 11211, schoolLink: 389}
	for target := range floods {
		w.send(target, target, sim.OfficeTraffic()...)
	}
	w.startCollectors()
	w.waitDetection("the customers are watched", func(d *pb.GetDetectionResponse) bool { return d.GetWatched() == 3 })
	for target, port := range floods {
		w.send("flood "+target, target, amplificationFlood(port))
	}

	// open waits for the customer's paging alert, opens its link, and checks that the page offers
	// the given button. It returns the path of the page.
	open := func(customer, button string) string {
		var link *url.URL
		w.await("a paging alert arrives for "+customer, func() (err error) {
			text, ok := links.Load(customer)
			if !ok {
				return errors.New("no alert has arrived")
			}
			link, err = url.Parse(fmt.Sprint(text))
			return err
		})
		if !strings.HasPrefix(link.Path, "/incidents/I") {
			t.Fatalf("the alert for %s links to %s, want a path that begins with /incidents/I", customer, link)
		}
		w.waitPage(link.Path, "Needs you", button)
		w.checkLayout("paged-"+customer, link.Path)
		w.b.run(chromedp.EmulateViewport(360, 640))
		return link.Path
	}
	open("lab", "Review M1")
	w.b.press("Review M1", chromedp.WaitVisible(chromedp.CSS("#yes-M1")))
	w.b.screenshot("remedy-approval")
	w.b.press("Approve:", chromedp.WaitVisible(chromedp.CSS("#started.sent")))
	w.b.screenshot("remedy-approved")
	w.waitRules(labHost, "11211")

	trial := open("trial", "Start the prepared rule")
	// A live update restores the changed heading of the page, but must not touch the previewed rule.
	const change = `document.querySelectorAll("#status h1, #remedy h2").forEach(e => e.textContent = "changed"), true`
	browserResult(w.b, chromedp.Evaluate[bool](change))
	w.b.run(chromedp.WaitVisible(chromedp.Search(`//h1[contains(., "Trial College")]`)))
	w.b.wantText("#remedy h2", "changed")
	w.b.confirmPreparedRule()
	w.b.screenshot("remedy-started")
	w.b.checkStatusFitsPhone("started")
	w.waitRules(trialHost, "sport 123")

	open("school", "Signature and access list")
	w.b.press("Signature and access list", chromedp.WaitVisible(chromedp.CSS("#suggested")))
	w.b.screenshot("remedy-access-list")
	w.b.wantText("main", "sport 389", "Access list for")

	w.waitAttack(trialHost, func(a *pb.Attack) bool { return a.GetStatus() == "protected" })
	w.waitPage(trial, "Protected", "Withdraw M", "Offered: NTP amplification", "Delivered: all traffic", "Capacity: ")
	w.checkLayout("protected", trial+"?range=5m")
	w.b.checkConsoleErrors()
}
