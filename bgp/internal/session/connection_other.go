//go:build !linux

package session

import (
	"errors"
	"syscall"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// Unacknowledged returns false, because the TCP send queue can be read only on Linux.
func (*Session) Unacknowledged() (SendQueue, bool) { return SendQueue{}, false }

// setTTLOptions leaves the TTL to GoBGP, which sets it after the connection is established. That is
// too late for TTL security, so it returns an error if r requires that.
func setTTLOptions(_ syscall.RawConn, r *wanted.Router, _ *Config) error {
	if r.TTLSecurity {
		return errors.New("TTL security is supported only on Linux")
	}
	return nil
}
