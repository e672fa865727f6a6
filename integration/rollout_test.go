//go:build slow

package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// trialDocuments puts the network into observe mode, except for the school.
const trialDocuments = `{kind: Detector, name: test, detection: {mode: observe}}
---
{kind: Customer, id: campus, name: "University of Applied Sciences <North>", official: [198.18.1.0/24]}
---
{kind: Customer, id: lab, name: Laboratory, official: [198.18.3.0/24], capacity: 1Gbps, detection: {mode: observe}}
---
{kind: Customer, id: school, name: School, official: [198.18.5.0/24], capacity: 1Gbps, detection: {mode: mitigate}, links: [{prefix: 198.51.100.0/31}]}
`

// TestObserveAndLiveModeChangeDuringAttacks switches customers between observe mode and live mode
// during attacks, on three nodes with a Junos profile. Going live must mitigate ongoing attacks.
// Returning to observe mode must keep existing rules but add none. The leader and its collector are
// killed halfway through.
func TestObserveAndLiveModeChangeDuringAttacks(t *testing.T) {
	w := &operatorSession{axeScript: axeScript(t), b: openBrowser(t), watchedNetwork: startWatchedNetwork(t, trialDocuments)}
	router := fmt.Sprintf(routerDocument, watchedRouter, "127.0.0.1", w.witness.Addr().Port(), 65010)
	w.as("admin").mustRun("apply", "--accept-untested", "-f", w.write("junos.yaml", strings.Replace(router, "gobgp", "junos-mx", 1)))
	leader := w.leader()
	w.node = w.members[(slices.Index(w.members, leader)+1)%len(w.members)]
	operator := w.on(w.node, "operator")
	w.b.signInAs(operator)
	// There is one further host each in the campus, the lab and the school.
	later := []string{"198.18.1.11", "198.18.3.11", "198.18.5.11"}
	for _, host := range later {
		w.send(host, host, sim.OfficeTraffic()...)
	}
	w.startCollectors()
	w.waitDetection("the customers are watched", func(d *pb.GetDetectionResponse) bool { return d.GetWatched() == 3 })
	// floodWithoutRules attacks the hosts, waits until "attack show" prints the text in state for
	// each, and checks that they have no rules.
	floodWithoutRules := func(state string, hosts ...string) {
		t.Helper()
		for _, host := range hosts {
			w.send("flood "+host, host, amplificationFlood(123))
		}
		for _, host := range hosts {
			w.waitOutput(operator, "attack show -o wide "+host, state)
			w.waitRules(host)
		}
	}
	// Invalid commands and a viewer's command are refused.
	w.waitOutput(operator, "detector live lab typo --reason pilot", `no customer "typo"`)
	w.waitOutput(operator, "detector observe school typo --reason pilot", "no mode was changed")
	w.waitOutput(operator, "detector live lab --all --reason pilot", "specify either customer IDs or --all")
	w.waitOutput(w.as("viewer"), "detector live --all --reason pilot", "tidegate:", "operator")
	// At first only the school is live. A text with the prefix "!" must be absent from the output.
	floodWithoutRules("observe mode", campusHost, labHost)
	w.send("link", schoolLink, amplificationFlood(389))
	w.waitOutput(operator, "attack list -o wide --customer school", "198.51.100.0/31", "!observe mode")

	// The lab goes live and gets a rule. The campus still gets none.
	w.waitOutput(operator, "detector live lab --reason pilot", "not qualified", "2 of 3 live")
	w.waitRules(labHost, "sport 123")
	w.waitRules(campusHost)
	w.checkLayout("go-live", "/go-live")

	// Under a new leader, the campus goes live too.
	leader.process.Kill()
	w.hosts[leader].collector.Kill()
	w.waitOutput(operator, "detector live --all --reason done", "3 of 3 live", "!tidegate:")
	w.waitRules(campusHost, "sport 123")
	w.waitPage("/go-live", "on for 3 of 3 customers")
	// All customers return to observe mode, so a new attack on the school gets no rule.
	w.b.fill("#reason", "false alarms")
	w.b.press("Only observe all")
	w.waitOutput(operator, "cluster status", "0 of 3 live")
	floodWithoutRules("observe mode", later[2])
	// An ongoing attack spreads to a new host, but its mitigation must not grow.
	floodWithoutRules("198.18.3.0/24", later[1])
	w.waitRules(labHost, "sport 123")
}
