package oncall

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SignalCommand returns the command "tidegate signal".
func SignalCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("signal", "send signals as a detector does, and list the known vectors", "",
		signalSendCommand(a), signalEndCommand(a), signalPreviewCommand(a), signalVectorsCommand(a),
		signalFastNetMonCommand(a))
}

// signalFlags holds the flags that describe one attack signal.
type signalFlags struct {
	signal                     pb.Signal
	protocols                  []string
	sports, dports, packetLens []string
	signatures                 []string
}

func (f *signalFlags) addFlags(c *cobra.Command) {
	s := &f.signal
	c.Flags().StringVar(&s.AttackId, "attack", "", "ID that you choose for the attack")
	c.Flags().Uint64Var(&s.Seq, "seq", 1,
		"sequence number of this report, higher than the previous one for the attack (mandatory for signal end)")
	c.Flags().StringSliceVar(&s.Targets, "target", nil, "attacked prefix or address; repeatable or comma-separated")
	c.Flags().StringVar(&s.Vector, "vector", "", "kind of attack, see tidegate signal vectors")
	c.Flags().StringSliceVar(&f.protocols, "protocol", nil, "IP protocols, by name or number")
	c.Flags().StringSliceVar(&f.sports, "sport", nil, "source ports, e.g. 53 or 1024-65535")
	c.Flags().StringSliceVar(&f.dports, "dport", nil, "destination ports")
	c.Flags().StringSliceVar(&f.packetLens, "length", nil, "packet lengths in bytes")
	c.Flags().StringSliceVar(&s.SourcePrefixes, "source", nil, "source prefixes")
	cli.MeasuredRateVar(c.Flags(), &s.BitsPerSecond, "bps", spelling.Bits, "measured bits per second, e.g. 4.2G")
	cli.MeasuredRateVar(c.Flags(), &s.PacketsPerSecond, "pps", spelling.Packets, "measured packets per second, e.g. 350k")
	c.Flags().Float64Var(&s.Confidence, "confidence", 0, "confidence that this is an attack, from 0 to 1; 0 means not stated")
	c.Flags().StringArrayVar(&f.signatures, "signature", nil,
		`signature of part of the attack, repeatable up to 8 times: "MATCH[; attack=98%][; legitimate=0%]"`)
	cli.MeasuredRateVar(c.Flags(), &s.BaselineBitsPerSecond, "baseline-bps", spelling.Bits, "normal bits per second to the targets")
	cli.MeasuredRateVar(c.Flags(), &s.BaselinePacketsPerSecond, "baseline-pps", spelling.Packets, "normal packets per second to the targets")
	c.Flags().BoolVar(&s.Inseparable, "inseparable", false, "report that no match can separate the attack from legitimate traffic")
	c.Flags().StringVar(&s.Explanation, "explanation", "", "one-line explanation shown to operators")
	c.Flags().BoolVar(&s.Drill, "drill", false, "mark the signal as a drill: it is evaluated, but no rules are announced")
	cli.RequireFlags(c, "attack")
}

// buildSignal parses the protocol, port, length and signature flags into the signal, sets its
// detection time and returns it.
func (f *signalFlags) buildSignal(a *cli.App) (*pb.Signal, error) {
	s := &f.signal
	for _, text := range f.protocols {
		p, err := spelling.Protocol(text)
		if err != nil {
			return nil, &client.UsageError{Text: "--protocol " + err.Error()}
		}
		s.Protocols = append(s.Protocols, uint32(p))
	}
	for _, l := range []struct {
		flag string
		in   []string
		out  *[]*pb.Range
	}{{"--sport", f.sports, &s.SourcePorts}, {"--dport", f.dports, &s.DestinationPorts}, {"--length", f.packetLens, &s.PacketLengths}} {
		for _, text := range l.in {
			low, high, err := spelling.Ports(text)
			if err != nil {
				return nil, &client.UsageError{Text: l.flag + " " + err.Error()}
			}
			*l.out = append(*l.out, &pb.Range{Low: uint32(low), High: uint32(high)})
		}
	}
	for _, text := range f.signatures {
		g, err := parseSignature(text)
		if err != nil {
			return nil, &client.UsageError{Text: "--signature " + err.Error()}
		}
		s.Signatures = append(s.Signatures, g)
	}
	s.DetectedAt = timestamppb.New(a.Now())
	return s, nil
}

