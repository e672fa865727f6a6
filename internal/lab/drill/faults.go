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
type broken struct {
	did, undone string // texts of the two events
	// repair undoes the fault. It is safe to call even after the lab has changed further.
	mend func(context.Context) error
}

// injectFault injects the fault f into the lab. If the result has a repair function, the caller
// must call it even if there is an error.
func (p *play) inject(ctx context.Context, f *FaultStep) (b broken, err error) {
	nodes, err := p.resolve(ctx, f.Nodes)
	if err != nil {
		return b, err
	}
	a := p.arena
	who := strings.Join(nodes, " and ")
	if i := slices.Index(f.Nodes, Leader); i >= 0 {
		who = strings.Replace(who, nodes[i], nodes[i]+" (the leader)", 1)
	}
	all := func(do func(*topology.Node) error) func(context.Context) error {
		return func(context.Context) error { return each(nodes, func(n string) error { return do(a.net.Node(n)) }) }
	}
	switch f.What {
	case Kill:
		b = broken{"kills " + who, "starts " + who + " again", all((*topology.Node).Start)}
		err = all((*topology.Node).Kill)(ctx)
	case Pause:
		b = broken{"stops " + who + " where it is", "lets " + who + " go on", all((*topology.Node).Resume)}
		err = all((*topology.Node).Pause)(ctx)
	case Cut:
		b = broken{"unplugs the link between " + who, "plugs in the link between " + who, func(context.Context) error { return a.net.Join(nodes[0], nodes[1]) }}
		err = a.net.Cut(nodes[0], nodes[1])
	case Part:
		b = broken{"keeps " + who + " from reaching each other", "lets " + who + " reach each other again", func(context.Context) error { return a.net.Heal(nodes[0], nodes[1]) }}
		err = a.net.Partition(nodes[0], nodes[1])
	case FillDisk:
		b = broken{"fills the disk of " + who, "makes room on the disk of " + who, all(empty)}
		err = all(fill)(ctx)
	default:
		err = fmt.Errorf("cannot %s: this version does not know how", f.What)
	}
	return b, err
}

// forEachNode calls do for every node, even after a failure, and joins the errors.
func each(nodes []string, do func(string) error) error {
	var errs []error
	for _, n := range nodes {
		errs = append(errs, do(n))
	}
	return errors.Join(errs...)
}

// resolveNodeNames replaces the placeholders Leader, Follower and AllControllers in names with node
// names.
func (p *play) resolve(ctx context.Context, names []string) ([]string, error) {
	var out []string
	for _, n := range names {
		switch n {
		case Everybody:
			out = append(out, controllers()...)
		case Leader, Follower:
			leader, err := p.leader(ctx)
			if err != nil {
				return nil, err
			}
			if n == Leader {
				out = append(out, leader)
				continue
			}
			out = append(out, slices.DeleteFunc(controllers(), func(id string) bool { return id == leader || slices.Contains(out, id) })[0])
		default:
			out = append(out, n)
		}
	}
	return out, nil
}

func (p *play) leader(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callWithin)
	defer cancel()
	s, err := p.arena.admin.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return "", fmt.Errorf("cannot find the leader: %w", err)
	}
	if s.GetLeader() == "" {
		return "", errors.New("cannot find the leader: there is none just now")
	}
	return s.GetLeader(), nil
}
