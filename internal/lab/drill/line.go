package drill

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// A saturated line also drops packets to link addresses. Scenarios with a shaped line therefore
// only require that linkCheckPercent of those packets arrive during the last linkCheckSpan.
const (
	linkCheckSpan    = 10 * time.Second
	linkCheckPercent = 80
)

// Line is a customer's access line, shaped toward the customer.
type Line struct {
	Edge, Customer string // node names
	Rate           flowspec.BytesPerSecond
	// Probed is true if the controllers probe the line, check for harm to the customer and send
	// pages.
	Probed bool
	// Unfiltered is true if the line's edge router accepts rules but applies them to the wrong
	// interface.
	Unfiltered bool
}

func (r *scenarioReader) readLine(s *strict.Section) {
	// The standard traffic must fit into the slowest line, and the lab must be able to saturate the
	// fastest.
	const slowest, fastest = 1e6 / 8, 100e6 / 8
	line := &Line{Customer: s.Text("customer"), Probed: readBool(s, "probes", false), Unfiltered: !readBool(s, "filtered", true)}
	if line.Probed && r.out.Detector != Flows {
		s.AddProblem("probes", "only the built-in detector uses probes; write detector: flows")
	}
	for _, edge := range edgeRouterNames() {
		if slices.Contains(customerNodeNames(), line.Customer) && r.lab.Linked(edge, line.Customer) {
			line.Edge = edge
		}
	}
	if line.Edge == "" {
		s.AddProblem("customer", "%q has no line to an edge router; write one of %s", line.Customer, strings.Join(customerNodeNames(), ", "))
	}
	var err error
	line.Rate, err = flowspec.ParseRate(s.Text("rate"))
	if err != nil || line.Rate < slowest || line.Rate > fastest {
		s.AddProblem("rate", "write the bandwidth of the line, from 1Mbps to 100Mbps")
	}
	r.out.Line = line
}

// shapeLine configures and rate-limits the scenario's line, if it has one. It registers cleanups
// that undo the changes.
func (p *scenarioRun) shapeLine(ctx context.Context) error {
	line := p.scenario.Line
	if line == nil {
		return nil
	}
	if line.Unfiltered {
		misplace := func(text string) string {
			return regexp.MustCompile(`(?m)^interfaces:.*`).ReplaceAllString(text, "interfaces: [eth0]")
		}
		if err := p.restartWithEditedConfig(ctx, []string{line.Edge}, "/lab/edge.yaml", misplace); err != nil {
			return err
		}
	}
	if line.Probed {
		if err := p.enableProbes(ctx); err != nil {
			return err
		}
	}
	network := p.testbed.net
	if err := network.Shape(ctx, line.Edge, line.Customer, uint64(line.Rate*8)); err != nil {
		return err
	}
	p.record.Line = float64(line.Rate * 8)
	p.cleanups = append(p.cleanups, func(ctx context.Context) error {
		return errors.Join(network.Shape(ctx, line.Edge, line.Customer, 0), network.SetOffload(ctx, true))
	})
	return network.SetOffload(ctx, false)
}
