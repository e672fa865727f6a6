//go:build !linux

package enforcer

import (
	"errors"
	"net/netip"
	"time"
)

// Table is a stub on this platform, because nftables requires Linux.
type Table struct{}

// Counts holds the packet and byte values of a counter.
type Counts struct{ Packets, Bytes uint64 }

var errLinux = errors.New("nftables needs Linux")

// NewTable returns a table that cannot be programmed.
func NewTable(string, []string) *Table { return &Table{} }

// Program returns an error, because nftables requires Linux.
func (*Table) Program(*TableSpec) (bool, error) { return false, errLinux }

// Counters returns an error, because nftables requires Linux.
func (*Table) Counters() (map[string]Counts, error) { return nil, errLinux }

// Close does nothing.
func (*Table) Close() error { return nil }

// NewLeasedTable returns a table that cannot be programmed.
func NewLeasedTable(string, []string, time.Duration, ...netip.Prefix) *Table { return &Table{} }

// Leased reports false.
func (*Table) Leased() bool { return false }

// Renew returns an error, because nftables requires Linux.
func (*Table) Renew() error { return errLinux }

// CheckInterfaces returns an error, because nftables requires Linux.
func CheckInterfaces([]string) error { return errLinux }

// Maintain returns an error, because nftables requires Linux.
func (*Table) Maintain() error { return errLinux }

func (*Table) firewallWarning() string { return "" }

func inspectIngress(*Config) (ingressState, error) { return ingressState{}, errLinux }
