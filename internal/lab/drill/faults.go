package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lab/topology"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// injectedFault describes a fault that the drill has injected, and how to repair it.
type injectedFault struct {
	injectText, repairText string // texts of the FaultInjected and FaultRepaired events
	// repair undoes the fault. It is safe to call even after the lab has changed further.
	repair func(context.Context) error
}

// injectFault injects the fault f into the lab. If the result has a repair function, the caller
// must call it even if there is an error.
func (p *scenarioRun) injectFault(ctx context.Context, f *FaultStep) (b injectedFault, err error) {
	nodes, err := p.resolveNodeNames(ctx, f.Nodes)
	if err != nil {
		return b, err
	}
	a := p.testbed
	who := strings.Join(nodes, " and ")
	if i := slices.Index(f.Nodes, Leader); i >= 0 {
		who = strings.Replace(who, nodes[i], nodes[i]+" (the leader)", 1)
	}
	onEachNode := func(do func(*topology.Node) error) func(context.Context) error {
		return func(context.Context) error {
			return forEachNode(nodes, func(n string) error { return do(a.net.Node(n)) })
		}
	}
	switch f.What {
	case Kill:
		b = injectedFault{"kills " + who, "starts " + who + " again", onEachNode((*topology.Node).Start)}
		err = onEachNode((*topology.Node).Kill)(ctx)
	case Pause:
		b = injectedFault{"pauses " + who, "resumes " + who, onEachNode((*topology.Node).Resume)}
		err = onEachNode((*topology.Node).Pause)(ctx)
	case Cut:
		b = injectedFault{"unplugs the link between " + who, "plugs in the link between " + who, func(context.Context) error { return a.net.ReconnectLinks(nodes[0], nodes[1]) }}
		err = a.net.DisconnectLinks(nodes[0], nodes[1])
	case Partition:
		b = injectedFault{
			"blocks traffic between " + who, "unblocks traffic between " + who,
			func(context.Context) error { return a.net.Heal(nodes[0], nodes[1]) },
		}
		err = a.net.Partition(nodes[0], nodes[1])
	case FillDisk:
		b = injectedFault{"fills the disk of " + who, "frees space on the disk of " + who, onEachNode(freeDataDisk)}
		err = onEachNode(fillDataDisk)(ctx)
	default:
		err = fmt.Errorf("fault type %s is not supported by this version", f.What)
	}
	return b, err
}

// forEachNode calls the given function for every node, even after a failure, and joins the errors.
func forEachNode(nodes []string, do func(string) error) error {
	var errs []error
	for _, n := range nodes {
		errs = append(errs, do(n))
	}
	return errors.Join(errs...)
}

// resolveNodeNames replaces the placeholders Leader, Follower and AllControllers in names with node
// names.
func (p *scenarioRun) resolveNodeNames(ctx context.Context, names []string) ([]string, error) {
	var out []string
	for _, n := range names {
		switch n {
		case AllControllers:
			out = append(out, controllerNames()...)
		case Leader, Follower:
			leader, err := p.findLeader(ctx)
			if err != nil {
				return nil, err
			}
			if n == Leader {
				out = append(out, leader)
				continue
			}
			out = append(out, slices.DeleteFunc(controllerNames(), func(id string) bool { return id == leader || slices.Contains(out, id) })[0])
		default:
			out = append(out, n)
		}
	}
	return out, nil
}

func (p *scenarioRun) findLeader(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	s, err := p.testbed.admin.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return "", fmt.Errorf("cannot find the leader: %w", err)
	}
	if s.GetLeader() == "" {
		return "", errors.New("cannot find the leader: the cluster currently has none")
	}
	return s.GetLeader(), nil
}
