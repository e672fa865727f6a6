package cli

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// NewReadCommand returns a command that gets one response from the cluster with the function call,
// and prints it with the function show. The --timeout flag applies as in NewLongRunningCommand. It
// also serves the few changes that need no request ID, because repeating them does no harm.
func NewReadCommand[R any](a *App, use, short, long string, args cobra.PositionalArgs,
	show func(*output.Printer, R) error, call func(ctx context.Context, c *client.Client, args []string) (R, error),
) *cobra.Command {
	return a.NewLongRunningCommand(use, short, long, args, func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
		r, err := call(ctx, c, args)
		if err != nil {
			return err
		}
		return show(p, r)
	})
}

// Write holds the fields that all requests for a change have.
type Write struct {
	Reason string

	app   *App
	flags *WriteFlags
}

// ID returns the request ID. Call it only when the request is about to be sent, because any later
// error tells the user that the change may have been applied.
func (w Write) ID() string { return w.flags.EnsureRequestID(w.app) }

// NewWriteCommand is like NewReadCommand for a command that changes the cluster's state. It adds the
// flags --reason, which is mandatory, and --request-id.
func NewWriteCommand[R any](a *App, use, short, long string, args cobra.PositionalArgs,
	show func(*output.Printer, R) error, call func(ctx context.Context, c *client.Client, w Write, args []string) (R, error),
) *cobra.Command {
	var flags WriteFlags
	cmd := NewReadCommand(a, use, short, long, args, show, func(ctx context.Context, c *client.Client, args []string) (r R, err error) {
		reason, err := flags.RequireReason()
		if err != nil {
			return r, err
		}
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		return call(ctx, c, Write{Reason: reason, app: a, flags: &flags}, args)
	})
	flags.AddFlags(cmd)
	return cmd
}

// PrintResult prints a response that describes the result of a write in one sentence.
func PrintResult[R interface {
	proto.Message
	GetText() string
	GetWrite() *pb.WriteInfo
}](p *output.Printer, r R) error {
	return p.WriteResult(r)
}

// WithVerdict extends the function show, so that the exit code tells whether the request was refused
// or awaits approval.
func WithVerdict[R interface{ GetVerdict() *pb.Verdict }](show func(*output.Printer, R) error) func(*output.Printer, R) error {
	return func(p *output.Printer, r R) error {
		if err := show(p, r); err != nil {
			return err
		}
		return MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
	}
}
