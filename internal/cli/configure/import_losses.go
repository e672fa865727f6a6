package configure

import (
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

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
