package traffic

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These constants size the capture's TPACKET_V3 ring buffer. It holds about three seconds of
// traffic at 20,000 packets per second, so that a machine that is busy with a whole lab loses no
// packets.
const (
	blockSize  = 1 << 18
	blockCount = 64
	// retireMillis is the time after which the kernel passes a partly filled block to user space.
	retireMillis = 5
)

// ignoreOutgoing is PACKET_IGNORE_OUTGOING (linux/if_packet.h).
const ignoreOutgoing = 23

// Capture calls the function each for every IP packet that arrives at the given interfaces, before
// any firewall sees it. It passes the arrival time and the first octets of the packet, which are
// valid only during the call. If the list of interfaces is empty, it captures on all except
// loopback. An interface may go down and come up again.
//
// Capture runs until ctx is done. It returns an error if it cannot start or if the kernel dropped
// packets.
func Capture(ctx context.Context, interfaces []string, each func(at time.Time, packet []byte)) error {
	indexes, err := interfaceIndexes(interfaces)
	if err != nil {
		return err
	}
	fd, ring, err := openRing(indexes)
	if err != nil {
		return err
	}
	defer unix.Close(fd)    //nolint:errcheck // a socket that was read only
	defer unix.Munmap(ring) //nolint:errcheck // it is ours
	poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | unix.POLLERR}}
	// When ctx is done, end is set to a time shortly afterwards. Reading continues until that time,
	// because the last packets are in a block that the kernel has not yet released.
	var end time.Time
	for n := 0; end.IsZero() || time.Now().Before(end); {
		if end.IsZero() && ctx.Err() != nil {
			end = time.Now().Add(10 * retireMillis * time.Millisecond)
		}
		block := ring[n*blockSize : (n+1)*blockSize]
		status := (*uint32)(unsafe.Pointer(&block[blockStatusOffset]))
		if atomic.LoadUint32(status)&unix.TP_STATUS_USER == 0 {
			if _, err := unix.Poll(poll, 4*retireMillis); err != nil && !errors.Is(err, unix.EINTR) {
				return fmt.Errorf("cannot wait for packets: %w", err)
			}
			if poll[0].Revents&unix.POLLERR != 0 {
				// An interface went down. Reading the error clears it, and the next poll waits
				// again.
				if _, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR); err != nil {
					return fmt.Errorf("cannot wait for packets: %w", err)
				}
			}
			continue
		}
		forEachPacket(block, indexes, each)
		atomic.StoreUint32(status, unix.TP_STATUS_KERNEL)
		n = (n + 1) % blockCount
	}
	if stats, err := unix.GetsockoptTpacketStatsV3(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS); err == nil && stats.Drops > 0 {
		return fmt.Errorf("the capture lost %d packets of %d: the machine is too busy, lower the rates", stats.Drops, stats.Packets)
	}
	return nil
}

// These are byte offsets in a ring block and in a packet's header. See tpacket_block_desc,
// tpacket3_hdr and sockaddr_ll in linux/if_packet.h.
const (
	blockStatusOffset = 8
	packetCountOffset = 12
	firstPacketOffset = 16
	linkAddressOffset = 48
)

// forEachPacket calls the given function for each IP packet in a ring block that arrived at one of
// the given interface indexes.
func forEachPacket(block []byte, indexes []int, each func(time.Time, []byte)) {
	ne := binary.NativeEndian
	at := ne.Uint32(block[firstPacketOffset:])
	for range ne.Uint32(block[packetCountOffset:]) {
		p := block[at:]
		seconds, nanoseconds := ne.Uint32(p[4:]), ne.Uint32(p[8:])
		captured := ne.Uint32(p[12:])
		begin := uint32(ne.Uint16(p[26:])) // offset of the IP header
		protocol, index := binary.BigEndian.Uint16(p[linkAddressOffset+2:]), int(int32(ne.Uint32(p[linkAddressOffset+4:])))
		if (protocol == unix.ETH_P_IP || protocol == unix.ETH_P_IPV6) && slices.Contains(indexes, index) {
			each(time.Unix(int64(seconds), int64(nanoseconds)), p[begin:begin+captured])
		}
		at += ne.Uint32(p)
	}
}

// openRing opens an AF_PACKET socket for inbound packets and maps its receive ring into memory.
func openRing(indexes []int) (fd int, ring []byte, err error) {
	fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, nil, wrapWithPrivilegeHint("cannot capture packets", err)
	}
	fail := func(err error) (int, []byte, error) {
		return 0, nil, errors.Join(fmt.Errorf("cannot capture packets: %w", err), unix.Close(fd))
	}
	req := unix.TpacketReq3{
		Block_size: blockSize, Block_nr: blockCount, Frame_size: 2048, Frame_nr: blockSize / 2048 * blockCount, Retire_blk_tov: retireMillis,
	}
	// The BPF filter has a single instruction, which truncates each packet to snapLength octets.
	keep := []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K, K: snapLength}}
	for _, set := range []func() error{
		func() error { return unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VERSION, unix.TPACKET_V3) },
		func() error { return unix.SetsockoptInt(fd, unix.SOL_PACKET, ignoreOutgoing, 1) },
		func() error {
			return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &keep[0]})
		},
		func() error { return unix.SetsockoptTpacketReq3(fd, unix.SOL_PACKET, unix.PACKET_RX_RING, &req) },
	} {
		if err := set(); err != nil {
			return fail(err)
		}
	}
	if ring, err = unix.Mmap(fd, 0, blockSize*blockCount, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
		return fail(err)
	}
	bind := &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ALL)}
	if len(indexes) == 1 {
		bind.Ifindex = indexes[0]
	}
	if err := unix.Bind(fd, bind); err != nil {
		return fail(errors.Join(err, unix.Munmap(ring)))
	}
	return fd, ring, nil
}

func networkOrder(n uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, n))
}

// interfaceIndexes returns the indexes of the named interfaces. If names is empty, it returns those
// of all interfaces except loopback.
func interfaceIndexes(names []string) ([]int, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("cannot list the interfaces: %w", err)
	}
	var out []int
	var known []string
	for _, i := range all {
		known = append(known, i.Name)
		if slices.Contains(names, i.Name) || len(names) == 0 && i.Flags&net.FlagLoopback == 0 {
			out = append(out, i.Index)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("there is no interface %q; the interfaces are %s", name, strings.Join(known, ", "))
		}
	}
	if len(out) == 0 {
		return nil, errors.New("there is no interface other than the loopback")
	}
	return out, nil
}

// wrapWithPrivilegeHint prefixes err with the failed operation. For a permission error, it adds
// that root or the capability NET_RAW is required.
func wrapWithPrivilegeHint(operation string, err error) error {
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%s: %w: run it as root, or with the capability NET_RAW", operation, err)
	}
	return fmt.Errorf("%s: %w", operation, err)
}
