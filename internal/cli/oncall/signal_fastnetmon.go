package oncall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/detect/fastnetmon"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func signalFastNetMonCommand(a *cli.App) *cobra.Command {
	var dir string
	var outgoing, drill bool
	var renamed map[string]string
	c := a.NewClientCommand("fastnetmon --state-dir DIR VICTIM incoming|outgoing PPS ban|attack_details|unban",
		"report attacks as FastNetMon's notify_script",
		`Use this command as FastNetMon's notify_script. FastNetMon Community 1.2.x passes the four arguments
shown under Usage, and a text report on standard input. FastNetMon Advanced passes JSON on standard
input. Example script:

  #!/bin/sh
  exec tidegate signal fastnetmon --state-dir /var/lib/tidegate-fastnetmon "$@"

A ban starts an attack, attack_details updates it, and an unban ends it. The name in the certificate
identifies the detector. Each victim's current attack is stored in --state-dir. The signal is retried
until the cluster responds or --timeout expires.

Attacks that FastNetMon classifies as outgoing are ignored, because a rule for traffic to their source
would not help. However, FastNetMon also reports outgoing when a victim responds to an attack. With
--outgoing, such attacks are reported based on their incoming traffic.`,
		nil,
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			var text []byte
			var err error
			if len(args) != 4 || args[3] != string(fastnetmon.Unban) {
				// For an unban, FastNetMon writes nothing to standard input, so it is not read.
				// Leave most of the timeout for sending the signal.
				reading, cancel := context.WithTimeout(ctx, a.Timeout/4)
				defer cancel()
				if text, err = readAndDrain(reading, a.Stdin, fastnetmon.MaxReport); err != nil {
					a.PrintNotice(err.Error() + "; the attack is reported without its details")
				}
			}
			call, report, err := fastnetmon.Parse(args, text)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if call.Outgoing && !outgoing {
				return printIgnored(p, fmt.Sprintf("%s is the source of the attack, not its target; use --outgoing to report it anyway",
					call.Victim))
			}
			store, err := fastnetmon.OpenStore(dir)
			if err != nil {
				return err
			}
			n := &fastnetmon.Notifier{Store: store, Reporter: c.Signals, Now: a.Now, Renamed: renamed, Drill: drill}
			return outcomePrinter(a, p)(n.Notify(ctx, call, report))
		})
	c.Flags().StringVar(&dir, "state-dir", "", "directory that stores each victim's current attack")
	c.Flags().BoolVar(&outgoing, "outgoing", false, "also report attacks that FastNetMon calls outgoing")
	c.Flags().BoolVar(&drill, "drill", false, "mark the signal as a drill: it is evaluated, but no rules are announced")
	c.Flags().StringToStringVar(&renamed, "vector", nil, "map a FastNetMon attack type to a vector, e.g. ip_fragmentation=udp_flood")
	cli.RequireFlags(c, "state-dir")
	return c
}

// printIgnored prints that no signal was sent, and the reason.
func printIgnored(p *output.Printer, reason string) error {
	if done, err := p.PrintValueIfStructured(map[string]string{"ignored": reason}); done {
		return err
	}
	p.Sentence("Ignored: %s.", reason)
	return nil
}

// outcomePrinter returns a function that prints the results of fastnetmon.Notifier.Notify and
// converts them to the command's error.
func outcomePrinter(a *cli.App, p *output.Printer) func(fastnetmon.Outcome, error) error {
	return func(o fastnetmon.Outcome, err error) error {
		for _, text := range o.Notices {
			a.PrintNotice(text)
		}
		if errors.Is(err, fastnetmon.ErrUnknownAttack) {
			a.PrintNotice(err.Error())
			return cli.MarkErrorAsPrinted(&client.NotFoundError{Text: err.Error()})
		}
		if err != nil {
			return err
		}
		if err := p.SignalVerdicts(&pb.ReportResponse{Verdicts: o.Verdicts}); err != nil {
			return err
		}
		for _, v := range o.Verdicts {
			if err := client.VerdictError(v); err != nil {
				return cli.MarkErrorAsPrinted(err)
			}
		}
		return nil
	}
}

// readAndDrain returns the first bytes from r, up to the given limit. It reads and discards the
// rest, because FastNetMon does not handle a closed pipe well. If ctx is done before r ends, it
// returns an error and no data.
func readAndDrain(ctx context.Context, r io.Reader, limit int64) ([]byte, error) {
	type result struct {
		text string
		err  error
	}
	done := make(chan result, 1)
	// This goroutine is abandoned when ctx is done. A read from a pipe cannot be cancelled, and the
	// process exits soon afterwards.
	go func() {
		var b strings.Builder
		_, err := io.Copy(&b, io.LimitReader(r, limit))
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		done <- result{b.String(), err}
	}()
	select {
	case r := <-done:
		if r.err != nil {
			return []byte(r.text), fmt.Errorf("cannot read standard input: %w", r.err)
		}
		return []byte(r.text), nil
	case <-ctx.Done():
		return nil, errors.New("cannot read standard input: timed out waiting for end of input")
	}
}
