package main

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

const labEdgeLong = `Runs a lab edge router. It accepts BGP sessions from the nodes, and enforces the announced rules in a
dedicated nftables table on this machine. It removes the table when it exits (SIGTERM or SIGINT).

  listen: 0.0.0.0:179              # the default
  asn: 65010
  router_id: 10.250.0.11
  interfaces: [upstream]           # rules apply to inbound traffic here (default: all interfaces)
  report:                          # optional: report the state of the rules to the cluster
    servers: ["10.250.0.1:7400"]
    tls_dir: edge1                 # tidegate pki issue router/edge1 --out edge1

It requires root or CAP_NET_ADMIN. In production, use "tidegate router enforce".`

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
	c.PersistentFlags().StringVarP(&file, "config", "c", "", "the router's config file"+mandatorySuffix)
	c.MarkPersistentFlagRequired("config") //nolint:errcheck // fails only for a flag that does not exist
	c.AddCommand(a.labEdgeStatusCommand(&file))
	return c
}

func (a *app) labEdgeStatusCommand(file *string) *cobra.Command {
	return a.newCommand("status --config FILE", "print the status of a running edge router as JSON",
		"Prints the BGP sessions, and each rule's state, counters and time of the last matched packet.", exactArgs(),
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
