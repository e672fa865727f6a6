package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// newWriteCommand returns a command that changes the cluster's state. It adds the --reason and
// --request-id flags, and passes their values to f.
func (a *app) writes(use, short, long string, args cobra.PositionalArgs,
	f func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, why string) error,
) *cobra.Command {
	var w writeFlags
	cmd := a.command(use, short, long, args, func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
		why, err := w.why()
		if err != nil {
			return err
		}
		return f(ctx, c, p, args, w.id(a), why)
	})
	w.add(cmd)
	return cmd
}

func (a *app) clusterJoin() *cobra.Command {
	return a.writes("join NAME ADDRESS --reason TEXT", "make a running node a member",
		`ADDRESS is host:port of the node's gRPC API, as the other nodes reach it. The node must already run, with join: true in the
cluster section of its config file. It receives the state, and at once announces what the others announce. It votes when it has
been caught up for ten seconds.

  tidegate cluster join n4 192.0.2.4:7400 --reason "a fourth site"`, exactly("NAME", "ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, why string) error {
			r, err := c.Cluster.Join(ctx, &pb.JoinRequest{RequestId: id, Reason: why, Name: args[0], ApiAddress: args[1]})
			if err != nil {
				return err
			}
			return p.Done(r)
		})
}

func (a *app) clusterRemove() *cobra.Command {
	return a.writes("remove NAME --reason TEXT", "remove a node from the cluster",
		`The node withdraws its routes as soon as it learns of the removal, and the cluster no longer accepts its certificate. A leader hands over
first. The removal is refused when so few of the other nodes answer that they would have no majority.`, exactly("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, why string) error {
			r, err := c.Cluster.Remove(ctx, &pb.RemoveRequest{RequestId: id, Reason: why, Name: args[0]})
			if err != nil {
				return err
			}
			return p.Done(r)
		})
}

func (a *app) clusterTransfer() *cobra.Command {
	var to string
	c := a.writes("transfer --reason TEXT", "hand over leadership to another node", "", exactly(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string, id, why string) error {
			r, err := c.Cluster.TransferLeader(ctx, &pb.TransferLeaderRequest{RequestId: id, Reason: why, To: to})
			if err != nil {
				return err
			}
			return p.Done(r)
		})
	c.Flags().StringVar(&to, "to", "", "the new leader (default: any node that has caught up)")
	return c
}

func (a *app) clusterFinalize() *cobra.Command {
	return a.writes("finalize --reason TEXT", "finish an upgrade, once all nodes run the new version",
		`Until then the cluster writes nothing that the older version cannot read, and refuses what is new (level_not_finalized). Every
node is asked first, and must run a version that knows the new level. Afterwards there is no way back to the older version.`, exactly(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string, id, why string) error {
			r, err := c.Cluster.FinalizeLevel(ctx, &pb.FinalizeLevelRequest{RequestId: id, Reason: why})
			if err != nil {
				return err
			}
			return p.Finalized(r)
		})
}
