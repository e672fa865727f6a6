package admin

import (
	"context"
	"os/user"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/internal/node"
)

// PermitProbesCommand returns the hidden command that lets the node's group open ICMP sockets. The
// packaged service runs it as root, so that the node itself needs no capability.
func PermitProbesCommand(a *cli.App) *cobra.Command {
	var file string
	c := a.NewCommand("permit-probes USER --config FILE", "allow a user's group to open ICMP sockets, if probes are enabled",
		"", cli.ExactArgs("USER"),
		func(_ context.Context, _ *output.Printer, args []string) error {
			// The error is ignored, because "tidegate serve" reports an invalid config file.
			cfg, _ := node.ReadConfig(file)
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
			return probes.AllowPingGroup(group)
		})
	cli.AddConfigFlag(c, &file)
	c.Hidden = true
	return c
}
