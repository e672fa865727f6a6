//go:build !linux

// Package tcpmd5 enables TCP-MD5 signatures (RFC 2385) on the sockets of BGP sessions. It is used
// by bgp/internal/session and bgp/receiver, and works only on Linux.
package tcpmd5

import (
	"errors"
	"syscall"
)

// Sign always returns an error, because TCP-MD5 is implemented only for Linux.
func Sign(syscall.RawConn, string) error {
	return errors.New("cannot set the TCP-MD5 password: supported only on Linux")
}
