package oncall

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/health"
)

const statusLong = `Shows whether the customers, transit circuits, nodes, routers, collectors and certificates
are all right, and for each problem the command that helps. A part that cannot be checked
counts as a problem. -o wide lists every problem and every affected customer.

The exit code is 0 if nothing needs a person, 8 if there are only warnings, 9 if a person
is needed now, and 5 if no node answers.

  tidegate status
  tidegate status -o json`

// StatusCommand returns the command "tidegate status".
func StatusCommand(a *cli.App) *cobra.Command {
	return a.NewLongRunningCommand("status", "show whether everything is all right, and what to do if not", statusLong, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			cluster, err := c.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			facts := health.Collect(ctx, c.Clients, cluster)
			facts.Now = a.Now()
			report := health.Summarize(facts)
			if err := p.Health(report); err != nil || report.State == health.OK {
				return err
			}
			return cli.MarkErrorAsPrinted(&client.UnhealthyError{Urgent: report.State == health.Urgent})
		})
}
