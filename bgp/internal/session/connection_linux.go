package session

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// Unacknowledged returns the state of the connection's TCP send queue. The second result is false
// if the kernel could not be queried.
func (s *Session) Unacknowledged() (o SendQueue, known bool) {
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return o, false
	}
	err = raw.Control(func(fd uintptr) {
		// Read the queue length before the acknowledged bytes. Data that is acknowledged between
		// the two calls is then counted twice instead of being missed.
		waits, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		if err != nil || waits == 0 {
			known = err == nil
			return
		}
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			o, known = SendQueue{Acknowledged: info.Bytes_acked, Pending: uint64(waits)}, true
		}
	})
	return o, known && err == nil
}

// setTTLOptions sets the TTL of outgoing packets on the socket for r. With TTL security it also
// sets the minimum TTL of incoming packets (RFC 5082 section 3).
func setTTLOptions(c syscall.RawConn, r *wanted.Router, own *Config) error {
	level := unix.IPPROTO_IP
	ttl := unix.IP_TTL
	least := unix.IP_MINTTL
	if r.Address.Is6() {
		level = unix.IPPROTO_IPV6
		ttl = unix.IPV6_UNICAST_HOPS
		least = unix.IPV6_MINHOPCOUNT
	}
	var set error
	err := c.Control(func(fd uintptr) {
		switch {
		case r.TTLSecurity:
			set = errors.Join(unix.SetsockoptInt(int(fd), level, ttl, 255), unix.SetsockoptInt(int(fd), level, least, 255))
		case r.ASN != own.ASN:
			set = unix.SetsockoptInt(int(fd), level, ttl, max(1, int(r.Multihop)))
		}
	})
	return errors.Join(err, set)
}
