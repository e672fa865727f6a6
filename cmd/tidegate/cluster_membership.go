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
func (a *app) newWriteCommand(use, short, long string, args cobra.PositionalArgs,
	f func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, reason string) error,
) *cobra.Command {
	var w writeFlags
	cmd := a.newClientCommand(use, short, long, args, func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
		reason, err := w.requireReason()
		if err != nil {
			return err
		}
		return f(ctx, c, p, args, w.ensureRequestID(a), reason)
	})
	w.addFlags(cmd)
	return cmd
}

func (a *app) clusterJoinCommand() *cobra.Command {
	return a.newWriteCommand("join NAME ADDRESS --reason TEXT", "add a running node to the cluster",
		`ADDRESS is the host:port at which the other nodes reach the new node's gRPC API. The node must
already be running, with join: true in the cluster section of its config file. It receives the state
and immediately announces the same rules as the other nodes. It becomes a voter once it has been in
sync for ten seconds.

  tidegate cluster join n4 192.0.2.4:7400 --reason "a fourth site"`, exactArgs("NAME", "ADDRESS"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, reason string) error {
			r, err := c.Cluster.Join(ctx, &pb.JoinRequest{RequestId: id, Reason: reason, Name: args[0], ApiAddress: args[1]})
			if err != nil {
				return err
			}
			return p.WriteResult(r)
		})
}

func (a *app) clusterRemoveCommand() *cobra.Command {
	return a.newWriteCommand("remove NAME --reason TEXT", "remove a node from the cluster",
		`The node withdraws its routes as soon as it learns of the removal, and the cluster no longer accepts
its certificate. If it is the leader, it transfers leadership first. The removal is refused if too
few of the remaining nodes are reachable to form a quorum.`, exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string, id, reason string) error {
			r, err := c.Cluster.Remove(ctx, &pb.RemoveRequest{RequestId: id, Reason: reason, Name: args[0]})
			if err != nil {
				return err
			}
			return p.WriteResult(r)
		})
}

func (a *app) clusterTransferCommand() *cobra.Command {
	var to string
	c := a.newWriteCommand("transfer --reason TEXT", "hand over leadership to another node", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string, id, reason string) error {
			r, err := c.Cluster.TransferLeader(ctx, &pb.TransferLeaderRequest{RequestId: id, Reason: reason, To: to})
			if err != nil {
				return err
			}
			return p.WriteResult(r)
		})
	c.Flags().StringVar(&to, "to", "", "the new leader (default: any node that has caught up)")
	return c
}

func (a *app) clusterFinalizeCommand() *cobra.Command {
	return a.newWriteCommand("finalize --reason TEXT", "finish an upgrade, once all nodes run the new version",
		`Until an upgrade is finalized, the cluster writes only data that the older version can read, and
refuses new features (level_not_finalized). This command first checks that every node runs a version
that supports the new cluster level. After finalizing, you cannot downgrade to the older version.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string, id, reason string) error {
			r, err := c.Cluster.FinalizeLevel(ctx, &pb.FinalizeLevelRequest{RequestId: id, Reason: reason})
			if err != nil {
				return err
			}
			return p.UpgradeFinalized(r)
		})
}
