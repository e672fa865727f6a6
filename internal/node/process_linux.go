package node

import "syscall"

// newSessionAttr returns attributes that start a process in a new session (setsid(2)), so that
// signals to this process's group do not reach it.
func newSessionAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
