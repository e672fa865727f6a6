//go:build !linux

package demo

import "os/exec"

// tieToParent does nothing on this platform, because it relies on the parent-death signal of Linux.
func tieToParent(*exec.Cmd) {}
