//go:build !linux

package netns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os/exec"
)

// errNeedsLinux is returned by the operations that this platform does not support.
var errNeedsLinux = errors.New("network namespaces need Linux")

// Namespace represents the network of this process. This platform has no network namespaces.
type Namespace struct{}

// New returns an error, because network namespaces require Linux.
func New() (*Namespace, error) { return nil, errNeedsLinux }

// Current returns a Namespace for the network of this process.
func Current() (*Namespace, error) { return &Namespace{}, nil }

// OfProcess returns an error, because network namespaces require Linux.
func OfProcess(int) (*Namespace, error) { return nil, errNeedsLinux }

// RemoveLeftovers returns an error, because network namespaces require Linux.
func RemoveLeftovers() error { return errNeedsLinux }

// NewWithMounts returns an error, because network namespaces require Linux.
func NewWithMounts() (*Namespace, error) { return nil, errNeedsLinux }

// Dial returns an error, because network namespaces require Linux.
func (*Namespace) Dial(context.Context, string) (net.Conn, error) { return nil, errNeedsLinux }

// Processes returns an error, because network namespaces require Linux.
func (*Namespace) Processes() ([]int, error) { return nil, errNeedsLinux }

// Freeze returns an error, because freezing a file system requires Linux.
func Freeze(string, bool) error { return errNeedsLinux }

// Name returns an empty string on this platform.
func (*Namespace) Name() string { return "" }

// Do calls f directly on this platform.
func (*Namespace) Do(f func() error) error { return f() }

// Start starts cmd in the network of this process.
func (*Namespace) Start(cmd *exec.Cmd) error { return cmd.Start() }

// Close does nothing on this platform.
func (*Namespace) Close() error { return nil }

// IP returns an error, because iproute2 requires Linux.
func IP(...string) error { return errNeedsLinux }

// Set returns an error, because configuring the network requires Linux.
func (Addressing) Set() error { return errNeedsLinux }

// Path returns an empty string on this platform.
func (*Namespace) Path() string { return "" }

// Kill returns an error, because network namespaces require Linux.
func (*Namespace) Kill() error { return errNeedsLinux }

// Batch returns an error, because iproute2 requires Linux.
func (*Namespace) Batch(...string) error { return errNeedsLinux }

// ReceivedBytes returns an error, because reading interface counters requires Linux.
func ReceivedBytes(string) (uint64, error) { return 0, errNeedsLinux }

// BlackholedPrefixes returns an error, because reading routes requires Linux.
func BlackholedPrefixes() ([]netip.Prefix, error) { return nil, errNeedsLinux }

// ForwardedPrefixes returns an error, because reading routes requires Linux.
func ForwardedPrefixes(int) ([]netip.Prefix, error) { return nil, errNeedsLinux }

// Run calls f directly on this platform.
func (n *Namespace) Run(f func() error) error { return n.Do(f) }

// SetSysctl returns an error, because it requires Linux.
func SetSysctl(string, string) error { return errNeedsLinux }
