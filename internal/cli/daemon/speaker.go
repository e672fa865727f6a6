package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// speakerFlags holds the --config and --socket flags, which locate the control socket of this
// machine's BGP speaker.
type speakerFlags struct{ config, socket string }

// defaultDataDir is the data directory that the documentation uses for a node.
const defaultDataDir = "/var/lib/tidegate"

// SpeakerCommand returns the command "tidegate speaker".
func SpeakerCommand(a *cli.App) *cobra.Command {
	var at speakerFlags
	c := a.NewCommandGroup("speaker", "control the BGP speaker of this machine, without the cluster",
		`Controls the BGP speaker of the local node over a Unix socket. This works without a leader, other nodes
or certificates. Only root and the user that runs the node have access.`,
		speakerWithdrawAllCommand(a, &at), speakerResumeCommand(a, &at), speakerUnquarantineCommand(a, &at),
		speakerStatusCommand(a, &at), speakerRunCommand(a, &at))
	f := c.PersistentFlags()
	f.StringVarP(&at.config, "config", "c", "", "the node's config file, used to locate the speaker's socket")
	f.StringVar(&at.socket, "socket", "", "path of the speaker's socket (default: from --config, otherwise "+defaultSpeakerSocket()+")")
	c.MarkFlagsMutuallyExclusive("config", "socket")
	return c
}

func defaultSpeakerSocket() string { return filepath.Join(defaultDataDir, remote.SocketName) }

func speakerWithdrawAllCommand(a *cli.App, at *speakerFlags) *cobra.Command {
	var w cli.WriteFlags
	var wait bool
	c := newSpeakerCommand(a, at, "withdraw-all --reason TEXT", "drain this node: withdraw all its routes until speaker resume",
		`Immediately withdraws all rules and blackhole routes from the local node's BGP sessions, without rate
limiting. The node then announces nothing, even after a restart, until "tidegate speaker resume".
Sessions stay up. Mitigations stay active and the other nodes keep announcing them; the output shows the
command to run on those nodes.`,
		func(ctx context.Context, c *remote.Client, p *output.Printer) error {
			reason, err := w.RequireReason()
			if err != nil {
				return err
			}
			maxWait := time.Second
			if wait {
				maxWait = a.Timeout
			}
			done := a.StartProgress("waiting for the speaker to withdraw")
			r, err := c.WithdrawAll(ctx, &speakerv1.WithdrawAllRequest{
				Reason: reason, OnBehalfOf: a.Env("SUDO_USER"), Wait: durationpb.New(min(maxWait, a.Timeout*9/10)),
			})
			done()
			if err != nil {
				return err
			}
			at.fillWithdrawCommands(r.GetSpeaker(), reason)
			if err := p.SpeakerWithdrawn(r); err != nil {
				return err
			}
			if wait && !r.GetComplete() {
				return cli.MarkErrorAsPrinted(errors.New("not all routes have been withdrawn yet"))
			}
			return nil
		})
	c.Flags().StringVar(&w.Reason, "reason", "", "reason for the drain, shown until the node resumes"+cli.MandatorySuffix)
	c.Flags().BoolVar(&wait, "wait", false, "wait up to --timeout until all routes are withdrawn; exit with code 1 if any remain")
	return c
}

func speakerResumeCommand(a *cli.App, at *speakerFlags) *cobra.Command {
	return newSpeakerCommand(a, at, "resume", "resume announcing routes after withdraw-all",
		"Ends the drain that withdraw-all started. The current rules and blackhole routes are announced again\n"+
			"on this node's sessions, at each router's normal update rate.",
		func(ctx context.Context, c *remote.Client, p *output.Printer) error {
			r, err := c.Resume(ctx, &speakerv1.ResumeRequest{OnBehalfOf: a.Env("SUDO_USER")})
			if err != nil {
				return err
			}
			return p.SpeakerResumed(r)
		})
}

func speakerUnquarantineCommand(a *cli.App, at *speakerFlags) *cobra.Command {
	return newSpeakerCommandWithArgs(a, at, "unquarantine ROUTER", "end the quarantine of a router and of its rules",
		`Ends the quarantine of a router on the local node, and reconnects to it immediately. ROUTER is a name or
an address. If the router's messages crash the speaker twice more, it is quarantined again.

Rules that were quarantined because the router closed its session after receiving them are announced to
it again. Each of the other nodes keeps its own quarantine.`,
		[]string{"ROUTER"}, func(ctx context.Context, c *remote.Client, p *output.Printer, args []string) error {
			r, err := c.Unquarantine(ctx, &speakerv1.UnquarantineRequest{Router: args[0], OnBehalfOf: a.Env("SUDO_USER")})
			if err != nil {
				return err
			}
			return p.SpeakerUnquarantined(args[0], r)
		})
}

func speakerStatusCommand(a *cli.App, at *speakerFlags) *cobra.Command {
	return newSpeakerCommand(a, at, "status", "show this node's BGP sessions, and whether it is drained", "",
		func(ctx context.Context, c *remote.Client, p *output.Printer) error {
			r, err := c.Status(ctx, &speakerv1.StatusRequest{})
			if err != nil {
				return err
			}
			if o := r.GetSpeaker().GetOut(); o != nil {
				at.fillWithdrawCommands(r.GetSpeaker(), o.GetReason())
			}
			return p.SpeakerStatus(r)
		})
}

