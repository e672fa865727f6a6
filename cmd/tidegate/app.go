package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
)

// app holds the state that all commands share: the process environment, which tests can replace,
// and the flags of the root command.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	env            func(string) string
	now            func() time.Time
	location       *time.Location
	// systemNodeDir is the configuration directory of the node that this machine runs as a service.
	// If it is empty, commands do not look for a local node.
	systemNodeDir string

	servers []string
	tlsDir  string
	format  string
	timeout time.Duration
	// timeoutGiven is true if the user set --timeout explicitly.
	timeoutGiven bool
	// consistent makes reads linearizable, so that they see every write that was acknowledged
	// earlier.
	consistent bool

	// configError is the error in the local node's config file. It is reset to nil once it has been
	// printed.
	configError error

	// commandStarted is set when a command's own code starts. An error before that point is a usage
	// error.
	commandStarted bool
	// requestID is the ID of the write request that was sent. The user needs it to retry a write
	// whose outcome is unknown.
	requestID string
}

// retryPeriod is how long a call is retried while every server is unavailable. It outlasts a leader
// election, which takes one or two seconds.
const retryPeriod = 5 * time.Second

// run executes one command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	root := a.rootCommand()
	root.SetArgs(args)
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return client.ExitDone
	}
	code := client.ExitCodeFor(err)
	if _, printed := errors.AsType[*printedError](err); printed {
		return code
	}
	if !a.commandStarted {
		code = client.ExitUsage
	}
	a.printError(err)
	a.printRetryHint(code)
	return code
}

// printRetryHint prints the --request-id flag with which the user can safely retry a write. It
// prints nothing unless a write was attempted and the exit code means that its outcome may be
// unknown. It prints the hint even if the write never reached a node.
func (a *app) printRetryHint(code int) {
	if a.requestID != "" && (code == client.ExitUnavailable || code == client.ExitFailed) {
		fmt.Fprintf(a.stderr, "To retry without applying the change twice, add --request-id %s\n", a.requestID)
	}
}

// printNotice prints a warning or an informational message to standard error.
func (a *app) printNotice(text string) {
	_, width := a.terminalInfo(a.stderr)
	output.WriteWrapped(a.stderr, "tidegate: ", text, width)
}

// printedError wraps an error that the command's output has already explained. It determines the
// exit code, but is not printed again.
type printedError struct{ err error }

func (e *printedError) Error() string { return e.err.Error() }
func (e *printedError) Unwrap() error { return e.err }

// printError prints the message of err to standard error, followed by a list of its field
// violations.
func (a *app) printError(err error) {
	e := client.Explain(err)
	if a.requestID == "" {
		// No write was sent, so the message must not warn of an unknown outcome.
		e = client.ExplainReadError(err)
	}
	_, width := a.terminalInfo(a.stderr)
	for i, line := range strings.Split(e.Text, "\n") {
		prefix := "tidegate: "
		if i > 0 {
			prefix = strings.Repeat(" ", len(prefix))
		}
		output.WriteWrapped(a.stderr, prefix, output.LocalTimes(line, a.now(), a.location), width)
	}
	for _, f := range e.Fields {
		output.WriteWrapped(a.stderr, "  - ", output.DescribeViolation(f), width)
	}
}

// terminalInfo returns whether w supports colour, and its width in columns. A writer that is not a
// terminal counts as 100 columns wide.
func (a *app) terminalInfo(w io.Writer) (colour bool, width int) {
	if f, ok := w.(*os.File); ok {
		colour, width = output.DetectTerminal(f, a.env)
		if width > 0 {
			return colour, width
		}
	}
	return false, 100
}

// newPrinter returns a printer that writes to standard output in the format selected by -o.
func (a *app) newPrinter() (*output.Printer, error) {
	f, wide, err := output.ParseFormat(a.format)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	colour, width := a.terminalInfo(a.stdout)
	return &output.Printer{W: a.stdout, Format: f, Wide: wide, Colour: colour, Width: width, Now: a.now(), Location: a.location}, nil
}

// clientRunFunc implements a command that calls the cluster's API through c and prints its result
// with p.
type clientRunFunc func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error

