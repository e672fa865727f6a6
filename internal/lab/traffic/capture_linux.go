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

// The ring that the kernel fills: at 20,000 packets a second it holds about three seconds of them, so that a machine that is
// busy with a whole lab loses none.
const (
	blockSize = 1 << 18
	blocks    = 64
	retire    = 5 // ms after which a block is handed over although it has room
)

// ignoreOutgoing is PACKET_IGNORE_OUTGOING (linux/if_packet.h).
const ignoreOutgoing = 23

// Capture hands over each IP packet that comes in at the interfaces, before any firewall sees it: when it came, and its
// first octets, which are valid during the call only. No interfaces: all but the loopback. It returns when ctx ends, or
// with an error if it cannot begin or has lost packets. An interface may go down and come up again.
func Capture(ctx context.Context, interfaces []string, each func(at time.Time, packet []byte)) error {
	indexes, err := indexesOf(interfaces)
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
	var end time.Time // set when ctx has ended: what came before is in a block that is yet to be handed over
	for n := 0; end.IsZero() || time.Now().Before(end); {
		if end.IsZero() && ctx.Err() != nil {
			end = time.Now().Add(10 * retire * time.Millisecond)
		}
		block := ring[n*blockSize : (n+1)*blockSize]
		status := (*uint32)(unsafe.Pointer(&block[statusAt]))
		if atomic.LoadUint32(status)&unix.TP_STATUS_USER == 0 {
			if _, err := unix.Poll(poll, 4*retire); err != nil && !errors.Is(err, unix.EINTR) {
				return fmt.Errorf("cannot wait for packets: %w", err)
			}
			if poll[0].Revents&unix.POLLERR != 0 {
				// An interface went down. Reading the error clears it, and the next poll waits again.
				if _, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR); err != nil {
					return fmt.Errorf("cannot wait for packets: %w", err)
				}
			}
			continue
		}
		walk(block, indexes, each)
		atomic.StoreUint32(status, unix.TP_STATUS_KERNEL)
		n = (n + 1) % blocks
	}
	if stats, err := unix.GetsockoptTpacketStatsV3(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS); err == nil && stats.Drops > 0 {
		return fmt.Errorf("the capture lost %d packets of %d: the machine is too busy, lower the rates", stats.Drops, stats.Packets)
	}
	return nil
}

// Places in a block and in the head of a packet (linux/if_packet.h: tpacket_block_desc, tpacket3_hdr, sockaddr_ll).
const (
	statusAt  = 8
	packetsAt = 12
	firstAt   = 16
	linkAt    = 48
)

// walk hands over the packets of a block.
func walk(block []byte, indexes []int, each func(time.Time, []byte)) {
	ne := binary.NativeEndian
	at := ne.Uint32(block[firstAt:])
	for range ne.Uint32(block[packetsAt:]) {
		p := block[at:]
		seconds, nanoseconds := ne.Uint32(p[4:]), ne.Uint32(p[8:])
		captured := ne.Uint32(p[12:])
		begin := uint32(ne.Uint16(p[26:])) // of the IP header
		protocol, index := binary.BigEndian.Uint16(p[linkAt+2:]), int(int32(ne.Uint32(p[linkAt+4:])))
		if (protocol == unix.ETH_P_IP || protocol == unix.ETH_P_IPV6) && slices.Contains(indexes, index) {
			each(time.Unix(int64(seconds), int64(nanoseconds)), p[begin:begin+captured])
		}
		at += ne.Uint32(p)
	}
}

// openRing makes a socket that sees what comes in, and maps its ring.
func openRing(indexes []int) (fd int, ring []byte, err error) {
	fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, nil, privileged("cannot see packets", err)
	}
	fail := func(err error) (int, []byte, error) {
		return 0, nil, errors.Join(fmt.Errorf("cannot see packets: %w", err), unix.Close(fd))
	}
	req := unix.TpacketReq3{
		Block_size: blockSize, Block_nr: blocks, Frame_size: 2048, Frame_nr: blockSize / 2048 * blocks, Retire_blk_tov: retire,
	}
	// The only instruction of the filter: keep so many octets of each packet.
	keep := []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K, K: kept}}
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
	if ring, err = unix.Mmap(fd, 0, blockSize*blocks, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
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

// indexesOf finds interfaces by their names; no names: all but the loopback.
func indexesOf(names []string) ([]int, error) {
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
			return nil, fmt.Errorf("there is no interface %q here; there are %s", name, strings.Join(known, ", "))
		}
	}
	if len(out) == 0 {
		return nil, errors.New("there is no interface here but the loopback")
	}
	return out, nil
}

// privileged adds to the answer for somebody without rights what he needs.
func privileged(what string, err error) error {
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		return fmt.Errorf("%s: %w: run it as root, or with the capability NET_RAW", what, err)
	}
	return fmt.Errorf("%s: %w", what, err)
}
