package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) attackShow() *cobra.Command {
	var at string
	c := a.readCommand("show TARGET|ID", "show an attack's traffic, sources and effect",
		`Name an attacked address or prefix, or a mitigation such as M17. It shows the
latest attack there, mitigated or not: why it was reported, its traffic over
time, its composition beside the usual one, and what each service gets with and
without the rules. Each node keeps this for 7 days after the attack.`, exactly("TARGET|ID"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			req := &pb.GetAttackRequest{Mitigation: args[0]}
			if strings.ContainsAny(args[0], ".:") {
				req = &pb.GetAttackRequest{Target: args[0]}
			}
			if at != "" {
				t, err := time.Parse(time.RFC3339, at)
				if err != nil {
					return &client.UsageError{Text: fmt.Sprintf("--at %q is not a time; write one such as 2026-03-01T02:30:00Z", at)}
				}
				req.At = timestamppb.New(t)
			}
			r, err := c.Traffic.GetAttack(ctx, req)
			if err != nil {
				return err
			}
			return p.Attack(r)
		})
	c.Flags().StringVar(&at, "at", "", "the latest attack that had begun by this time (RFC 3339)")
	return c
}
