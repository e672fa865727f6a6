package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/traffic"
)

func (a *app) labTrafficCommand() *cobra.Command {
	return a.newCommandGroup("traffic", "send attacks and legitimate traffic, and count what arrives", "",
		a.labTrafficSendCommand(), a.labTrafficReceiveCommand(), a.labTrafficReplayCommand())
}

const labTrafficSendLong = `Sends the flows of a file, and makes its trips, which ask and want an answer. Each line of the output is a JSON object: what
was sent of a class in 10 ms, and what became of the questions. The closing lines, marked total, are over the whole run.

  flows:
    - {class: attack, vector: dns_amplification, destinations: [203.0.113.10], pps: 5000, start: 2s, duration: 20s}
  trips:
    - {class: legitimate, kind: tcp, to: 203.0.113.10, port: 80, duration: 30s}

Vectors are those of tidegate signal vectors. Trips are tcp, bgp, dns, ping, pmtud and traceroute. At most 20,000 packets
leave each second, and for 30 minutes at the longest. It needs root, or the capability NET_RAW.`

func (a *app) labTrafficSendCommand() *cobra.Command {
	var totals bool
	c := a.newCommand("send FILE", "send the flows of a file, and make its trips", labTrafficSendLong, exactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			s, err := a.readTrafficSpec(args[0])
			if err != nil {
				return err
			}
			s.Totals = s.Totals || totals
			return traffic.Send(ctx, s, p.W)
		})
	c.Flags().BoolVar(&totals, "totals", false, "print the closing summary only")
	return c
}

const labTrafficReceiveLong = `Counts the packets that come in, before any firewall, by the class whose mark they carry, and answers the trips of other nodes.
Each line of the output is a JSON object: what came of a class in 10 ms. Ctrl-C, or the duration in the file, ends it.

  duration: 30s
  classes: [attack]
  watches:
    - {class: link, match: dst 192.0.2.1/32}
  answers:
    - {kind: tcp, at: "203.0.113.10:80"}

The file may be the one that send has; its flows say the classes. It needs root, or the capability NET_RAW.`

func (a *app) labTrafficReceiveCommand() *cobra.Command {
	var totals bool
	var interfaces []string
	c := a.newCommand("receive FILE", "count what comes in, and answer", labTrafficReceiveLong, exactArgs("FILE"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			s, err := a.readTrafficSpec(args[0])
			if err != nil {
				return err
			}
			s.Totals = s.Totals || totals
			s.Interfaces = append(s.Interfaces, interfaces...)
			return traffic.Receive(ctx, s, p.W)
		})
	c.Flags().BoolVar(&totals, "totals", false, "print the closing summary only")
	c.Flags().StringSliceVar(&interfaces, "interface", nil, "interfaces to look at; default all but the loopback")
	return c
}

func (a *app) labTrafficReplayCommand() *cobra.Command {
	var r traffic.Recording
	var to, from string
	c := a.newCommand("replay FILE --to PREFIX", "send a recording again, to another destination",
		`Sends the IP packets of a capture in pcap format with their own timing, to the address or prefix of a lab in place of the
recorded one. A recorded attack becomes a drill that way.

  tidegate lab traffic replay attack.pcap --to 203.0.113.10 --class attack`, exactArgs("FILE"),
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
				return &client.UsageError{Text: fmt.Sprintf("cannot read the recording: %s", err)}
			}
			defer file.Close() //nolint:errcheck // it was read only
			r.File = file
			return traffic.Replay(ctx, r, p.W)
		})
	c.Flags().StringVar(&to, "to", "", "destination that takes the place of the recorded ones"+mandatorySuffix)
	c.Flags().StringVar(&from, "from", "", "source that takes the place of the recorded ones; default: they stay")
	c.Flags().StringVar(&r.Class, "class", "attack", "class under which it is counted")
	c.Flags().Float64Var(&r.Speed, "speed", 1, "how many times faster than recorded")
	c.Flags().BoolVar(&r.Totals, "totals", false, "print the closing summary only")
	c.MarkFlagRequired("to") //nolint:errcheck // fails only for a flag that does not exist
	return c
}

// readTrafficSpec reads and parses a traffic specification from a file, or from standard input if
// name is "-".
func (a *app) readTrafficSpec(name string) (traffic.Spec, error) {
	read := func() ([]byte, error) { return os.ReadFile(name) }
	if name == "-" {
		read = func() ([]byte, error) { return io.ReadAll(a.stdin) }
	}
	text, err := read()
	if err != nil {
		return traffic.Spec{}, &client.UsageError{Text: fmt.Sprintf("cannot read the traffic: %s", err)}
	}
	s, err := traffic.Load(name, text)
	if err != nil {
		return s, &client.UsageError{Text: err.Error()}
	}
	return s, nil
}
