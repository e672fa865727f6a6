package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// applyNewProtection implements --protect. It applies only the protected blocks to which the import
// adds prefixes. The blocks keep their existing prefixes, and no other document is changed.
func (a *app) protect(ctx context.Context, p *output.Printer, source string, found *importer.Collection, result *importer.Result, known []*pb.Document) error {
	blocks, left, err := found.Protection(result, known)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	var open error
	if len(left) > 0 {
		open = a.unprotected(fmt.Sprintf("not protected, since an official prefix is inside: %s; apply the import manually if no rule may act there", reason.List(left, netip.Prefix.String)))
	}
	if len(blocks) == 0 {
		if open == nil && !found.Incomplete && len(found.Wrong) == 0 {
			a.notice("all links are protected already")
		}
		return open
	}
	return a.ask(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Apply(ctx, &pb.ApplyRequest{RequestId: rand.Text(), Reason: "import " + source + ": protect new links", Documents: blocks})
		if err != nil {
			return err
		}
		if err := p.Applied(r); err != nil {
			return err
		}
		return cmp.Or(told(client.Await(r.GetVerdict())), open)
	})
}

// reportUnprotected prints text, which names unprotected prefixes, and returns an error that
// results in exit code 3.
func (a *app) unprotected(text string) error {
	a.notice(text)
	return told(&client.RefusedError{Verdict: &pb.Verdict{Text: text}})
}

// printPendingReview prints the names of the imported documents that differ from those in the
// cluster, and of documents that are no longer in the source.
func (a *app) reviewLeft(ctx context.Context, result *importer.Result) error {
	if len(result.Documents) == 0 {
		return nil
	}
	return a.ask(ctx, func(ctx context.Context, c *client.Client) error {
		if err := a.dropImportedCapacity(ctx, c, result.Documents); err != nil {
			return err
		}
		r, err := c.Plan(ctx, &pb.PlanRequest{Documents: result.Documents})
		if err != nil {
			return err
		}
		var names []string
		for _, ref := range append(append(r.GetPlan().GetAdded(), r.GetPlan().GetChanged()...), result.Gone...) {
			names = append(names, ref.GetKind()+"/"+ref.GetName())
		}
		if n := len(names); n > 0 {
			a.notice(fmt.Sprintf("%s %s for a review: %s; import without --protect, plan and apply", format.Plural(n, "document"), reason.Choose(n, "waits", "wait"), strings.Join(names, ", ")))
		}
		return nil
	})
}
