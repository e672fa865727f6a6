//go:build !linux

// Package tcpmd5 signs BGP sessions by TCP-MD5 (RFC 2385).
package tcpmd5

import (
	"errors"
	"syscall"
)

// Sign fails: it is done on Linux only.
func Sign(syscall.RawConn, string) error {
	return errors.New("cannot use the password: TCP-MD5 is done here on Linux only")
}
