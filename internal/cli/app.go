// Package cli holds the parts that all commands share: the App with the process environment and
// the global flags, flag types, pagination, and the printing of errors.
//
// The commands are in the packages below it, by audience: oncall, configure, routers, admin, daemon
// and practice. A typical command is declared with NewReadCommand or NewWriteCommand: it calls the
// cluster through package client, and prints the response with package output. Command tidegate
// assembles them.
package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// App holds the state that all commands share: the process environment, which tests can replace,
// and the flags of the root command.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            func(string) string
	Now            func() time.Time
	Location       *time.Location
	// SystemNodeDir is the configuration directory of the node that this machine runs as a service.
	// If it is empty, commands do not look for a local node.
	SystemNodeDir string
	// Version is the release and the commit of the program.
	Version string

	Servers []string
	TLSDir  string
	Format  string
	Timeout time.Duration
	// TimeoutGiven is true if the user set --timeout explicitly.
	TimeoutGiven bool
	// Consistent makes reads linearizable, so that they see every write that was acknowledged
	// earlier.
	Consistent bool

	// configError is the error in the local node's config file. It is reset to nil once it has been
	// printed.
	configError error

	// CommandStarted is set when a command's own code starts. An error before that point is a usage
	// error.
	CommandStarted bool
	// requestID is the ID of the write request that was sent. The user needs it to retry a write
	// whose outcome is unknown.
	requestID string
}

// RetryPeriod is how long a call is retried while every server is unavailable. It outlasts a leader
// election, which takes one or two seconds.
const RetryPeriod = 5 * time.Second

// PrintRetryHint prints the --request-id flag with which the user can safely retry a write. It
// prints nothing unless a write was attempted and the exit code means that its outcome may be
// unknown. It prints the hint even if the write never reached a node.
func (a *App) PrintRetryHint(code int) {
	if a.requestID != "" && client.OutcomeIsUnknown(code) {
		fmt.Fprintf(a.Stderr, "To retry without applying the change twice, add --request-id %s\n", a.requestID)
	}
}

// OmitRetryHint makes PrintRetryHint print nothing, for a write that cannot be repeated.
func (a *App) OmitRetryHint() { a.requestID = "" }

// PrintNotice prints a warning or an informational message to standard error.
func (a *App) PrintNotice(text string) {
	_, width := a.TerminalInfo(a.Stderr)
	output.WriteWrapped(a.Stderr, "tidegate: ", text, width)
}

// PrintedError wraps an error that the command's output has already explained. It determines the
// exit code, but is not printed again.
type PrintedError struct{ err error }

func (e *PrintedError) Error() string { return e.err.Error() }
func (e *PrintedError) Unwrap() error { return e.err }

// PrintError prints the message of err to standard error, followed by a list of its field
// violations.
func (a *App) PrintError(err error) {
	e := client.Explain(err)
	if a.requestID == "" {
		// No write was sent, so the message must not warn of an unknown outcome.
		e = client.ExplainReadError(err)
	}
	_, width := a.TerminalInfo(a.Stderr)
	for i, line := range strings.Split(e.Text, "\n") {
		prefix := "tidegate: "
		if i > 0 {
			prefix = strings.Repeat(" ", len(prefix))
		}
		output.WriteWrapped(a.Stderr, prefix, output.LocalTimes(line, a.Now(), a.Location), width)
	}
	for _, f := range e.Fields {
		output.WriteWrapped(a.Stderr, "  - ", output.DescribeViolation(f), width)
	}
}

// TerminalInfo returns whether w supports colour, and its width in columns. A writer that is not a
// terminal counts as 100 columns wide.
func (a *App) TerminalInfo(w io.Writer) (colour bool, width int) {
	if f, ok := w.(*os.File); ok {
		colour, width = output.DetectTerminal(f, a.Env)
		if width > 0 {
			return colour, width
		}
	}
	return false, 100
}