// speakerRunCommand returns the command that runs the BGP speaker process itself.
func speakerRunCommand(a *cli.App, at *speakerFlags) *cobra.Command {
	return a.NewCommand("run --config FILE", "run a node's BGP speaker as a separate process",
		`Runs only the BGP speaker of a node, until it receives SIGTERM or SIGINT. By default, "tidegate serve"
starts the speaker and restarts it if it exits. With "speaker: {process: external}" in the config file,
run it as a separate service, which keeps running while the node is restarted or upgraded.`,
		cli.ExactArgs(), func(ctx context.Context, _ *output.Printer, _ []string) error {
			if at.config == "" {
				return &client.UsageError{Text: "--config is missing; specify the node's config file with --config FILE"}
			}
			cfg, err := node.ReadSpeakerConfig(at.config)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
			// Ignore SIGPIPE, because the log may go to the pipe of a node that has been killed,
			// and the speaker must keep running. Ignore SIGHUP, because it is meant to make the
			// node reload its certificates, but often reaches both processes.
			signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP)
			return node.RunSpeaker(ctx, cfg, node.Deps{Logger: NewLogger(a, cfg.Log), Version: a.Version})
		})
}

// speakerCommandLine returns the program and arguments that run the speaker for the node with the
// given config file.
func speakerCommandLine(file string) ([]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot locate the tidegate executable: %w", err)
	}
	if file, err = filepath.Abs(file); err != nil {
		return nil, fmt.Errorf("cannot resolve the path of the config file: %w", err)
	}
	return []string{self, "speaker", "run", "--config", file}, nil
}

// newSpeakerCommand returns a command that runs f with a client for the control socket of this
// machine's speaker.
func newSpeakerCommand(a *cli.App, at *speakerFlags, use, short, long string, f func(context.Context, *remote.Client, *output.Printer) error) *cobra.Command {
	return newSpeakerCommandWithArgs(a, at, use, short, long, nil, func(ctx context.Context, c *remote.Client, p *output.Printer, _ []string) error {
		return f(ctx, c, p)
	})
}

// newSpeakerCommandWithArgs is like newSpeakerCommand for a command that requires the named
// positional arguments.
func newSpeakerCommandWithArgs(a *cli.App, at *speakerFlags, use, short, long string, names []string,
	f func(context.Context, *remote.Client, *output.Printer, []string) error,
) *cobra.Command {
	return a.NewCommand(use, short, long, cli.ExactArgs(names...), func(ctx context.Context, p *output.Printer, args []string) error {
		if a.Timeout <= 0 {
			return &client.UsageError{Text: fmt.Sprintf("--timeout %s must be positive; use a duration such as 15s", a.Timeout)}
		}
		path, err := at.socketPath(a)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		done := a.StartProgress("waiting for the speaker")
		c, err := remote.Dial(ctx, path)
		done()
		if err != nil {
			return explainSocketError(err)
		}
		return errors.Join(f(ctx, c, p, args), c.Close())
	})
}

// socketPath returns the path of the speaker's control socket. If the config file has errors, it
// uses the readable part of the file and prints a warning, so that a typo does not make a running
// speaker unreachable.
func (at *speakerFlags) socketPath(a *cli.App) (string, error) {
	switch {
	case at.socket != "":
		return at.socket, nil
	case at.config == "":
		return defaultSpeakerSocket(), nil
	}
	cfg, err := cli.ReadNodeConfig(at.config)
	if err == nil {
		return cfg.SpeakerSocket(), nil
	}
	cfg, salvaged := node.SalvageConfig(at.config)
	if _, statErr := os.Stat(cfg.SpeakerSocket()); !salvaged || statErr != nil {
		return "", err
	}
	a.PrintNotice("warning: the config file has errors, so the node would not restart:")
	a.PrintError(err)
	return cfg.SpeakerSocket(), nil
}

// explainSocketError adds a remedy to an error from dialling the speaker's socket, and converts it
// to the error type that yields the matching exit code.
func explainSocketError(err error) error {
	switch {
	case errors.Is(err, remote.ErrNotAllowed):
		return status.Errorf(codes.PermissionDenied, "%v; run this with sudo, or as that user", err)
	case errors.Is(err, remote.ErrNobody):
		return status.Errorf(codes.Unavailable, "%v, so the node is not running: it has no BGP session and announces nothing. "+
			"Start it, then run this again", err)
	case errors.Is(err, remote.ErrNoSocket):
		return status.Errorf(codes.Unavailable, "%v: either the node has never run here, or its socket is somewhere else; "+
			"specify the node's config file with --config FILE, or use --socket PATH", err)
	case errors.Is(err, remote.ErrNoSpeaker):
		return &client.UsageError{Text: fmt.Sprintf("%v; specify the node's config file with --config FILE, or use --socket PATH", err)}
	default:
		return err
	}
}

// fillWithdrawCommands completes the speaker's status s. For each of the other nodes, it stores the
// shell command that withdraws all of that node's routes.
func (at *speakerFlags) fillWithdrawCommands(s *speakerv1.Speaker, reason string) {
	words := []string{"tidegate", "speaker", "withdraw-all"}
	switch {
	case at.config != "":
		words = append(words, "--config", ShellQuote(at.config))
	case at.socket != "":
		words = append(words, "--socket", ShellQuote(at.socket))
	}
	words = append(words, "--reason", ShellQuote(reason))
	for _, o := range s.GetOthers() {
		o.Command = strings.Join(words, " ")
	}
}

// ShellQuote returns text as a single shell word, quoted if necessary.
func ShellQuote(text string) string {
	plain := func(r rune) bool {
		isLetter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
		isDigit := r >= '0' && r <= '9'
		return isLetter || isDigit || strings.ContainsRune("/._-:,@", r)
	}
	if text != "" && strings.IndexFunc(text, func(r rune) bool { return !plain(r) }) < 0 {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
