package main

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultProposal is the name of the only default policy that a cluster cannot store while its
// cluster level is policy.LevelDefence (4).
const defaultProposal = "default-proposal"

// dropUnsupportedDefaultPolicy returns docs without the policy named by defaultProposal if the cluster level
// is policy.LevelDefence, which cannot store it. This keeps scripts that apply the output of
// "tidegate policy defaults" working during an upgrade. Other policies with "require: proposal" are
// kept, so the cluster rejects them.
func (f *documentFlags) dropUnsupportedDefaultPolicy(ctx context.Context, a *app, docs []*pb.Document) ([]*pb.Document, error) {
	i := slices.IndexFunc(docs, func(d *pb.Document) bool {
		p := d.GetPolicy()
		return p.GetName() == defaultProposal && p.GetRequire() == "proposal"
	})
	if i < 0 || len(docs) == 1 {
		// If the policy is the only document, the user applies it on purpose.
		return docs, nil
	}
	err := a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		status, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
		if err != nil || policy.Level(status.GetLevel()) != policy.LevelDefence {
			return err
		}
		// Delete the policy from both f.loaded and docs, because errors refer to documents by
		// index.
		f.loaded = slices.Delete(f.loaded, i, i+1)
		docs = slices.Delete(docs, i, i+1)
		a.printNotice("policy " + defaultProposal + " is skipped until the upgrade is finalized: " +
			"run tidegate cluster finalize, then apply again")
		return nil
	})
	return docs, err
}
