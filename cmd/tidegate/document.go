package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) documentCommand() *cobra.Command {
	return a.newCommandGroup("document", "list and delete documents, and print one as YAML", "",
		a.documentListCommand(), a.documentGetCommand(), a.documentDeleteCommand())
}

func (a *app) documentListCommand() *cobra.Command {
	var kind string
	c := a.newLongRunningCommand("list", "list documents; with -o yaml, print the inventory in a form that apply accepts", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			return p.DocumentPages(a.documentPages(ctx, c, kind))
		})
	c.Flags().StringVar(&kind, "kind", "",
		"list only this kind: Customer, ProtectedBlock, Network, Router, Profile, Upstream, Scrubber, Policy, Safeguards or Detector")
	return c
}

func (a *app) documentGetCommand() *cobra.Command {
	return a.newClientCommand("get KIND/NAME", "print one document in a form that apply accepts", "", exactArgs("KIND/NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			ref, err := parseDocumentRef(args[0])
			if err != nil {
				return err
			}
			r, err := c.GetDocument(ctx, &pb.GetDocumentRequest{Ref: ref})
			if err != nil {
				return err
			}
			return p.Document(r)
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

func (a *app) documentDeleteCommand() *cobra.Command {
	var w writeFlags
	var allow uint32
	var breakGlass bool
	cmd := a.newClientCommand("delete KIND/NAME... --reason TEXT", "delete documents", deleteLong, oneOrMoreArgs("KIND/NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			req := &pb.ApplyRequest{Reason: reason, AllowRemovals: allow, BreakGlass: breakGlass}
			for _, arg := range args {
				ref, err := parseDocumentRef(arg)
				if err != nil {
					return err
				}
				req.Deletes = append(req.Deletes, ref)
			}
			req.RequestId = w.ensureRequestID(a)
			r, err := c.Apply(ctx, req)
			if err != nil {
				return err
			}
			if err := p.Applied(r); err != nil {
				return err
			}
			return markErrorAsPrinted(client.RequestError(r.GetVerdict()))
		})
	cmd.Flags().Uint32Var(&allow, "allow-removals", 0, "number of links and protected blocks that you intend to remove")
	addBreakGlassFlag(cmd, &breakGlass)
	w.addFlags(cmd)
	return cmd
}