// parseSignature parses the value of --signature. The match itself is validated by the node.
func parseSignature(text string) (*pb.Signature, error) {
	parts := strings.Split(strings.TrimRight(text, "; "), ";")
	out := &pb.Signature{Match: parts[0]}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		var err error
		switch value = strings.TrimSpace(value); strings.TrimSpace(key) {
		case "attack":
			out.AttackShare, err = spelling.Share(value)
		case "legitimate":
			out.LegitimateShare = &wrapperspb.DoubleValue{}
			out.LegitimateShare.Value, err = spelling.Share(value)
		case "legitimate-bps":
			out.LegitimateBitsPerSecond, err = spelling.Measured(value, spelling.Bits)
		default:
			err = fmt.Errorf("has the unknown key %q; use attack, legitimate or legitimate-bps, and one flag for each match",
				spelling.Short(strings.TrimSpace(key)))
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func signalSendCommand(a *cli.App) *cobra.Command {
	var f signalFlags
	var update bool
	cmd := a.NewClientCommand("send", "report the start, or an update, of an attack",
		`Reports an attack and prints the verdict. It requires a certificate with the detector role, whose name
identifies the detector.

  tidegate signal send --attack a-1 --target 203.0.113.10 --vector dns_amplification --bps 4e9
  tidegate signal send --attack a-2 --target 203.0.113.10 --vector ntp_amplification \
    --signature "proto udp sport 123 len 400-500; attack=98%; legitimate=0%"

A signature is a match without a destination, followed by optional values: attack (the share of the
attack that it matches), legitimate (the share of the most affected legitimate service that it matches)
and legitimate-bps.`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			f.signal.Kind = pb.SignalKind_SIGNAL_KIND_START
			if update {
				f.signal.Kind = pb.SignalKind_SIGNAL_KIND_UPDATE
			}
			return sendSignal(ctx, a, c, p, &f)
		})
	f.addFlags(cmd)
	cmd.Flags().BoolVar(&update, "update", false, "update an attack that was reported before")
	return cmd
}

func signalEndCommand(a *cli.App) *cobra.Command {
	var f signalFlags
	var cmd *cobra.Command
	cmd = a.NewClientCommand("end --attack ID --seq N", "report the end of an attack",
		"Reports that an attack has ended. The report is ignored unless --seq is higher than in all previous\nreports of the attack.",
		cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if !cmd.Flags().Changed("seq") {
				return &client.UsageError{Text: "--seq is missing; " +
					"give a sequence number higher than that of the attack's last report, e.g. --seq 2"}
			}
			f.signal.Kind = pb.SignalKind_SIGNAL_KIND_END
			return sendSignal(ctx, a, c, p, &f)
		})
	f.addFlags(cmd)
	return cmd
}

// sendSignal sends the signal that f describes and prints its verdict. It returns an error if the
// signal is refused, or if an end signal is ignored as stale.
func sendSignal(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, f *signalFlags) error {
	s, err := f.buildSignal(a)
	if err != nil {
		return err
	}
	r, err := c.Signals.Report(ctx, &pb.ReportRequest{Signals: []*pb.Signal{s}})
	if err != nil {
		return err
	}
	if err := p.SignalVerdicts(r); err != nil {
		return err
	}
	for _, v := range r.GetVerdicts() {
		if err := client.VerdictError(v); err != nil {
			return cli.MarkErrorAsPrinted(err)
		}
		if s.GetKind() == pb.SignalKind_SIGNAL_KIND_END && v.GetCode() == string(reason.Stale) {
			a.PrintNotice("the attack was not ended: an earlier report had a higher sequence number; retry with a higher --seq")
			return cli.MarkErrorAsPrinted(&client.RefusedError{Verdict: v})
		}
	}
	return nil
}

func signalPreviewCommand(a *cli.App) *cobra.Command {
	var f signalFlags
	var source string
	cmd := a.NewClientCommand("preview", "preview the verdict on a signal without sending it", "", cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			f.signal.Kind = pb.SignalKind_SIGNAL_KIND_START
			s, err := f.buildSignal(a)
			if err != nil {
				return err
			}
			r, err := c.Signals.Preview(ctx, &pb.SignalServicePreviewRequest{Signal: s, Source: source})
			if err != nil {
				return err
			}
			if err := p.SignalPreviewed(r); err != nil {
				return err
			}
			return cli.MarkErrorAsPrinted(client.VerdictError(r.GetVerdict()))
		})
	f.addFlags(cmd)
	cmd.Flags().StringVar(&source, "detector", "", "preview as this detector (operators only)")
	return cmd
}

func signalVectorsCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("vectors", "list the vectors that signals may name", "", cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			var out []output.Vector
			for _, v := range attack.Vectors() {
				out = append(out, output.Vector{Name: string(v.Name), Families: formatFamilies(v.Families), Description: v.Description})
			}
			return p.Vectors(out)
		})
}

func formatFamilies(fs []flowspec.Family) string {
	var out []string
	for _, f := range fs {
		if f == flowspec.IPv6 {
			out = append(out, "ipv6")
		} else {
			out = append(out, "ipv4")
		}
	}
	return strings.Join(out, ",")
}
