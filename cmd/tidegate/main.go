// Command tidegate runs the daemons of the DDoS mitigation controller (serve, speaker run, flows
// and router enforce), and is the command-line client for their APIs. Operators, scripts and
// systemd units run it.
//
// This package assembles the cobra command tree and its help from the packages below internal/cli,
// and maps errors to exit codes. Its tests run whole command lines.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/newnode"
)

func main() {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancelCause(context.Background())
	go handleSignals(signals, cancel, time.Now, os.Exit)
	a := &cli.App{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.Getenv, Now: time.Now, Location: time.Local,
		SystemNodeDir: newnode.SystemDir,
	}
	os.Exit(run(ctx, a, os.Args[1:]))
}

// interruptedError is the cancellation cause of the main context after SIGINT or SIGTERM.
type interruptedError struct{}

func (interruptedError) Error() string { return "interrupted" }

// Is makes errors.Is treat an interruptedError as context.Canceled.
func (interruptedError) Is(target error) bool {
	return target == context.Canceled
}

// duplicateSignalWindow is the time after the first signal in which further signals are ignored as
// duplicates. For example, timeout(1) sends its signal to both the process and its process group.
const duplicateSignalWindow = 500 * time.Millisecond

// handleSignals calls cancel on the first signal, which starts a graceful shutdown. On a later
// signal outside duplicateSignalWindow, it exits immediately with code 128 plus the signal number.
func handleSignals(signals <-chan os.Signal, cancel context.CancelCauseFunc, now func() time.Time, exit func(int)) {
	<-signals
	first := now()
	cancel(interruptedError{})
	for s := range signals {
		if now().Sub(first) < duplicateSignalWindow {
			continue
		}
		code := 128
		if n, ok := s.(syscall.Signal); ok {
			code += int(n)
		}
		exit(code)
	}
}