// NewPrinter returns a printer that writes to standard output in the format selected by -o.
func (a *App) NewPrinter() (*output.Printer, error) {
	f, wide, err := output.ParseFormat(a.Format)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	colour, width := a.TerminalInfo(a.Stdout)
	return &output.Printer{W: a.Stdout, Format: f, Wide: wide, Colour: colour, Width: width, Now: a.Now(), Location: a.Location}, nil
}

// clientRunFunc implements a command that calls the cluster's API through c and prints its result
// with p.
type clientRunFunc func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error

// NewClientCommand returns a command that runs f with a cluster client. The --timeout flag limits
// the total run time of f.
func (a *App) NewClientCommand(use, short, long string, args cobra.PositionalArgs, f clientRunFunc) *cobra.Command {
	return a.NewCommand(use, short, long, args, func(ctx context.Context, p *output.Printer, args []string) error {
		return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c, p, args) })
	})
}

// NewLongRunningCommand is like NewClientCommand, but sets no overall deadline. The --timeout flag
// limits the wait for each response to begin, so that a large response can still arrive over a slow
// connection.
func (a *App) NewLongRunningCommand(use, short, long string, args cobra.PositionalArgs, f clientRunFunc) *cobra.Command {
	return a.NewCommand(use, short, long, args, func(ctx context.Context, p *output.Printer, args []string) error {
		return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c, p, args) })
	})
}

// WithClientAndTimeout calls f with a cluster client and a context that expires after --timeout.
func (a *App) WithClientAndTimeout(ctx context.Context, f func(context.Context, *client.Client) error) error {
	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		return f(ctx, c)
	})
}

// WithClient creates a cluster client, calls f with it and closes it.
func (a *App) WithClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	if a.Timeout <= 0 {
		return &client.UsageError{Text: fmt.Sprintf("--timeout %s must be positive; use a duration such as 15s", a.Timeout)}
	}
	a.warnOfConfigError()
	c, err := client.New(client.Config{Servers: a.Servers, TLSDir: a.TLSDir, RetryFor: RetryPeriod, Timeout: a.Timeout, Notice: a.PrintNotice, Waiting: a.showWaitingFor, Consistent: a.Consistent})
	if err != nil {
		return err
	}
	if err := f(ctx, c); err != nil {
		return errors.Join(err, c.Close())
	}
	return c.Close()
}

// showWaitingFor shows a progress message while a server is slow to respond. Calling the returned
// function removes the message.
func (a *App) showWaitingFor(server string) (done func()) {
	return a.StartProgress("waiting for " + server)
}

// NewCommand returns a command that runs f with a printer for the selected output format. It
// creates no cluster client.
func (a *App) NewCommand(use, short, long string, args cobra.PositionalArgs,
	f func(ctx context.Context, p *output.Printer, args []string) error,
) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long, Args: args,
		RunE: func(cmd *cobra.Command, args []string) error {
			a.CommandStarted = true
			p, err := a.NewPrinter()
			if err != nil {
				return err
			}
			return f(cmd.Context(), p, args)
		},
	}
}

// NewCommandGroup returns a command that only contains subcommands. Run without arguments, it
// prints its help.
func (a *App) NewCommandGroup(use, short, long string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short, Long: long,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			return UnknownCommandError(cmd, args[0])
		},
	}
	c.AddCommand(subs...)
	return c
}

// UnknownCommandError returns the usage error for an unknown subcommand of cmd. The error explains
// that the feature is unsupported, or suggests similar commands if there are any.
func UnknownCommandError(cmd *cobra.Command, word string) error {
	text := fmt.Sprintf("%q is not a command of %s", word, cmd.CommandPath())
	if explanation := explainUnsupported(word); explanation != "" {
		return &client.UsageError{Text: text + ": " + explanation}
	}
	cmd.SuggestionsMinimumDistance = 2
	suggestions := findGrandchildCommands(cmd, word)
	if len(suggestions) == 0 {
		suggestions = cmd.SuggestionsFor(word)
	}
	if len(suggestions) > 0 {
		slices.Sort(suggestions)
		// Using %q would escape the quotes between the suggestions.
		text += fmt.Sprintf(`; did you mean "%s"?`, strings.Join(suggestions, `" or "`))
	}
	return &client.UsageError{Text: text}
}

