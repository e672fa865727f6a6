package drill

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// TestedRouter describes a third-party edge router that took part in a run.
type TestedRouter struct {
	Router  string `json:"router"`
	Profile string `json:"profile"` // profile name in the lab's inventory
	Image   string `json:"image"`
	System  string `json:"system"` // platform that the router ran on
	// Attacks holds the names of the attacks on customers behind this router.
	Attacks []string `json:"attacks,omitempty"`
}

// testedRouters returns the third-party edge routers of a lab that containerlab has deployed. It
// returns nil for other labs.
func (a *Testbed) testedRouters(attacks []AttackRecord) []TestedRouter {
	var out []TestedRouter
	for _, name := range edgeRouterNames() {
		if !a.deployed || slices.Contains(a.labEdgeRouters(), name) {
			continue
		}
		t := TestedRouter{Router: name, Image: a.net.Node(name).Image(), System: "containerlab"}
		if kernel, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
			t.System += ", Linux " + strings.TrimSpace(string(kernel))
		}
		for _, d := range a.baseInventory {
			if r := d.GetRouter(); r.GetName() == name {
				t.Profile = r.GetProfile()
			}
		}
		for _, x := range attacks {
			if slices.ContainsFunc(x.Targets, func(target string) bool { return a.isBehindRouter(name, target) }) {
				t.Attacks = append(t.Attacks, x.Name)
			}
		}
		out = append(out, t)
	}
	return out
}

// isBehindRouter reports whether the router has a link to the node that has the address target.
func (a *Testbed) isBehindRouter(router, target string) bool {
	p, err := parsePrefix(target)
	if err != nil {
		return false
	}
	node := a.nodeWithAddress(p.Addr())
	return slices.ContainsFunc(a.links, func(l topology.Link) bool {
		forward := l.A.Node == router && l.B.Node == node
		reverse := l.B.Node == router && l.A.Node == node
		return forward || reverse
	})
}

// Evidence returns the test results of each third-party edge router, by router name, in the format
// of the evidence for a router profile.
func (r *Report) Evidence() map[string]profile.Evidence {
	out := map[string]profile.Evidence{}
	for _, run := range r.Runs {
		for _, t := range run.Record.Routers {
			if _, there := out[t.Router]; !there && run.Record.Broken == "" {
				out[t.Router] = r.routerEvidence(run.Record, t)
			}
		}
	}
	return out
}

func (r *Report) routerEvidence(first *Record, t TestedRouter) profile.Evidence {
	e := profile.Evidence{
		Profile: t.Profile, Software: t.Image, System: t.System, Date: first.Began.UTC().Format("2006-01-02"), Where: "tidegate drill run --deployed",
	}
	enforcement := r.enforcementStep(t.Router)
	e.Enforced = enforcement.Result == profile.Passed
	received := profile.Step{Name: "received", Result: profile.Skipped, Seen: "a drill does not read the router's table; use docs/contributing/record-a-router-run"}
	if e.Enforced {
		received = profile.Step{Name: "received", Result: profile.Passed, Seen: "the router enforced the rules"}
	}
	e.Steps = []profile.Step{{Name: "session", Result: profile.Passed, Seen: "the sessions with all nodes were established"}, received, enforcement}
	return e
}

// enforcementStep returns the evidence step that states whether the attacks on customers behind the
// router were stopped. That proves enforcement, because nothing else on their path discards
// packets.
func (r *Report) enforcementStep(router string) profile.Step {
	step := profile.Step{Name: "enforcement", Result: profile.Skipped, Seen: "no attack on a customer behind the router was mitigated with a rule"}
	var seen []string
	for _, run := range r.Runs {
		i := slices.IndexFunc(run.Record.Routers, func(t TestedRouter) bool { return t.Router == router })
		if i < 0 || run.Record.Broken != "" {
			continue
		}
		for _, t := range run.Result.Times {
			mitigated := t.Decided != nil && t.Mitigation != ""
			if !slices.Contains(run.Record.Routers[i].Attacks, t.Attack) || !mitigated || t.Unseen {
				continue
			}
			from := offsetOr(t.Effective, *t.Decided)
			sent, arrived := run.Record.packetsSince(t.Attack, from)
			if step.Result != profile.Failed {
				step.Result = profile.Passed
			}
			if t.Effective == nil {
				step.Result = profile.Failed
			}
			seen = append(seen, fmt.Sprintf("%s, %s: %d of %d packets arrived, counted from %s after the decision", run.Record.Scenario, t.Attack, arrived, sent, from-*t.Decided))
		}
	}
	if len(seen) > 0 {
		step.Seen = strings.Join(seen, "; ")
	}
	return step
}

// packetsSince returns the number of packets of a traffic class that were sent and that arrived
// from the given time on.
func (r *Record) packetsSince(class string, from Offset) (sent, arrived uint64) {
	for _, s := range r.Traffic {
		if s.Class == class {
			at := min(max(int(from/Bucket), 0), len(s.Sent))
			sent, arrived = sent+sum(s.Sent[at:]), arrived+sum(s.Arrived[at:])
		}
	}
	return sent, arrived
}

// writeEvidence writes a file into dir for each third-party router, in the format of the files in
// bgp/profile/evidence.
func writeEvidence(dir string, r *Report) error {
	for router, e := range r.Evidence() {
		text, err := json.MarshalIndent(e, "", "  ")
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, router+".profile.json"), append(text, '\n'), 0o640)
		}
		if err != nil {
			return fmt.Errorf("cannot write the drill's results for router %s: %w", router, err)
		}
	}
	return nil
}
