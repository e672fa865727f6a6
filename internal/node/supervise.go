package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/tidegate/tidegate/bgp/remote"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// supervisor keeps the speaker process running. If a speaker has outlived a node process that was
// killed or crashed, the supervisor adopts it instead of starting a new one.
type supervisor struct {
	command []string
	socket  string
	log     *slog.Logger
}

const (
	minBackoff        = 100 * time.Millisecond
	maxBackoff        = 5 * time.Second
	backoffResetAfter = 30 * time.Second // uptime that resets the backoff
	adoptPollInterval = 250 * time.Millisecond
	stopTimeout       = 15 * time.Second
)

// run keeps a speaker running until ctx is done, restarting it with exponential backoff. It then
// stops the speaker cleanly.
func (s *supervisor) run(ctx context.Context) error {
	if len(s.command) == 0 {
		return errors.New("cannot start a speaker: no command is configured")
	}
	wait := minBackoff
	for ctx.Err() == nil {
		began := time.Now()
		err := s.superviseOnce(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if time.Since(began) > backoffResetAfter {
			wait = minBackoff
		}
		s.log.Error("speaker process exited; restarting it", "err", err, "after", time.Since(began).Round(time.Millisecond), "in", wait)
		t := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			t.Stop()
		case <-t.C:
		}
		wait = min(2*wait, maxBackoff)
	}
	return nil
}

// superviseOnce adopts the running speaker or starts a new one, and returns when that speaker has
// exited or been stopped.
func (s *supervisor) superviseOnce(ctx context.Context) error {
	c, err := remote.Dial(ctx, s.socket)
	switch {
	case err == nil:
		return errors.Join(s.adopt(ctx, c), c.Close())
	case errors.Is(err, remote.ErrNoSocket), errors.Is(err, remote.ErrNobody):
		return s.runProcess(ctx)
	default:
		return err
	}
}

// adopt monitors a speaker that this process did not start, until it exits. It stops the speaker
// when ctx is done.
func (s *supervisor) adopt(ctx context.Context, c *remote.Client) error {
	st, err := c.Status(ctx, &speakerv1.StatusRequest{})
	if err != nil {
		return fmt.Errorf("cannot query the running speaker: %w", err)
	}
	if !st.GetSpeaker().GetOwnProcess() {
		return errors.New("another node's process holds the speaker's socket")
	}
	s.log.Warn("a speaker is already running; adopting it with its routes", "pid", st.GetSpeaker().GetPid())
	t := time.NewTicker(adoptPollInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return s.stopSpeaker(func() bool { return s.speakerIsGone() })
		case <-t.C:
		}
		if s.speakerIsGone() {
			return errors.New("the adopted speaker has exited")
		}
	}
}

// speakerIsGone reports whether no process is listening on the speaker's socket.
func (s *supervisor) speakerIsGone() bool {
	ctx, cancel := context.WithTimeout(context.Background(), adoptPollInterval)
	defer cancel()
	c, err := remote.Dial(ctx, s.socket)
	if err == nil {
		return c.Close() != nil
	}
	return errors.Is(err, remote.ErrNoSocket) || errors.Is(err, remote.ErrNobody)
}

// runProcess starts a speaker process and waits until it exits, or stops it when ctx is done. The
// process gets its own Unix session, so that it survives signals sent to this process's group.
func (s *supervisor) runProcess(ctx context.Context) error {
	cmd := exec.Command(s.command[0], s.command[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	cmd.SysProcAttr = newSessionAttr()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("cannot start the speaker: %w", err)
	}
	s.log.Info("speaker process started", "pid", cmd.Process.Pid)
	ended := make(chan struct{})
	var waitErr error // valid once ended is closed
	go func() {
		defer close(ended)
		waitErr = cmd.Wait()
	}()
	select {
	case <-ended:
		return fmt.Errorf("process %d: %w", cmd.Process.Pid, exitError(waitErr))
	case <-ctx.Done():
	}
	err := s.stopSpeaker(func() bool {
		select {
		case <-ended:
			return true
		default:
			return false
		}
	})
	if err != nil {
		s.log.Error("the speaker did not stop; killing it, and routers keep its routes for a minute at most", "err", err)
		err := cmd.Process.Kill()
		<-ended
		return err
	}
	return nil
}

func exitError(err error) error {
	if err == nil {
		return errors.New("exited without an error")
	}
	return err
}

// stopSpeaker sends a shutdown request to the speaker, and waits up to stopTimeout until the
// function ended reports that the speaker has exited.
func (s *supervisor) stopSpeaker(ended func() bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	p, err := remote.NewProxy(s.socket, s.log, nil)
	if err != nil {
		return err
	}
	requestDone := make(chan struct{})
	go func() {
		defer close(requestDone)
		if err := p.Shutdown(ctx); err != nil && ctx.Err() == nil {
			s.log.Debug("the speaker exited before it answered the shutdown request", "err", err)
		}
	}()
	defer func() {
		cancel()
		<-requestDone
		_ = p.Close() // The speaker has normally exited by now.
	}()
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for !ended() {
		select {
		case <-ctx.Done():
			return errors.New("the speaker did not exit in time")
		case <-t.C:
		}
	}
	return nil
}
