package demo

import (
	"os/exec"
	"syscall"
)

// tieToParent makes the kernel kill the child when this process dies. It also gives the child its
// own process group, so that Ctrl-C does not reach it: the demo stops its children itself.
func tieToParent(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
