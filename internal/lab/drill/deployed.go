package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// FindLab returns the topology of the running containerlab lab whose name is the argument deployed.
// If that name is empty, it returns the result of Topology(file).
func FindLab(ctx context.Context, deployed, file string) (t *topology.Topology, remove func() error, err error) {
	if deployed == "" {
		return Topology(file)
	}
	t, err = topology.LoadDeployed(ctx, deployed, file)
	if err == nil {
		err = checkRequiredNodes(t)
	}
	if wrong, ok := errors.AsType[*strict.Error](err); ok {
		err = &client.UsageError{Text: wrong.Error()}
	}
	return t, func() error { return nil }, err
}

// checkRunnableInDeployedLab returns an error if the scenarios are to be repeated, or if one of
// them needs a feature that a lab deployed by containerlab does not support:
//   - killing a node that has links, because Docker restarts the container without containerlab's
//     links
//   - filling a disk, because the nodes use the host's disk
//   - pausing the detector, because it is not a process of its container
//   - limiting a link or a line, because the daemons at the ends of a limited link are not
//     processes of their containers either
func checkRunnableInDeployedLab(t *topology.Topology, all []*Scenario, repeat int) error {
	if repeat > 1 {
		return &client.UsageError{Text: "cannot repeat scenarios in a deployed lab: its cluster remembers its decisions for an hour; " +
			"redeploy the lab between runs"}
	}
	linked := func(node string) bool {
		return slices.ContainsFunc(t.Links, func(l topology.Link) bool { return l.A.Node == node || l.B.Node == node })
	}
	var unsupported []string
	for _, s := range all {
		if s.Transit != nil || s.Line != nil || slices.ContainsFunc(s.Steps, func(x Step) bool {
			f := x.Fault
			if f == nil {
				return false
			}
			pausesDetector := f.What == Pause && slices.Contains(f.Nodes, DetectorNode)
			killsLinkedNode := f.What == Kill && slices.ContainsFunc(f.Nodes, linked)
			return f.What == FillDisk || pausesDetector || killsLinkedNode
		}) {
			unsupported = append(unsupported, s.Name)
		}
	}
	if len(unsupported) > 0 {
		return &client.UsageError{Text: fmt.Sprintf("cannot run %s in a deployed lab, which does not support filling a disk, "+
			"pausing the detector, killing a node that has links, or limiting a link; omit the scenario", strings.Join(unsupported, ", "))}
	}
	return nil
}

// measurableObjectives returns the objectives that can be measured in this lab. It omits the
// measures Announce and Install if an edge router is a third-party router, which does not report
// when it received or installed a rule.
func (a *Testbed) measurableObjectives(all []Objective) []Objective {
	if len(a.labEdgeRouters()) == len(edgeRouterNames()) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(o Objective) bool { return o.Measure == Announce || o.Measure == Install })
}
