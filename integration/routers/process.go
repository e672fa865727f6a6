package routers

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// Namespace is a network namespace with its loopback interface up.
type Namespace = netns.Namespace

// Process is a program that runs in the lab's namespace.
type Process = netns.Process

// Relay forwards connections from the calling process's network namespace into the lab.
type Relay = netns.Relay

// Relay opens a Relay that listens on a local loopback port and forwards each connection into the
// lab. The arguments are the source and the destination address of the forwarded connections. Close
// the Relay before the Lab.
func (l *Lab) Relay(from netip.Addr, to netip.AddrPort) (*Relay, error) {
	return l.ns.Relay(netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 0), from, to)
}

// Result holds the exit code and the output of a program that has exited.
type Result struct {
	Code           int
	Stdout, Stderr string
}

// Run runs a program in the lab's namespace, with env added to its environment, and waits for it to
// exit. It returns an error if the program cannot be started, is killed by a signal or outlasts
// ctx. A non-zero exit code is not an error.
func (l *Lab) Run(ctx context.Context, env []string, argv ...string) (Result, error) {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.Dir = l.dir
	cmd.Env = append(os.Environ(), env...)
	cmd.WaitDelay = time.Second
	if err := l.ns.Start(cmd); err != nil {
		return Result{}, fmt.Errorf("cannot run %s: %w", filepath.Base(argv[0]), err)
	}
	err := cmd.Wait()
	r := Result{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
	if ctx.Err() != nil {
		return r, fmt.Errorf("cannot run %s: %w: %s", filepath.Base(argv[0]), context.Cause(ctx), r.Stderr)
	}
	if err != nil && r.Code < 0 {
		return r, fmt.Errorf("cannot run %s: %w: %s", filepath.Base(argv[0]), err, r.Stderr)
	}
	return r, nil
}

// commandOutput runs a program, such as a router's CLI, and returns its standard output. Unlike
// Run, it returns an error if the exit code is not 0.
func (l *Lab) commandOutput(ctx context.Context, argv ...string) ([]byte, error) {
	r, err := l.Run(ctx, nil, argv...)
	if err != nil {
		return nil, err
	}
	if r.Code != 0 {
		return nil, fmt.Errorf("cannot run %s: exit code %d: %s%s", filepath.Base(argv[0]), r.Code, r.Stderr, r.Stdout)
	}
	return []byte(r.Stdout), nil
}
