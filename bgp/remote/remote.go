// Package remote provides access to a node's BGP speaker over a Unix socket in the node's data
// directory. It makes no decisions and does not talk to routers; package bgp does that.
//
// Operators use Client, through the tidegate speaker commands, to drain the speaker, resume it and
// read its status. Server handles these calls in the process that runs the speaker. They need no
// leader, no other node and no network, so they work even when the rest of the cluster does not.
//
// If the speaker runs in its own process, the controller sends its sets through a Proxy to the
// speaker's Feed. Two wrappers of the Announcer interface keep the routes correct while the
// controller is unavailable: Store saves them for a restart, and Narrowed removes those that the
// cluster has withdrawn. Package internal/node connects these parts.
//
// The kernel provides the access control: the socket has mode 0600, and the peer's credentials
// (SO_PEERCRED) must be those of root or of the user that the node runs as.
package remote

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

const (
	// SocketName is the name of the socket in the data directory.
	SocketName = "speaker.sock"
	// MaxPath is the maximum length in bytes of a Unix socket path that works on every system that
	// tidegate supports.
	MaxPath = 103
	// MaxReason is the maximum length in characters of the reason in a drain request.
	MaxReason = 1000

	dialTimeout = 2 * time.Second
	// maxMessage is the gRPC message size limit in bytes. It is enough for the text of more rules
	// than any router accepts.
	maxMessage = 64 << 20
)

// These errors are wrapped by the errors of Listen, Dial and Claim. Test for them with errors.Is.
var (
	ErrNoSocket   = errors.New("there is no such socket")
	ErrNobody     = errors.New("no process is listening on the socket")
	ErrNotAllowed = errors.New("only root and the user that the node runs as may use the socket")
	ErrInUse      = errors.New("another process is listening on the socket")
	ErrNoSpeaker  = errors.New("not a speaker's socket")
	ErrClaimed    = errors.New("a conflicting speaker is already running on this machine")
)

// CheckPath returns an error if path is too long for a Unix socket.
func CheckPath(path string) error {
	if len(path) > MaxPath {
		return fmt.Errorf("the socket path %q is %d bytes long, but the limit is %d", path, len(path), MaxPath)
	}
	return nil
}

// Listen creates a Unix socket at path with mode 0600. It replaces a stale socket. It returns
// ErrInUse if another process listens at path, and ErrNoSpeaker if path is a file of another type.
func Listen(path string) (*net.UnixListener, error) {
	if err := CheckPath(path); err != nil {
		return nil, fmt.Errorf("cannot open the speaker's socket: %w", err)
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, fmt.Errorf("cannot open the speaker's socket %q: %w", path, err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("cannot open the speaker's socket %q: %w", path, err)
	}
	// A client that connects before the mode is set is still subject to the credentials check.
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot open the speaker's socket %q: %w", path, err), l.Close())
	}
	return l, nil
}

// removeStaleSocket removes a socket that an exited process left at path. It returns an error if
// the socket is in use or path is not a socket.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return ErrNoSpeaker
	}
	conn, err := net.DialTimeout("unix", path, dialTimeout)
	if err == nil {
		return errors.Join(ErrInUse, conn.Close())
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	return os.Remove(path)
}

// Client is a gRPC client for the speaker's socket. Call Close to release its connection.
type Client struct {
	speakerv1.SpeakerServiceClient
	conn *grpc.ClientConn
}

// Dial verifies that a process listens at path, and returns a Client for it. Its errors describe
// the problem with the socket, and wrap ErrNoSocket, ErrNobody, ErrNotAllowed or ErrNoSpeaker where
// one of them applies.
func Dial(ctx context.Context, path string) (*Client, error) {
	probe, err := dialSocket(ctx, path)
	if err != nil {
		return nil, err
	}
	if err := probe.Close(); err != nil {
		return nil, fmt.Errorf("cannot close %q: %w", path, err)
	}
	conn, err := grpc.NewClient("passthrough:///speaker",
		// The socket is local to this machine.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dialSocket(ctx, path) }),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
	)
	if err != nil {
		return nil, fmt.Errorf("cannot connect to the speaker at %q: %w", path, err)
	}
	return &Client{SpeakerServiceClient: speakerv1.NewSpeakerServiceClient(conn), conn: conn}, nil
}

// Close closes the connection to the speaker.
func (c *Client) Close() error { return c.conn.Close() }

func dialSocket(ctx context.Context, path string) (net.Conn, error) {
	if err := CheckPath(path); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoSocket, err)
	}
	d := net.Dialer{Timeout: dialTimeout}
	conn, err := d.DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		return conn, nil
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil, fmt.Errorf("%w: %q", ErrNoSocket, path)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: %q", ErrNotAllowed, path)
	case errors.Is(err, syscall.ECONNREFUSED):
		if info, e := os.Lstat(path); e == nil && info.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("%w: %q", ErrNoSpeaker, path)
		}
		return nil, fmt.Errorf("%w: %q", ErrNobody, path)
	default:
		return nil, fmt.Errorf("cannot connect to the speaker at %q: %w", path, err)
	}
}
