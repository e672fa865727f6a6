package remote

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

const (
	// claimTimeout is how long Claim waits for an orphaned speaker to close its sessions and exit.
	claimTimeout       = 20 * time.Second
	claimRetryInterval = 50 * time.Millisecond
	// claimUnansweredTimeout is how long Claim retries if the lock socket is bound but connections
	// to it fail. A speaker accepts connections as soon as it has bound the socket.
	claimUnansweredTimeout = 2 * time.Second
)

// Claim makes this process the only speaker on this machine that uses the given name, regardless of
// its data directory. The claim lasts until the returned listener is closed, and the speaker serves
// the same API on it as on its own socket. If an orphaned speaker of the same node (one without a
// controller) holds the name, Claim shuts it down and returns its PID as ended. For any other
// speaker it returns ErrClaimed, with that speaker's process and the remedy.
//
// The name is a Unix socket address in the abstract namespace (unix(7)). It is released when its
// process exits, and it is scoped to the network namespace, as BGP addresses are. Any user of the
// machine can bind it. If the holder is neither root nor the user of this process, it must not
// prevent the speaker from starting, so Claim logs a warning and succeeds without the name.
func Claim(ctx context.Context, node, name string, log *slog.Logger) (l net.Listener, ended int32, err error) {
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	address := lockSocketAddress(name)
	t := time.NewTicker(claimRetryInterval)
	defer t.Stop()
	answered := time.Now()
	for {
		l, err := net.ListenUnix("unix", address)
		if err == nil {
			return l, ended, nil
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return nil, 0, fmt.Errorf("cannot start the speaker of %s: %w", node, err)
		}
		switch h, err := socketOwner(address); {
		case err != nil && time.Since(answered) > claimUnansweredTimeout:
			log.Warn("an unresponsive process holds the speaker's lock socket; a duplicate speaker for this node would not be detected",
				"name", address.Name, "err", err)
			return newIdleListener(), ended, nil
		case err != nil: // The holder is probably exiting, so try again.
		case h.Uid != 0 && int64(h.Uid) != int64(os.Geteuid()):
			log.Warn("another user holds the speaker's lock socket; a duplicate speaker for this node would not be detected",
				"name", address.Name, "uid", h.Uid, "pid", h.Pid)
			return newIdleListener(), ended, nil
		default:
			answered = time.Now()
			if ended != 0 {
				break
			}
			if err := shutDownOrphanedSpeaker(ctx, address, node, h.Pid); err != nil {
				return nil, 0, fmt.Errorf("cannot start the speaker of %s: %w", node, err)
			}
			ended = h.Pid
		}
		select {
		case <-ctx.Done():
			return nil, 0, fmt.Errorf("cannot start the speaker of %s: %w: %s did not exit after a shutdown request; stop it: kill %d",
				node, ErrClaimed, describeProcess(ended), ended)
		case <-t.C:
		}
	}
}

func lockSocketAddress(name string) *net.UnixAddr {
	return &net.UnixAddr{Net: "unix", Name: fmt.Sprintf("@tidegate-speaker-%x", sha256.Sum256([]byte(name)))}
}

// socketOwner returns the credentials of the process that listens at the given address.
func socketOwner(at *net.UnixAddr) (*unix.Ucred, error) {
	probe, err := net.DialUnix("unix", nil, at)
	if err != nil {
		return nil, err
	}
	cred, err := peerUcred(probe)
	return cred, errors.Join(err, probe.Close())
}

// shutDownOrphanedSpeaker requests that the speaker at the given address shut down, provided that it belongs
// to node and has no controller. Otherwise it returns an error that wraps ErrClaimed and identifies
// the process.
func shutDownOrphanedSpeaker(ctx context.Context, at *net.UnixAddr, node string, pid int32) error {
	conn, err := grpc.NewClient("passthrough:///speaker",
		// The socket is local to this machine.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return net.DialUnix("unix", nil, at) }),
	)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // A failed close loses no data.
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	st, err := speakerv1.NewSpeakerServiceClient(conn).Status(ctx, &speakerv1.StatusRequest{})
	if other := st.GetSpeaker().GetNode(); err == nil && other != node {
		return fmt.Errorf("%w: %s is the speaker of %s and has the same BGP address, "+
			"so routers would keep a session with only one of them; "+
			"give each node a bgp.local_address of its own", ErrClaimed, describeProcess(pid), other)
	}
	if err == nil {
		_, err = speakerv1.NewFeedServiceClient(conn).Shutdown(ctx, &speakerv1.ShutdownRequest{IfOrphaned: true})
	}
	switch status.Code(err) {
	case codes.OK, codes.Unavailable:
		// Unavailable means that the speaker exited before it responded.
		return nil
	case codes.FailedPrecondition:
		return fmt.Errorf("%w: %s is this node's speaker, and its controller is running; "+
			"stop that node first, or give this one its own name and bgp.local_address", ErrClaimed, describeProcess(pid))
	default:
		return fmt.Errorf("%w: %s is this node's speaker and does not respond; stop it: kill %d", ErrClaimed, describeProcess(pid), pid)
	}
}

// describeProcess returns the PID and the command line of a process, for error messages. The
// command line shows the node's config file.
func describeProcess(pid int32) string {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || len(line) == 0 {
		return fmt.Sprintf("process %d", pid)
	}
	return fmt.Sprintf("process %d (%s)", pid, strings.TrimSpace(strings.ReplaceAll(string(line), "\x00", " ")))
}
