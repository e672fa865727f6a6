package main

import (
	"context"
	"os/user"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/monitor/probes"
	"github.com/tidegate/tidegate/internal/node"
)

// permitProbesCommand is run as root by the packaged service, so that the node itself needs no capability.
func (a *app) permitProbesCommand() *cobra.Command {
	var file string
	c := a.local("permit-probes USER --config FILE", "let a user's group open ICMP sockets, if the node has probes", "", exactly("USER"),
		func(_ context.Context, _ *output.Printer, args []string) error {
			cfg, _ := node.ReadConfig(file) // serve reports a wrong file
			if !cfg.Probes.Enabled {
				return nil
			}
			account, err := user.Lookup(args[0])
			if err != nil {
				return err
			}
			group, err := strconv.Atoi(account.Gid)
			if err != nil {
				return err
			}
			return probes.Permit(group)
		})
	configFlag(c, &file)
	c.Hidden = true
	return c
}
