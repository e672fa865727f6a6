package drill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// edgeRouterNames returns the names of the lab's edge routers, which enforce the rules.
func edgeRouterNames() []string { return []string{"edge1", "edge2"} }

// edgeSocket is the path, inside the node, of the socket on which a lab edge router serves its
// status.
const edgeSocket = "/lab/data/edge.sock"

// routerStatus reads the status of the named edge router from its socket.
func (a *Testbed) routerStatus(ctx context.Context, name string) (enforcer.Status, error) {
	var out enforcer.Status
	node := a.net.Node(name)
	err := node.Do(func() (err error) {
		out, err = enforcer.ReadStatus(ctx, node.Path(edgeSocket))
		return err
	})
	if err != nil {
		return out, fmt.Errorf("cannot query router %s: %w", name, err)
	}
	return out, nil
}

// labEdgeRouters returns the edge routers that run `tidegate lab edge` and can therefore report
// their installed rules.
func (a *Testbed) labEdgeRouters() []string {
	return slices.DeleteFunc(edgeRouterNames(), func(name string) bool { return !runsLabEdge(a.net.Node(name).Spec()) })
}

func runsLabEdge(s topology.Spec) bool { return slices.Contains(s.Cmd, "edge") }

// checkNoRules returns an error if an edge router still has rules. For third-party routers, which
// cannot be queried, it checks the cluster's list of rules instead.
func (a *Testbed) checkNoRules(ctx context.Context) error {
	labEdges := a.labEdgeRouters()
	if len(labEdges) < len(edgeRouterNames()) {
		r, err := a.admin.Rules.ListRules(ctx, &pb.ListRulesRequest{})
		if err != nil {
			return err
		}
		if n := len(r.GetRules()); n > 0 {
			return fmt.Errorf("%d rules are not withdrawn yet, including %s", n, r.GetRules()[0].GetRule())
		}
	}
	for _, name := range labEdges {
		s, err := a.routerStatus(ctx, name)
		if err != nil {
			return err
		}
		if len(s.Rules) > 0 {
			return fmt.Errorf("router %s still has %d rules, including %s", name, len(s.Rules), s.Rules[0].Rule)
		}
	}
	return nil
}

// expectedRules holds the rule keys of a mitigation, and the routers that are known to have
// installed all of them.
type expectedRules struct {
	keys        []flowspec.Key
	installedOn []string
}

// expectRules stores the rules of a mitigation for watchRouters. If the rules have changed, their
// installation is recorded again for each router.
func (p *scenarioRun) expectRules(mitigation string, rules []string) {
	var keys []flowspec.Key
	for _, text := range rules {
		if r, err := flowspec.ParseRule(text); err == nil {
			keys = append(keys, r.Match.Key())
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.rules[mitigation]; len(keys) > 0 && (w == nil || !slices.Equal(w.keys, keys)) {
		p.rules[mitigation] = &expectedRules{keys: keys}
	}
}

// watchRouters polls the edge routers until ctx is done, and once more afterwards. It records when
// they receive and install rules, using the routers' own timestamps.
func (p *scenarioRun) watchRouters(ctx context.Context) {
	t := time.NewTicker(2 * pollInterval)
	defer t.Stop()
	for last := false; ; {
		for _, name := range p.testbed.labEdgeRouters() {
			ask, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			// An error is ignored, because the router has been killed or will be polled again.
			if s, err := p.testbed.routerStatus(ask, name); err == nil {
				p.recordInstalledRules(name, s.Rules)
			}
			cancel()
		}
		if last {
			return
		}
		select {
		case <-ctx.Done():
			last = true
		case <-t.C:
		}
	}
}

// recordInstalledRules records a RulesReceived and an Installed event for each mitigation whose
// rules the router has newly installed in full.
func (p *scenarioRun) recordInstalledRules(router string, rules []enforcer.Rule) {
	type moments struct{ heard, installed time.Time }
	has := map[flowspec.Key]moments{}
	for _, r := range rules {
		parsed, err := flowspec.ParseRule(r.Rule)
		if err == nil && !r.Installed.IsZero() {
			has[parsed.Match.Key()] = moments{r.Heard, r.Installed}
		}
		if destination, ok := parsed.Match.Destination(); ok {
			p.recordCovered(destination)
		}
	}
	var events []Event
	p.mu.Lock()
	// A rule's Heard time is that of the announcement which the router currently prefers. Another
	// controller may have sent that announcement after the rule was installed, so the time of
	// receipt is capped at the time of installation below.
	for id, w := range p.rules {
		if slices.Contains(w.installedOn, router) || slices.ContainsFunc(w.keys, func(k flowspec.Key) bool { _, ok := has[k]; return !ok }) {
			continue
		}
		w.installedOn = append(w.installedOn, router)
		first, last := has[w.keys[0]].heard, has[w.keys[0]].installed
		for _, k := range w.keys {
			if has[k].heard.After(first) {
				// Use the latest time, because a rule may have been present earlier for another
				// mitigation.
				first = has[k].heard
			}
			if has[k].installed.After(last) {
				last = has[k].installed
			}
		}
		if first.After(last) {
			first = last
		}
		events = append(events,
			Event{At: Offset(first.Sub(p.began)), Kind: RulesReceived, Who: router, Mitigation: id, Text: fmt.Sprintf("receives the rules of %s", id)},
			Event{At: Offset(last.Sub(p.began)), Kind: Installed, Who: router, Mitigation: id, Text: fmt.Sprintf("installs the rules of %s", id)})
	}
	p.mu.Unlock()
	for _, e := range events {
		p.recordEvent(e)
	}
}
