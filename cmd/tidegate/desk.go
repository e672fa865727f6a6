package main

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) deskCommand() *cobra.Command {
	var open bool
	c := a.newClientCommand("desk", "print a sign-in URL for a node's web UI",
		`Prints a sign-in URL for the web UI of the node that answers. It signs you in as who you are for this command, once, and within five
minutes. It works when the OIDC identity provider is down. Keep it secret.

--open also opens it. Other users of this machine can see what a browser is started with: leave it out where there are any.`, exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Desk.CreateLink(ctx, &pb.CreateLinkRequest{})
			if err != nil {
				return err
			}
			if err := p.Link(r); err != nil || !open {
				return err
			}
			return openBrowser(ctx, r.GetUrl())
		})
	c.Flags().BoolVar(&open, "open", false, "also open it in your browser")
	c.AddCommand(a.deskRevokeCommand())
	return c
}

// openBrowser opens url in the system's default browser.
func openBrowser(ctx context.Context, url string) error {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	}
	if err := exec.CommandContext(ctx, program, url).Run(); err != nil {
		return fmt.Errorf("cannot open the link with %s: %w; copy it into a browser", program, err)
	}
	return nil
}

func (a *app) deskRevokeCommand() *cobra.Command {
	var w writeFlags
	c := a.newClientCommand("revoke NAME", "sign somebody out of the web UI of all nodes",
		`Ends every sign-in of whoever has the name, in any role and at any customer; CUSTOMER/NAME ends those at one. It keeps nobody from
signing in again: first close the account at the provider, or revoke the token.`, exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Desk.RevokeSignIns(ctx, &pb.RevokeSignInsRequest{RequestId: w.ensureRequestID(a), Reason: reason, Name: args[0]})
			if err != nil {
				return err
			}
			return p.SignInsRevoked(r)
		})
	w.addFlags(c)
	return c
}
