package admin

import (
	"context"
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func clusterProfileCommand(a *cli.App) *cobra.Command {
	var req pb.GetProfileRequest
	c := a.NewClientCommand("profile FILE", "save a profile of a node's memory or CPU use to a new file",
		`The profile comes from the node that responds, so select one with --server. It names the functions
that use memory or CPU time, and contains no addresses, customers or secrets. Attach it to a bug
report, or read it with "go tool pprof FILE".`, cli.ExactArgs("FILE"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			f, err := os.OpenFile(args[0], os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			done := a.StartProgress("recording the profile")
			r, err := c.Cluster.GetProfile(ctx, &req)
			done()
			if err == nil {
				_, err = f.Write(r.GetProfile())
			}
			if err := errors.Join(err, f.Close()); err != nil {
				return errors.Join(err, os.Remove(args[0]))
			}
			p.Sentence("%s contains the %s profile of %s.", args[0], req.GetKind(), r.GetNode())
			return nil
		})
	c.Flags().StringVar(&req.Kind, "kind", "heap", "heap, cpu (records for 10 seconds) or goroutine")
	return c
}