// ExactArgs returns a validator that requires exactly the named positional arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return &client.UsageError{Text: fmt.Sprintf("%s is missing; usage: %s", names[len(args)], cmd.UseLine())}
		case len(args) > len(names):
			return &client.UsageError{Text: fmt.Sprintf("unexpected argument %q; usage: %s", args[len(names)], cmd.UseLine())}
		default:
			return nil
		}
	}
}

// WriteFlags holds the --reason and --request-id flags of commands that change state.
type WriteFlags struct{ Reason, requestID string }

// AddFlags adds the flags --reason and --request-id to c.
func (w *WriteFlags) AddFlags(c *cobra.Command) {
	c.Flags().StringVar(&w.Reason, "reason", "", "reason for the change, recorded in the audit log"+MandatorySuffix)
	c.Flags().StringVar(&w.requestID, "request-id", "",
		"request ID; reuse it to safely retry a change whose outcome is unknown (default: random)")
}

// RequireReason returns the value of --reason as valid UTF-8, or a usage error if it is blank.
func (w *WriteFlags) RequireReason() (string, error) {
	if strings.TrimSpace(w.Reason) == "" {
		return "", &client.UsageError{Text: `--reason is missing; give a reason for the audit log, e.g. --reason "DNS flood, ticket 4711"`}
	}
	return client.ToUTF8(w.Reason), nil
}

// HasRequestID reports whether --request-id is set, or EnsureRequestID has generated an ID.
func (w *WriteFlags) HasRequestID() bool { return w.requestID != "" }

// EnsureRequestID returns the value of --request-id, and generates a random ID if the flag is not
// set. It also stores the ID in a.requestID, for PrintRetryHint.
func (w *WriteFlags) EnsureRequestID(a *App) string {
	if w.requestID == "" {
		w.requestID = rand.Text()
	}
	a.requestID = w.requestID
	return w.requestID
}

// MarkErrorAsPrinted marks err as explained by the command's output, so that it only sets the exit
// code. It returns nil if err is nil.
func MarkErrorAsPrinted(err error) error {
	if err == nil {
		return nil
	}
	return &PrintedError{err: err}
}

// CommandTree returns c and all of its visible descendants, with c first.
func CommandTree(c *cobra.Command) []*cobra.Command {
	tree := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			tree = append(tree, CommandTree(sub)...)
		}
	}
	return tree
}

// RelativeCommandPath returns the command path of c relative to its ancestor parent, such as
// "cluster status" for "tidegate cluster status".
func RelativeCommandPath(parent, c *cobra.Command) string {
	return strings.TrimPrefix(c.CommandPath(), parent.CommandPath()+" ")
}

// findGrandchildCommands returns the paths of the commands with the given name two levels below
// parent. For the root command and "freeze", these include "cluster freeze".
func findGrandchildCommands(parent *cobra.Command, name string) (paths []string) {
	for _, c := range CommandTree(parent)[1:] {
		if c.Name() == name && c.Parent().Parent() == parent {
			paths = append(paths, RelativeCommandPath(parent, c))
		}
	}
	return paths
}

// ParseResponsePrefixes parses prefixes from an API response.
func ParseResponsePrefixes(texts []string) ([]netip.Prefix, error) {
	out := make([]netip.Prefix, len(texts))
	for i, text := range texts {
		var err error
		if out[i], err = spelling.Prefix(text); err != nil {
			return nil, fmt.Errorf("cannot read prefix %q in the server's response: %w", text, err)
		}
	}
	return out, nil
}
