package main

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultProposal is the one default policy that a cluster of level 4 cannot store.
const defaultProposal = "default-proposal"

// dropDefaultProposal returns the loaded documents without that policy while the cluster is at level 4, so that a script that applies
// the output of "policy defaults" goes on working during an upgrade. A proposal policy of another name is still refused.
func (f *documentFlags) dropDefaultProposal(ctx context.Context, a *app, docs []*pb.Document) ([]*pb.Document, error) {
	i := slices.IndexFunc(docs, func(d *pb.Document) bool {
		p := d.GetPolicy()
		return p.GetName() == defaultProposal && p.GetRequire() == "proposal"
	})
	if i < 0 || len(docs) == 1 { // alone, it was asked for on purpose
		return docs, nil
	}
	err := a.ask(ctx, func(ctx context.Context, c *client.Client) error {
		status, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
		if err != nil || policy.Level(status.GetLevel()) != policy.LevelDefence {
			return err
		}
		f.loaded = slices.Delete(f.loaded, i, i+1) // errors are located by index
		docs = slices.Delete(docs, i, i+1)
		a.notice("policy " + defaultProposal + " is left out until the upgrade is finalized: run tidegate cluster finalize, then apply again")
		return nil
	})
	return docs, err
}
