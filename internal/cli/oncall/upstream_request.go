package oncall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const upstreamRequestLong = `Prints one request that asks the provider to filter the floods on a transit circuit, whoever owns
their targets. It is built from the circuit's flow samples, and includes the filters for the floods of
the last hour. NAME may be left out if only one upstream exists or is full.

With --send, the printed text goes to request_to and request_webhook of the Upstream document. The exit
code is 0 once it has been accepted for one of them. Otherwise, pass the text on unchanged. Notes for
you go to standard error.

  tidegate upstream request transit-a --send
  tidegate upstream request transit-a --format junos > request.txt
  tidegate upstream request transit-a --remove --send`

// requestFlags holds the flags of "tidegate upstream request".
type requestFlags struct {
	cli.WriteFlags
	format            string
	send, remove, yes bool
}

// shownRequest is a request to a provider as the user sees it.
type shownRequest struct {
	upstream, text string
	recipients     []string
}

func upstreamRequestCommand(a *cli.App) *cobra.Command {
	var f requestFlags
	c := a.NewLongRunningCommand("request [NAME]", "print or send the filters that the provider of a full circuit should apply", upstreamRequestLong, cli.OptionalArg("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			name := cmp.Or(args...)
			if err := f.validate(name); err != nil {
				return err
			}
			show := f.showFilters
			if f.remove {
				show = f.showRemoval
			}
			shown, err := show(ctx, a, c, p, name)
			if err != nil {
				return err
			}
			if f.send {
				return f.sendRequest(ctx, a, c, p, shown)
			}
			if shown.text != "" && len(shown.recipients) > 0 && p.Format == output.Table {
				fmt.Fprintf(a.Stderr, "\nNothing was sent. Add --send to send the text to %s.\n", strings.Join(shown.recipients, " and "))
			}
			return nil
		})
	c.Flags().StringVar(&f.format, "format", "text", "output format: text, or a router configuration format: "+cli.FilterFormatNames())
	c.Flags().BoolVar(&f.send, "send", false, "send the request to the provider")
	c.Flags().BoolVar(&f.remove, "remove", false, "ask the provider to remove the filters of the requests that were sent")
	c.Flags().BoolVar(&f.yes, "yes", false, "skip the confirmation prompt")
	f.AddFlags(c)
	c.Flags().Lookup("reason").Usage = "reason for sending, recorded in the audit log (optional)"
	return c
}

func (f *requestFlags) validate(name string) error {
	f.format = strings.ToLower(f.format)
	switch {
	case f.format != "text" && (f.send || f.remove):
		return &client.UsageError{Text: "--send and --remove are only for the text of a request; omit --format"}
	case f.remove && name == "":
		return &client.UsageError{Text: "--remove needs the NAME of the upstream; tidegate upstream list shows all"}
	case !f.send && (f.yes || f.Reason != "" || f.HasRequestID()):
		return &client.UsageError{Text: "--yes, --reason and --request-id have no effect without --send; add it to send the request"}
	}
	return nil
}

// printsRequest reports whether the request goes to standard output. JSON and YAML output consists of
// one document, which is the result if the request is sent.
func (f *requestFlags) printsRequest(p *output.Printer) bool {
	return !f.send || p.Format == output.Table
}

// showFilters prints the request for filters.
func (f *requestFlags) showFilters(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, name string) (shownRequest, error) {
	r, err := c.Transit.AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: name, Format: f.format})
	shown := shownRequest{r.GetUpstream(), r.GetRequest(), r.GetRecipients()}
	switch {
	case err != nil:
	case shown.text == "" && r.GetUnknown() != "":
		err = fmt.Errorf("cannot prepare a request for %s: %s", r.GetUpstream(), r.GetUnknown())
	case f.printsRequest(p):
		err = p.TransitRequest(r, a.Stderr)
	}
	return shown, err
}

// showRemoval prints the request to remove the filters.
func (f *requestFlags) showRemoval(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, name string) (shownRequest, error) {
	r, err := c.Transit.ListProviderRequests(ctx, &pb.ListProviderRequestsRequest{Upstream: name})
	shown := shownRequest{r.GetUpstream(), r.GetRemoval(), r.GetRecipients()}
	if err == nil && f.printsRequest(p) {
		err = p.ProviderRemoval(r, a.Stderr)
	}
	return shown, err
}

// sendRequest sends the request that the user has seen, and prints the result.
func (f *requestFlags) sendRequest(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, shown shownRequest) error {
	if shown.text == "" {
		// The leader would write a text of its own, which the user has not seen.
		return &client.RefusedError{Verdict: &pb.Verdict{
			Code: string(reason.CannotAskProvider),
			Text: "there is nothing to send now; tidegate upstream show " + shown.upstream + " shows the last request",
		}}
	}
	if len(shown.recipients) > 0 {
		if !f.printsRequest(p) {
			fmt.Fprint(a.Stderr, shown.text)
		}
		fmt.Fprintf(a.Stderr, "\nThis goes to %s.\n", strings.Join(shown.recipients, " and "))
		if err := confirmOnTerminal(ctx, a, f.yes); err != nil {
			return err
		}
	}
	why := "floods fill the transit circuit"
	if f.remove {
		why = "the filters are no longer needed"
	}
	r, err := c.Transit.SendProviderRequest(ctx, &pb.SendProviderRequestRequest{
		RequestId: f.EnsureRequestID(a), Reason: client.ToUTF8(cmp.Or(strings.TrimSpace(f.Reason), why)),
		Upstream: shown.upstream, Text: shown.text, Remove: f.remove,
	})
	if err != nil {
		return err
	}
	if err := p.ProviderRequestSent(r, a.Stderr); err != nil || r.GetRequest().GetDelivered() {
		return err
	}
	return errors.New("the request is recorded, but has not reached the provider; call it, and follow the delivery with: tidegate upstream show " + shown.upstream)
}
