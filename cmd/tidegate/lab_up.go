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
	c := a.newCommand("up TOPOLOGY", "run a topology in network namespaces until Ctrl-C",
		`Starts every node of a containerlab topology in a network namespace on this machine, prints how to
connect to the cluster, and cleans up on exit. If a run is killed, the next run or tidegate lab down
removes its leftovers.

It requires Linux, root, iproute2 and nftables. tidegate lab check --help lists the supported
topology features.`, exactArgs("TOPOLOGY"),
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
			fmt.Fprint(p.W, n.ConnectionInstructions(t.ApplyCommand()))
			n.Wait(ctx)
			return n.Close()
		})
	c.Flags().StringVar(&o.Dir, "dir", "",
		"directory for certificates, data and logs; existing contents are reused (default: a temporary directory)")
	c.Flags().StringSliceVar(&o.Without, "without", nil,
		"lab nodes whose programs are not started, e.g. the node witness if BIRD is not installed")
	return c
}

func (a *app) labDownCommand() *cobra.Command {
	return a.newCommand("down", "clean up after killed labs on this machine",
		`Removes the namespaces, processes and directories of labs whose tidegate process was killed. Running
labs are not affected; stop them with Ctrl-C in their terminal.`, exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if err := topology.Clean(); err != nil {
				return err
			}
			drill.Clean()
			p.Sentence("Labs that have ended are cleaned up.")
			return nil
		})
}

func (a *app) labCheckCommand() *cobra.Command {
	return a.newCommand("check TOPOLOGY", "check a topology without starting anything", `Validates a containerlab topology.
It reports each error with its line, key and fix, and any prerequisite that this machine lacks.

`+topology.SupportedKeysHelp(), exactArgs("TOPOLOGY"), func(_ context.Context, p *output.Printer, args []string) error {
		t, err := readTopology(topology.Load, args[0])
		if err != nil {
			return err
		}
		p.Sentence("%s: %d nodes and %d links; it can run in namespaces and in containerlab.", args[0], len(t.Nodes), len(t.Links))
		if err := topology.CheckRequirements(); err != nil {
			p.Sentence("The lab cannot currently run on this machine: %s.", err)
		}
		return nil
	})
}

func (a *app) labPrepareCommand() *cobra.Command {
	return a.newCommand("prepare TOPOLOGY", "create certificates and directories for containerlab",
		`Creates the files that the lab's nodes bind-mount at startup, in containerlab's lab directory:
certificates from the lab's own CA, and empty data directories. Nodes may be of any kind.
tidegate lab up does this automatically.`, exactArgs("TOPOLOGY"),
		func(_ context.Context, p *output.Printer, args []string) error {
			t, err := readTopology(topology.LoadAnyNodeKind, args[0])
			if err != nil {
				return err
			}
			if err := topology.Prepare(t, t.LabDir()); err != nil {
				return err
			}
			p.Sentence("%s is ready. Next: containerlab deploy -t %s", t.LabDir(), args[0])
			fmt.Fprint(p.W, t.ConnectionInstructions(t.LabDir(), t.ApplyCommand()))
			return nil
		})
}

// readTopology reads a topology file with the function load, and returns any failure as a usage
// error.
func readTopology(load func(string) (*topology.Topology, error), file string) (*topology.Topology, error) {
	t, err := load(file)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	return t, nil
}
