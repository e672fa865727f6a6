package collector

import (
	"log/slog"
	"net"
	"testing"
)

// TestSocketReaderReturnsSenderAndData checks that the socket reader returns the sender's address
// and the full length of large, empty and small datagrams, over IPv4 and IPv6.
func TestSocketReaderReturnsSenderAndData(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		s, err := listen(address, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := net.Dial("udp", s.address.String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, size := range []int{9000, 0, 17} {
			if _, err := conn.Write(make([]byte, size)); err != nil {
				t.Fatal(err)
			}
			batch, _, err := s.reader.read()
			if err != nil || len(batch) != 1 || len(batch[0].data) != size || batch[0].from.String() != conn.LocalAddr().String() {
				t.Errorf("sent %d octets to %s: read returned %d datagrams and error %v, want 1 datagram of that size from %s", size, address, len(batch), err, conn.LocalAddr())
			}
		}
		if err := s.reader.close(); err != nil {
			t.Error(err)
		}
	}
}
