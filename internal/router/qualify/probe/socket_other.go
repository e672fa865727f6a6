//go:build !linux

package probe

import (
	"errors"
	"net"
	"os"
)

var errNeedsLinux = errors.New("probes are supported only on Linux")

func openRaw(bool) (net.PacketConn, error) { return nil, errNeedsLinux }

func isLocalDrop(error) bool { return false }

func openCapture() (*os.File, error) { return nil, errNeedsLinux }
