package collector

import (
	"encoding/binary"
	"net"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// dropsSize is the room for the kernel's word on how many datagrams it threw away, in octets.
const dropsSize = 64

// prepare asks for room in the kernel, as root beyond the limit of net.core.rmem_max, and returns what there is. It also has the kernel
// tell how many datagrams it throws away.
func prepare(s *net.UDPConn, octets int) (got int, err error) {
	raw, err := s.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = raw.Control(func(f uintptr) {
		fd := int(f)
		if failed = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RXQ_OVFL, 1); failed != nil {
			return
		}
		if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, octets) != nil {
			failed = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, octets)
		}
		if failed == nil {
			got, failed = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
		}
	})
	if err != nil {
		return 0, err
	}
	return got / 2, failed // the kernel doubles it for its own notes
}

// batchSize is how many datagrams one system call reads.
const batchSize = 32

// batchReader reads with recvmmsg, which is the same for IPv4 and IPv6.
type batchReader struct {
	conn     *ipv4.PacketConn
	messages []ipv4.Message
	batch    []datagram
}

func newBatchReader(s *net.UDPConn) *batchReader {
	r := &batchReader{conn: ipv4.NewPacketConn(s), messages: make([]ipv4.Message, batchSize)}
	for i := range r.messages {
		r.messages[i] = ipv4.Message{Buffers: [][]byte{make([]byte, maxDatagram)}, OOB: make([]byte, dropsSize)}
	}
	return r
}

// read waits for datagrams, and reports whether more may be there.
func (r *batchReader) read() (batch []datagram, more bool, err error) {
	n, err := r.conn.ReadBatch(r.messages, 0)
	if err != nil {
		return nil, false, err
	}
	r.batch = r.batch[:0]
	for i := range n {
		m := &r.messages[i]
		if from, ok := m.Addr.(*net.UDPAddr); ok {
			r.batch = append(r.batch, datagram{from.AddrPort(), m.Buffers[0][:m.N], drops(m.OOB[:m.NN])})
		}
	}
	return r.batch, n == batchSize, nil
}

// drops reads how many datagrams the socket has lost so far; before the first one, the kernel says nothing.
func drops(control []byte) uint32 {
	at := unix.CmsgLen(0)
	if len(control) < at+4 {
		return 0
	}
	return binary.NativeEndian.Uint32(control[at:])
}
