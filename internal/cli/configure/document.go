package configure

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DocumentCommand returns the command "tidegate document".
func DocumentCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("document", "list and delete documents, and print one as YAML", "",
		documentListCommand(a), documentGetCommand(a), documentDeleteCommand(a))
}

func documentListCommand(a *cli.App) *cobra.Command {
	var kind string
	c := a.NewLongRunningCommand("list", "list documents; with -o yaml, print the inventory in a form that apply accepts", "", cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			return p.DocumentPages(cli.Paginate(ctx, func(ctx context.Context, token string) (*pb.ListDocumentsResponse, error) {
				// Only an export needs the records of commands, which are no stored document.
				export := kind == "" && p.Format != output.Table
				return c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: kind, PageSize: cli.ListPageSize, PageToken: token, WithProgress: export})
			}))
		})
	c.Flags().StringVar(&kind, "kind", "",
		"list only this kind: Customer, ProtectedBlock, Network, Router, Profile, Upstream, Scrubber, Policy, Safeguards or Detector")
	return c
}

func documentGetCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "get KIND/NAME", "print one document in a form that apply accepts", "", cli.ExactArgs("KIND/NAME"),
		(*output.Printer).Document,
		func(ctx context.Context, c *client.Client, args []string) (*pb.GetDocumentResponse, error) {
			ref, err := parseDocumentRef(args[0])
			if err != nil {
				return nil, err
			}
			return c.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: ref})
		})
}

// parseDocumentRef parses a document reference of the form KIND/NAME.
func parseDocumentRef(text string) (*pb.DocumentRef, error) {
	kind, name, ok := strings.Cut(text, "/")
	if !ok {
		return nil, &client.UsageError{Text: fmt.Sprintf("%q is not KIND/NAME, e.g. Customer/uni-a", text)}
	}
	return &pb.DocumentRef{Kind: kind, Name: name}, nil
}

const deleteLong = `Deletes documents atomically. Deleting a customer ends its mitigations. To remove protected address
space or more than a few links, confirm the number of removals with --allow-removals N.

  tidegate document delete Customer/uni-a Policy/floods --reason "contract ended"`

func documentDeleteCommand(a *cli.App) *cobra.Command {
	var allow uint32
	var breakGlass bool
	cmd := cli.NewWriteCommand(a, "delete KIND/NAME... --reason TEXT", "delete documents", deleteLong, cli.OneOrMoreArgs("KIND/NAME"),
		cli.WithVerdict((*output.Printer).Applied),
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.ApplyResponse, error) {
			req := &pb.ApplyRequest{Reason: w.Reason, AllowRemovals: allow, BreakGlass: breakGlass}
			for _, arg := range args {
				ref, err := parseDocumentRef(arg)
				if err != nil {
					return nil, err
				}
				req.Deletes = append(req.Deletes, ref)
			}
			req.RequestId = w.ID()
			return c.Inventory.Apply(ctx, req)
		})
	cmd.Flags().Uint32Var(&allow, "allow-removals", 0, "number of links and protected blocks that you intend to remove")
	cli.AddBreakGlassFlag(cmd, &breakGlass)
	return cmd
}
