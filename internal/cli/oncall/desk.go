package oncall

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DeskCommand returns the command "tidegate desk".
func DeskCommand(a *cli.App) *cobra.Command {
	var open bool
	c := a.NewClientCommand("desk", "print a sign-in URL for a node's web UI",
		`Prints a sign-in URL for the web UI of the node that responds. The URL signs you in with the
identity that you use for this command. It can be used once, within five minutes, and works even if
the OIDC identity provider is down. Keep it secret.

--open also opens the URL in your browser. Do not use --open on a shared machine, because other
users can see the URL in the browser's command line.`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Desk.CreateLink(ctx, &pb.CreateLinkRequest{})
			if err != nil {
				return err
			}
			if err := p.SignInLink(r); err != nil || !open {
				return err
			}
			return openBrowser(ctx, r.GetUrl())
		})
	c.Flags().BoolVar(&open, "open", false, "also open the URL in your browser")
	c.AddCommand(deskRevokeCommand(a))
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

func deskRevokeCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "revoke NAME", "sign a user out of the web UI on all nodes",
		`Ends all web UI sessions of the user NAME, in any role and for any customer. CUSTOMER/NAME ends only
the sessions for that customer. The user can still sign in again, so first disable the account at
the identity provider, or revoke the token.`, cli.ExactArgs("NAME"),
		(*output.Printer).SignInsRevoked,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RevokeSignInsResponse, error) {
			return c.Desk.RevokeSignIns(ctx, &pb.RevokeSignInsRequest{RequestId: w.ID(), Reason: w.Reason, Name: args[0]})
		})
}
