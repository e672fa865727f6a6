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
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// checkUnmergedImports removes the tag that marks the customers in docs that were imported without
// a server. It returns an error if one of them lacks something that the cluster's customer has. The
// argument writes is true if the documents are about to be applied.
func checkUnmergedImports(ctx context.Context, a *cli.App, docs []*pb.Document, writes bool) error {
	ids := importer.TakeUnmerged(docs)
	if len(ids) == 0 {
		return nil
	}
	var stored []*pb.Document
	if err := a.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		stored, err = fetchCurrentDocuments(ctx, a, c, writes)
		return err
	}); err != nil {
		return err
	}
	losses := importer.Losses(stored, docs)
	ids = slices.DeleteFunc(ids, func(id string) bool { return len(losses[id]) == 0 })
	if len(ids) == 0 {
		return nil
	}
	lines := []string{fmt.Sprintf("an import without a server would erase data of %s; import again with --server, "+
		"or delete the tag %s from a document to apply it as it is:", format.Plural(len(ids), "customer"), importer.UnmergedTag)}
	for _, id := range ids[:min(len(ids), importer.MaxErrors)] {
		lines = append(lines, fmt.Sprintf("customer %s: %s", id, reason.List(losses[id], strings.Clone)))
	}
	return &client.UsageError{Text: strings.Join(lines, "\n")}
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
