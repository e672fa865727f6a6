package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/policy"
)

const (
	// nodeDownAfter is how long a node may fail to respond before an alert fires. A restart takes
	// less time.
	nodeDownAfter = 30 * time.Second
	// routerDownAfter is reached when two consecutive checks find a router without a session. With the
	// 30 seconds of BGP's hold time, the alert then fires within a minute of a silent failure.
	routerDownAfter = incident.Step / 2
	// routerPageAfter is how long one router among several may lack a session before that pages. It
	// equals the delay of the Prometheus rule.
	routerPageAfter = 2 * time.Minute
)

// nodeDownAlerts returns a warning for each other node that does not respond. The label is not
// called "node", which marks the alerts that a node sends about itself.
func (n *Notifier) nodeDownAlerts(now time.Time) (out []Alert) {
	if n.deps.Members == nil {
		return nil
	}
	for _, m := range n.deps.Members.States() {
		if m.FailingSince.IsZero() || now.Sub(m.FailingSince) < nodeDownAfter {
			continue
		}
		a := newAlert("TidegateNodeDown", severityWarning, "node "+m.ID, fmt.Sprintf("Node %s does not respond: %s.", m.ID, m.Failure),
			"The other nodes keep the rules, but the cluster may not survive the loss of another one. See: tidegate cluster status")
		out = append(out, a.withLabel("member", m.ID))
	}
	return out
}

// clockAlerts returns a warning if the clock of another node or of a receiver differs from this
// node's.
func (n *Notifier) clockAlerts() []Alert {
	var differences []string
	if n.deps.Members != nil {
		differences = n.deps.Members.ClockDifferences()
	}
	for _, to := range n.receivers {
		if offset := to.clock.Offset(); offset != 0 {
			differences = append(differences, "the receiver "+to.host()+" is "+skew.Describe(offset))
		}
	}
	if len(differences) == 0 {
		return nil
	}
	return []Alert{newAlert("TidegateClocksDiffer", severityWarning, "clocks",
		fmt.Sprintf("Clocks differ. Compared with node %s, %s.", n.cfg.Node, strings.Join(differences, ", and ")),
		"Rules and pages still work, but records are misdated, and valid certificates may be refused. Check NTP on these machines.")}
}

// routerAlerts returns the alerts about routers without a BGP session, whether or not there is an
// attack. Each lost router warns. The loss of all routers pages as soon as they have failed to
// reconnect, and the loss of one if it lasts and attacks can enter there unfiltered.
func routerAlerts(s *policy.State, store *incident.Store) (out []Alert) {
	const advice = "See the cause and the required configuration: tidegate peers"
	page := func(router, summary string) {
		out = append(out, newAlert("TidegateRouterWithoutSession", severityPage, "routers", summary, advice).withLabel("router", router))
	}
	paged := map[string]bool{}
	for _, router := range store.RoutersLackingRules(incident.AnyMitigation) {
		page(router, "Attacks cannot be mitigated: no router has a BGP session ("+router+").")
		paged[router] = true
	}
	for _, o := range store.RouterOutages() {
		router, exists := s.Router(o.Router)
		if !exists || o.Lasted < routerDownAfter {
			continue
		}
		summary := "Router " + o.Router + " has no BGP session, so it gets no rules."
		out = append(out, newAlert("TidegateRouterDown", severityWarning, "routers", summary, advice).withLabel("router", o.Router))
		filters := !router.Provider && router.Carries != wanted.Upstream
		if filters && o.Lasted >= routerPageAfter && !paged[o.Router] {
			page(o.Router, "Attacks that enter at "+o.Router+" cannot be mitigated: it has no BGP session.")
		}
	}
	return out
}
