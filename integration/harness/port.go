package harness

import (
	"net"
	"net/netip"
	"os"
	"sync/atomic"
)

// FreePort takes its ports from this range. It ends below the ephemeral ports, which begin at
// 32768, so that no outgoing connection takes a port before the test listens on it.
const (
	firstPort = 20_000
	portCount = 12_000
)

// triedPorts counts the ports that FreePort has tried.
var triedPorts atomic.Uint32 //nolint:gochecknoglobals // parallel tests share the ports

// FreePort returns the address of an unused port on a loopback address, for a child process to
// listen on. Each call returns another port, so parallel tests do not collide. The first port
// depends on the process ID, to separate concurrent test runs.
func FreePort(t interface{ Fatal(...any) }, host netip.Addr) string {
	var err error
	for range portCount {
		port := firstPort + (uint32(os.Getpid())*100+triedPorts.Add(1))%portCount
		address := netip.AddrPortFrom(host, uint16(port)).String()
		var l net.Listener
		if l, err = net.Listen("tcp", address); err == nil {
			_ = l.Close() // It was opened only to check that the port is free.
			return address
		}
	}
	t.Fatal("cannot find a free port: ", err)
	return ""
}
