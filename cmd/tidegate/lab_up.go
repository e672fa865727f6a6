package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/drill"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

func (a *app) labUpCommand() *cobra.Command {
	var o topology.Options
	c := a.newCommand("up TOPOLOGY", "run a topology in network namespaces until Ctrl-C", `Starts every node of a containerlab topology in a network namespace of this machine, says how to talk to the cluster, and
removes all of it at the end. What a killed run has left behind is removed by the next one, or by tidegate lab down.

It needs Linux, root, iproute2 and nftables. The file may use what tidegate lab check accepts.`, exactArgs("TOPOLOGY"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			t, err := readTopology(topology.Load, args[0])
			if err != nil {
				return err
			}
			o.Log = a.stderr
			o.Publish = true
			n, err := topology.Up(ctx, t, o)
			if err != nil {
				return err
			}
			fmt.Fprint(p.W, n.Welcome(t.Apply()))
			n.Wait(ctx)
			return n.Close()
		})
	c.Flags().StringVar(&o.Dir, "dir", "", "keep certificates, data and logs there, and go on with what is there (default: a temporary directory)")
	c.Flags().StringSliceVar(&o.Without, "without", nil, "nodes whose programs are not started, such as witness where there is no BIRD")
	return c
}

func (a *app) labDownCommand() *cobra.Command {
	return a.newCommand("down", "remove what killed labs left behind on this machine",
		`Removes namespaces, processes and directories of labs whose tidegate was killed. A lab that is at work is not touched: it
ends with Ctrl-C where it was started.`, exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if err := topology.Clean(); err != nil {
				return err
			}
			drill.Clean()
			p.Sentence("Nothing is left of labs that have ended.")
			return nil
		})
}

func (a *app) labCheckCommand() *cobra.Command {
	return a.newCommand("check TOPOLOGY", "check a topology without starting anything", `Reads a containerlab topology and says what is wrong with it, with line, key and fix, and what this machine lacks to run it.

`+topology.Subset(), exactArgs("TOPOLOGY"), func(_ context.Context, p *output.Printer, args []string) error {
		t, err := readTopology(topology.Load, args[0])
		if err != nil {
			return err
		}
		p.Sentence("%s: %d nodes and %d links; it can run in namespaces and in containerlab.", args[0], len(t.Nodes), len(t.Links))
		if err := topology.Possible(); err != nil {
			p.Sentence("Not on this machine as it is: %s.", err)
		}
		return nil
	})
}

func (a *app) labPrepareCommand() *cobra.Command {
	return a.newCommand("prepare TOPOLOGY", "make certificates and directories for containerlab",
		`Makes, in the directory that containerlab uses for the lab, what its nodes find bound when they start: certificates of an
authority of the lab's own and empty data directories. Nodes may be of any kind. tidegate lab up does this by itself.`, exactArgs("TOPOLOGY"),
		func(_ context.Context, p *output.Printer, args []string) error {
			t, err := readTopology(topology.LoadAny, args[0])
			if err != nil {
				return err
			}
			if err := topology.Prepare(t, t.LabDir()); err != nil {
				return err
			}
			p.Sentence("%s is ready. Next: containerlab deploy -t %s", t.LabDir(), args[0])
			fmt.Fprint(p.W, t.Welcome(t.LabDir(), t.Apply()))
			return nil
		})
}

// readTopology loads a topology file with load, and returns any failure as a usage error.
func readTopology(load func(string) (*topology.Topology, error), file string) (*topology.Topology, error) {
	t, err := load(file)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	return t, nil
}