// newClientCommand returns a command that runs f with a cluster client. The --timeout flag limits
// the total run time of f.
func (a *app) newClientCommand(use, short, long string, args cobra.PositionalArgs, f clientRunFunc) *cobra.Command {
	return a.newCommand(use, short, long, args, func(ctx context.Context, p *output.Printer, args []string) error {
		return a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c, p, args) })
	})
}

// newLongRunningCommand is like newClientCommand, but sets no overall deadline. The --timeout flag
// limits the wait for each response to begin, so that a large response can still arrive over a slow
// connection.
func (a *app) newLongRunningCommand(use, short, long string, args cobra.PositionalArgs, f clientRunFunc) *cobra.Command {
	return a.newCommand(use, short, long, args, func(ctx context.Context, p *output.Printer, args []string) error {
		return a.withClient(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c, p, args) })
	})
}

// withClientAndTimeout calls f with a cluster client and a context that expires after --timeout.
func (a *app) withClientAndTimeout(ctx context.Context, f func(context.Context, *client.Client) error) error {
	return a.withClient(ctx, func(ctx context.Context, c *client.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		return f(ctx, c)
	})
}

// withClient creates a cluster client, calls f with it and closes it.
func (a *app) withClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	if a.timeout <= 0 {
		return &client.UsageError{Text: fmt.Sprintf("--timeout %s must be positive; use a duration such as 15s", a.timeout)}
	}
	a.warnOfConfigError()
	c, err := client.New(client.Config{Servers: a.servers, TLSDir: a.tlsDir, RetryFor: retryPeriod, Timeout: a.timeout, Notice: a.printNotice, Waiting: a.showWaitingFor, Consistent: a.consistent})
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
func (a *app) showWaitingFor(server string) (done func()) {
	return a.startProgress("waiting for " + server)
}

// newCommand returns a command that runs f with a printer for the selected output format. It
// creates no cluster client.
func (a *app) newCommand(use, short, long string, args cobra.PositionalArgs,
	f func(ctx context.Context, p *output.Printer, args []string) error,
) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long, Args: args,
		RunE: func(cmd *cobra.Command, args []string) error {
			a.commandStarted = true
			p, err := a.newPrinter()
			if err != nil {
				return err
			}
			return f(cmd.Context(), p, args)
		},
	}
}

// newCommandGroup returns a command that only contains subcommands. Run without arguments, it
// prints its help.
func (a *app) newCommandGroup(use, short, long string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short, Long: long,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			return unknownCommandError(cmd, args[0])
		},
	}
	c.AddCommand(subs...)
	return c
}

// unknownCommandError returns the usage error for an unknown subcommand of cmd. The error explains
// that the feature is unsupported, or suggests similar commands if there are any.
func unknownCommandError(cmd *cobra.Command, word string) error {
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

// exactArgs returns a validator that requires exactly the named positional arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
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

// writeFlags holds the --reason and --request-id flags of commands that change state.
type writeFlags struct{ reason, requestID string }

func (w *writeFlags) addFlags(c *cobra.Command) {
	c.Flags().StringVar(&w.reason, "reason", "", "reason for the change, recorded in the audit log"+mandatorySuffix)
	c.Flags().StringVar(&w.requestID, "request-id", "",
		"request ID; reuse it to safely retry a change whose outcome is unknown (default: random)")
}

// requireReason returns the value of --reason as valid UTF-8, or a usage error if it is blank.
func (w *writeFlags) requireReason() (string, error) {
	if strings.TrimSpace(w.reason) == "" {
		return "", &client.UsageError{Text: `--reason is missing; give a reason for the audit log, e.g. --reason "DNS flood, ticket 4711"`}
	}
	return client.ToUTF8(w.reason), nil
}

// ensureRequestID returns the value of --request-id, and generates a random ID if the flag is not
// set. It also stores the ID in a.requestID, for printRetryHint.
func (w *writeFlags) ensureRequestID(a *app) string {
	if w.requestID == "" {
		w.requestID = rand.Text()
	}
	a.requestID = w.requestID
	return w.requestID
}

// markErrorAsPrinted marks err as explained by the command's output, so that it only sets the exit
// code. It returns nil if err is nil.
func markErrorAsPrinted(err error) error {
	if err == nil {
		return nil
	}
	return &printedError{err: err}
}
