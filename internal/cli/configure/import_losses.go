package configure

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// checkUnmergedImports stands in for the leader until a rolling upgrade is finalized, because a node
// of level 8 ignores importer.UnmergedTag. It returns an error if a customer with that tag lacks
// something that the cluster has, and otherwise removes the tag.
func checkUnmergedImports(ctx context.Context, a *cli.App, c *client.Client, docs []*pb.Document) error {
	unmerged := slices.DeleteFunc(slices.Clone(docs), func(d *pb.Document) bool {
		return !slices.Contains(d.GetCustomer().GetTags(), importer.UnmergedTag)
	})
	if len(unmerged) == 0 {
		return nil
	}
	status, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil || policy.Level(status.GetLevel()) >= policy.Level9 {
		return err
	}
	stored, err := fetchCurrentDocuments(ctx, a, c, true)
	if err != nil {
		return err
	}
	losses := importer.Losses(stored, docs)
	for _, d := range unmerged {
		if id := d.GetCustomer().GetId(); len(losses[id]) > 0 {
			return &client.UsageError{Text: fmt.Sprintf("customer %s was imported without a server, which would erase: %s; "+
				"import again with --server, or delete the tag %s to apply the document as it is", id, reason.List(losses[id], strings.Clone), importer.UnmergedTag)}
		}
	}
	importer.UnmarkUnmerged(docs)
	return nil
}

// reportOutdatedFiles records an error in found for each imported customer whose file in --dir
// lacks something that the cluster has and the source does not supply. Either the file is outdated,
// or it holds a removal that is not applied yet. The argument known includes the files' documents.
func reportOutdatedFiles(found *importer.Collection, stored, known, imported []*pb.Document) {
	before, after := importer.Losses(stored, known), importer.Losses(stored, imported)
	for _, id := range slices.Sorted(maps.Keys(after)) {
		lost := slices.DeleteFunc(after[id], func(what string) bool { return !slices.Contains(before[id], what) })
		if len(lost) > 0 {
			found.Errorf("customer "+id, "its file lacks what the cluster has: %s; to keep that, delete the file and import again; "+
				"to remove it, apply the file first", reason.List(lost, strings.Clone))
		}
	}
}
