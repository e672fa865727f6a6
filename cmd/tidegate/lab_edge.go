package main

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

const labEdgeLong = `Runs an edge router: it waits for the BGP sessions of the controllers and has this machine's kernel enforce the rules that they
announce, in an nftables table of its own, which it removes when it ends (SIGTERM or SIGINT).

  listen: 0.0.0.0:179              # the default
  asn: 65010
  router_id: 10.250.0.11
  interfaces: [upstream]           # rules act on what comes in here; left out: everywhere
  report:                          # left out: nobody is told what became of the rules
    servers: ["10.250.0.1:7400"]
    tls_dir: edge1                 # tidegate pki issue router/edge1 --out edge1

It needs root, or the capability NET_ADMIN. In production use "tidegate router enforce".`

func (a *app) labEdgeCommand() *cobra.Command {
	var file string
	c := a.newCommand("edge --config FILE", "run an edge router that enforces rules with nftables", labEdgeLong, exactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			cfg, err := enforcer.Load(file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			return a.runEnforcer(ctx, cfg)
		})
	c.PersistentFlags().StringVarP(&file, "config", "c", "", "the router's file"+mandatorySuffix)
	c.MarkPersistentFlagRequired("config") //nolint:errcheck // fails only for a flag that does not exist
	c.AddCommand(a.labEdgeStatusCommand(&file))
	return c
}

func (a *app) labEdgeStatusCommand(file *string) *cobra.Command {
	return a.newCommand("status --config FILE", "print what a running edge router knows, as JSON",
		"Prints the sessions, and of each rule its state, its counters and when it last matched a packet.", exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			cfg, err := enforcer.Load(*file)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			ctx, cancel := context.WithTimeout(ctx, a.timeout)
			defer cancel()
			s, err := enforcer.ReadStatus(ctx, cfg.Socket)
			if err != nil {
				return err
			}
			out := json.NewEncoder(p.W)
			out.SetIndent("", "  ")
			return out.Encode(&s)
		})
}
