// Package tcpmd5 enables TCP-MD5 signatures (RFC 2385) on the sockets of BGP sessions. It is used
// by bgp/internal/session and bgp/receiver, and works only on Linux.
package tcpmd5

import (
	"errors"
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"
)

// Sign configures the TCP socket c so that the kernel signs outgoing segments with password, and
// drops incoming segments that are not signed with it (RFC 2385). The key applies to every peer
// address.
func Sign(c syscall.RawConn, password string) error {
	var setErr error
	err := c.Control(func(fd uintptr) {
		// Prefix length 0 matches any peer.
		key := unix.TCPMD5Sig{Flags: unix.TCP_MD5SIG_FLAG_PREFIX}
		if len(password) > len(key.Key) {
			setErr = fmt.Errorf("it is %d octets long, but the kernel allows at most %d", len(password), len(key.Key))
			return
		}
		key.Keylen = uint16(copy(key.Key[:], password))
		family, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DOMAIN)
		if err == nil {
			key.Addr.Family = uint16(family)
			err = unix.SetsockoptTCPMD5Sig(int(fd), unix.IPPROTO_TCP, unix.TCP_MD5SIG_EXT, &key)
		}
		setErr = err
	})
	if err = errors.Join(err, setErr); err != nil {
		return fmt.Errorf("cannot set the TCP-MD5 password: %w", err)
	}
	return nil
}
