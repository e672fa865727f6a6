package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
)

func (a *app) checkCommand() *cobra.Command {
	var file string
	c := a.newCommand("check --config FILE", "check a config file, certificates, directory and addresses",
		"Checks a config file and the local resources that it refers to, and queries the flow store.\nIt does not start the node.",
		exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			cfg, err := readNodeConfig(file)
			if err != nil {
				return err
			}
			found := append(node.Check(cfg, a.now()), node.CheckFlows(ctx, cfg, a.now())...)
			found = append(found, checkImportTimer(file)...)
			var rows []output.Finding
			for _, f := range found {
				rows = append(rows, output.Finding{Grade: string(f.Grade), What: f.What, Text: f.Text})
			}
			if err := p.Findings(rows); err != nil {
				return err
			}
			if slices.ContainsFunc(found, func(f node.Finding) bool { return f.Grade == node.Bad }) {
				return markErrorAsPrinted(&client.UsageError{Text: fmt.Sprintf("config file %s did not pass all checks", file)})
			}
			return nil
		})
	addConfigFlag(c, &file)
	return c
}
