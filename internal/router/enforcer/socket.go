package enforcer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// responseTimeout limits how long a client of the status socket or the metrics endpoint may block a
// read or write.
const responseTimeout = 10 * time.Second

// serveStatus writes the status as JSON to each client that connects to l, until ctx is done. It
// does nothing if l is nil.
func (e *Enforcer) serveStatus(ctx context.Context, l net.Listener) error {
	if l == nil {
		return nil
	}
	stop := context.AfterFunc(ctx, func() { _ = l.Close() }) // Close makes Accept return.
	defer stop()
	var all sync.WaitGroup
	defer all.Wait()
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot serve the status on %q: %w", e.cfg.Socket, err)
		}
		all.Go(func() {
			s := e.Status()
			err := conn.SetDeadline(time.Now().Add(responseTimeout))
			if err == nil {
				err = json.NewEncoder(conn).Encode(&s)
			}
			if err = errors.Join(err, conn.Close()); err != nil {
				e.log.Debug("cannot send the status", "error", err)
			}
		})
	}
}

// listenExclusive listens on a Unix socket that only its owner can access. It fails if another
// process is listening there, and removes a stale socket left by a killed process. It returns nil
// if path is empty.
func listenExclusive(ctx context.Context, path string) (net.Listener, error) {
	if path == "" {
		return nil, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("cannot create the directory of the socket: %w", err)
	}
	var d net.Dialer
	if conn, err := d.DialContext(ctx, "unix", path); err == nil {
		return nil, errors.Join(fmt.Errorf("cannot listen on %q: another edge router is listening on it", path), conn.Close())
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSocket != 0 {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("cannot remove the stale socket: %w", err)
		}
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %q: %w", path, err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot restrict %q to its owner: %w", path, err), l.Close())
	}
	return l, nil
}

// ReadStatus reads the status of a running Enforcer from its Unix socket.
func ReadStatus(ctx context.Context, socket string) (Status, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return Status{}, fmt.Errorf("cannot reach the edge router (is it running with this configuration file?): %w", err)
	}
	defer conn.Close() //nolint:errcheck // it was only read from
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	var s Status
	if err := json.NewDecoder(conn).Decode(&s); err != nil {
		return Status{}, fmt.Errorf("cannot read the status of the edge router: %w", err)
	}
	return s, nil
}
