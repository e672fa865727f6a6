package collector

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// dropCountBufferSize is the size in octets of the buffer for the control message in which the
// kernel reports dropped datagrams.
const dropCountBufferSize = 64

// configureSocket requests a receive buffer of the given size, and returns the size granted. With
// root privileges it can exceed net.core.rmem_max. It also enables the kernel's reports of dropped
// datagrams (SO_RXQ_OVFL).
func configureSocket(s *net.UDPConn, octets int) (got int, err error) {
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
	return got / 2, failed // The kernel doubles the size for its bookkeeping.
}

// batchSize is the maximum number of datagrams that one system call reads.
const batchSize = 32

// mmsghdr mirrors struct mmsghdr of recvmmsg(2).
type mmsghdr struct {
	header unix.Msghdr
	length uint32
}

// messageBuffers holds the buffers into which recvmmsg writes one datagram.
type messageBuffers struct {
	vector  unix.Iovec
	control [dropCountBufferSize]byte
	from    [unix.SizeofSockaddrInet6]byte
	// data is padded, because buffers that are a power of two apart would compete for the same CPU
	// cache sets.
	data [maxDatagramSize + 1600]byte
}

// batchReader reads batches of datagrams with recvmmsg, without allocating for each datagram.
type batchReader struct {
	file     *os.File
	raw      syscall.RawConn
	messages [batchSize]mmsghdr
	slots    [batchSize]messageBuffers
	batch    []datagram
}

// newBatchReader returns a reader for a duplicate of socket s, and closes s. The duplicate is not
// registered with Go's network poller, which would wake a thread for every datagram even while the
// reader pauses.
func newBatchReader(s *net.UDPConn) (*batchReader, error) {
	defer s.Close() //nolint:errcheck // its duplicate keeps the socket open
	raw, err := s.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var failed error
	err = raw.Control(func(f uintptr) { fd, failed = unix.FcntlInt(f, unix.F_DUPFD_CLOEXEC, 0) })
	if err != nil || failed != nil {
		return nil, errors.Join(err, failed)
	}
	if err := unix.SetNonblock(fd, false); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	r := &batchReader{file: os.NewFile(uintptr(fd), "udp")}
	for i := range r.slots {
		slot := &r.slots[i]
		slot.vector.Base = &slot.data[0]
		slot.vector.SetLen(maxDatagramSize)
		r.messages[i].header = unix.Msghdr{Name: &slot.from[0], Iov: &slot.vector, Iovlen: 1, Control: &slot.control[0]}
	}
	r.raw, err = r.file.SyscallConn()
	return r, err
}

// close closes the socket and interrupts a blocked read.
func (r *batchReader) close() error {
	// Shutdown returns ENOTCONN, but still wakes the reader.
	_ = unix.Shutdown(int(r.file.Fd()), unix.SHUT_RD)
	return r.file.Close()
}

// read blocks until datagrams are available and returns them. It also reports whether more may be
// waiting.
func (r *batchReader) read() (batch []datagram, more bool, err error) {
	for i := range r.messages {
		r.messages[i].header.Namelen = unix.SizeofSockaddrInet6
		r.messages[i].header.SetControllen(dropCountBufferSize)
	}
	var n uintptr
	var errno syscall.Errno
	err = r.raw.Control(func(fd uintptr) {
		// A non-blocking call can bypass the Go scheduler, which would otherwise hand the processor
		// to another thread on each call.
		n, _, errno = unix.RawSyscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&r.messages)), batchSize, unix.MSG_DONTWAIT, 0, 0)
		if errno == unix.EAGAIN {
			n, _, errno = unix.Syscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&r.messages)), batchSize, unix.MSG_WAITFORONE, 0, 0)
		}
	})
	switch {
	case err != nil:
		return nil, false, err
	case errno == unix.EINTR:
		return nil, true, nil
	case errno != 0:
		return nil, false, errno
	}
	r.batch = r.batch[:0]
	for i := range n {
		m := &r.messages[i]
		slot := &r.slots[i]
		r.batch = append(r.batch, datagram{slot.sender(), slot.data[:m.length], parseDropCount(slot.control[:m.header.Controllen])})
	}
	return r.batch, n == batchSize, nil
}

// sender returns the datagram's source address, parsed from a sockaddr_in or sockaddr_in6.
func (s *messageBuffers) sender() netip.AddrPort {
	port := binary.BigEndian.Uint16(s.from[2:])
	if binary.NativeEndian.Uint16(s.from[:]) == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(s.from[4:])), port)
	}
	return netip.AddrPortFrom(netip.AddrFrom16([16]byte(s.from[8:])), port)
}

// parseDropCount returns the socket's cumulative count of dropped datagrams from a control message.
// It returns 0 if there is no message, which the kernel omits until the first drop.
func parseDropCount(control []byte) uint32 {
	at := unix.CmsgLen(0)
	if len(control) < at+4 {
		return 0
	}
	return binary.NativeEndian.Uint32(control[at:])
}
