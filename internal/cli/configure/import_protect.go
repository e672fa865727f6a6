package configure

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// applyExtendedProtectedBlocks implements --protect. It applies only the protected blocks to which
// the import adds prefixes. The blocks keep their existing prefixes, and no other document is
// changed.
func applyExtendedProtectedBlocks(ctx context.Context, a *cli.App, p *output.Printer, source string, found *importer.Collection, result *importer.Result, known []*pb.Document) error {
	blocks, needReview, err := found.ProtectionDocuments(result, known)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	var unprotectedErr error
	if len(needReview) > 0 {
		unprotectedErr = reportUnprotected(a, fmt.Sprintf("not protected, because each contains an official prefix: %s; "+
			"to exempt these addresses from all rules, apply the import manually", reason.List(needReview, netip.Prefix.String)))
	}
	if len(blocks) == 0 {
		if unprotectedErr == nil && !found.Incomplete && len(found.Errors) == 0 {
			a.PrintNotice("all links are protected already")
		}
		return unprotectedErr
	}
	return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Inventory.Apply(ctx, &pb.ApplyRequest{RequestId: rand.Text(), Reason: "import " + source + ": protect new links", Documents: blocks})
		if err != nil {
			return err
		}
		if err := p.Applied(r); err != nil {
			return err
		}
		return cmp.Or(cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict())), unprotectedErr)
	})
}

// reportUnprotected prints a message about unprotected prefixes, and returns an error that results
// in exit code 3.
func reportUnprotected(a *cli.App, text string) error {
	a.PrintNotice(text)
	return cli.MarkErrorAsPrinted(&client.RefusedError{Verdict: &pb.Verdict{Text: text}})
}

// printDocumentsToReview prints the names of the imported documents that differ from those in the
// cluster, and of documents that are no longer in the source.
func printDocumentsToReview(ctx context.Context, a *cli.App, result *importer.Result) error {
	if len(result.Documents) == 0 {
		return nil
	}
	return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Inventory.Plan(ctx, &pb.PlanRequest{Documents: result.Documents})
		if err != nil {
			return err
		}
		var names []string
		for _, ref := range append(append(r.GetPlan().GetAdded(), r.GetPlan().GetChanged()...), result.Gone...) {
			names = append(names, ref.GetKind()+"/"+ref.GetName())
		}
		if n := len(names); n > 0 {
			a.PrintNotice(fmt.Sprintf("%s %s for review: %s; import without --protect, then run plan and apply",
				format.Plural(n, "document"), reason.Choose(n, "waits", "wait"), strings.Join(names, ", ")))
		}
		return nil
	})
}
