package session

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// Unacknowledged asks the kernel about the connection.
func (s *Session) Unacknowledged() (o SendQueue, known bool) {
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return o, false
	}
	err = raw.Control(func(fd uintptr) {
		// In this order: what is acknowledged between the two questions is counted twice, and never left out.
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

// limitHops sets the TTL with which a socket sends to r, and with TTL security the least that it takes (RFC 5082 section 3).
func limitHops(c syscall.RawConn, r *wanted.Router, own *Config) error {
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
