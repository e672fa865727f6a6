package remote

import (
	"fmt"
	"net"

	"golang.org/x/sys/unix"
)

// peerUID returns the UID of the process at the other end of conn.
func peerUID(conn *net.UnixConn) (uint32, error) {
	cred, err := peerUcred(conn)
	if err != nil {
		return 0, err
	}
	return cred.Uid, nil
}

// peerUcred returns the credentials of the process at the other end of conn (SO_PEERCRED; see
// unix(7)).
func peerUcred(conn *net.UnixConn) (*unix.Ucred, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("cannot get the peer's credentials: %w", err)
	}
	var cred *unix.Ucred
	var failed error
	if err := raw.Control(func(fd uintptr) {
		cred, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return nil, fmt.Errorf("cannot get the peer's credentials: %w", err)
	}
	if failed != nil {
		return nil, fmt.Errorf("cannot get the peer's credentials: %w", failed)
	}
	return cred, nil
}
