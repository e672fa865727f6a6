//go:build !linux

package enforcer

import (
	"errors"
	"net/netip"
	"time"
)

// Table is an nftables table, which only Linux has.
type Table struct{}

// Counts is what a counter has seen.
type Counts struct{ Packets, Bytes uint64 }

var errLinux = errors.New("nftables needs Linux")

// NewTable returns a table that cannot be programmed.
func NewTable(string, []string) *Table { return &Table{} }

// Program says that there is no nftables here.
func (*Table) Program(*TableSpec) (bool, error) { return false, errLinux }

// Counters returns nothing.
func (*Table) Counters() (map[string]Counts, error) { return nil, errLinux }

// Close does nothing.
func (*Table) Close() error { return nil }

// NewLeasedTable returns a table that cannot be programmed.
func NewLeasedTable(string, []string, time.Duration, ...netip.Prefix) *Table { return &Table{} }

// Leased reports false.
func (*Table) Leased() bool { return false }

// Renew says that there is no nftables here.
func (*Table) Renew() error { return errLinux }

// CheckInterfaces says the same.
func CheckInterfaces([]string) error { return errLinux }

// Maintain says the same.
func (*Table) Maintain() error { return errLinux }

func (*Table) firewallCaution() string { return "" }

func inspect(*Config) (ingress, error) { return ingress{}, errLinux }
