package drill

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// The controllers send probes from separate subnets, so that the replies return over the customer's
// line instead of the management network. In probeAddress4 and probeAddress6, %d is 0 for the edge
// router and 1 to 3 for the controllers. The addresses cannot leak: shaped lines exist only in a
// lab of the drill's own namespaces, which has no route to the outside.
const (
	probeAddress4 = "192.0.2.10%d"
	probeAddress6 = "2001:db8:fffd::10%d"
	linkBlock4    = "192.0.2.0/26"
	linkBlock6    = "2001:db8:ffff::/48"
	queryPort     = 7490
)

// enableProbes restarts the controllers with probes enabled, the collector as their flow store, and
// the drill as their Alertmanager.
func (p *scenarioRun) enableProbes(ctx context.Context) error {
	for i, name := range slices.Concat([]string{p.scenario.Line.Edge}, controllerNames()) {
		if err := p.addProbeRoutes(ctx, name, i); err != nil {
			return err
		}
	}
	pager, err := p.receivePages()
	if err != nil {
		return err
	}
	return p.restartWithFlowStore(ctx, fmt.Sprintf("probes: {enabled: true}\nalerts: {alertmanager: ['http://%s']}\n", pager))
}

// restartWithFlowStore restarts the controllers with the collector as their flow store, and with
// the given further settings.
func (p *scenarioRun) restartWithFlowStore(ctx context.Context, settings string) error {
	more := fmt.Sprintf("\nflows: {collector: {url: 'https://%s'}}\n%s", p.queryAddress(), settings)
	return p.restartWithEditedConfig(ctx, controllerNames(), "/lab/node.yaml", func(text string) string { return text + more })
}

// probesLine reports whether the controllers probe a customer's line during the scenario.
func (s *Scenario) probesLine() bool { return s.Line != nil && s.Line.Probed }

// samplesTransit reports whether the controllers need flow samples of the transit circuit, to build
// a request or to check the baselines that a merged rule must spare.
func (s *Scenario) samplesTransit() bool {
	requests := slices.ContainsFunc(s.Steps, func(x Step) bool { return x.Request != nil })
	if s.Detector != Flows || s.Transit == nil {
		return false
	}
	u := s.Transit.Upstream
	return requests || u.GetMergeRules() || (len(u.GetFlowspec()) > 0 && u.MergeRules == nil)
}

// queryAddress returns the address at which the collector serves flow queries.
func (p *scenarioRun) queryAddress() netip.AddrPort {
	return netip.AddrPortFrom(p.testbed.net.Node(DetectorNode).Address(), queryPort)
}

// addProbeRoutes gives the named node the probe addresses with the given number, and registers a
// cleanup that removes them. Controllers (number > 0) also get routes to the link addresses through
// the edge router.
func (p *scenarioRun) addProbeRoutes(ctx context.Context, name string, number int) error {
	settings := []string{
		fmt.Sprintf("address VERB "+probeAddress4+"/28 dev eth0", number),
		fmt.Sprintf("address VERB "+probeAddress6+"/64 dev eth0", number),
	}
	if number > 0 {
		settings = append(settings,
			fmt.Sprintf("route VERB %s via "+probeAddress4, linkBlock4, 0),
			fmt.Sprintf("route VERB %s via "+probeAddress6, linkBlock6, 0))
	}
	run := func(ctx context.Context, verb string) error {
		cmd := p.testbed.net.Node(name).Command(ctx, "ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(strings.ReplaceAll(strings.Join(settings, "\n"), "VERB", verb))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot %s the routes for probes on %s: %w: %s", verb, name, err, out)
		}
		return nil
	}
	if err := run(ctx, "replace"); err != nil {
		return err
	}
	slices.Reverse(settings)
	p.cleanups = append(p.cleanups, func(ctx context.Context) error { return run(ctx, "delete") })
	return nil
}

// restartWithEditedConfig restarts the named nodes with an edited copy of their configuration file,
// and waits until the cluster is healthy. It registers a cleanup that restarts them with the
// original file.
func (p *scenarioRun) restartWithEditedConfig(ctx context.Context, names []string, file string, edit func(string) string) error {
	edited := strings.TrimSuffix(file, ".yaml") + "-drill.yaml"
	p.cleanups = append(p.cleanups, func(context.Context) error { return p.testbed.restartTogether(names) })
	err := forEachNode(names, func(name string) error {
		node := p.testbed.net.Node(name)
		err := node.Do(func() error {
			text, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			return os.WriteFile(edited, []byte(edit(string(text))), 0o600)
		})
		if err != nil {
			return fmt.Errorf("cannot configure %s: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := p.testbed.restartTogether(names, "--config", edited); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, errors.New("the lab did not become healthy with the scenario's settings"))
	defer cancel()
	return p.testbed.retry(ctx, p.testbed.checkHealthy)
}

// restartTogether kills all the named nodes, and then starts them with the additional arguments. A
// controller that heard the old leader only for a moment could otherwise continue the cluster's
// clock from an old log entry, which would date all later decisions several seconds too early.
func (a *Testbed) restartTogether(names []string, extra ...string) error {
	killed := forEachNode(names, func(name string) error { return a.net.Node(name).Kill() })
	return errors.Join(killed, forEachNode(names, func(name string) error { return a.net.Node(name).RestartWith(extra...) }))
}
