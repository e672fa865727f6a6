//go:build !linux

package probes

import (
	"errors"
	"net/netip"
)

type unsupported struct{}

// NewNetwork returns a Network whose Open method always fails, because probes require Linux.
func NewNetwork(...netip.Addr) Network { return unsupported{} }

func (unsupported) Open(bool) error                      { return errors.New("cannot probe: probes require Linux") }
func (unsupported) Send(Request) error                   { return errors.ErrUnsupported }
func (unsupported) Source(netip.Addr) (netip.Addr, bool) { return netip.Addr{}, false }
func (unsupported) Receive() []Reply                     { return nil }
func (unsupported) Close()                               {}
