//go:build !linux

package bgp

import (
	"errors"
	"syscall"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// outstanding is known on Linux only.
func (c *connection) outstanding() (outstanding, bool) { return outstanding{}, false }

// limitHops leaves the TTL to GoBGP, which sets it once the connection is made. That is too late for TTL security.
func limitHops(_ syscall.RawConn, r *wanted.Router, _ *Config) error {
	if r.TTLSecurity {
		return errors.New("TTL security is used on Linux only")
	}
	return nil
}
