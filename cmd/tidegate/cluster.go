package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) clusterCommand() *cobra.Command {
	return a.newCommandGroup("cluster", "show, freeze, back up and restore the cluster, and change its members", "",
		a.clusterStatusCommand(), a.clusterFreezeCommand(), a.clusterUnfreezeCommand(),
		a.clusterJoinCommand(), a.clusterRemoveCommand(), a.clusterTransferCommand(),
		a.clusterFinalizeCommand(), a.clusterBackupCommand(), a.clusterRestoreCommand(),
		a.clusterRecoverCommand(), a.clusterTestAlertCommand())
}

func (a *app) clusterStatusCommand() *cobra.Command {
	return a.newClientCommand("status", "show the leader, and each node's reachability and replication progress",
		"The exit code is 5 if no server knows a leader.", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			if err := p.Cluster(r); err != nil {
				return err
			}
			if peers, err := c.ListPeers(ctx, &pb.ListPeersRequest{}); err == nil {
				// A caller without permission to list peers still sees the rest of the status.
				p.WarnIncompleteSessions(peers.GetPeers())
				p.WarnFailingCounters(peers.GetCounterSources())
			}
			if r.GetLeader() == "" {
				return markErrorAsPrinted(status.Error(codes.Unavailable, "there is no leader"))
			}
			return nil
		})
}

func (a *app) clusterFreezeCommand() *cobra.Command {
	var w writeFlags
	var limit time.Duration
	cmd := a.newClientCommand("freeze --reason TEXT", "stop policies from starting mitigations",
		"While the cluster is frozen, policies do not start, escalate or resume mitigations: signals are only\n"+
			"observed. Active mitigations are renewed, narrowed and ended as usual, and operators can still start\n"+
			"and withdraw mitigations. To withdraw all mitigations in the same step, use\n"+
			"tidegate mitigation withdraw-all --freeze.", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Cluster.Freeze(ctx, &pb.FreezeRequest{RequestId: w.ensureRequestID(a), Reason: reason, Duration: optionalDuration(limit)})
			if err != nil {
				return err
			}
			return p.ClusterFrozen(r)
		})
	durationVar(cmd.Flags(), &limit, "for", 0, "duration of the freeze, e.g. 2h (default: until tidegate cluster unfreeze)")
	w.addFlags(cmd)
	return cmd
}

func (a *app) clusterUnfreezeCommand() *cobra.Command {
	var w writeFlags
	cmd := a.newClientCommand("unfreeze --reason TEXT", "let policies start mitigations again", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Cluster.Unfreeze(ctx, &pb.UnfreezeRequest{RequestId: w.ensureRequestID(a), Reason: reason})
			if err != nil {
				return err
			}
			return p.ClusterUnfrozen(r)
		})
	w.addFlags(cmd)
	return cmd
}
