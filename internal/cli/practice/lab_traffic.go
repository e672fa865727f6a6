package practice

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

func labTrafficCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("traffic", "send attack and legitimate traffic, and count received packets", "",
		labTrafficSendCommand(a), labTrafficReceiveCommand(a), labTrafficReplayCommand(a))
}

const labTrafficSendLong = `Sends the traffic defined in a file: flows (one-way packet streams) and trips (requests that expect a
response). Each output line is a JSON object with the packets sent for one class in 10 ms, and the
results of the requests. The final lines, marked total, cover the whole run.

  flows:
    - {class: attack, vector: dns_amplification, destinations: [203.0.113.10], pps: 5000, start: 2s, duration: 20s}
  trips:
    - {class: legitimate, kind: tcp, to: 203.0.113.10, port: 80, duration: 30s}

tidegate signal vectors lists the vectors. The kinds of trip are tcp, https, bulk, bgp, dns, ping,
pmtud and traceroute. It sends at most 20,000 packets per second, for at most 30 minutes. It requires
root or CAP_NET_RAW.`

func labTrafficSendCommand(a *cli.App) *cobra.Command {
	var totals bool
	c := a.NewCommand("send FILE", "send the test traffic defined in a file", labTrafficSendLong, cli.ExactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			s, err := readTrafficSpec(a, args[0])
			if err != nil {
				return err
			}
			s.Totals = s.Totals || totals
			return traffic.Send(ctx, s, p.W)
		})
	c.Flags().BoolVar(&totals, "totals", false, "print only the final summary")
	return c
}

const labTrafficReceiveLong = `Counts inbound packets before any firewall, by the traffic class that they are marked with, and
responds to the requests (trips) of other nodes. Each output line is a JSON object with the packets
received for one class in 10 ms. It runs until Ctrl-C, or for the duration set in the file.

  duration: 30s
  classes: [attack]
  watches:
    - {class: link, match: dst 192.0.2.1/32}
  answers:
    - {kind: tcp, at: "203.0.113.10:80"}

You can use the same file as for send; its flows then define the classes. It requires root or
CAP_NET_RAW.`

func labTrafficReceiveCommand(a *cli.App) *cobra.Command {
	var totals bool
	var interfaces []string
	c := a.NewCommand("receive FILE", "count inbound packets and respond to test requests", labTrafficReceiveLong, cli.ExactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			s, err := readTrafficSpec(a, args[0])
			if err != nil {
				return err
			}
			s.Totals = s.Totals || totals
			s.Interfaces = append(s.Interfaces, interfaces...)
			return traffic.Receive(ctx, s, p.W)
		})
	c.Flags().BoolVar(&totals, "totals", false, "print only the final summary")
	c.Flags().StringSliceVar(&interfaces, "interface", nil, "interfaces to monitor (default: all except loopback)")
	return c
}

func labTrafficReplayCommand(a *cli.App) *cobra.Command {
	var r traffic.Recording
	var to, from string
	c := a.NewCommand("replay FILE --to PREFIX", "replay a packet capture to another destination",
		`Replays the IP packets of a pcap file with their original timing, and rewrites their destination to
an address or prefix in the lab. Use it to turn a captured attack into a drill.

  tidegate lab traffic replay attack.pcap --to 203.0.113.10 --class attack`, cli.ExactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			if err := r.To.UnmarshalText([]byte(to)); err != nil {
				return &client.UsageError{Text: "--to " + err.Error()}
			}
			if from != "" {
				if err := r.From.UnmarshalText([]byte(from)); err != nil {
					return &client.UsageError{Text: "--from " + err.Error()}
				}
			}
			file, err := os.Open(args[0])
			if err != nil {
				return &client.UsageError{Text: fmt.Sprintf("cannot read the capture: %s", err)}
			}
			defer file.Close() //nolint:errcheck // it was read only
			r.File = file
			return traffic.Replay(ctx, r, p.W)
		})
	c.Flags().StringVar(&to, "to", "", "address or prefix that replaces the captured destinations")
	c.Flags().StringVar(&from, "from", "", "address or prefix that replaces the captured sources (default: unchanged)")
	c.Flags().StringVar(&r.Class, "class", "attack", "traffic class under which the packets are counted")
	c.Flags().Float64Var(&r.Speed, "speed", 1, "replay speed, as a multiple of the original speed")
	c.Flags().BoolVar(&r.Totals, "totals", false, "print only the final summary")
	cli.RequireFlags(c, "to")
	return c
}

// readTrafficSpec reads and parses a traffic specification from a file, or from standard input if
// name is "-".
func readTrafficSpec(a *cli.App, name string) (traffic.Spec, error) {
	read := func() ([]byte, error) { return os.ReadFile(name) }
	if name == "-" {
		read = func() ([]byte, error) { return io.ReadAll(a.Stdin) }
	}
	text, err := read()
	if err != nil {
		return traffic.Spec{}, &client.UsageError{Text: fmt.Sprintf("cannot read the traffic file: %s", err)}
	}
	s, err := traffic.Load(name, text)
	if err != nil {
		return s, &client.UsageError{Text: err.Error()}
	}
	return s, nil
}
