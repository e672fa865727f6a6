package practice

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/demo"
)

// DemoCommand returns the command "tidegate demo".
func DemoCommand(a *cli.App) *cobra.Command {
	var keep bool
	var dir string
	c := a.NewCommand("demo", "detect and mitigate a simulated attack on three nodes, in about 30 seconds",
		`Starts three nodes, a flow collector, and an edge router that speaks BGP and exports sFlow for
simulated traffic. The demo detects a DNS amplification attack, prints its composition and
signature, and measures which traffic the router's rules drop and pass. It then corrects a false
alarm, reports more attacks and kills the leader. With --keep, floods then fill a transit circuit,
and you send its simulated provider the request that frees it.

It needs neither root nor configuration, listens on loopback only, and cleans up when it exits. The
exit code is 0 only if every check passed.`, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			if p.Format != output.Table {
				return &client.UsageError{Text: "the demo prints text only; omit -o"}
			}
			// By default, SIGPIPE would end this process immediately and leave the child processes
			// and their directory behind.
			closed := make(chan os.Signal, 1)
			signal.Notify(closed, syscall.SIGPIPE)
			defer signal.Stop(closed)
			exe, err := os.Executable()
			if err != nil {
				return fmt.Errorf("cannot locate the tidegate executable: %w", err)
			}
			return demo.Run(ctx, demo.Config{Out: p.W, Colour: p.Colour, Width: p.Width, Executable: exe, TempDir: dir, Keep: keep})
		})
	c.Flags().BoolVar(&keep, "keep", false, "keep the demo running with live traffic, and print a sign-in URL for the web UI")
	c.Flags().StringVar(&dir, "dir", "", "parent directory for the demo's temporary files")
	return c
}
