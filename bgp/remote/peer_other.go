//go:build !linux

package remote

import (
	"net"
	"os"
)

// peerUID returns the UID of this process. It relies on the socket's file mode, which admits only
// this user and root. That is sufficient for trying out tidegate on a laptop that does not run
// Linux.
func peerUID(*net.UnixConn) (uint32, error) { return uint32(os.Geteuid()), nil }
