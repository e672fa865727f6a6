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

// FindLab is Topology, or finds a lab that containerlab has deployed, if one is named.
func FindLab(ctx context.Context, deployed, file string) (t *topology.Topology, remove func() error, err error) {
	if deployed == "" {
		return Topology(file)
	}
	t, err = topology.Deployed(ctx, deployed, file)
	if err == nil {
		err = fits(t)
	}
	if wrong, ok := errors.AsType[*strict.Error](err); ok {
		err = &client.UsageError{Text: wrong.Error()}
	}
	return t, func() error { return nil }, err
}

// playable is an error if a scenario has a fault that a deployed lab would not survive: Docker starts a killed container without the
// links that containerlab made, the disks of the nodes are the machine's, and the detector is no process of its container. Nor are the
// daemons at both ends of a limited link.
func playable(t *topology.Topology, all []*Scenario, repeat int) error {
	if repeat > 1 {
		return &client.UsageError{Text: "a deployed lab cannot be played in more than once: its cluster remembers for an hour what it did; deploy it again in between"}
	}
	linked := func(node string) bool {
		return slices.ContainsFunc(t.Links, func(l topology.Link) bool { return l.A.Node == node || l.B.Node == node })
	}
	var not []string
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
			not = append(not, s.Name)
		}
	}
	if len(not) > 0 {
		return &client.UsageError{Text: fmt.Sprintf("cannot play %s in a deployed lab: it fills a disk, pauses the detector, kills a node that has links, or limits a link; leave it out", strings.Join(not, ", "))}
	}
	return nil
}

// measurable leaves out what nobody can tell: when an edge router of another make received a rule, and had it at work.
func (a *Testbed) measurable(all []Objective) []Objective {
	if len(a.telling()) == len(edges()) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(o Objective) bool { return o.Measure == Announce || o.Measure == Install })
}
