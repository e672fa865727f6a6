package integration_test

import (
	"net"

	"github.com/tidegate/tidegate/integration/routers"
)

// dialFrom opens a UDP socket on one of the machines.
func (s *trafficLab) dialFrom(on *routers.Lab, address string) (c net.Conn) {
	s.t.Helper()
	err := on.Namespace().Do(func() (err error) {
		c, err = net.Dial("udp", address)
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}
