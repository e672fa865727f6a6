package decode

import (
	"encoding/binary"
	"net/netip"
)

// halves returns an address as two numbers, with IPv4 in ::ffff:0:0/96. It avoids As16 for IPv4: the copy of that result has to wait
// for all earlier writes to memory (failed store forwarding).
func halves(a netip.Addr) (high, low uint64) {
	if a.Is4() {
		b := a.As4()
		return 0, 0xffff<<32 | uint64(binary.BigEndian.Uint32(b[:]))
	}
	b := a.As16()
	return binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:])
}

// PutAddress is a faster *to = a.As16(), for the path that every flow takes.
func PutAddress(to *[16]byte, a netip.Addr) {
	high, low := halves(a)
	binary.BigEndian.PutUint64(to[:], high)
	binary.BigEndian.PutUint64(to[8:], low)
}

func hashAddress(h uint64, a netip.Addr) uint64 {
	high, low := halves(a)
	return mix(mix(h, high), low)
}

// HashNetwork hashes the /24 or /48 of an address.
func HashNetwork(h uint64, a netip.Addr) uint64 {
	high, low := halves(a)
	if a.Is4() {
		return mix(mix(h, 0), low&^0xff)
	}
	return mix(mix(h, high&^0xffff), 0)
}

// NetworkID numbers the /24 or /48 of an address. Neighbours get consecutive numbers, and so share the cache lines of a Table.
func NetworkID(a *[16]byte) uint64 {
	const isIPv4 = 1 << 48
	high := binary.BigEndian.Uint64(a[:])
	low := binary.BigEndian.Uint64(a[8:])
	if high == 0 && low>>32 == 0xffff {
		return isIPv4 | low>>8
	}
	return high >> 16
}
