package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
	"github.com/tidegate/tidegate/internal/notify/mail"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) customerPreviewMailCommand() *cobra.Command {
	var file string
	cmd := a.newClientCommand("preview-mail ID", "preview the attack notification emails for a customer",
		`Shows the recipients and the text of the emails for the start and end of an attack. Nothing is sent.

  tidegate customer preview-mail uni-a --config /etc/tidegate/node.yaml`, exactArgs("ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			var section node.Mail
			if file != "" {
				cfg, err := readNodeConfig(file)
				if err != nil {
					return err
				}
				section = cfg.Mail
			}
			texts, err := mail.LoadTemplates(section.Templates, section.Language)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			r, err := c.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: args[0]}})
			if err != nil {
				return err
			}
			to, all, err := texts.Preview(r.GetDocument().GetCustomer())
			if err != nil {
				return err
			}
			if section.Server == "" {
				p.Sentence("A node sends email only if its config file has a mail section; use --config to preview with that section.\n")
			}
			for _, t := range all {
				p.Sentence("From: %s\nTo: %s\nSubject: %s\n\n%s", cmp.Or(section.From, "-"),
					cmp.Or(strings.Join(to, ", "), "none: the customer has no email address"), t.Subject, t.Body)
			}
			return nil
		})
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file whose mail section to use (default: the built-in templates)")
	return cmd
}
