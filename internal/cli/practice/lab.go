package practice

import (
	"context"
	"encoding/json"
	"fmt"
	"net"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/cli/routers"
	"github.com/tidegate/tidegate/internal/lab/drill"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// LabCommand returns the group of commands that run a lab and its nodes. They are part of this
// binary so that a lab container needs no other program.
func LabCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("lab", "run a test lab, or one of its components, on this machine",
		"Runs test labs for drills on your own machine. Do not use these commands in a production network.",
		labUpCommand(a), labDownCommand(a), labCheckCommand(a), labPrepareCommand(a), labEdgeCommand(a),
		labTrafficCommand(a), labDetectCommand(a), labNetCommand(a), labWaitCommand(a))
}

const labEdgeLong = `Runs a lab edge router. It accepts BGP sessions from the nodes, and enforces the announced rules in a
dedicated nftables table on this machine. It removes the table when it exits (SIGTERM or SIGINT).

  listen: 0.0.0.0:179              # the default
  asn: 65010
  router_id: 10.250.0.11
  interfaces: [upstream]           # rules apply to inbound traffic here (default: all interfaces)
  report:                          # optional: report the state of the rules to the cluster
    servers: ["10.250.0.1:7400"]
    tls_dir: edge1                 # tidegate pki issue router/edge1 --out edge1

It requires root or CAP_NET_ADMIN. In production, use "tidegate router enforce".`

func labEdgeCommand(a *cli.App) *cobra.Command {
	var file string
	c := a.NewCommand("edge --config FILE", "run an edge router that enforces rules with nftables", labEdgeLong, cli.ExactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			cfg, err := enforcer.Load(file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			return routers.RunEnforcer(ctx, a, cfg)
		})
	c.PersistentFlags().StringVarP(&file, "config", "c", "", "the router's config file"+cli.MandatorySuffix)
	c.MarkPersistentFlagRequired("config") //nolint:errcheck // fails only for a flag that does not exist
	c.AddCommand(labEdgeStatusCommand(a, &file))
	return c
}

func labEdgeStatusCommand(a *cli.App, file *string) *cobra.Command {
	return a.NewCommand("status --config FILE", "print the status of a running edge router as JSON",
		"Prints the BGP sessions, and each rule's state, counters and time of the last matched packet.", cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			cfg, err := enforcer.Load(*file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			ctx, cancel := context.WithTimeout(ctx, a.Timeout)
			defer cancel()
			s, err := enforcer.ReadStatus(ctx, cfg.Socket)
			if err != nil {
				return err
			}
			out := json.NewEncoder(p.W)
			out.SetIndent("", "  ")
			return out.Encode(&s)
		})
}

func labNetCommand(a *cli.App) *cobra.Command {
	var routes, mirrors []string
	var nat []string
	c := a.NewCommand("net INTERFACE=ADDRESS/LENGTH...", "configure a lab node's addresses and routes",
		`Configures the network of a lab node whose image contains only tidegate, without a shell or iproute2.
It changes the network configuration of the machine that it runs on, so use it only on lab nodes.

  tidegate lab net eth1=192.0.2.1/31 lo=203.0.113.10/24 --route 0.0.0.0/0=192.0.2.0 --nat eth1`, cobra.ArbitraryArgs,
		func(_ context.Context, _ *output.Printer, args []string) error {
			set := netns.Addressing{NAT: nat}
			var err error
			if set.Addresses, err = parseEach(args, netns.ParseAddress); err != nil {
				return err
			}
			if set.Routes, err = parseEach(routes, netns.ParseRoute); err != nil {
				return err
			}
			if set.Mirrors, err = parseEach(mirrors, netns.ParseMirror); err != nil {
				return err
			}
			return set.Set()
		})
	c.Flags().StringSliceVar(&routes, "route", nil,
		"add a route as PREFIX=GATEWAY, or PREFIX=local to respond on every address in the prefix; repeatable")
	c.Flags().StringSliceVar(&nat, "nat", nil, "interface on which to masquerade private source addresses")
	c.Flags().StringSliceVar(&mirrors, "mirror", nil, "mirror inbound packets to another interface before any rule applies, as FROM=TO")
	return c
}

// parseEach applies the function parse to each text, and returns the first failure as a usage
// error.
func parseEach[T any](texts []string, parse func(string) (T, error)) ([]T, error) {
	var out []T
	for _, text := range texts {
		v, err := parse(text)
		if err != nil {
			return nil, &client.UsageError{Text: err.Error()}
		}
		out = append(out, v)
	}
	return out, nil
}

func labWaitCommand(a *cli.App) *cobra.Command {
	var health string
	c := a.NewCommand("wait", "wait until stopped", "Keeps a container running so that other commands can be started in it.", cli.ExactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			if health != "" {
				l, err := new(net.ListenConfig).Listen(ctx, "tcp", health)
				if err != nil {
					return fmt.Errorf("cannot listen for health checks: %w", err)
				}
				context.AfterFunc(ctx, func() { _ = l.Close() })
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					// The completed TCP handshake is the response to the health check.
					_ = conn.Close()
				}
			}
			<-ctx.Done()
			return nil
		})
	c.Flags().StringVar(&health, "health", "", "accept TCP health checks at this address and port")
	return c
}

func labUpCommand(a *cli.App) *cobra.Command {
	var o topology.Options
	c := a.NewCommand("up TOPOLOGY", "run a topology in network namespaces until Ctrl-C",
		`Starts every node of a containerlab topology in a network namespace on this machine, prints how to
connect to the cluster, and cleans up on exit. If a run is killed, the next run or tidegate lab down
removes its leftovers.

It requires Linux, root, iproute2 and nftables. tidegate lab check --help lists the supported
topology features.`, cli.ExactArgs("TOPOLOGY"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			t, err := readTopology(topology.Load, args[0])
			if err != nil {
				return err
			}
			o.Log = a.Stderr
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

func labDownCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("down", "clean up after killed labs on this machine",
		`Removes the namespaces, processes and directories of labs whose tidegate process was killed. Running
labs are not affected; stop them with Ctrl-C in their terminal.`, cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if err := topology.Clean(); err != nil {
				return err
			}
			drill.Clean()
			p.Sentence("Labs that have ended are cleaned up.")
			return nil
		})
}

func labCheckCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("check TOPOLOGY", "check a topology without starting anything", `Validates a containerlab topology.
It reports each error with its line, key and fix, and any prerequisite that this machine lacks.

`+topology.SupportedKeysHelp(), cli.ExactArgs("TOPOLOGY"), func(_ context.Context, p *output.Printer, args []string) error {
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

func labPrepareCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("prepare TOPOLOGY", "create certificates and directories for containerlab",
		`Creates the files that the lab's nodes bind-mount at startup, in containerlab's lab directory:
certificates from the lab's own CA, and empty data directories. Nodes may be of any kind.
tidegate lab up does this automatically.`, cli.ExactArgs("TOPOLOGY"),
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
