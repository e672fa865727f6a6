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

// Process is a program at work in the namespace.
type Process struct {
	name, log string
	cmd       *exec.Cmd
	ended     chan struct{} // closed when it is gone and has been waited for

	mu  sync.Mutex // guards err
	err error      // of Wait
}

// Process starts argv under that name. What it prints is appended to the file log, whose directory it works in. env is
// added to the environment.
func (n *Namespace) Process(name, log string, env []string, argv ...string) (*Process, error) {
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

// Name is what it was started as.
func (p *Process) Name() string { return p.name }

// PID is the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended is closed when the process is gone.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Signal sends a signal. That the process is gone already is no error.
func (p *Process) Signal(s syscall.Signal) { _ = p.cmd.Process.Signal(s) }

// Kill ends the process with SIGKILL and waits until it is gone.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Stop asks the process to end with SIGTERM and returns its exit code. If it has not ended when ctx is done, it is
// killed and that is an error.
func (p *Process) Stop(ctx context.Context) (int, error) {
	p.Signal(syscall.SIGTERM)
	return p.Wait(ctx)
}

// Wait returns the exit code once the process has ended by itself; when ctx is done before, it is killed.
func (p *Process) Wait(ctx context.Context) (int, error) {
	select {
	case <-p.ended:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		p.Kill()
		return -1, fmt.Errorf("cannot stop %s: %w", p.name, context.Cause(ctx))
	}
}

// Check is an error if the process is gone.
func (p *Process) Check() error {
	select {
	case <-p.ended:
		return fmt.Errorf("%s has ended (%s): %s", p.name, p.State(), strings.Join(p.Tail(5), " | "))
	default:
		return nil
	}
}

// State says in a word or two whether it runs, or how it ended.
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

// Tail is the last lines of what it printed.
func (p *Process) Tail(lines int) []string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return []string{err.Error()}
	}
	all := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return all[max(0, len(all)-lines):]
}
