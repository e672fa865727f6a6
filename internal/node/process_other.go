//go:build !linux

package node

import "syscall"

// newSessionAttr returns nil on systems other than Linux, where tidegate is meant only for
// evaluation.
func newSessionAttr() *syscall.SysProcAttr { return nil }
