package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ClusterCommand returns the command "tidegate cluster".
func ClusterCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("cluster", "show, freeze, back up and restore the cluster, and change its members", "",
		clusterStatusCommand(a), clusterFreezeCommand(a), clusterUnfreezeCommand(a),
		clusterJoinCommand(a), clusterRemoveCommand(a), clusterTransferCommand(a),
		clusterFinalizeCommand(a), clusterBackupCommand(a), clusterRestoreCommand(a),
		clusterRecoverCommand(a), clusterTestAlertCommand(a), clusterProfileCommand(a))
}

func clusterStatusCommand(a *cli.App) *cobra.Command {
	return a.NewClientCommand("status", "show the leader, and each node's reachability and replication progress",
		"The exit code is 5 if no server knows a leader.", cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			if err := p.Cluster(r); err != nil {
				return err
			}
			if peers, err := c.Rules.ListPeers(ctx, &pb.ListPeersRequest{}); err == nil {
				// A caller without permission to list peers still sees the rest of the status.
				p.WarnIncompleteSessions(peers.GetPeers())
				p.WarnFailingCounters(peers.GetCounterSources())
			}
			if r.GetLeader() == "" {
				return cli.MarkErrorAsPrinted(status.Error(codes.Unavailable, "there is no leader"))
			}
			return nil
		})
}

func clusterFreezeCommand(a *cli.App) *cobra.Command {
	var limit time.Duration
	cmd := cli.NewWriteCommand(a, "freeze --reason TEXT", "stop policies from starting mitigations",
		"While the cluster is frozen, policies do not start, escalate or resume mitigations: signals are only\n"+
			"observed. Active mitigations are renewed, narrowed and ended as usual, and operators can still start\n"+
			"and withdraw mitigations. To withdraw all mitigations in the same step, use\n"+
			"tidegate mitigation withdraw-all --freeze.", cli.ExactArgs(),
		(*output.Printer).ClusterFrozen,
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.FreezeResponse, error) {
			return c.Cluster.Freeze(ctx, &pb.FreezeRequest{RequestId: w.ID(), Reason: w.Reason, Duration: cli.OptionalDuration(limit)})
		})
	cli.DurationVar(cmd.Flags(), &limit, "for", 0, "duration of the freeze, e.g. 2h (default: until tidegate cluster unfreeze)")
	return cmd
}

func clusterUnfreezeCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "unfreeze --reason TEXT", "let policies start mitigations again", "", cli.ExactArgs(),
		(*output.Printer).ClusterUnfrozen,
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.UnfreezeResponse, error) {
			return c.Cluster.Unfreeze(ctx, &pb.UnfreezeRequest{RequestId: w.ID(), Reason: w.Reason})
		})
}

func clusterJoinCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "join NAME ADDRESS --reason TEXT", "add a running node to the cluster",
		`ADDRESS is the host:port at which the other nodes reach the new node's gRPC API. The node must
already be running without data, from a config file that lists the other members too. It receives the
state and immediately announces the same rules as the other nodes. It becomes a voter once it has been
in sync for ten seconds. For a node that is already a member, the command changes nothing.

  tidegate cluster join n4 192.0.2.4:7400 --reason "a fourth site"`, cli.ExactArgs("NAME", "ADDRESS"),
		cli.PrintResult,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.JoinResponse, error) {
			return c.Cluster.Join(ctx, &pb.JoinRequest{RequestId: w.ID(), Reason: w.Reason, Name: args[0], ApiAddress: args[1]})
		})
}

func clusterRemoveCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "remove NAME --reason TEXT", "remove a node from the cluster",
		`The node withdraws its routes as soon as it learns of the removal, and the cluster no longer accepts
its certificate. If it is the leader, it transfers leadership first. The removal is refused if too
few of the remaining nodes are reachable to form a quorum.`, cli.ExactArgs("NAME"),
		cli.PrintResult,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RemoveResponse, error) {
			return c.Cluster.Remove(ctx, &pb.RemoveRequest{RequestId: w.ID(), Reason: w.Reason, Name: args[0]})
		})
}

func clusterTransferCommand(a *cli.App) *cobra.Command {
	var to string
	c := cli.NewWriteCommand(a, "transfer --reason TEXT", "hand over leadership to another node", "", cli.ExactArgs(),
		cli.PrintResult,
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.TransferLeaderResponse, error) {
			return c.Cluster.TransferLeader(ctx, &pb.TransferLeaderRequest{RequestId: w.ID(), Reason: w.Reason, To: to})
		})
	c.Flags().StringVar(&to, "to", "", "the new leader (default: any node that has caught up)")
	return c
}

func clusterFinalizeCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "finalize --reason TEXT", "finish an upgrade, once all nodes run the new version",
		`Until an upgrade is finalized, the cluster writes only data that the older version can read, and
refuses new features (level_not_finalized). This command first checks that every node runs a version
that supports the new cluster level. After finalizing, you cannot downgrade to the older version.`, cli.ExactArgs(),
		(*output.Printer).UpgradeFinalized,
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.FinalizeLevelResponse, error) {
			return c.Cluster.FinalizeLevel(ctx, &pb.FinalizeLevelRequest{RequestId: w.ID(), Reason: w.Reason})
		})
}

const testAlertLong = `The leader sends the alert TidegateTest to every Alertmanager, webhook and staff
address in the config file of any node. The alert resolves after two minutes. The exit
code is 1 unless all receivers accept it. With --severity page, it pages the on-call
engineer.`

func clusterTestAlertCommand(a *cli.App) *cobra.Command {
	var severity string
	cmd := a.NewClientCommand("test-alert", "send a test alert to the staff", testAlertLong, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Alerts.TestAlert(ctx, &pb.TestAlertRequest{Severity: severity})
			if err != nil {
				return err
			}
			if len(r.GetDeliveries()) == 0 {
				return fmt.Errorf("the leader %s has no alert receivers: add an alerts section to each node's config file", r.GetNode())
			}
			if err := p.AlertDeliveries(r); err != nil {
				return err
			}
			if slices.ContainsFunc(r.GetDeliveries(), func(d *pb.AlertDelivery) bool { return d.GetError() != "" }) {
				return cli.MarkErrorAsPrinted(errors.New("a receiver did not accept the test alert"))
			}
			return nil
		})
	cmd.Flags().StringVar(&severity, "severity", "info", "severity of the test alert: info, warning or page")
	return cmd
}
