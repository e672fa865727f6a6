package drill

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/tidegate/tidegate/internal/lab/detector"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

const (
	sflowPort    = 6343
	samplingRate = 4
	// detectConfig scales the detector to the lab's low rates and short scenarios.
	detectConfig = "learn: 15s\nmin_rate: 5Mbps\nmin_packets: 1kpps\n"
)

// startFlowDetector starts the built-in detector, `tidegate flows --detect`, without a learned
// baseline.
func (p *scenarioRun) startFlowDetector(ctx context.Context, node *topology.Node) (*process, error) {
	dir, err := os.MkdirTemp(node.Dir(), "flows-")
	if err != nil {
		return nil, fmt.Errorf("cannot create the detector's directory: %w", err)
	}
	config := filepath.Join(dir, "detect.yaml")
	if err := os.WriteFile(config, []byte(detectConfig), 0o600); err != nil {
		return nil, fmt.Errorf("cannot configure the detector: %w", err)
	}
	var from []string
	exporters, _ := p.flowExporters()
	for _, name := range exporters {
		from = append(from, p.testbed.net.Node(name).Address().String())
	}
	argv := []string{
		node.Path(binaryPath), "flows", "--detect", "--detect-config", config,
		"--listen", netip.AddrPortFrom(node.Address(), sflowPort).String(), "--from", strings.Join(from, ","), "--data", filepath.Join(dir, "data"),
		"--server", strings.Join(p.testbed.servers, ","), "--tls-dir", node.Path("/lab/tls"),
	}
	if p.scenario.probesLine() || p.scenario.samplesTransit() {
		certificate := filepath.Join(dir, "member")
		if err := node.IssueMemberCertificate(certificate); err != nil {
			return nil, fmt.Errorf("cannot issue the collector's certificate: %w", err)
		}
		argv = append(argv, "--answer", p.queryAddress().String(), "--answer-tls", certificate)
	}
	return p.testbed.startProcess(ctx, node, nil, func([]byte) error { return nil }, argv...)
}

// flowExporters returns the nodes and interfaces at which packets are sampled. A deployed lab may
// have routers of any vendor, so it samples at the detector's mirror ports instead of the edge
// routers.
func (p *scenarioRun) flowExporters() (nodes, interfaces []string) {
	if p.testbed.deployed {
		return []string{DetectorNode}, []string{"eth1", "eth2"}
	}
	return edgeRouterNames(), []string{"eth1"}
}

// exportFlows sends sFlow to the built-in detector, if the scenario uses it, until ctx ends.
func (p *scenarioRun) exportFlows(ctx context.Context) {
	if p.scenario.Detector != Flows {
		return
	}
	var agents sync.WaitGroup
	collector := netip.AddrPortFrom(p.testbed.net.Node(DetectorNode).Address(), sflowPort)
	nodes, interfaces := p.flowExporters()
	for _, name := range nodes {
		node := p.testbed.net.Node(name)
		agent := detector.SFlow{Agent: node.Address(), Collector: collector, Interfaces: interfaces, Rate: samplingRate}
		agents.Go(func() { p.recordError(node.Run(func() error { return agent.Run(ctx) })) })
	}
	agents.Wait()
}
