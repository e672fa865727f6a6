//go:build !linux

package node

import "syscall"

// newSessionAttr returns nil on systems other than Linux, on which tidegate is used just for
// trials.
func newSessionAttr() *syscall.SysProcAttr { return nil }
