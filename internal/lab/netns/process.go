package netns

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
)

// Process is a child process that was started in a Namespace.
type Process struct {
	name, log string
	cmd       *exec.Cmd
	ended     chan struct{} // closed after cmd.Wait has returned

	mu  sync.Mutex // guards err
	err error      // result of cmd.Wait
}

// StartProcess starts the command line argv in the namespace, with env added to the environment. The
// name identifies the process in messages. The process appends its output to the file at the path
// log, and runs in that file's directory.
func (n *Namespace) StartProcess(name, log string, env []string, argv ...string) (*Process, error) {
	f, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot open the log of %s: %w", name, err)
	}
	defer f.Close() //nolint:errcheck // The child has its own; nothing is written here.
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout = f
	cmd.Stderr = f
	cmd.Dir = filepath.Dir(log)
	cmd.Env = append(os.Environ(), env...)
	if err := n.Start(cmd); err != nil {
		return nil, fmt.Errorf("cannot start %s: %w", name, err)
	}
	p := &Process{name: name, log: log, cmd: cmd, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		err := cmd.Wait()
		p.mu.Lock()
		p.err = err
		p.mu.Unlock()
	}()
	return p, nil
}

// Name returns the name that was passed to Namespace.Process.
func (p *Process) Name() string { return p.name }

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process has exited.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Signal sends s to the process. It ignores errors, for example if the process has already exited.
func (p *Process) Signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

// Kill sends SIGKILL to the process and waits until it has exited.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Stop sends SIGTERM to the process, waits for it to exit and returns its exit code. If ctx is done
// first, Stop kills the process and returns an error.
func (p *Process) Stop(ctx context.Context) (int, error) {
	p.Signal(syscall.SIGTERM)
	return p.Wait(ctx)
}

// Wait waits for the process to exit and returns its exit code. If ctx is done first, Wait kills
// the process and returns an error.
func (p *Process) Wait(ctx context.Context) (int, error) {
	select {
	case <-p.ended:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		p.Kill()
		return -1, fmt.Errorf("cannot stop %s: %w", p.name, context.Cause(ctx))
	}
}

// Check returns an error with the exit status and the last log lines if the process has exited, and
// nil otherwise.
func (p *Process) Check() error {
	select {
	case <-p.ended:
		return fmt.Errorf("%s has exited (%s): %s", p.name, p.State(), strings.Join(p.Tail(5), " | "))
	default:
		return nil
	}
}

// State returns "running", or a short description of how the process exited.
func (p *Process) State() string {
	select {
	case <-p.ended:
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.err != nil {
			return p.err.Error()
		}
		return "exit status 0"
	default:
		return "running"
	}
}

// Tail returns the given number of lines from the end of the process's log.
func (p *Process) Tail(lines int) []string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return []string{err.Error()}
	}
	all := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return all[max(0, len(all)-lines):]
}
