//go:build !linux

package collector

import "net"

// configureSocket requests a receive buffer of the given size, and assumes that it is granted.
func configureSocket(s *net.UDPConn, octets int) (int, error) { return octets, s.SetReadBuffer(octets) }

const batchSize = 1

// batchReader reads one datagram at a time.
type batchReader struct {
	conn *net.UDPConn
	data []byte
}

func newBatchReader(s *net.UDPConn) (*batchReader, error) {
	return &batchReader{s, make([]byte, maxDatagramSize)}, nil
}

func (r *batchReader) close() error { return r.conn.Close() }

func (r *batchReader) read() (batch []datagram, more bool, err error) {
	n, from, err := r.conn.ReadFromUDPAddrPort(r.data)
	return []datagram{{from: from, data: r.data[:n]}}, false, err
}
