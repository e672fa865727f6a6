//go:build !linux

package probes

import (
	"errors"
	"net/netip"
)

type unsupported struct{}

// NewNetwork returns a Network whose Open method always fails, because probes require Linux.
func NewNetwork() Network { return unsupported{} }

func (unsupported) Open(bool) error                   { return errors.New("cannot probe: probes require Linux") }
func (unsupported) Send(netip.Addr, int, Token) error { return errors.ErrUnsupported }
func (unsupported) Receive() []Reply                  { return nil }
func (unsupported) Close()                            {}
