package main

import (
	"context"
	"fmt"
	"net"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

func (a *app) labNetCommand() *cobra.Command {
	var routes, mirrors []string
	var nat []string
	c := a.newCommand("net INTERFACE=ADDRESS/LENGTH...", "configure a lab node's addresses and routes",
		`Configures the network of a lab node whose image contains only tidegate, without a shell or iproute2.
It changes the network configuration of the machine that it runs on, so use it only on lab nodes.

  tidegate lab net eth1=192.0.2.1/31 lo=203.0.113.10/24 --route 0.0.0.0/0=192.0.2.0 --nat eth1`, cobra.ArbitraryArgs,
		func(_ context.Context, _ *output.Printer, args []string) error {
			set := netns.Addressing{NAT: nat}
			var err error
			if set.Addresses, err = parseEach(args, netns.ParseAddress); err != nil {
				return err
			}
			if set.Routes, err = parseEach(routes, netns.ParseRoute); err != nil {
				return err
			}
			if set.Mirrors, err = parseEach(mirrors, netns.ParseMirror); err != nil {
				return err
			}
			return set.Set()
		})
	c.Flags().StringSliceVar(&routes, "route", nil,
		"add a route as PREFIX=GATEWAY, or PREFIX=local to respond on every address in the prefix; repeatable")
	c.Flags().StringSliceVar(&nat, "nat", nil, "interface on which to masquerade private source addresses")
	c.Flags().StringSliceVar(&mirrors, "mirror", nil, "mirror inbound packets to another interface before any rule applies, as FROM=TO")
	return c
}

// parseEach applies the function parse to each text, and returns the first failure as a usage
// error.
func parseEach[T any](texts []string, parse func(string) (T, error)) ([]T, error) {
	var out []T
	for _, text := range texts {
		v, err := parse(text)
		if err != nil {
			return nil, &client.UsageError{Text: err.Error()}
		}
		out = append(out, v)
	}
	return out, nil
}

func (a *app) labWaitCommand() *cobra.Command {
	var health string
	c := a.newCommand("wait", "wait until stopped", "Keeps a container running so that other commands can be started in it.", exactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			if health != "" {
				l, err := new(net.ListenConfig).Listen(ctx, "tcp", health)
				if err != nil {
					return fmt.Errorf("cannot listen for health checks: %w", err)
				}
				context.AfterFunc(ctx, func() { _ = l.Close() })
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					// The completed TCP handshake is the response to the health check.
					_ = conn.Close()
				}
			}
			<-ctx.Done()
			return nil
		})
	c.Flags().StringVar(&health, "health", "", "accept TCP health checks at this address and port")
	return c
}
