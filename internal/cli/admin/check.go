package admin

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/configure"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
)

// CheckCommand returns the command "tidegate check".
func CheckCommand(a *cli.App) *cobra.Command {
	var file string
	var offline bool
	c := a.NewCommand("check --config FILE", "check a config file, certificates, directory and addresses",
		"Checks a config file and the local resources that it refers to, and queries the flow store.\nIt does not start the node. "+
			"It also checks flows.env and enforce.yaml in the same directory.\nOn a machine without a node, name one of these with --config.\n"+
			"With --offline, it validates only the named file, as in CI.",
		cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			var found []node.Finding
			var api string
			if !isServiceFile(file) {
				cfg, err := cli.ReadNodeConfig(file)
				if err != nil {
					return err
				}
				api = cfg.API
				found = node.CheckOffline(cfg)
				if !offline {
					found = append(node.Check(cfg, a.Now()), node.CheckFlows(ctx, cfg, a.Now())...)
					found = append(found, configure.CheckImportTimer(file)...)
				}
			}
			if !offline || isServiceFile(file) {
				found = append(found, checkServices(file)...)
			}
			var rows []output.Finding
			for _, f := range found {
				rows = append(rows, output.Finding{Grade: string(f.Grade), What: f.What, Text: f.Text})
			}
			if err := p.Findings(rows); err != nil {
				return err
			}
			if slices.ContainsFunc(found, func(f node.Finding) bool { return f.Grade == node.Bad }) {
				if own, err := netip.ParseAddrPort(api); err == nil && node.CheckAddress(own.Addr()) != nil {
					a.PrintNotice("to validate the file of another machine, add --offline")
				}
				return cli.MarkErrorAsPrinted(&client.UsageError{Text: fmt.Sprintf("config file %s did not pass all checks", file)})
			}
			return nil
		})
	cli.AddConfigFlag(c, &file)
	c.Flags().BoolVar(&offline, "offline", false, "validate the file without looking at this machine")
	return c
}
